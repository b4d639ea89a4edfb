package repair

import (
	"math"
	"sort"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the arithmetic on ranges of sequence numbers that the package needs. Each list of ranges is sorted and
// disjoint, except the argument of setOf.

func setOf(ranges []moldcast.Range) *moldcast.Set { return new(moldcast.SetOf(ranges)) }

// intersect returns the parts of some ranges that are in s. Set.Missing subtracts a set from ranges, so the result is ranges -
// (ranges - s).
func intersect(ranges []moldcast.Range, s *moldcast.Set) []moldcast.Range {
	return setOf(s.Missing(ranges...)).Missing(ranges...)
}

// lastOf returns the upper end of the last range, with at most so many messages.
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

// edgesOf returns the messages that a repair compares with a source before it fills some holes. common has the messages that
// both hold. For the nearest of those on each side of a hole, it takes the aligned block of size messages around it. size is a
// power of 2. With size 8, the hole 21..26 has the edges 16..20 and 27..31.
func edgesOf(holes, common []moldcast.Range, size moldcast.Seq) []moldcast.Range {
	var near moldcast.Set
	for _, h := range holes {
		for _, q := range neighboursOf(h, common) {
			first := q.First &^ (size - 1)
			last := min(q.First|(size-1), math.MaxUint64-1) // last+1 must not overflow.
			near.Add(moldcast.Range{First: first, Next: last + 1})
		}
	}
	return intersect(common, &near)
}

// mergeAdjacent merges holes that touch, whatever their reasons.
func mergeAdjacent(holes []moldcast.Hole) (merged []moldcast.Hole) {
	for _, h := range holes {
		if n := len(merged); n > 0 && merged[n-1].Range.Next == h.Range.First {
			merged[n-1].Range.Next = h.Range.Next
			merged[n-1].After = h.After // the time of the message after the hole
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

// holeOf returns the hole that contains q. There must be one.
func holeOf(holes []moldcast.Hole, q moldcast.Seq) moldcast.Hole {
	return holes[sort.Search(len(holes), func(i int) bool { return holes[i].Range.Next > q })]
}
