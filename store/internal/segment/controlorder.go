package segment

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// This file decides in which order the files of a recording are read for their control packets, such as heartbeats. Those have
// no sequence numbers of their own, so only this order can return them as they arrived.
//
// In a bucket, several nodes may have recorded the same packets. The node with the lowest rank is preferred, and each further
// one adds only what arrived before or after:
//
//	rank 0             [-----------]
//	rank 1        [---------------------]
//	read from       1        0        1

// A ControlFile is a segment or a journal whose control packets are read.
type ControlFile struct {
	Rank   int            // of the node that has recorded it; 0 is preferred
	Number uint64         // a node numbers its files in the order in which it writes them
	Seal   *Summary       // the description of a segment; nil for a journal
	Until  moldcast.Stamp // if it is set, only the control packets before this time are read
}

// InOrderOfControls sorts files by rank, and then by the arrival of their control packets. If a node has begun before those of
// lower rank, its early files are listed twice: first with Until set to the time at which those began, and again in their
// place.
func InOrderOfControls(files []ControlFile) []ControlFile {
	slices.SortFunc(files, func(a, b ControlFile) int {
		byNumber := cmp.Compare(a.Number, b.Number)
		return cmp.Or(a.Rank-b.Rank, byNumber)
	})
	// A later import may have added earlier control packets, so move each file before those whose control packets all came
	// later. This is no total order, so it takes an insertion sort.
	precedes := func(a, b ControlFile) bool { return a.Rank == b.Rank && a.Seal.ControlsPrecede(b.Seal) }
	for i := range files {
		for ; i > 0 && precedes(files[i], files[i-1]); i-- {
			files[i], files[i-1] = files[i-1], files[i]
		}
	}
	var earlier []ControlFile          // the additional entries with Until, which come first in the result
	var began moldcast.Stamp           // the earliest time of the files so far
	var lowerRanksBegan moldcast.Stamp // the earliest time of the nodes that are preferred to that of f
	at := 0                            // where the next entry is inserted into earlier; each new rank begins at the front, because its packets are older
	for i, f := range files {
		if i > 0 && f.Rank != files[i-1].Rank {
			lowerRanksBegan = began
			at = 0
		}
		first := f.firstTime()
		began = moldcast.MinNonZero(began, first)
		if first != 0 && first < lowerRanksBegan {
			f.Until = lowerRanksBegan
			earlier = slices.Insert(earlier, at, f)
			at++
		}
	}
	return append(earlier, files...)
}

// firstTime returns the time of the first packet, or 0 if that is not known.
func (f ControlFile) firstTime() moldcast.Stamp {
	if f.Seal == nil {
		return 0
	}
	return moldcast.MinNonZero(f.Seal.Bounds.From, f.Seal.Controls.From)
}
