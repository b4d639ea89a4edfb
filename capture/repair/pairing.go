package repair

import (
	"cmp"
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/verify"
)

const (
	skew       = moldcast.Stamp(moldcast.ClockSkew)  // by which the clocks of two sites may differ
	newDay     = moldcast.Stamp(continuity.NewDay)   // a silence after which a session name counts as reused
	longestLag = moldcast.Stamp(moldcast.LongestLag) // by which the lines of one site may lag behind those of another
)

// A pairing finds out which recordings of another site ("theirs") hold the same takes as ours, in one channel. A take is one
// run of a session's numbers, and a restart of the sender begins another. Names cannot decide that, because each site numbers
// the takes that it has seen:
//
//	theirs   DAY1 (09:00-09:30)   DAY1@2 (09:31-16:00)
//	ours     (down)               DAY1   (09:45-16:00)     is filled from their DAY1@2, and we lack their DAY1
//
// So it compares the messages of each possible pair (pair.go), and the times choose among equally good partners. It also sets
// aside the recordings that mix takes (mixes.go) or repeat one (repeated.go), so that no error spreads between the sites.
//
// A pairing only reads. A Sync acts on its results: sourcesOf, lacks and redundant.
//
// Both sites are described by listing.Recording: From and To are the times of the first and the last packet, Held has the stored
// messages, Extent those that should be stored, and Witnessed the packets that any site has seen. The function overlap returns
// for how long two recordings were received at the same time. A negative overlap is the pause between them.
type pairing struct {
	ours, theirs []*listing.Recording
	pairs        []pair // each has two recordings of one session; the best match is first

	// These are set aside, and so are not in the lists above.
	redundant []*listing.Recording // ours that mix takes, or repeat the take of a better one
	refused   []*listing.Recording // theirs that mix takes

	parts    []*listing.Recording // the redundant ones, cut wherever their take may change
	compared []pair               // all pairs, also those of the recordings that are set aside
	copies   map[string]int       // how many of our recordings were copied from each origin, also the retired ones
}

// newPairing lists and pairs the recordings of both sites. Call setAsideMixed before anything is copied.
func newPairing(ctx context.Context, a *store.Archive, site Site, q listing.Query) (s *pairing, err error) {
	s = new(pairing)
	s.theirs, err = site.List(ctx, q)
	if err != nil {
		return nil, err
	}
	// Our partner of a recording may lie outside the period of the query, so our own list covers more.
	for _, r := range s.theirs {
		q.Add(r.From-newDay, r.To+newDay, r.PeriodBegan())
	}
	s.ours, err = listing.All(ctx, a, q)
	if err != nil {
		return nil, err
	}
	self := listing.SiteOf(a)
	for _, r := range slices.Concat(s.ours, s.theirs) {
		nameSites(r, self)
	}
	s.copies = map[string]int{}
	for _, r := range s.ours {
		s.copies[r.CopyOf]++
	}
	// Retired recordings, and those from a sender that is not known to be the venue, stand for no take. But a deleted recording
	// stays in the list, so that it is not fetched again.
	s.ours = slices.DeleteFunc(s.ours, func(r *listing.Recording) bool { return r.View.Activity().Redundant || r.View.Activity().UnknownSender })
	return s, s.addPairs(ctx, site, s.theirs)
}

// setAsideMixed sets redundant and refused. The parts of our redundant recordings become further sources.
func (s *pairing) setAsideMixed(ctx context.Context, a *store.Archive) error {
	s.compared = slices.Clone(s.pairs)
	isMixed := func(r *listing.Recording) bool { return s.mixesTakes(ctx, r) }
	s.refused = filter(s.theirs, isMixed)
	s.redundant = filter(s.ours, isMixed)
	s.remove(slices.Concat(s.refused, s.redundant))
	if err := s.setAsideRepeated(ctx, ArchiveSite(a, a.Dir())); err != nil {
		return err
	}
	s.setAside(s.isNeedlessEnd) // It only records a loss that another recording now shows.
	s.setAside(s.isSecondCopy)
	s.setAside(func(r *listing.Recording) bool { return s.hidesOurTimes(ctx, r) }) // It would replace our own times.
	for _, r := range s.redundant {
		s.parts = append(s.parts, s.partsOf(ctx, r)...)
	}
	err := s.addPairs(ctx, ArchiveSite(a, a.Dir()), s.parts)
	// A part may be of any take, so only its messages can place it.
	s.pairs = slices.DeleteFunc(s.pairs, func(p pair) bool { return slices.Contains(s.parts, p.theirs) && !p.IsSameTake() })
	return err
}

