package ledger

import (
	"cmp"
	"slices"
	"sort"

	"github.com/moldtape/moldtape/moldcast"
)

// Places map sequences to the files that hold them. They are sorted by first sequence.
// Ranges overlap only where a repair or another node has stored a second copy.
type Places[File any] []Place[File]

// A Place is a range of consecutive messages in one file.
type Place[File any] struct {
	TimedRange
	File  File
	reach moldcast.Seq // the highest Next up to this place
}

// NewPlaces returns the places of some files.
func NewPlaces[File any](files []File, rangesOf func(File) []TimedRange) (ps Places[File]) {
	for _, f := range files {
		for _, t := range rangesOf(f) {
			ps = append(ps, Place[File]{TimedRange: t, File: f})
		}
	}
	slices.SortFunc(ps, func(a, b Place[File]) int { return cmp.Compare(a.First, b.First) })
	var reach moldcast.Seq
	for i := range ps {
		reach = max(reach, ps[i].Next)
		ps[i].reach = reach
	}
	return ps
}

// Near returns all places that overlap r, and possibly some that end before it.
func (ps Places[File]) Near(r moldcast.Range) Places[File] {
	ps = ps[:sort.Search(len(ps), func(i int) bool { return ps[i].First >= r.Next })]
	return ps[sort.Search(len(ps), func(i int) bool { return ps[i].reach > r.First }):]
}
