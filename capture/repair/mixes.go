package repair

import (
	"cmp"
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/span"
)

// This file finds the recordings that mix two takes. That happens if a capture misses a restart of the sender, and continues
// its recording with the new messages. Only another site can reveal it:
//
//	other site   take 1: a1 a2 a3 a4      take 2: b1 b2 b3 b4 b5 b6
//	ours                 a1 a2 [         down             ] b5 b6      one recording, with a doubt between 2 and 5
//
// A mix of ours is split, and a mix of theirs is not copied. Both sites apply these rules to each other, and must get the same
// result. The best sign is equal messages with one partner and then with another. Where takes begin alike, or have no common
// message, the times must help.
//
// A take has the messages between two restarts, and a doubt marks a place where a restart is possible. Declared returns the
// doubts of a recording within a range. A run is a stretch of messages within which the take cannot change. A pair compares one
// of our recordings with one of theirs, which are then partners. Its Equal and Unequal span the compared messages that were
// equal and different.
//
// Of a recording, From and To are the times of its first and last packet. Held has its stored messages, and Extent those that
// should be stored. overlap(a, b) is how long two were received at the same time, and is negative if a pause lies between them.
// The clocks of two sites may differ by skew (1 s), and their lines may lag by longestLag (15 s). To split a mix is to store each
// of its takes in a new recording, and to retire it. The pairing s has the recordings of both sites and all their pairs.

// mixesTakes reports whether r, of either site, has continued across a change of take that the other site has seen. The times
// alone do not show that, because a line may lag. So it looks for three kinds of signs, in this order: the compared messages, a
// beginning in an earlier take, and the times together with a difference.
func (s *pairing) mixesTakes(ctx context.Context, r *listing.Recording) bool {
	pairs := filter(s.pairs, func(p pair) bool { return p.has(r) })
	// r equals a partner that reaches at least as far as r.
	isWithinOneTake := slices.ContainsFunc(pairs, func(p pair) bool {
		return p.IsSameTake() && r.Extent.Next == min(p.ours.Extent.Next, p.theirs.Extent.Next)
	})
	cannotBeSplit := slices.ContainsFunc(pairs, func(p pair) bool {
		hasFault := p.ours.View.Info().Fault != "" // It is never retired, so a split would only store its messages twice.
		return p.ours == r && (p.hasOurDoubts() || p.wasPruned() || hasFault)
	})
	if cannotBeSplit {
		return false
	}
	// The messages first differ and then become equal, and r alone has a doubt in between. So r has changed its take.
	hasSwitched := func(p pair) bool {
		return p.mayHaveSwitched(r) && p.mayHaveSwitched(p.ours) != p.mayHaveSwitched(p.theirs)
	}
	if slices.ContainsFunc(pairs, hasSwitched) || joinsTwoTakes(r, pairs) || switchesUnseen(r, pairs) {
		return true
	}
	// takeOf returns the recording of the other site that can be trusted to be the take of r, if r is ours.
	if theirs := s.takeOf(r); theirs != nil && s.beginsInEarlierTake(ctx, r, theirs) {
		return true
	}
	// Only the times are left. r must have had a chance to miss a restart, differ from a partner of the same time, and span a
	// change of take at the other site.
	wasInterrupted := len(r.Doubts)+r.Outages > 0 || r.Missing() > 0
	isShownByTimes := slices.ContainsFunc(pairs, pair.clashes) && spansChange(r, mayBeWithin(r, pairs))
	return wasInterrupted && !isWithinOneTake && isShownByTimes
}

// mayBeWithin returns the partners whose messages r may contain. It leaves out those that only a lag or a wrong clock lets
// overlap with r. A partner that begins before r must not differ from its first run. Any other one must have that run, or not
// differ from its last message.
func mayBeWithin(r *listing.Recording, pairs []pair) (partners []*listing.Recording) {
	var firstRun moldcast.Range
	if runs := r.Runs(); len(runs) > 0 {
		firstRun = runs[0]
	}
	for _, p := range pairs {
		o := p.partnerOf(r)
		edge := moldcast.Only(r.Extent.Next - 1) // It is a hole if only a heartbeat of the later take has arrived.
		if o.From < r.From || p.IsEqualIn(firstRun) {
			edge = firstRun
		}
		if !p.Unequal.Overlaps(edge) {
			partners = append(partners, o)
		}
	}
	return partners
}

// hasOurDoubts reports whether theirs equals ours on both sides of all our doubts, and has those too. A split would only copy the same mix again.
func (p pair) hasOurDoubts() bool {
	doubted := p.ours.Declared(p.ours.Extent).Intersect(setOf(p.ours.Held).Bounds())
	return p.IsSameTake() && p.Equal.Includes(doubted) && !p.theirs.Declared(doubted).Empty() && !p.doubtsOnlyAPart()
}