func (s *pairing) setAside(isRedundant func(*listing.Recording) bool) {
	s.redundant = append(s.redundant, filter(s.ours, isRedundant)...)
	s.remove(s.redundant)
}

// filter returns a new list with the elements that keep accepts.
func filter[T any](list []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), func(e T) bool { return !keep(e) })
}

func (s *pairing) remove(list []*listing.Recording) {
	isRemoved := func(r *listing.Recording) bool { return slices.Contains(list, r) }
	s.ours = slices.DeleteFunc(s.ours, isRemoved)
	s.theirs = slices.DeleteFunc(s.theirs, isRemoved)
	s.pairs = slices.DeleteFunc(s.pairs, func(p pair) bool { return slices.ContainsFunc(list, p.has) })
}

// addPairs compares each recording of a list with those of ours that may be the same take.
func (s *pairing) addPairs(ctx context.Context, site Site, list []*listing.Recording) error {
	for _, theirs := range list {
		hasGivenWay := slices.ContainsFunc(s.theirs, theirs.GivesWayTo)
		for _, ours := range s.ours {
			seemOfTwoDays := overlap(ours, theirs) <= -newDay
			mayBeOneTake := haveOneSession(ours, theirs) && (!seemOfTwoDays || mayReachBack(ours, theirs) || ours.SharesPeriodWith(theirs))
			if !mayBeOneTake || isKeptEnd(ours) { // A kept end only records a loss, and is never filled.
				continue
			}
			p := pair{ours: ours, theirs: theirs, source: site.open(theirs), hasGivenWay: hasGivenWay}
			p.isAtMissedChange = s.isAtMissedChange(theirs)
			if err := p.compare(ctx); err != nil {
				return err
			}
			// The first messages may be equal on each day, so recordings of two days must agree beyond those.
			areOfTwoDays := seemOfTwoDays || p.Agreement != compare.Different && goesBackOvernight(ours, theirs)
			if !areOfTwoDays || p.IsBeyondBeginning() || isPresumedOneTake(p) {
				s.pairs = append(s.pairs, p)
			}
		}
	}
	slices.SortStableFunc(s.pairs, func(p, o pair) int {
		closer := cmp.Compare(overlap(o.ours, o.theirs), overlap(p.ours, p.theirs))
		return cmp.Or(cmp.Compare(o.Agreement, p.Agreement), closer)
	})
	for i, p := range s.pairs {
		s.pairs[i].earlierTakeEnd = s.endOfEarlier(p)
	}
	return nil
}

// isPresumedOneTake reports whether the calendar expects one session for two recordings that have no message in common, and their
// numbers fit that. It only chooses the recording: what is copied lies behind a discontinuity.
func isPresumedOneTake(p pair) bool {
	haveMessages := len(p.ours.Held) > 0 && len(p.theirs.Held) > 0
	return p.Agreement == compare.Incomparable && haveMessages && p.ours.SharesPeriodWith(p.theirs) && !goesBackOvernight(p.ours, p.theirs)
}

// goesBackOvernight reports whether one recording has received a message 12 hours or more after the other, without a higher
// number. That shows two days even if the times overlap, as when Monday's heartbeats last until Tuesday begins, and one site lags.
func goesBackOvernight(a, b *listing.Recording) bool {
	ofB := b.Witnessed().Packets
	return slices.ContainsFunc(a.Witnessed().Packets, func(x store.Observation) bool {
		return slices.ContainsFunc(ofB, func(y store.Observation) bool {
			haveMessages := !x.Seqs().Empty() && !y.Seqs().Empty()
			return haveMessages && !moldcast.SameDay(x.Time, y.Time) && goesBack(x, y)
		})
	})
}

// goesBack reports whether the later of two packets begins below the end of the earlier one.
func goesBack(a, b store.Observation) bool {
	if b.Time < a.Time {
		a, b = b, a
	}
	return a.Time != b.Time && b.First < a.Next
}

// mayReachBack reports whether the later of two recordings may have begun earlier than its times say, because no site
// has seen its first message on a line. After a late join on Tuesday, a request server supplies Monday with times of Tuesday.
func mayReachBack(a, b *listing.Recording) bool {
	later := slices.MaxFunc([]*listing.Recording{a, b}, func(x, y *listing.Recording) int { return cmp.Compare(x.From, y.From) })
	hasFirst := func(seen store.Observation) bool { return seen.Seqs().Contains(later.Held[0].First) }
	return len(later.Held) > 0 && !slices.ContainsFunc(later.Witnessed().Packets, hasFirst)
}

