package repair

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/verify"
)

// This file pairs the recordings of two sites. compare.Takes says which are the same take. The times then
// choose among equally good partners, and show a recording that has continued across a change of take.

const (
	skew       = moldcast.Stamp(moldcast.ClockSkew)
	newDay     = moldcast.Stamp(continuity.NewDay)
	longestLag = moldcast.Stamp(moldcast.LongestLag)
)

// A survey compares the recordings of one channel at both sites.
type survey struct {
	ours, theirs []*listing.Recording
	pairs        []pair // of one session; the best one first

	// Neither of these is in the lists above.
	redundant []*listing.Recording // ours that mix takes, or repeat the take of a better one
	refused   []*listing.Recording // theirs that mix takes

	parts    []*listing.Recording // of the redundant ones
	compared []pair               // also those of the removed recordings
	copies   map[string]int       // counts our recordings by their CopyOf, also the retired ones
}

// A pair is a source that may hold the take of one of our recordings.
type pair struct {
	ours, theirs *listing.Recording
	source
	since moldcast.Stamp // Their earlier packets are of another take that begins alike.
	compare.Match

	isAtMissedChange bool // see survey.isAtMissedChange
	continuesPruned  bool // see pair.outlastsPruned

	// sourcesOf sets these.
	originals  []*original
	successors []store.Times // see survey.successorsOf
}

// newSurvey lists and pairs the recordings of both sites. Call setAsideMixed before anything is copied.
func newSurvey(ctx context.Context, a *store.Archive, site Site, q listing.Query) (s *survey, err error) {
	s = new(survey)
	s.theirs, err = site.List(ctx, q)
	if err != nil {
		return nil, err
	}
	for _, r := range s.theirs {
		q.Add(r.From-newDay, r.To+newDay)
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
	// A deleted recording stays in the list, so that it is not fetched again.
	s.ours = slices.DeleteFunc(s.ours, func(r *listing.Recording) bool { return r.View.Activity().Redundant || r.View.Activity().UnknownSender })
	return s, s.addPairs(ctx, site, s.theirs)
}

// setAsideMixed sets redundant and refused. The parts of our redundant recordings become further sources.
func (s *survey) setAsideMixed(ctx context.Context, a *store.Archive) error {
	s.compared = slices.Clone(s.pairs)
	isMixed := func(r *listing.Recording) bool { return s.mixesTakes(ctx, r) }
	s.refused = only(s.theirs, isMixed)
	s.redundant = only(s.ours, isMixed)
	s.remove(slices.Concat(s.refused, s.redundant))
	if err := s.setAsideRepeated(ctx, ArchiveSite(a, a.Dir())); err != nil {
		return err
	}
	s.setAside(s.isNeedlessEnd)
	s.setAside(s.isSecondCopy)
	s.setAside(func(r *listing.Recording) bool { return s.hidesOurTimes(ctx, r) })
	for _, r := range s.redundant {
		s.parts = append(s.parts, s.partsOf(ctx, r)...)
	}
	err := s.addPairs(ctx, ArchiveSite(a, a.Dir()), s.parts)
	// A part may be of any take, so only its messages can place it.
	s.pairs = slices.DeleteFunc(s.pairs, func(p pair) bool { return slices.Contains(s.parts, p.theirs) && !p.IsSameTake() })
	return err
}

func (s *survey) setAside(isRedundant func(*listing.Recording) bool) {
	s.redundant = append(s.redundant, only(s.ours, isRedundant)...)
	s.remove(s.redundant)
}

// only returns a new list with the elements that keep accepts.
func only[T any](list []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), func(e T) bool { return !keep(e) })
}

func (s *survey) remove(list []*listing.Recording) {
	isRemoved := func(r *listing.Recording) bool { return slices.Contains(list, r) }
	s.ours = slices.DeleteFunc(s.ours, isRemoved)
	s.theirs = slices.DeleteFunc(s.theirs, isRemoved)
	s.pairs = slices.DeleteFunc(s.pairs, func(p pair) bool { return slices.ContainsFunc(list, p.has) })
}

func (p pair) has(r *listing.Recording) bool { return p.ours == r || p.theirs == r }

