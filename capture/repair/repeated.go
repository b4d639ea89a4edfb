package repair

import (
	"cmp"
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/verify"
)

// This file finds the messages that two of our own recordings hold twice. A receiver, an import and a repair each see only one
// source at a time, so any of them may begin a second recording of a take that we have already. The date would then have those
// messages twice.
//
// So it compares our recordings with each other, as a pair whose "theirs" is ours too. One of two copies becomes redundant:
// its messages move to the other one, and it leaves the verdict (retire.go). The difficulty is that different takes often
// begin with equal messages, and those must both stay.
//
// A take has the messages between two restarts of the sender. A doubt marks a place where a restart is possible, and Declared
// returns the doubts of a recording within a range. Equal and Unequal of a pair span the compared messages that were equal and
// different.
//
// A pairing matches our recordings of a channel (s.ours) with those of another site, and s.pairs has those comparisons. It
// only decides: this file lists our recordings in s.redundant, and those of the other site that must not be copied in
// s.refused. A Sync then acts on the result.
//
// overlap(a, b) is how long both were received at once. It is negative if they lie apart, so overlap > -newDay means less
// than 12 hours apart. LongestChange, one minute, is the longest pause between two takes that a verdict links, and skew is
// how far the clocks of two sites may differ.

// setAsideRepeated makes recordings redundant until each message is in only one of ours. A recording that may mix takes gives
// way to one that cannot.
func (s *pairing) setAsideRepeated(ctx context.Context, self Site) error {
	all := slices.SortedFunc(slices.Values(s.ours), func(a, b *listing.Recording) int { return a.Ref().Compare(b.Ref()) })
	for i, older := range all {
		for _, newer := range all[i+1:] {
			// Two recordings can share messages if they are close in time. One with a doubt may have continued in a later
			// take, so for it the same day is enough.
			mayMix := len(older.Doubts)+len(newer.Doubts) > 0 && overlap(older, newer) > -newDay
			mayShare := overlap(older, newer) >= -verify.LongestChange || mayMix
			isDecided := slices.Contains(s.redundant, older) || slices.Contains(s.redundant, newer)
			if !haveOneSession(older, newer) || !mayShare || isDecided {
				continue
			}
			p := pair{ours: older, theirs: newer, source: self.open(newer)}
			if err := p.compare(ctx); err != nil {
				return err
			}
			switch {
			case p.mustSplit(older):
				s.setAsideWithCopies(older)
			case p.mustSplit(newer):
				s.setAsideWithCopies(newer)
			case p.IsSameTake() && (p.isStoredTwice() || s.differOnlyInClock(p)):
				s.redundant = append(s.redundant, s.worseCopy(ctx, older, newer))
			}
		}
	}
	s.remove(slices.Concat(s.refused, s.redundant))
	return nil
}

// worseCopy returns the one of two copies of a take that becomes redundant. That is the older one, because a capture continues
// the newer. There are two exceptions. A newer one that only repairs have filled, and that no capture continues, must not
// replace our own packets. And one that will become redundant itself, because it lacks our own times, must not replace anything, because no copy
// would be left.
func (s *pairing) worseCopy(ctx context.Context, older, newer *listing.Recording) *listing.Recording {
	hasOurPackets := func(r *listing.Recording) bool { return new(listing.Received(r.View)).Len() > 0 }
	isContinued := !newer.View.Activity().Superseded
	isOnlyFilled := !isContinued && !hasOurPackets(newer) && hasOurPackets(older)
	if isOnlyFilled || s.hidesOurTimes(ctx, newer) {
		return newer
	}
	return older
}

// isStoredTwice reports whether two of our recordings have a common message with the same time. In takes that only begin
// alike, the times differ.
func (p pair) isStoredTwice() bool {
	hasOneTime := func(q moldcast.Seq) bool {
		return haveOneTime(pieceAt(p.ours.View, q).Time, pieceAt(p.theirs.View, q).Time)
	}
	return !p.Equal.Empty() && overlap(p.ours, p.theirs) >= 0 && (hasOneTime(p.Equal.First) || hasOneTime(p.Equal.Next-1))
}