// doubtsOnlyAPart reports whether theirs doubts only some of the messages that ours doubts as a whole, because a source has supplied
// them all. For example, a new disk receives only the end of a week, and fetches the rest from a site with a doubt on Friday.
// A new copy of theirs then lets Monday pass.
func (p pair) doubtsOnlyAPart() bool {
	isWhollyDoubted := slices.ContainsFunc(p.ours.View.Info().Doubts, isReplaced)
	return isWhollyDoubted && p.IsSameTake() && !p.theirs.Declared(p.Equal).Includes(p.Equal)
}

// switchesUnseen reports whether r leaves one take of the other site, and ends in another.
// r has no doubt at the switch if the later take has continued with exactly the next number, so only the messages show the mix:
//
//	earlier take   a1 a2 a3
//	later take     b1 b2 b3 b4 b5
//	r              a1 a2 a3 b4 b5     differs from the later take at q = 1, where it equals the earlier one
func switchesUnseen(r *listing.Recording, pairs []pair) bool {
	return slices.ContainsFunc(pairs, func(later pair) bool {
		q := later.Unequal.First

		// isLeft recognizes the take that r leaves. It equals r at q, where the later take still differs.
		isLeft := func(p pair) bool {
			// If the other site has mixed the takes, its copy of our beginning may end at the switch too. Only the order shows who has.
			endsAtSwitch := p.Equal.Next == later.Unequal.Next && p.partnerOf(r).From < later.partnerOf(r).From
			return p.IsEqualIn(moldcast.Only(q)) && (p.Unequal.First > q || endsAtSwitch)
		}
		hasDoubtAtSwitch := later.mayHaveSwitched(later.ours) || later.mayHaveSwitched(later.theirs)
		return later.becomesEqual() && !hasDoubtAtSwitch && slices.ContainsFunc(pairs, isLeft)
	})
}

// joinsTwoTakes reports whether the other site holds two runs of r in two takes. It looks for one partner (later) that shares
// only the second run with r, and another (p) that shares only the first. These could still be two pieces of one take. So p
// must differ in the second run without a doubt of its own, or later must differ in the first, or areTwoTakes must decide.
func joinsTwoTakes(r *listing.Recording, pairs []pair) bool {
	runs := r.Runs()
	for i, first := range runs {
		for _, second := range runs[i+1:] {
			for _, later := range pairs {
				isEarlier := func(p pair) bool {
					continuesOtherwise := p.Unequal.Overlaps(second) && p.partnerOf(r).Declared(first.Span(second)).Empty()
					showsDifference := continuesOtherwise || later.Unequal.Overlaps(first)

					// Without a difference, the result of an earlier split is not split again, because a source would only join it once more.
					isShown := showsDifference || areTwoTakes(r, p, later) && !r.IsPart()
					return p.sharesOnly(first, second) && isShown
				}
				if later.sharesOnly(second, first) && slices.ContainsFunc(pairs, isEarlier) {
					return true
				}
			}
		}
	}
	return false
}

// areTwoTakes reports whether two partners of r count as different takes, although no message shows a difference. Both sites
// must get the same result. Otherwise one of them refuses r for good, while the other one never splits it.
func areTwoTakes(r *listing.Recording, earlier, later pair) bool {
	mayBeginAlike := min(overlap(earlier.ours, earlier.theirs), overlap(later.ours, later.theirs)) < 0
	wouldHideHole := later.partnerOf(r).Extent.First > earlier.partnerOf(r).Extent.Next // Neither partner knows of the messages between them.
	return !mayBeginAlike && !wouldHideHole
}

// sharesOnly reports whether the two have the messages of one run in common, and not those of another.
func (p pair) sharesOnly(run, other moldcast.Range) bool {
	return p.IsEqualIn(run) && !p.IsEqualIn(other)
}

