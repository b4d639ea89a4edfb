package repair

import (
	"math"
	"sort"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the arithmetic on ranges of sequence numbers that the package needs. Each list of ranges is sorted and
// disjoint, except the argument of setOf.

func setOf(ranges []moldcast.Range) *moldcast.Set { return new(moldcast.SetOf(ranges)) }

// intersect returns the parts of some ranges that are in s.
func intersect(ranges []moldcast.Range, s *moldcast.Set) []moldcast.Range {
	return setOf(s.Missing(ranges...)).Missing(ranges...)
}

// lastOf returns the highest messages of some ranges, at most so many.
func lastOf(ranges []moldcast.Range, most uint64) moldcast.Range {
	if len(ranges) == 0 {
		return moldcast.Range{}
	}
	last := ranges[len(ranges)-1]
	last.First = last.Next - moldcast.Seq(min(last.Len(), most))
	return last
}

// neighboursOf returns the nearest message of held below r, and above it. Each may be missing.
func neighboursOf(r moldcast.Range, held []moldcast.Range) (nearest []moldcast.Range) {
	below := sort.Search(len(held), func(i int) bool { return held[i].First >= r.First }) - 1
	if below >= 0 {
		next := min(held[below].Next, r.First)
		nearest = append(nearest, moldcast.Only(next-1))
	}
	above := sort.Search(len(held), func(i int) bool { return held[i].Next > r.Next })
	if above < len(held) {
		first := max(held[above].First, r.Next)
		nearest = append(nearest, moldcast.Only(first))
	}
	return nearest
}

// edgesOf returns the parts of common that are nearest to each hole, on both sides.
// size is a power of 2, and each part reaches to the next multiple of it.
func edgesOf(holes, common []moldcast.Range, size moldcast.Seq) []moldcast.Range {
	var near moldcast.Set
	for _, h := range holes {
		for _, q := range neighboursOf(h, common) {
			near.Add(moldcast.Range{First: q.First &^ (size - 1), Next: min(q.First|(size-1), math.MaxUint64-1) + 1})
		}
	}
	return intersect(common, &near)
}

// mergeAdjacent merges holes that touch, whatever their reasons.
func mergeAdjacent(holes []moldcast.Hole) (merged []moldcast.Hole) {
	for _, h := range holes {
		if n := len(merged); n > 0 && merged[n-1].Range.Next == h.Range.First {
			merged[n-1].Range.Next, merged[n-1].After = h.Range.Next, h.After
		} else {
			merged = append(merged, h)
		}
	}
	return merged
}

func rangesOf(holes []moldcast.Hole) (ranges []moldcast.Range) {
	for _, h := range holes {
		ranges = append(ranges, h.Range)
	}
	return ranges
}

// holeOf returns the hole that contains q.
func holeOf(holes []moldcast.Hole, q moldcast.Seq) moldcast.Hole {
	return holes[sort.Search(len(holes), func(i int) bool { return holes[i].Range.Next > q })]
}
