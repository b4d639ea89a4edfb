// Package ledger knows which messages of a recording are held, durable, missing or
// pruned. It is pure: it does no I/O, and has no lock and no clock.
package ledger

import (
	"cmp"
	"errors"
	"slices"
	"sort"

	"github.com/moldtape/moldtape/moldcast"
)

// Errors of Ledger.MissError.
var (
	ErrBeyond = errors.New("the message is newer than the last stored one")
	ErrBelow  = errors.New("the message is older than the first stored one")
)

// A Ledger describes one recording. The zero value is an empty one.
type Ledger struct {
	Facts
	Bounds  TimedRange   // of everything that was ever stored
	Held    moldcast.Set // can be read
	Synced  moldcast.Set // is on disk, or pruned
	Settled moldcast.Set // is synced, or recorded on disk as lost
	Pruned  moldcast.Set // was removed by retention
	Damaged moldcast.Set // had a copy that cannot be read
	reasons []HoleNote   // sorted, without overlaps
}

// AddHeld notes that messages can be read.
func (l *Ledger) AddHeld(t TimedRange) {
	l.Held.Add(t.Seqs())
	l.Bounds.Include(t)
}

// AddSynced notes that messages are on disk.
func (l *Ledger) AddSynced(r moldcast.Range) {
	l.Synced.Add(r)
	l.Settled.Add(r)
}

// AddSealed notes that the messages of a segment can be read, and are on disk.
func (l *Ledger) AddSealed(ranges []TimedRange) {
	var sealed moldcast.Set
	for _, t := range ranges {
		sealed.Add(t.Seqs())
		l.Bounds.Include(t)
	}
	l.Held.AddAll(&sealed)
	l.Synced.AddAll(&sealed)
	l.Settled.AddAll(&sealed)
}

// AddDamaged notes that a copy of some messages cannot be read.
func (l *Ledger) AddDamaged(r moldcast.Range) {
	l.Damaged.Add(r)
	l.Settled.Add(r)
	l.Bounds.Include(TimedRange{r.First, r.Next, l.Bounds.From, l.Bounds.To})
}

// AddControl notes what a packet without messages says about the bounds. It reports whether
// the facts have changed.
func (l *Ledger) AddControl(m moldcast.ControlPacket) (changed bool) {
	if l.Origin() == 0 && m.Next != 0 {
		l.WantedFrom = m.Next
		changed = true
	}
	switch {
	case m.Kind == moldcast.End && m.Next > l.End:
		l.End = m.Next
		l.SupersededBy = ""
		return true
	case m.Kind == moldcast.Heartbeat && !m.Unnumbered && m.Next > l.HighWaterMark() && !l.Ended():
		l.AnnouncedNext = m.Next
		return true
	}
	return changed
}

// AddNotes applies notes that were read from disk.
func (l *Ledger) AddNotes(n Notes) {
	if n.Facts != nil {
		l.Facts.Update(*n.Facts)
	}
	for _, h := range n.Holes {
		if h.Seqs().Empty() {
			continue
		}
		l.AddReason(h)
		l.Settled.Add(h.Seqs())
	}
}

// AddReason records why a range is missing. It replaces older reasons.
func (l *Ledger) AddReason(h HoleNote) {
	from, to := l.reasonAt(h.First), l.reasonAt(h.Next)
	replacement := []HoleNote{h}
	if from < len(l.reasons) && l.reasons[from].First < h.First {
		below := l.reasons[from]
		below.Next = h.First
		replacement = []HoleNote{below, h}
	}
	if to < len(l.reasons) {
		l.reasons[to].First = max(l.reasons[to].First, h.Next)
	}
	l.reasons = slices.Replace(l.reasons, from, to, replacement...)
}

// reasonAt returns the index of the first reason that ends after q.
func (l *Ledger) reasonAt(q moldcast.Seq) int {
	return sort.Search(len(l.reasons), func(i int) bool { return l.reasons[i].Next > q })
}

// Floor is one past the pruned messages below the lowest one that is held or
// damaged. A pruned range above it does not raise the floor, and hides nothing.
func (l *Ledger) Floor() moldcast.Seq {
	pruned := l.Pruned.Ranges()
	lowest := cmp.Or(moldcast.MinNonZero(l.Held.Bounds().First, l.Damaged.Bounds().First), MaxSeq)
	if i := sort.Search(len(pruned), func(i int) bool { return pruned[i].Next > lowest }); i > 0 {
		return pruned[i-1].Next
	}
	return 0
}

