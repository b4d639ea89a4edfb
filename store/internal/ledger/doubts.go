package ledger

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// maxDoubts bounds the doubts of a recording, because each change stores all of them.
const maxDoubts = 100

// Doubts lists what the sequence numbers of one recording cannot show. There are three kinds:
//
//   - A discontinuity is a possible restart of the sender. If 3 is followed by 7 after an outage, the two messages may belong
//     to different runs of numbers, and the doubt has the range 3..7.
//   - A loss of unknown size follows the last known message, such as when the host has dropped packets.
//   - Strays are messages that fit no take. Like a loss, they have one doubt for all, which each further one replaces.
//
// A doubt is open until a repair proves it harmless or a person accepts it. A provisional one counts only if its writer stops
// without removing it. A doubt must never get lost, so a list that grows too long is merged into wider doubts.
//
// The list is sorted by range. Copies of the Facts share it, so the methods return a new list and never change the old one.
type Doubts []moldcast.Doubt

// With adds an open or provisional doubt. It returns ds itself if ds covers the discontinuity already.
//
// Two senders that conflict at two places may also have been mixed in between, where only one of them was received. So all
// conflicts form one doubt, which spans them. A loss replaces the earlier one with the same reason and state.
func (ds Doubts) With(d moldcast.Doubt) Doubts {
	standsAlone := d.IsDiscontinuity() && d.Reason != moldcast.Conflict
	i := slices.IndexFunc(ds, func(o moldcast.Doubt) bool {
		return o.State == d.State && o.Reason == d.Reason && (o.Range == d.Range || !standsAlone)
	})
	if i < 0 {
		return append(slices.Clone(ds), d).bounded()
	}
	if d.IsDiscontinuity() {
		d.Range = ds[i].Range.Span(d.Range)
		if d.Range == ds[i].Range {
			return ds
		}
	}
	if d.ConcernsStrays() && d.Time < ds[i].Time { // It concerns each date up to its time.
		return ds
	}
	changed := slices.Clone(ds)
	changed[i] = d
	return changed.bounded()
}

// Without removes the doubts for which ends returns true. It does not allocate if there is none, because the writer calls
// it when it appends a packet.
func (ds Doubts) Without(ends func(moldcast.Doubt) bool) Doubts {
	if !slices.ContainsFunc(ds, ends) {
		return ds
	}
	return slices.DeleteFunc(slices.Clone(ds), ends)
}

// Unproved counts the doubts that are not proved.
func (ds Doubts) Unproved() (n uint64) {
	for _, d := range ds {
		if d.State != moldcast.Proved {
			n++
		}
	}
	return n
}

// DiscontinuitiesIn returns the bounds of the unproved discontinuities that have a message in r, or the zero range.
func (ds Doubts) DiscontinuitiesIn(r moldcast.Range) (bounds moldcast.Range) {
	for _, d := range ds {
		if discontinuity := sidesOf(d); discontinuity.Overlaps(r) {
			bounds = bounds.Span(discontinuity)
		}
	}
	return bounds
}

// UpToDiscontinuity returns the longest leading part of r that has at most one message of each unproved discontinuity. A
// server ends its answer there, so that one packet never mixes messages from both sides of a possible restart.
func (ds Doubts) UpToDiscontinuity(r moldcast.Range) moldcast.Range {
	for _, d := range ds {
		if shared := sidesOf(d).Intersect(r); shared.Len() > 1 {
			r.Next = shared.First + 1
		}
	}
	return r
}

// sidesOf returns the range from the last trusted message before an unproved discontinuity to the first one after it. For any
// other doubt, it returns the zero range.
func sidesOf(d moldcast.Doubt) moldcast.Range {
	switch {
	case !d.IsDiscontinuity() || d.State == moldcast.Proved:
		return moldcast.Range{}
	case d.Reason == moldcast.Skipped: // Its range reaches from one trusted message to the other already.
		return d.Range
	case d.HasTwoSides(): // Its range begins with the first message that is in doubt.
		return moldcast.Range{First: d.Range.Widen().First, Next: d.Range.Next}
	}
	// In the other kinds, the first and the last message may be wrong too, so the trusted ones are their neighbours.
	return d.Range.Widen()
}

// SetDoubts replaces the doubts, and reports whether they have changed.
func (l *Ledger) SetDoubts(doubts Doubts) bool {
	changed := !slices.Equal(l.Doubts, doubts)
	l.Doubts = doubts
	return changed
}

// Abandoned returns the doubts as they count after their writer has stopped: each provisional one is open.
func (ds Doubts) Abandoned() Doubts {
	abandoned := slices.Clone(ds)
	for i, d := range abandoned {
		if d.State == moldcast.Provisional {
			abandoned[i].State = moldcast.Open
		}
	}
	return abandoned
}

