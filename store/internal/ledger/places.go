package ledger

import (
	"cmp"
	"slices"
	"sort"

	"github.com/moldtape/moldtape/moldcast"
)

// Places is an index that finds the files which hold a range of sequences, by binary search.
//
// The places are sorted by their first sequence. They overlap where a repair or another node has stored a second copy, so
// their ends are not sorted. Each place therefore also has the highest end so far, which can be searched.
type Places[File any] []Place[File]

// A Place is a range of consecutive messages in one file.
type Place[File any] struct {
	TimedRange
	File        File
	highestNext moldcast.Seq // of this place and all before it
}

// NewPlaces returns the places of some files.
func NewPlaces[File any](files []File, rangesOf func(File) []TimedRange) (ps Places[File]) {
	for _, f := range files {
		for _, t := range rangesOf(f) {
			ps = append(ps, Place[File]{TimedRange: t, File: f})
		}
	}
	slices.SortFunc(ps, func(a, b Place[File]) int { return cmp.Compare(a.First, b.First) })
	var highestNext moldcast.Seq
	for i := range ps {
		highestNext = max(highestNext, ps[i].Next)
		ps[i].highestNext = highestNext
	}
	return ps
}

// Near returns all places that overlap r, and possibly some that end before it.
func (ps Places[File]) Near(r moldcast.Range) Places[File] {
	ps = ps[:sort.Search(len(ps), func(i int) bool { return ps[i].First >= r.Next })]
	return ps[sort.Search(len(ps), func(i int) bool { return ps[i].highestNext > r.First }):]
}