// Origin is the first sequence of the recording, including pruned messages. It
// is 0 if nothing is known.
func (l *Ledger) Origin() moldcast.Seq {
	return moldcast.MinNonZero(l.WantedFrom, l.Bounds.First)
}

// FirstRetained is the first sequence that was not pruned.
func (l *Ledger) FirstRetained() moldcast.Seq { return max(l.Origin(), l.Floor()) }

// Head is one past the highest message that was stored.
func (l *Ledger) Head() moldcast.Seq { return cmp.Or(l.Bounds.Next, l.WantedFrom) }

// Ended is false if messages were stored beyond the End of Session.
func (l *Ledger) Ended() bool { return l.End != 0 && l.End >= l.Head() }

// HighWaterMark is one past the highest message that is known to exist.
func (l *Ledger) HighWaterMark() moldcast.Seq {
	if l.Ended() {
		return l.End
	}
	return max(l.Head(), l.AnnouncedNext)
}

// FirstMissing is the first missing message.
func (l *Ledger) FirstMissing() moldcast.Seq {
	next := l.HighWaterMark()
	l.EachHole(func(h moldcast.Hole) bool {
		next = h.Range.First
		return false
	})
	return next
}

// FirstUnsynced is the first retained message that is not on disk, or else the HighWaterMark.
func (l *Ledger) FirstUnsynced() moldcast.Seq {
	return min(FirstAbsent(&l.Synced, l.FirstRetained()), l.HighWaterMark())
}

// FirstUnsettled is like FirstUnsynced, but passes the holes whose loss is recorded on disk.
func (l *Ledger) FirstUnsettled() moldcast.Seq {
	return min(FirstAbsent(&l.Settled, l.FirstRetained()), l.HighWaterMark())
}

// holeAt describes the range that begins at q, which is not held.
func (l *Ledger) holeAt(q moldcast.Seq) moldcast.Hole {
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
	case i == len(l.reasons):
	case l.reasons[i].First > q:
		h.Range.Next = min(r.Next, l.reasons[i].First)
	default:
		h.Range.Next = min(r.Next, l.reasons[i].Next)
		h.Reason = l.reasons[i].Reason
		h.Time = l.reasons[i].Time
	}
	return h
}

// IsUnexplained reports whether no writer has given up a hole or refused its messages.
func (l *Ledger) IsUnexplained(h moldcast.Hole) bool {
	return h.Reason == moldcast.NotCaptured && h.Time == 0 && h.Range.First >= l.Refused
}

// EachHole yields the missing ranges in order. Pruned ranges are not missing.
// The ledger may change during the loop.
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

// Covers returns the leading part of r that is entirely stored or entirely not
// stored. Pruned messages count as stored, so that they are not stored again.
func (l *Ledger) Covers(r moldcast.Range) (part moldcast.Range, stored bool) {
	part, stored = l.Held.Cut(r)
	if stored || l.Pruned.Len() == 0 {
		return part, stored
	}
	if floor := l.Floor(); r.First < floor {
		return moldcast.Range{First: r.First, Next: min(r.Next, floor)}, true
	}
	return l.Pruned.Cut(part)
}

// Resume returns what a writer continues from, without times.
func (l *Ledger) Resume() moldcast.Held {
	h := moldcast.Held{First: l.FirstRetained(), Next: l.FirstMissing(), HighWaterMark: l.HighWaterMark(), Floor: l.Floor(), Ended: l.Ended(), Holes: slices.Collect(l.EachHole)}
	h.Skew = l.Skew
	if h.Ended {
		h.End = l.End
	}
	h.Discontinuities = slices.DeleteFunc(l.Remaining(true), func(d moldcast.Doubt) bool { return !d.IsOpenDiscontinuity() })
	return h
}

// AddTimes sets the times of the highest message and of those next to the holes.
func AddTimes(h *moldcast.Held, held []moldcast.Range, timeOf func(moldcast.Seq) moldcast.Stamp) {
	for i := range h.Holes {
		hole := &h.Holes[i]
		above := sort.Search(len(held), func(i int) bool { return held[i].First >= hole.Range.Next })
		if above > 0 {
			hole.Before = timeOf(held[above-1].Next - 1)
		}
		if above < len(held) {
			hole.After = timeOf(held[above].First)
		}
	}
	if len(held) > 0 {
		h.HeadTime = timeOf(held[len(held)-1].Next - 1)
	}
}