// Settle gives a doubt the state of d, and adds d if it is new. A proved doubt stays in the list. Otherwise a Merge with the
// copy of another node, in which the doubt is still open, would open it again.
func (ds Doubts) Settle(d moldcast.Doubt) Doubts { return ds.Merge(Doubts{d}) }

// Merge adds the doubts of another copy of the recording. If both have the same doubt, the later of these states counts:
// provisional, open, accepted, proved.
func (ds Doubts) Merge(others Doubts) Doubts {
	joined := slices.Clone(ds)
	for _, d := range others {
		i := slices.IndexFunc(joined, func(o moldcast.Doubt) bool { return isSame(o, d) })
		switch {
		case i < 0:
			joined = append(joined, d)
		case joined[i].State == moldcast.Provisional, d.State == moldcast.Proved:
			joined[i] = d
		case joined[i].State == moldcast.Open && d.State == moldcast.Accepted:
			joined[i] = d
		}
	}
	return joined.bounded()
}

// isSame reports whether two values describe one doubt.
func isSame(a, b moldcast.Doubt) bool { return a.Time == b.Time && IsAlike(a, b) }

// IsAlike reports whether two doubts have the same reason and place. The place of a loss is ignored, because it moves with the
// high-water mark.
func IsAlike(a, b moldcast.Doubt) bool {
	return a.Reason == b.Reason && (a.Range == b.Range || !a.IsDiscontinuity())
}

// bounded sorts the list, and shortens it to maxDoubts. It drops proved doubts first, and then merges neighbours, so the result
// doubts at least the same messages. It changes ds, which must therefore not be shared.
func (ds Doubts) bounded() Doubts {
	slices.SortStableFunc(ds, func(a, b moldcast.Doubt) int { return cmp.Compare(a.Range.First, b.Range.First) })
	for len(ds) > maxDoubts {
		removed := slices.IndexFunc(ds, func(d moldcast.Doubt) bool { return d.State == moldcast.Proved })
		if removed < 0 {
			var kept int
			kept, removed = ds.closestPair()
			if kept == removed { // No two doubts can be merged.
				break
			}
			ds[kept] = merge(ds[kept], ds[removed])
		}
		ds = slices.Delete(ds, removed, removed+1)
	}
	return ds
}

// closestPair returns the indexes of the two doubts of one kind and state that span the fewest messages. The indexes are equal
// if there is no such pair.
func (ds Doubts) closestPair() (lower, upper int) {
	type class struct {
		isDiscontinuity bool
		state           moldcast.DoubtState
		strays          moldcast.DoubtReason // A later packet ends other losses, so these keep their own reason.
	}
	previous := map[class]int{} // the index of the latest doubt of each class
	least := ^uint64(0)
	for j, d := range ds {
		c := class{isDiscontinuity: d.IsDiscontinuity(), state: d.State}
		if d.ConcernsStrays() {
			c.strays = d.Reason
		}
		if i, ok := previous[c]; ok {
			if size := ds[i].Range.Span(d.Range).Len(); size < least {
				lower, upper = i, j
				least = size
			}
		}
		previous[c] = j
	}
	return lower, upper
}

// merge returns one doubt that covers both. A merged discontinuity gets the reason Several, unless a has the reason Replaced
// (a repair has supplied all messages, so nothing could be compared).
func merge(a, b moldcast.Doubt) moldcast.Doubt {
	a.Range = a.Range.Span(b.Range)
	a.Time = max(a.Time, b.Time)
	if a.IsDiscontinuity() && a.Reason != moldcast.Replaced {
		a.Reason = moldcast.Several
	}
	return a
}

// RemainingDoubts lists the open and the accepted doubts that still matter for a verdict. The flag writing says that the
// recording has a writer; without one, provisional doubts count as open. The result is never nil.
func (l *Ledger) RemainingDoubts(writing bool) []moldcast.Doubt {
	doubts := l.Doubts
	if !writing {
		doubts = doubts.Abandoned()
	}
	remaining := []moldcast.Doubt{}
	for _, d := range doubts {
		if d.IsOpenLossAtHead() {
			d.Range = l.AtHighWaterMark() // Packets from before the loss may have been stored since.
		}
		// An End of Session shows how many messages the host has dropped, so they count as a hole instead.
		headIsKnown := d.Reason == moldcast.Dropped && l.Ended()
		// Retention has deleted everything below the Floor, and that includes each stored message of the doubt.
		isPruned := d.IsDiscontinuity() && l.Floor() > 0 && min(d.Range.Next, l.Head()) <= l.Floor()
		counts := d.State != moldcast.Proved && d.State != moldcast.Provisional
		if counts && !headIsKnown && !isPruned {
			remaining = append(remaining, d)
		}
	}
	return remaining
}

// AtHighWaterMark returns the range of the first message that is not known to exist. A loss of unknown size is placed there.
func (l *Ledger) AtHighWaterMark() moldcast.Range {
	first := max(l.HighWaterMark(), 1)
	return moldcast.Range{First: first, Next: first + 1}
}