// endOfEarlier returns when we last received an earlier take of the same session, or 0. Until then, the packets of p.theirs
// may be of that take. It skips a take that the other site holds in a separate recording too. The packets cannot be of that
// one, even if a slow clock gives them its times.
func (s *pairing) endOfEarlier(p pair) (last moldcast.Stamp) {
	for _, o := range s.ours {
		if !haveOneSession(p.ours, o) || o.To >= p.ours.From {
			continue
		}
		if !s.holdsApart(o, p.theirs) {
			last = max(last, o.To)
		}
	}
	return last
}

// holdsApart reports whether the other site has the take of ours in another recording than theirs, and only there. It may be
// in both, because a site that is splitting a mixed recording lists the mix and its takes.
func (s *pairing) holdsApart(ours, theirs *listing.Recording) bool {
	match := s.matchOf(ours)
	if match == nil || match == theirs || !slices.Contains(s.theirs, theirs) {
		return false
	}
	hasItsMessages := slices.ContainsFunc(s.pairs, func(p pair) bool { return p.ours == ours && p.theirs == theirs && !p.Equal.Empty() })
	return !hasItsMessages || overlap(match, theirs) <= skew
}

// matchOf returns the recording that has most messages in common with one of ours, or nil.
func (s *pairing) matchOf(ours *listing.Recording) *listing.Recording {
	pairs := s.pairsOf(ours.Ref())
	if pairs == nil || pairs[0].Agreement == compare.Incomparable { // They have no common message.
		return nil
	}
	return pairs[0].theirs
}

// isAtMissedChange reports whether the other site has another take just before or after theirs, with packets that we have not
// received. We have then missed one side of that restart.
func (s *pairing) isAtMissedChange(theirs *listing.Recording) bool {
	isMissed := func(seen store.Observation) bool {
		isNear := theirs.From-verify.LongestChange <= seen.Time && seen.Time <= theirs.To+verify.LongestChange
		return isNear && !slices.ContainsFunc(s.ours, func(r *listing.Recording) bool { return hasSamePacket(r.Packets, seen) })
	}
	return slices.ContainsFunc(s.theirs, func(o *listing.Recording) bool {
		return o != theirs && o.Channel == theirs.Channel && slices.ContainsFunc(o.Witnessed().Packets, isMissed)
	})
}

// isSecondCopy reports whether r is redundant because we have begun a later recording within the same take of the other site.
// The later one is kept, because a capture continues that.
func (s *pairing) isSecondCopy(r *listing.Recording) bool {
	theirs := s.takeOf(r)
	if theirs == nil || len(theirs.Held) == 0 { // Without a message, it fits any take of its time.
		return false
	}
	return slices.ContainsFunc(s.ours, func(o *listing.Recording) bool {
		// If the doubts of o reach beyond their last message, theirs cannot end them. Then o must not replace a sound recording.
		staysInDoubt := o.Declared(o.Extent).Next > theirs.Extent.Next+1
		isLater := o.Ref().Compare(r.Ref()) > 0
		return isLater && len(o.Held) > 0 && s.takeOf(o) == theirs && !staysInDoubt
	})
}

// fillsTwoFromOne reports whether one of their recordings is a source for two of ours.
func (s *pairing) fillsTwoFromOne() bool {
	isUsed := map[*listing.Recording]bool{}
	for _, r := range s.ours {
		for _, p := range s.pairsOf(r.Ref()) {
			if isUsed[p.theirs] {
				return true
			}
			isUsed[p.theirs] = true
		}
	}
	return false
}

// takeOf returns the recording of the other site that can be trusted to be the take of r, or nil. That is the best match, if
// it is of the same time, and has no doubt or a narrower one than r.
func (s *pairing) takeOf(r *listing.Recording) *listing.Recording {
	pairs := s.pairsOf(r.Ref())
	if pairs == nil || pairs[0].ours != r || overlap(r, pairs[0].theirs) < 0 {
		return nil
	}
	best := pairs[0]
	if len(best.theirs.Doubts) > 0 && !best.doubtsOnlyAPart() {
		return nil
	}
	return best.theirs
}

