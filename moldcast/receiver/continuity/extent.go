package continuity

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

// Extent says which messages a take (the recording of one run of a sender's numbers) has stored, and which it lacks. Only
// the take changes it. The rules of this package read it, to find the stored neighbours of a new message.
//
//	First        Lowest                   Head        HighWaterMark
//	  │ missing    │ stored, with holes     │ missing    │ not known to exist
//
// Each number from First up to HighWaterMark is either stored or listed in Gaps, unless retention has deleted it.
type Extent struct {
	First         moldcast.Seq // where the recording begins
	floor         moldcast.Seq // The messages below it are not wanted, so they are neither requested nor stored; 0 is no limit.
	Pruned        moldcast.Seq // The messages below it were deleted, and are not stored again.
	Lowest, Head  moldcast.Seq // the lowest stored message, or 0 without any; one past the highest
	HighWaterMark moldcast.Seq // one past the highest message that is known to exist

	LowestStamp moldcast.Stamp // of the lowest message, or 0
	HeadStamp   moldcast.Stamp // of the highest message

	Gaps *gap.Schedule // the missing ranges
}

// Floor returns the number below which nothing is wanted, or 0.
func (h *Extent) Floor() moldcast.Seq { return h.floor }

// RaiseFloor makes the messages below q unwanted.
func (h *Extent) RaiseFloor(q moldcast.Seq) { h.floor = max(h.floor, q) }

// HasStarted reports whether the take has had a packet with a sequence number.
func (h *Extent) HasStarted() bool { return h.First != 0 }

// HasMessages reports whether a message is stored.
func (h *Extent) HasMessages() bool { return h.Lowest != 0 }

// Stored returns the bounds of the stored messages, or the zero range.
func (h *Extent) Stored() moldcast.Range {
	if !h.HasMessages() {
		return moldcast.Range{}
	}
	return moldcast.Range{First: h.Lowest, Next: h.Head}
}

// FirstNew returns the first message of r that the take wants and lacks, or 0.
func (h *Extent) FirstNew(r moldcast.Range) moldcast.Seq {
	r.First = max(r.First, h.floor, h.Pruned)
	switch {
	case r.Empty():
		return 0
	case r.First >= h.Head || r.First < h.Lowest:
		return r.First
	}
	if missing := h.Gaps.Missing(r); !missing.Empty() {
		return missing.First
	}
	if r.Next > h.Head {
		return h.Head
	}
	return 0
}

// FitsHole reports whether all messages of r are missing between stored ones.
func (h *Extent) FitsHole(r moldcast.Range) bool {
	missing := h.Gaps.Missing(r)
	return h.HasMessages() && r.First > h.Lowest && missing == r
}

// HoleAt returns the missing range around q, which must be missing and below the head.
func (h *Extent) HoleAt(q moldcast.Seq) moldcast.Hole {
	if q < h.Lowest {
		return moldcast.Hole{Range: moldcast.Range{First: q, Next: h.Lowest}, After: h.LowestStamp}
	}
	return h.Gaps.Hole(q)
}
