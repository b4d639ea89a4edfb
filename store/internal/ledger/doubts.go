package ledger

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// maxDoubts bounds the doubts of a recording, because each change stores all of them.
const maxDoubts = 100

// Doubts are the doubts of one recording, in the order of their ranges. Copies of the
// facts share the list, so the methods return a new one.
type Doubts []moldcast.Doubt

// With adds an open or provisional doubt. It returns ds if that has the doubt already.
//
// Two senders that conflict at two places may have been mixed in between, where only one
// of them was received. So all conflicts form one doubt. So do the losses of one reason.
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
	changed := slices.Clone(ds)
	changed[i] = d
	return changed.bounded()
}

// Without removes some doubts. It does not allocate if there is none.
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

// UpToDiscontinuity returns the longest leading part of r that has at most one message of each unproved discontinuity.
func (ds Doubts) UpToDiscontinuity(r moldcast.Range) moldcast.Range {
	for _, d := range ds {
		if shared := sidesOf(d).Intersect(r); shared.Len() > 1 {
			r.Next = shared.First + 1
		}
	}
	return r
}

// sidesOf returns the range from one side of an unproved discontinuity to the other, or else the zero range.
func sidesOf(d moldcast.Doubt) moldcast.Range {
	switch {
	case !d.IsDiscontinuity() || d.State == moldcast.Proved:
		return moldcast.Range{}
	case d.Reason == moldcast.Skipped:
		return d.Range
	case d.HasTwoSides(): // It begins with the first message that is in doubt.
		return moldcast.Range{First: max(d.Range.First, 2) - 1, Next: d.Range.Next}
	}
	// Its first and its last message may be wrong too, so nothing links them to their neighbours.
	return moldcast.Range{First: max(d.Range.First, 2) - 1, Next: max(d.Range.Next, d.Range.Next+1)}
}

// SetDoubts reports whether the doubts have changed.
func (l *Ledger) SetDoubts(doubts Doubts) bool {
	changed := !slices.Equal(l.Doubts, doubts)
	l.Doubts = doubts
	return changed
}

// Abandoned returns the doubts after their writer has stopped, so none is provisional.
func (ds Doubts) Abandoned() Doubts {
	abandoned := slices.Clone(ds)
	for i, d := range abandoned {
		if d.State == moldcast.Provisional {
			abandoned[i].State = moldcast.Open
		}
	}
	return abandoned
}

// Settle gives a doubt the state of d, and adds d if it is new. A proved doubt stays
// in the list, so that it also ends in the copies of other nodes; see Merge.
func (ds Doubts) Settle(d moldcast.Doubt) Doubts { return ds.Merge(Doubts{d}) }

// Merge adds the doubts of another copy. If both have one, the further state counts.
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

// IsAlike reports whether two doubts have the same reason and place. A loss moves with the head.
func IsAlike(a, b moldcast.Doubt) bool {
	return a.Reason == b.Reason && (a.Range == b.Range || !a.IsDiscontinuity())
}

// bounded sorts and shortens a list that nobody shares. The result doubts at least the
// same messages.
func (ds Doubts) bounded() Doubts {
	slices.SortStableFunc(ds, func(a, b moldcast.Doubt) int { return cmp.Compare(a.Range.First, b.Range.First) })
	for len(ds) > maxDoubts {
		removed := slices.IndexFunc(ds, func(d moldcast.Doubt) bool { return d.State == moldcast.Proved })
		if removed < 0 {
			var kept int
			kept, removed = ds.nearest()
			if kept == removed {
				break
			}
			ds[kept] = merge(ds[kept], ds[removed])
		}
		ds = slices.Delete(ds, removed, removed+1)
	}
	return ds
}

// nearest returns the two closest doubts that can be merged, or equal numbers.
func (ds Doubts) nearest() (lower, upper int) {
	type class struct {
		isDiscontinuity bool
		state           moldcast.DoubtState
	}
	previous := map[class]int{}
	least := ^uint64(0)
	for j, d := range ds {
		c := class{d.IsDiscontinuity(), d.State}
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

func merge(a, b moldcast.Doubt) moldcast.Doubt {
	a.Range = a.Range.Span(b.Range)
	a.Time = max(a.Time, b.Time)
	if a.IsDiscontinuity() && a.Reason != moldcast.Replaced {
		a.Reason = moldcast.Several
	}
	return a
}

// Remaining lists the open and the accepted doubts that still matter. The flag writing
// says that the recording has a writer. The result is never nil.
func (l *Ledger) Remaining(writing bool) []moldcast.Doubt {
	doubts := l.Doubts
	if !writing {
		doubts = doubts.Abandoned()
	}
	remaining := []moldcast.Doubt{}
	for _, d := range doubts {
		if d.IsOpenLoss() {
			d.Range = l.AtHighWaterMark() // Packets from before the loss may have been stored since.
		}
		headIsKnown := d.Reason == moldcast.Dropped && l.Ended() // The dropped messages are holes.
		isPruned := d.IsDiscontinuity() && l.Floor() > 0 && min(d.Range.Next, l.Head()) <= l.Floor()
		counts := d.State != moldcast.Proved && d.State != moldcast.Provisional
		if counts && !headIsKnown && !isPruned {
			remaining = append(remaining, d)
		}
	}
	return remaining
}

// AtHighWaterMark returns the range of the first message that is not known to exist.
func (l *Ledger) AtHighWaterMark() moldcast.Range {
	first := max(l.HighWaterMark(), 1)
	return moldcast.Range{First: first, Next: first + 1}
}