// pairsOf returns the pairs from which one of our recordings may be filled, the best first. These are all with equal messages,
// and those that ours continues. If there is none, it is the nearest in time that has no message to compare.
func (s *pairing) pairsOf(ref store.Ref) (pairs []pair) {
	// Agreements are ordered: Different, Incomparable (no common message), and then those with equal messages.
	mustExceed := compare.Different
	for _, p := range s.pairs {
		isCandidate := p.Agreement > mustExceed || p.isContinuedByOurs
		if p.ours.Ref() != ref || !isCandidate || p.cannotBeFilled() {
			continue
		}
		// A further source is suspect if it is of another time, and the numbers go back between it and the best one.
		seemsAnotherTake := pairs != nil && overlap(p.ours, p.theirs) < 0 && skipBetween(pairs[0].theirs, p.theirs) < 0
		onlyBeginsAlike := seemsAnotherTake && !s.differOnlyInClock(p)
		if p.isContinuedByOurs || !onlyBeginsAlike && !s.isPlacedElsewhere(p) {
			pairs = append(pairs, p)
			mustExceed = compare.Incomparable // After the first pair, only equal messages or a seam count.
		}
	}
	return pairs
}

// isPlacedElsewhere reports whether p.theirs belongs to another of our recordings than p.ours. It has the messages and the time
// of that other one, while it cannot be compared with p.ours, or only begins like it. If p.ours is empty and of the same time,
// it keeps p.theirs as a source, because that common source shows p.ours to be a second copy.
func (s *pairing) isPlacedElsewhere(p pair) bool {
	isEmptyTwin := len(p.ours.Held) == 0 && overlap(p.ours, p.theirs) >= 0
	isOneTake := p.IsSameTake() && (overlap(p.ours, p.theirs) >= 0 || !s.showsReset(p))
	if isOneTake || isEmptyTwin {
		return false
	}
	return slices.ContainsFunc(s.pairs, func(o pair) bool {
		return o.theirs == p.theirs && o.IsSameTake() && overlap(o.ours, o.theirs) >= 0
	})
}

// sourcesOf returns the sources for one of our recordings: those of pairsOf, and then the tails. A tail has only the
// heartbeats or ends that follow our last message.
func (s *pairing) sourcesOf(ref store.Ref) (sources []source) {
	takes := slices.DeleteFunc(s.pairsOf(ref), pair.isTail)
	tails := filter(s.pairs, func(p pair) bool { return p.ours.Ref() == ref && p.isTail() })
	for _, p := range slices.Concat(takes, tails) {
		p.originals = s.originalsOf(p.theirs)
		p.successors = s.successorsOf(p.theirs)
		sources = append(sources, p)
	}
	return sources
}

// successorsOf returns when the other site has received the takes that follow one of its own. It leaves out
// those that we do not record from message 1, because our archive would not show what it lacks of them.
func (s *pairing) successorsOf(old *listing.Recording) (times []store.Times) {
	tolerance := toleranceOf(s.ours)
	for _, ours := range s.ours {
		next := s.matchOf(ours)
		follows := next != nil && next.Channel == old.Channel && next.From > old.To
		if follows && ours.Extent.First == 1 {
			times = append(times, store.Times{From: next.From - tolerance, To: next.To})
		}
	}
	return times
}

// lacks reports whether one of their recordings needs a new one of ours, because none of ours stands for it. It needs none
// if we have recorded other messages at the same time, because the sites then do not receive the same feed.
func (s *pairing) lacks(theirs *listing.Recording) bool {
	return !slices.ContainsFunc(s.pairs, func(p pair) bool {
		chosen := s.pairsOf(p.ours.Ref())
		isOtherFeed := chosen == nil && p.showsOtherFeed()
		isPruned := p.wasPruned() && !p.outlastsPruned()
		isChosen := slices.ContainsFunc(chosen, func(o pair) bool { return o.theirs == theirs })
		// Three more cases need no copy. A tail has no message of its own. If the two recordings end alike, a copy would repeat
		// our last messages. And what retention has deleted is not fetched again.
		return p.theirs == theirs && (isChosen || isOtherFeed || p.isTail() || p.endsAlike() || isPruned)
	})
}

// isLatest reports whether r is clearly the last take of its session: at both sites, each other take has ended earlier, by at
// least the skew of the clocks. A recording with the same times as r does not count as another take.
func (s *pairing) isLatest(r *listing.Recording) bool {
	end := earliestEndOf(r)
	return !slices.ContainsFunc(slices.Concat(s.ours, s.theirs), func(o *listing.Recording) bool {
		return haveOneSession(r, o) && o.Times != r.Times && o.To > end-skew
	})
}

// earliestEndOf returns the time of the last packet with the highest number of r, or r.To if that is earlier or none is listed.
// r.To alone is the highest of all its times, which is too late if, for example, a clock was set back during r.
func earliestEndOf(r *listing.Recording) moldcast.Stamp {
	var last store.Times
	for _, seen := range r.Witnessed().Packets {
		if seen.Next == r.Extent.Next {
			last.Add(seen.Time)
		}
	}
	return moldcast.MinNonZero(last.To, r.To)
}
