// Package ledger does the bookkeeping of one recording: which messages can be read, which are on disk, which are missing and
// why, and what is in doubt. A store.View has one [Ledger], and feeds it from the segments, the journals and the writer.
//
// The package also defines the [Notes] that are stored with the packets, because a Ledger is rebuilt from them. It is pure: it
// does no I/O, and has no lock and no clock.
package ledger

import (
	"cmp"
	"slices"
	"sort"

	"github.com/moldtape/moldtape/moldcast"
)

// A Ledger tracks the sequence numbers of one recording. The zero value is an empty recording.
//
// Messages are stored in any order, reach the disk some time later, and may be damaged or pruned long afterwards. So one
// cursor cannot describe a recording. The Ledger keeps a set of sequences for each of these states, and computes every
// position from the sets and the Facts. In this example, 20..29 were given up as lost, and 40..49 are still requested:
//
//	1        10       20       30       40       50       60       70
//	| pruned | synced |  lost  | synced |  gap   | memory |  gap   |
//	^        ^        ^                 ^                 ^        ^
//	Origin   |        FirstMissing      FirstUnsettled    Head     HighWaterMark
//	         |        FirstUnsynced
//	         FirstRetained, Floor
//
// The positions differ as follows:
//
//   - Origin is where the recording began, and FirstRetained is where it begins now. Floor is 0 until something is pruned.
//   - FirstMissing stops at the first message that cannot be read. FirstUnsynced also stops at one that is only in memory.
//   - FirstUnsettled passes the losses that are recorded on disk. Users see it as the durable watermark.
//   - Head is one past the highest stored message. HighWaterMark is higher if, for example, a heartbeat has announced more.
//
// Three stored Facts supply what the messages cannot show: WantedFrom lowers the Origin, AnnouncedNext raises the
// HighWaterMark, and End fixes the HighWaterMark.
//
// Invariant: each message from FirstRetained up to the HighWaterMark is held, pruned or in a hole. Holes are computed as that
// remainder, so a missing message is reported even if nobody has noted its loss.
type Ledger struct {
	Facts
	Bounds TimedRange // encloses every message that was ever stored, also a pruned or damaged one

	Held    moldcast.Set // messages that can be read, from memory or from disk
	Synced  moldcast.Set // messages that are on disk, or were until they were pruned
	Settled moldcast.Set // the synced messages, and those whose loss is recorded on disk
	Pruned  moldcast.Set // messages that retention has deleted
	Damaged moldcast.Set // messages with an unreadable copy; they are also held if another copy is intact

	reasons []HoleNote // why ranges were given up; sorted, without overlaps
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

// AddSealed notes that the messages of a segment (a finished, compressed file) can be read, and are on disk.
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

// AddDamaged notes that a stored copy of some messages cannot be read. They were stored once, so they widen the Bounds. Their
// times are unknown.
func (l *Ledger) AddDamaged(r moldcast.Range) {
	l.Damaged.Add(r)
	l.Settled.Add(r)
	l.Bounds.Include(TimedRange{First: r.First, Next: r.Next, From: l.Bounds.From, To: l.Bounds.To})
}

// AddControl notes what a packet without messages, such as a heartbeat or an End of Session, shows about the bounds of the
// recording. It reports whether the Facts have changed, which the writer must then store.
func (l *Ledger) AddControl(m moldcast.ControlPacket) (changed bool) {
	if l.Origin() == 0 && m.Next != 0 { // The recording begins with this packet.
		l.WantedFrom = m.Next
		changed = true
	}
	switch {
	case m.Kind == moldcast.End && m.Next > l.End:
		l.End = m.Next
		l.SupersededBy = "" // The sender seemed to have moved on without an End of Session, but has sent one after all.
		return true
	case m.Kind == moldcast.Heartbeat && !m.Unnumbered && m.Next > l.HighWaterMark() && !l.Ended():
		l.AnnouncedNext = m.Next // The heartbeat shows that messages exist which nothing else has shown.
		return true
	}
	return changed
}

// AddNotes applies notes that were read from disk. Their holes are settled, because they survive a crash.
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

// Floor is the sequence below which retention has deleted everything, or 0. Holes below it are forgotten.
//
// It is the end of the last pruned range that precedes all held and damaged messages. A pruned range further up does not raise
// the floor, because that would hide the messages and holes below that range.
func (l *Ledger) Floor() moldcast.Seq {
	pruned := l.Pruned.Ranges()
	lowest := cmp.Or(moldcast.MinNonZero(l.Held.Bounds().First, l.Damaged.Bounds().First), MaxSeq)
	if i := sort.Search(len(pruned), func(i int) bool { return pruned[i].Next > lowest }); i > 0 {
		return pruned[i-1].Next
	}
	return 0
}

// Origin is the first sequence of the recording, even if that message is missing or pruned. It is above 1 after a late join,
// and 0 if nothing is known.
func (l *Ledger) Origin() moldcast.Seq {
	return moldcast.MinNonZero(l.WantedFrom, l.Bounds.First)
}

// FirstRetained is the first sequence that retention has left. It equals the Origin until something is pruned.
func (l *Ledger) FirstRetained() moldcast.Seq { return max(l.Origin(), l.Floor()) }

// Head is one past the highest message that was ever stored. Before the first message, it is WantedFrom.
func (l *Ledger) Head() moldcast.Seq { return cmp.Or(l.Bounds.Next, l.WantedFrom) }

// Ended reports whether an End of Session counts. A stored message beyond the End disproves it.
func (l *Ledger) Ended() bool { return l.End != 0 && l.End >= l.Head() }

// HighWaterMark is one past the highest message that is known to exist, whether it is stored or not. An End of Session
// overrides whatever was announced.
func (l *Ledger) HighWaterMark() moldcast.Seq {
	if l.Ended() {
		return l.End
	}
	return max(l.Head(), l.AnnouncedNext)
}

// FirstMissing is the beginning of the first hole. Without a hole, it is the HighWaterMark.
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

// Covers returns the leading part of r that is entirely stored or entirely not stored. The writer uses it to drop duplicates.
// Pruned messages count as stored, so that they are not stored again. Cut divides a range in the same way by one set.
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

// Resume returns the state from which a receiver or a repair continues the recording. The Ledger does not know the times of
// single messages, so the caller adds them with SetNeighbourTimes.
func (l *Ledger) Resume() moldcast.Held {
	h := moldcast.Held{
		First:         l.FirstRetained(),
		Next:          l.FirstMissing(),
		HighWaterMark: l.HighWaterMark(),
		Floor:         l.Floor(),
		Ended:         l.Ended(),
		Holes:         slices.Collect(l.EachHole),
		Skew:          l.Skew,
	}
	if h.Ended {
		h.End = l.End
	}
	const hasWriter = true // The caller is about to write.
	h.Discontinuities = slices.DeleteFunc(l.RemainingDoubts(hasWriter), func(d moldcast.Doubt) bool { return !d.IsOpenDiscontinuity() })
	return h
}

// SetNeighbourTimes gives each hole of h the times of the held messages before and after it, and sets h.HeadTime. The held
// ranges must be sorted.
func SetNeighbourTimes(h *moldcast.Held, held []moldcast.Range, timeOf func(moldcast.Seq) moldcast.Stamp) {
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