// differOnlyInClock reports whether two recordings with equal messages are one take, for which two sites have different
// times. A lagging line or a wrong clock causes that. Takes that only begin alike look the same, but then
// the first one has an end, or a site has seen the numbers go back. Each site is judged by its own clock alone.
func (s *pairing) differOnlyInClock(p pair) bool {
	hasEarlierEnd := endsBefore(p.ours, p.theirs) || endsBefore(p.theirs, p.ours)
	areFarApart := overlap(p.ours, p.theirs) < -verify.LongestChange
	if hasEarlierEnd || areFarApart {
		return false
	}
	hasCommonPacket := func(r *listing.Recording) bool {
		return slices.ContainsFunc(s.packetsOf(r), func(seen sitePacket) bool { return p.Equal.Overlaps(seen.Seqs()) })
	}
	// Only a packet of a line can show a reset. Without one, as when a server has supplied all messages, more than the beginning must be equal.
	isComparable := hasCommonPacket(p.ours) && hasCommonPacket(p.theirs) || p.IsBeyondBeginning()
	return isComparable && !s.showsReset(p)
}

// showsReset reports whether any site has seen the numbers go back between the two recordings.
func (s *pairing) showsReset(p pair) bool {
	theirs := s.packetsOf(p.theirs)
	return slices.ContainsFunc(s.packetsOf(p.ours), func(seen sitePacket) bool { return slices.ContainsFunc(theirs, seen.isOfOtherTake) })
}

// A sitePacket is a packet with the site whose clock has timed it.
type sitePacket struct {
	store.Observation
	site string
}

// isOfOtherTake reports whether one site has received both packets, and the numbers go back between them.
func (a sitePacket) isOfOtherTake(b sitePacket) bool {
	return a.site == b.site && goesBack(a.Observation, b.Observation)
}

// packetsOf returns the listed packets of a recording, and those of its best match at the other site.
func (s *pairing) packetsOf(r *listing.Recording) (packets []sitePacket) {
	witnesses := r.Witnesses()
	isMatch := func(p pair) bool { return p.has(r) && p.IsSameTake() && overlap(p.ours, p.theirs) >= 0 }
	if i := slices.IndexFunc(s.pairs, isMatch); i >= 0 {
		witnesses = slices.Concat(s.pairs[i].ours.Witnesses(), s.pairs[i].theirs.Witnesses())
	}
	for _, w := range witnesses {
		for _, seen := range w.Packets {
			packets = append(packets, sitePacket{seen, cmp.Or(w.Site, store.ThisSite)}) // An unknown clock may be ours.
		}
	}
	return packets
}

// mayHaveSwitched reports whether the two have an equal message after a different one, and r has a doubt between those.
// One of the two has then continued in the take of the other. That needs no clock.
func (p pair) mayHaveSwitched(r *listing.Recording) bool {
	between := moldcast.Range{First: p.Unequal.First, Next: p.Equal.Next}
	return !p.Unequal.Empty() && !r.Declared(between).Empty()
}

// mustSplit reports whether r, which is one side of p, mixes takes: it has messages of the other side, and further ones beyond
// a doubt.
func (p pair) mustSplit(r *listing.Recording) bool {
	// If r is itself the result of a split, a source has joined its messages again, and would do so after the next split too.
	if r.IsPart() && p.IsSameTake() {
		return false
	}
	held := setOf(r.Held).Bounds()
	doubtsBelow := r.Declared(moldcast.Range{First: held.First, Next: p.Equal.First + 1})
	doubtsAbove := r.Declared(moldcast.Range{First: p.Equal.Next - 1, Next: held.Next})
	// If r doubts all the equal messages, a source has supplied them with the times of another clock. isStoredTwice cannot
	// recognize those, so it is enough that both recordings were running at once.
	isUnprovedCopy := !p.Equal.Empty() && r.Declared(p.Equal).Includes(p.Equal) && overlap(p.ours, p.theirs) > skew
	isShared := p.isStoredTwice() || isUnprovedCopy
	return p.mayHaveSwitched(r) || isShared && !doubtsBelow.Span(doubtsAbove).Empty()
}

// setAsideWithCopies makes one of our recordings redundant. It refuses the same mix at the other site, which would join the parts again.
func (s *pairing) setAsideWithCopies(ours *listing.Recording) {
	s.redundant = append(s.redundant, ours)
	for _, p := range s.pairs {
		if p.ours == ours && p.hasOurDoubts() {
			s.refused = append(s.refused, p.theirs)
		}
	}
}