// beginsInEarlierTake reports whether the first packets of ours belong to the take before theirs, although no message differs.
// They are heartbeats, or both takes begin alike and the capture or its lines were down at the change.
//
// A second case is a doubt of the reason Replaced: a source has supplied all messages of ours, so nothing has shown that they
// are of the take that our own lines have carried.
func (s *pairing) beginsInEarlierTake(ctx context.Context, ours, theirs *listing.Recording) bool {
	if ours.CopyOf == originOf(theirs) && len(ours.Doubts) == 0 { // It was created for that take, so only our clock says otherwise.
		return false
	}
	replaced := filter(ours.View.Info().Doubts, isReplaced)
	if ours.From >= theirs.From {
		// Ours seems to begin later, but our clock may be ahead, or our line may lag. So it is still split if a source has
		// supplied all its messages uncompared. But a split ends that doubt, which a source of another time must not do. So theirs
		// must be near in time, unless the split cannot hide a loss.
		seen := cmp.Or(listing.RefusedTime(ours.View), store.Forever) // our first packet, even if a full disk has refused it
		for _, p := range ours.Packets {                              // The fill may be much later than the packets of our lines, for example after a full disk.
			seen = min(seen, p.Time)
		}
		next := setOf(theirs.Held).Bounds().Next
		keepsLoss := next < ours.Extent.Next // The date of our packets then still fails after a split.

		// Our lines have delivered only heartbeats or ends, and these follow exactly their last message.
		isOnlyTail := next == ours.Extent.Next && listing.RefusedTime(ours.View) == 0
		return len(replaced) > 0 && (keepsLoss || isOnlyTail || distance(theirs, min(replaced[0].Time, seen)) <= longestLag)
	}
	// Ours begins before theirs. It has missed the restart if the capture was down or its lines were silent when theirs began,
	// unless the other site has then merely joined a running take, or has given one take a second recording.
	wasDown := len(store.OutagesOf(ours.View).Between(theirs.From-skew, theirs.From)) > 0
	hasMissedChange := spansChange(ours, s.mayHoldBeginning(ours)) && (wasDown || listing.WasSilentBefore(ctx, ours.View, theirs.From))
	hasMissedRestart := hasMissedChange && !hasOnlyJoined(ours, theirs, setOf(theirs.Held).Bounds().First)
	return len(replaced) > 0 || hasMissedRestart && !s.pairsOf(ours.Ref())[0].reachesBackInOneTake(ctx)
}

// reachesBackInOneTake reports whether the part of ours that precedes theirs is no sign of an earlier take. The other site may
// also begin a new recording after a long silence, and that must not replace a sound one here.
func (p pair) reachesBackInOneTake(ctx context.Context) bool {
	v := p.ours.View
	// After a read error, the numbers are 0, which shows nothing.
	q, _ := span.SeqAt(v, 0, p.theirs.From-skew)
	last, _ := listing.LastReceived(ctx, v, q)
	if last.Time != 0 { // Only the first messages of two takes can be equal.
		return last.First > moldcast.LongestAlike && p.Equal.Contains(last.First)
	}
	// Retention may have deleted that part, which then only looks like a silence. But if theirs has the same numbers from a
	// later time, those are of another take.
	var pruned store.Times
	for _, segment := range v.Segments() {
		if segment.State == store.Pruned {
			pruned.Add(segment.Bounds.To)
		}
	}
	repeatsNumbers := p.theirs.Extent.First < p.ours.Extent.First && p.theirs.From > pruned.To+skew
	return pruned.To != 0 && !repeatsNumbers
}

// mayHoldBeginning returns those of their recordings in which ours may begin. If ours begins with a message, it leaves out
// those that have a different one under that number.
func (s *pairing) mayHoldBeginning(ours *listing.Recording) []*listing.Recording {
	first := pieceAt(ours.View, setOf(ours.Held).Bounds().First)
	return filter(s.theirs, func(theirs *listing.Recording) bool {
		differs := func(p pair) bool { return p.ours == ours && p.theirs == theirs && p.Unequal.Contains(first.First) }
		beginsWithMessage := first.Time == ours.From
		return !beginsWithMessage || !slices.ContainsFunc(s.pairs, differs)
	})
}

// isReplaced reports whether d says that a source has supplied all messages, so that nothing could be compared.
func isReplaced(d moldcast.Doubt) bool { return d.Reason == moldcast.Replaced }

// spansChange reports whether one take of another site has ended during r, and another one has then begun.
func spansChange(r *listing.Recording, others []*listing.Recording) bool {
	during := filter(others, func(o *listing.Recording) bool { return haveOneSession(r, o) && overlap(r, o) > skew })
	isTooShortToTell := r.To-r.From <= skew
	return isTooShortToTell || slices.ContainsFunc(during, func(earlier *listing.Recording) bool {
		return slices.ContainsFunc(during, func(later *listing.Recording) bool { return follows(later, earlier) })
	})
}

// follows reports whether one take comes after another one of the same archive.
// They may overlap by a lag, because a repaired take has the times of both sites.
func follows(later, earlier *listing.Recording) bool {
	return earlier.From < later.From && earlier.To < later.To && overlap(earlier, later) <= longestLag
}
