package ledger

import (
	"errors"
	"slices"
	"sort"

	"github.com/moldtape/moldtape/moldcast"
)

// This file finds the holes of a Ledger: the ranges that are known to exist, and are neither held (readable) nor pruned (deleted
// by retention). Only the reasons are stored, as notes in l.reasons. The ranges are computed, so a hole shrinks or ends by
// itself when a repair adds its messages.
//
// The HighWaterMark is one past the highest message that is known to exist. Retention has deleted everything below the Floor.
//
// A Ledger tracks the sequence numbers of one recording, in the sets Held, Pruned and Damaged. The recording begins at its
// Origin. The notes in l.reasons are sorted, and do not overlap.

// Errors of Ledger.MissError.
var (
	ErrBeyond = errors.New("the message is newer than the last stored one")
	ErrBelow  = errors.New("the message is older than the first stored one")
)

// holeAt describes the range that begins at q, which must not be held. The range ends at the next held message, or where the
// reason changes. The first of these reasons applies: pruned, damaged, the reason in a note, and not captured.
func (l *Ledger) holeAt(q moldcast.Seq) moldcast.Hole {
	// Each Cut shortens r to its leading part that is entirely inside the set or entirely outside it, and reports which.
	r, _ := l.Held.Cut(moldcast.Range{First: q, Next: l.HighWaterMark()})
	if floor := l.Floor(); q < floor {
		return moldcast.Hole{Range: moldcast.Range{First: q, Next: floor}, Reason: moldcast.Pruned}
	}
	r, pruned := l.Pruned.Cut(r)
	if pruned {
		return moldcast.Hole{Range: r, Reason: moldcast.Pruned}
	}
	r, damaged := l.Damaged.Cut(r)
	h := moldcast.Hole{Range: r, Reason: moldcast.NotCaptured}
	switch i := l.reasonAt(q); {
	case damaged:
		h.Reason = moldcast.Damaged
	case i == len(l.reasons): // No note lies at or above q.
	case l.reasons[i].First > q: // The next note begins another hole.
		h.Range.Next = min(r.Next, l.reasons[i].First)
	default: // The note covers q.
		h.Range.Next = min(r.Next, l.reasons[i].Next)
		h.Reason = l.reasons[i].Reason
		h.Time = l.reasons[i].Time
	}
	return h
}

// IsUnexplained reports whether a hole has no recorded cause: no writer has given it up, and it lies above all that a full
// disk has refused. While the recording has a writer, the messages of such a hole may still arrive.
func (l *Ledger) IsUnexplained(h moldcast.Hole) bool {
	hasCause := h.Reason != moldcast.NotCaptured || h.Time != 0
	return !hasCause && h.Range.First >= l.Refused
}

// EachHole yields the missing ranges in order. Pruned ranges are not missing. The ledger may change during the loop, so the
// caller may release its lock between two holes.
func (l *Ledger) EachHole(yield func(moldcast.Hole) bool) {
	for q := FirstAbsent(&l.Held, l.FirstRetained()); q < l.HighWaterMark(); q = FirstAbsent(&l.Held, q) {
		h := l.holeAt(q)
		if h.Reason != moldcast.Pruned && !yield(h) {
			return
		}
		q = h.Range.Next
	}
}

// MissError explains why the message at q is not held.
func (l *Ledger) MissError(q moldcast.Seq) error {
	switch {
	case q >= l.HighWaterMark():
		return ErrBeyond
	case q < l.Origin():
		return ErrBelow
	}
	return &moldcast.HoleError{Hole: l.holeAt(q)}
}

// AddReason records why a range is missing. It replaces older reasons within that range, and keeps their parts on both sides.
func (l *Ledger) AddReason(h HoleNote) {
	from, to := l.reasonAt(h.First), l.reasonAt(h.Next)
	replacement := []HoleNote{h}
	if from < len(l.reasons) && l.reasons[from].First < h.First { // An older note begins below h, and keeps that part.
		below := l.reasons[from]
		below.Next = h.First
		replacement = []HoleNote{below, h}
	}
	if to < len(l.reasons) { // The first note that ends above h keeps only its part above h.
		l.reasons[to].First = max(l.reasons[to].First, h.Next)
	}
	l.reasons = slices.Replace(l.reasons, from, to, replacement...)
}

// reasonAt returns the index of the first reason that ends after q.
func (l *Ledger) reasonAt(q moldcast.Seq) int {
	return sort.Search(len(l.reasons), func(i int) bool { return l.reasons[i].Next > q })
}