// hasOneNameAndGroup reports whether both sites have received a session of that name on the same multicast group. It is false for the zero pair.
// If the feed has no names, a site names a take after the day on which it has joined. Receiving at the same time then counts too.
func (p pair) hasOneNameAndGroup() bool {
	if p.theirs == nil {
		return false
	}
	isOurs := func(group string) bool { return slices.Contains(p.ours.Lines, group) }
	hasOneName := p.ours.Session == p.theirs.Session || overlap(p.ours, p.theirs) > skew
	return hasOneName && slices.ContainsFunc(p.theirs.Lines, isOurs)
}

// clashes reports whether the two have different messages at the same time.
func (p pair) clashes() bool {
	return p.Agreement == compare.Different && overlap(p.ours, p.theirs) > skew
}

// endsAlike reports whether the two differ only before their last common messages. One of them then mixes takes, and a copy would repeat those messages.
func (p pair) endsAlike() bool { return p.clashes() && p.Equal.Next > p.Unequal.Next }

// differsAfterOurDoubt reports whether the two are equal up to one of our doubts. Ours has then continued in a take that the other site has not received.
func (p pair) differsAfterOurDoubt() bool {
	between := moldcast.Range{First: p.Equal.Next - 1, Next: p.Unequal.First + 1}
	return !p.Equal.Empty() && p.Equal.Next <= p.Unequal.First && !p.ours.Declared(between).Empty()
}

// cannotBeFilled reports whether ours has no message, and its heartbeats or its end leave no place for theirs.
// It must then not stand for theirs, which would never be fetched.
func (p pair) cannotBeFilled() bool {
	isEmpty := len(p.ours.Held) == 0 && len(p.theirs.Held) > 0
	mayBeLaterTake := p.outlastsPruned() && !p.continuesPruned
	return isEmpty && (endsBefore(p.ours, p.theirs) || skipBetween(p.ours, p.theirs) > 0 || mayBeLaterTake)
}

func endsBefore(a, b *listing.Recording) bool { return a.End != 0 && a.End < b.Extent.Next }

// isTail reports whether theirs consists of the heartbeats or ends after our last message, as after a late start.
// A receiver would add those to our take, so they need no recording of their own.
func (p pair) isTail() bool {
	next := p.ours.Extent.Next
	followsOurLast := announcedBy(p.theirs) == next && setOf(p.ours.Held).Contains(next-1)
	followsSoon := p.ours.From < p.theirs.From && overlap(p.ours, p.theirs) >= -longestLag
	return mayBeTail(p.theirs) && followsOurLast && followsSoon
}

// mayBeTail reports whether r has joined a take after its last message, and knows of no loss.
func mayBeTail(r *listing.Recording) bool {
	return r.Extent.Empty() && announcedBy(r) > 1 && len(r.Doubts)+len(r.Inherited) == 0
}

// announcedBy returns the number of the next message. In a copy without messages, only the witnessed packets show it.
func announcedBy(r *listing.Recording) moldcast.Seq {
	next := r.Extent.Next
	for _, seen := range r.Witnessed().Packets {
		next = max(next, seen.Next)
	}
	return next
}

// wasPruned reports whether retention has deleted what we have received at the same time. Ours may have mixed several of their takes.
func (p pair) wasPruned() bool {
	info := p.ours.View.Info()
	return info.PrunedMessages > 0 && info.Messages == 0 && !info.Deleted && overlap(p.ours, p.theirs) > skew
}

// outlastsPruned reports whether theirs has further messages, after all that retention has deleted here. If hasOurLastPacket
// shows one take, ours gets only those. Otherwise theirs needs a recording of its own, although pruned messages may then return.
func (p pair) outlastsPruned() bool {
	return p.wasPruned() && p.theirs.To > p.ours.To && p.theirs.Extent.Next != p.ours.Extent.Next
}

// hasOurLastPacket reports whether the other site has received the number of our last pruned message at the same time, and
// continues it without a doubt. No bytes are left to compare, and a mere overlap of the times may be due to a lag or a clock.
func (p pair) hasOurLastPacket(ctx context.Context) (bool, error) {
	next := p.ours.Extent.First
	for _, lastReceived := range clocksOf(p.source) {
		seen, err := lastReceived(ctx, next)
		if err != nil {
			return false, err
		}
		if seen.Next == next && haveOneTime(seen.Time, p.ours.View.Activity().LastTime) {
			return p.theirs.Declared(moldcast.Range{First: next - 1, Next: next + 1}).Empty(), nil
		}
	}
	return false, nil
}

func (s *survey) addPairs(ctx context.Context, site Site, list []*listing.Recording) error {
	for _, theirs := range list {
		for _, ours := range s.ours {
			seemOfTwoDays := overlap(ours, theirs) <= -newDay
			if !haveOneSession(ours, theirs) || seemOfTwoDays && !mayReachBack(ours, theirs) || isKeptEnd(ours) {
				continue
			}
			p := pair{ours: ours, theirs: theirs, source: site.open(theirs)}
			p.isAtMissedChange = s.isAtMissedChange(theirs)
			if err := p.compare(ctx); err != nil {
				return err
			}
			if !seemOfTwoDays || p.IsBeyondBeginning() {
				s.pairs = append(s.pairs, p)
			}
		}
	}
	slices.SortStableFunc(s.pairs, func(p, o pair) int {
		closer := cmp.Compare(overlap(o.ours, o.theirs), overlap(p.ours, p.theirs))
		return cmp.Or(cmp.Compare(o.Agreement, p.Agreement), closer)
	})
	for i, p := range s.pairs {
		s.pairs[i].since = s.endOfEarlier(p)
	}
	return nil
}

// mayReachBack reports whether the later of two recordings may have begun earlier than its times say, because no site
// has seen its first message on a line. After a late join on Tuesday, a request server supplies Monday with times of Tuesday.
func mayReachBack(a, b *listing.Recording) bool {
	later := slices.MaxFunc([]*listing.Recording{a, b}, func(x, y *listing.Recording) int { return cmp.Compare(x.From, y.From) })
	hasFirst := func(seen store.Observation) bool { return seen.Seqs().Contains(later.Held[0].First) }
	return len(later.Held) > 0 && !slices.ContainsFunc(later.Witnessed().Packets, hasFirst)
}

// endOfEarlier returns when we last received an earlier take of the same session, or 0. It skips a take that the
// other site holds apart too. Their packets cannot be of that one, even if a slow clock gives them its times.
func (s *survey) endOfEarlier(p pair) (last moldcast.Stamp) {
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

// holdsApart reports whether the other site has one of our takes in another recording than theirs, and only there.
// While that site splits a mixed recording, it lists both that one and its takes.
func (s *survey) holdsApart(ours, theirs *listing.Recording) bool {
	match := s.matchOf(ours)
	if match == nil || match == theirs || !slices.Contains(s.theirs, theirs) {
		return false
	}
	hasItsMessages := slices.ContainsFunc(s.pairs, func(p pair) bool { return p.ours == ours && p.theirs == theirs && !p.Equal.Empty() })
	return !hasItsMessages || overlap(match, theirs) <= skew
}

// matchOf returns the recording that has most messages in common with one of ours, or nil.
func (s *survey) matchOf(ours *listing.Recording) *listing.Recording {
	pairs := s.pairsOf(ours.Ref())
	if pairs == nil || pairs[0].Agreement == compare.Incomparable {
		return nil
	}
	return pairs[0].theirs
}

// isAtMissedChange reports whether the other site has seen a change to or from one of its takes, and we lack the far side of that change.
func (s *survey) isAtMissedChange(theirs *listing.Recording) bool {
	isMissed := func(seen store.Observation) bool {
		isNear := theirs.From-verify.LongestChange <= seen.Time && seen.Time <= theirs.To+verify.LongestChange
		return isNear && !slices.ContainsFunc(s.ours, func(r *listing.Recording) bool { return hasSamePacket(r.Packets, seen) })
	}
	return slices.ContainsFunc(s.theirs, func(o *listing.Recording) bool {
		return o != theirs && o.Channel == theirs.Channel && slices.ContainsFunc(o.Witnessed().Packets, isMissed)
	})
}

// haveOneSession reports whether a capture would have to decide between two recordings.
func haveOneSession(a, b *listing.Recording) bool {
	return a.Channel == b.Channel && a.Feed == b.Feed && (a.Session == b.Session || feed.IsDated(a.Feed))
}

// overlap returns how long both were received. If it is negative, they were that far apart.
func overlap(a, b *listing.Recording) moldcast.Stamp { return a.Overlap(b.Times) }

// skipBetween returns how many numbers the later recording skips. It is negative if they go back, and 0 for recordings of the same time.
func skipBetween(a, b *listing.Recording) int64 {
	if overlap(a, b) >= 0 {
		return 0
	}
	if b.From < a.From {
		a, b = b, a
	}
	return int64(b.Extent.First - a.Extent.Next)
}

// compare sets the Match and continuesPruned.
func (p *pair) compare(ctx context.Context) (err error) {
	if p.outlastsPruned() {
		p.continuesPruned, err = p.hasOurLastPacket(ctx)
		if err != nil {
			return err
		}
	}
	p.Match, err = compare.Takes(ctx, p.ours, p.theirs, p.read)
	if errors.Is(err, errOtherTake) {
		return nil
	}
	if hasGoneBack := skipBetween(p.ours, p.theirs) < 0; hasGoneBack && !p.IsSameTake() {
		p.Agreement = compare.Different
	}
	return err
}

// read is the compare.Reader of the source.
func (p *pair) read(ctx context.Context, want []moldcast.Range, use func(moldcast.Piece) error) error {
	if err := p.Reach(ctx, want, nil); err != nil {
		return err
	}
	return p.Fetch(ctx, query{want: want}, func(a answer) error {
		for _, piece := range a.pieces {
			if err := use(piece); err != nil {
				return err
			}
		}
		return nil
	})
}

// mixesTakes reports whether r has continued across a change of take that the other site has seen. The times
// alone do not show that, because a line may lag.
func (s *survey) mixesTakes(ctx context.Context, r *listing.Recording) bool {
	pairs := only(s.pairs, func(p pair) bool { return p.has(r) })
	isWithinOneTake := slices.ContainsFunc(pairs, func(p pair) bool {
		return p.IsSameTake() && r.Extent.Next == min(p.ours.Extent.Next, p.theirs.Extent.Next)
	})
	if slices.ContainsFunc(pairs, func(p pair) bool { return p.ours == r && (p.hasOurDoubts() || p.wasPruned()) }) {
		return false
	}
	hasSwitched := func(p pair) bool {
		return p.mayHaveSwitched(r) && p.mayHaveSwitched(p.ours) != p.mayHaveSwitched(p.theirs)
	}
	if slices.ContainsFunc(pairs, hasSwitched) || joinsTwoTakes(r, pairs) || switchesUnseen(r, pairs) {
		return true
	}
	if theirs := s.takeOf(r); theirs != nil && s.beginsInEarlierTake(ctx, r, theirs) {
		return true
	}
	wasInterrupted := len(r.Doubts)+r.Outages > 0 || r.Missing() > 0
	isShownByTimes := slices.ContainsFunc(pairs, pair.clashes) && spansChange(r, mayBeWithin(r, pairs))
	return wasInterrupted && !isWithinOneTake && isShownByTimes
}

// mayBeWithin returns the partners of r, except those that only a lag or a clock lets overlap with it:
// a take that begins before r must fit its first messages. Any other one must have those, or fit its last message.
func mayBeWithin(r *listing.Recording, pairs []pair) (partners []*listing.Recording) {
	var first moldcast.Range
	if runs := r.Runs(); len(runs) > 0 {
		first = runs[0]
	}
	for _, p := range pairs {
		o := p.partnerOf(r)
		edge := moldcast.Only(r.Extent.Next - 1) // It is a hole if only a heartbeat of the later take has arrived.
		if o.From < r.From || p.IsEqualIn(first) {
			edge = first
		}
		if !p.Unequal.Overlaps(edge) {
			partners = append(partners, o)
		}
	}
	return partners
}

func (p pair) partnerOf(r *listing.Recording) *listing.Recording {
	if r == p.ours {
		return p.theirs
	}
	return p.ours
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
// It has no doubt there if that take has continued with exactly the next number, so only these messages show the mix.
func switchesUnseen(r *listing.Recording, pairs []pair) bool {
	return slices.ContainsFunc(pairs, func(later pair) bool {
		q := later.Unequal.First
		isLeft := func(p pair) bool {
			// If the other site has mixed the takes, its copy of our beginning may end at the switch too. Only the order shows who has.
			endsAtSwitch := p.Equal.Next == later.Unequal.Next && p.partnerOf(r).From < later.partnerOf(r).From
			return p.IsEqualIn(moldcast.Only(q)) && (p.Unequal.First > q || endsAtSwitch)
		}
		isExplained := later.mayHaveSwitched(later.ours) || later.mayHaveSwitched(later.theirs)
		return later.Equal.Next > later.Unequal.Next && !isExplained && slices.ContainsFunc(pairs, isLeft)
	})
}

// joinsTwoTakes reports whether the other site holds two runs of r in two takes.
func joinsTwoTakes(r *listing.Recording, pairs []pair) bool {
	runs := r.Runs()
	for i, first := range runs {
		for _, second := range runs[i+1:] {
			for _, later := range pairs {
				isEarlier := func(p pair) bool {
					continuesOtherwise := p.Unequal.Overlaps(second) && p.partnerOf(r).Declared(first.Span(second)).Empty()
					isShown := continuesOtherwise || later.Unequal.Overlaps(first) || areTwoTakes(r, p, later) && !r.IsPart() // see mustSplit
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

// areTwoTakes judges two partners of r, if no message shows a difference. Both sites must get the same
// result. Otherwise one of them refuses r for good, while the other one never splits it.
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
func (s *survey) beginsInEarlierTake(ctx context.Context, ours, theirs *listing.Recording) bool {
	if ours.CopyOf == originOf(theirs) && len(ours.Doubts) == 0 { // It was created for that take, so only our clock says otherwise.
		return false
	}
	replaced := only(ours.View.Info().Doubts, isReplaced)
	if ours.From >= theirs.From {
		// Our clock may be ahead, or our line may lag. But a source of another time must not clear the doubt that it has caused.
		seen := cmp.Or(listing.RefusedTime(ours.View), store.Forever)
		for _, p := range ours.Packets { // The fill may be much later than the packets of our lines, for example after a full disk.
			seen = min(seen, p.Time)
		}
		next := setOf(theirs.Held).Bounds().Next
		keepsLoss := next < ours.Extent.Next // The date of our packets then still fails after a split.

		// Our lines have delivered only heartbeats or ends, and these follow exactly their last message.
		isOnlyTail := next == ours.Extent.Next && listing.RefusedTime(ours.View) == 0
		return len(replaced) > 0 && (keepsLoss || isOnlyTail || distance(theirs, min(replaced[0].Time, seen)) <= longestLag)
	}
	wasDown := len(store.OutagesOf(ours.View).Between(theirs.From-skew, theirs.From)) > 0
	hasMissedChange := spansChange(ours, s.mayHoldBeginning(ours)) && (wasDown || listing.WasSilentBefore(ctx, ours.View, theirs.From))
	return hasMissedChange && !hasOnlyJoined(ours, theirs, setOf(theirs.Held).Bounds().First) || len(replaced) > 0
}

// mayHoldBeginning returns their recordings. If ours begins with a message, it leaves out those that have another one in its place.
func (s *survey) mayHoldBeginning(ours *listing.Recording) []*listing.Recording {
	first := pieceAt(ours.View, setOf(ours.Held).Bounds().First)
	return only(s.theirs, func(theirs *listing.Recording) bool {
		differs := func(p pair) bool { return p.ours == ours && p.theirs == theirs && p.Unequal.Contains(first.First) }
		return first.Time != ours.From || !slices.ContainsFunc(s.pairs, differs)
	})
}

func isReplaced(d moldcast.Doubt) bool { return d.Reason == moldcast.Replaced }

// isSecondCopy reports whether we have begun a later recording within the same take of the other site. A capture continues that one.
func (s *survey) isSecondCopy(r *listing.Recording) bool {
	theirs := s.takeOf(r)
	if theirs == nil || len(theirs.Held) == 0 { // Without a message, it fits any take of its time.
		return false
	}
	return slices.ContainsFunc(s.ours, func(o *listing.Recording) bool {
		staysInDoubt := o.Declared(o.Extent).Next > theirs.Extent.Next+1 // Such a recording must not replace a sound one.
		return o.Ref().Compare(r.Ref()) > 0 && len(o.Held) > 0 && s.takeOf(o) == theirs && !staysInDoubt
	})
}

// fillsTwoFromOne reports whether one of their recordings is a source for two of ours.
func (s *survey) fillsTwoFromOne() bool {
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

// takeOf returns the best match for one of our recordings, if that is of the same time, and has no doubt or a narrower one. Otherwise it returns nil.
func (s *survey) takeOf(r *listing.Recording) *listing.Recording {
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

// spansChange reports whether one take of another site has ended during r, and another one has then begun.
func spansChange(r *listing.Recording, others []*listing.Recording) bool {
	during := only(others, func(o *listing.Recording) bool { return haveOneSession(r, o) && overlap(r, o) > skew })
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

// pairsOf returns the recordings with the same messages as one of ours, or else the nearest one that may have.
func (s *survey) pairsOf(ref store.Ref) (pairs []pair) {
	above := compare.Different
	for _, p := range s.pairs {
		if p.ours.Ref() != ref || p.Agreement <= above || p.cannotBeFilled() {
			continue
		}
		seemsAnotherTake := pairs != nil && overlap(p.ours, p.theirs) < 0 && skipBetween(pairs[0].theirs, p.theirs) < 0
		onlyBeginsAlike := seemsAnotherTake && !s.differOnlyInClock(p)
		if !onlyBeginsAlike && !s.isPlacedElsewhere(p) {
			pairs = append(pairs, p)
			above = compare.Incomparable
		}
	}
	return pairs
}

// isPlacedElsewhere reports whether theirs has the messages of another of our recordings, and cannot be compared with ours or only begins alike.
// An empty recording of the same time keeps that source, which shows that it is a second copy.
func (s *survey) isPlacedElsewhere(p pair) bool {
	isEmptyTwin := len(p.ours.Held) == 0 && overlap(p.ours, p.theirs) >= 0
	isOneTake := p.IsSameTake() && (overlap(p.ours, p.theirs) >= 0 || !s.showsReset(p))
	if isOneTake || isEmptyTwin {
		return false
	}
	return slices.ContainsFunc(s.pairs, func(o pair) bool {
		return o.theirs == p.theirs && o.IsSameTake() && overlap(o.ours, o.theirs) >= 0
	})
}

// sourcesOf returns the sources of pairsOf, and the tails of that take.
func (s *survey) sourcesOf(ref store.Ref) (sources []source) {
	takes := slices.DeleteFunc(s.pairsOf(ref), pair.isTail)
	tails := only(s.pairs, func(p pair) bool { return p.ours.Ref() == ref && p.isTail() })
	for _, p := range slices.Concat(takes, tails) {
		p.originals = s.originalsOf(p.theirs)
		p.successors = s.successorsOf(p.theirs)
		sources = append(sources, p)
	}
	return sources
}

// successorsOf returns when the other site has received the takes that follow one of its own. It leaves out
// those that we do not record from message 1, because our archive would not show what it lacks of them.
func (s *survey) successorsOf(old *listing.Recording) (times []store.Times) {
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

// lacks reports whether none of our recordings stands for one of theirs. If we have recorded something else
// in its place, the sites do not receive the same feed.
func (s *survey) lacks(theirs *listing.Recording) bool {
	return !slices.ContainsFunc(s.pairs, func(p pair) bool {
		chosen := s.pairsOf(p.ours.Ref())
		isOtherFeed := chosen == nil && p.clashes() && !p.differsAfterOurDoubt()
		isPruned := p.wasPruned() && !p.outlastsPruned()
		isChosen := slices.ContainsFunc(chosen, func(o pair) bool { return o.theirs == theirs })
		return p.theirs == theirs && (isChosen || isOtherFeed || p.isTail() || p.endsAlike() || isPruned)
	})
}

// isLatest reports whether neither site has received another take of the same session as recently.
func (s *survey) isLatest(r *listing.Recording) bool {
	return !slices.ContainsFunc(slices.Concat(s.ours, s.theirs), func(o *listing.Recording) bool {
		return haveOneSession(r, o) && o.Times != r.Times && o.To > r.To-skew
	})
}
