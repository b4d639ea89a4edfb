package takes

import (
	"errors"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

const (
	// undecidedAfter is longer than most decisions take.
	undecidedAfter = 10 * time.Millisecond

	// diskWait is how much longer than usual a decision waits for the disk.
	diskWait = 10 * time.Second
)

// DecideAll ends the probations about which enough is known, or all if force is set.
func (s *Router) DecideAll(force bool) {
	for _, snd := range s.senders {
		if snd.probation != nil {
			s.decide(snd, force)
		}
	}
	for _, t := range s.Takes {
		t.SetUndecided(s.isUndecided(t))
	}
}

// isUndecided reports whether a kill could lose packets of t, or of its successor. That is so
// while a probation with new messages or unsequenced packets has waited for 10 ms or more.
// The first packets of another day do not count. The holes and hours of their own take show what a kill has cost.
func (s *Router) isUndecided(t *merge.Take) bool {
	for _, snd := range s.senders {
		pr := snd.probation
		hasWaited := pr != nil && pr.target == t && s.channel.Now.Sub(pr.began) >= undecidedAfter
		if hasWaited && slices.ContainsFunc(pr.Packets, pr.isNew) && !pr.nextDay() {
			return true
		}
	}
	return false
}

// decide ends the probation of snd if enough is known, or if force is set.
func (s *Router) decide(snd *sender, force bool) {
	pr := snd.probation
	if s.channel.Now < s.RetryAt {
		return
	}
	if pr.target == nil && s.Current != nil {
		// Another sender has begun the session meanwhile.
		for _, p := range s.endProbation(snd) {
			s.Route(&p.Packet)
		}
		return
	}
	pr.prolong()
	force = force || s.channel.IsFull() || s.channel.Now >= pr.due.Add(diskWait)
	var d decision
	if pr.target == nil {
		d = s.judgeFirst(pr, force)
	} else {
		if !pr.compare(force) {
			return
		}
		if t := s.begunElsewhere(pr); t != nil {
			s.move(snd, t)
			return
		}
		d = pr.judge(pr.weigh(force), s.echoed(pr))
	}
	switch {
	case d == wait:
		s.doubt(pr)
		return
	case d == stale:
		pr.target.Outvote(snd.Sender)
		s.reject(snd)
		return
	case d == reject:
		s.endUnconfirmed(snd)
		return
	case d == sameTake && (pr.same > 0 || pr.afterCut()):
		s.continueTarget(snd)
		return
	}
	switch other, pending := s.otherTake(snd, d != sameTake || pr.conflicts()); {
	case other != nil:
		s.move(snd, other)
	case pending && !force:
	case d == sameTake:
		s.continueTarget(snd)
	default:
		s.beginTake(snd, d)
	}
}

// judgeFirst judges a probation of a session that has no take.
func (s *Router) judgeFirst(pr *probation, force bool) decision {
	switch {
	case !pr.Empty(), s.channel.NamesSessions:
		return firstTake
	case pr.Packets[0].Kind == moldcast.End && s.host.HasOtherSender(pr.sender.Line, pr.sender.Addr):
		return stale // It is the end of a session that was never received.
	case len(pr.Packets) > 1, s.channel.Offline:
		return firstTake
	}
	// A single packet without messages is not worth a recording.
	return evidence{final: force || !s.channel.Recent(pr.began)}.waitOrReject()
}

// doubt makes the sources of a session repeat a stored message, because the probation may be a restart.
func (s *Router) doubt(pr *probation) {
	unexplained := pr.same == 0 && pr.fills == 0 && !pr.afterCut()
	if !pr.doubted && (pr.different > 0 || unexplained) {
		pr.doubted = true
		s.distrust()
	}
}

func doubted(snd *sender) bool { return snd.probation != nil && snd.probation.doubted }

// otherTake looks for an open take that holds the bytes of the probation of snd. After
// a restart or a conflict, it also accepts a take that another line has just begun, or that expects its first message.
func (s *Router) otherTake(snd *sender, restarted bool) (found *merge.Take, pending bool) {
	pr, newer := snd.probation, true
	for _, t := range slices.Backward(s.Takes) {
		if t == pr.target {
			newer = false
			continue
		}
		if pr.mayOnlyBeginLike(t) {
			continue
		}
		switch pr.sample(t) {
		case merge.Same:
			return t, false
		case merge.Pending:
			pending = true
		case merge.Unknown:
			begun := (restarted || t.Began >= pr.began) && s.channel.Recent(t.ActiveAt()) && !t.FollowedOn(snd.Line)
			expected := restarted && (s.Awaited(t) || pr.hasNextMessageOf(t))
			if found == nil && newer && (begun || expected) {
				found = t
			}
		}
	}
	return found, pending
}

// continueTarget adds the probation of snd to its target.
func (s *Router) continueTarget(snd *sender) {
	pr, t := snd.probation, snd.probation.target
	mayBeOtherTake := pr.changesAddressInSilence(s.storedSenders) || pr.followsSeqRegression(s.storedSenders)
	if pr.First <= t.Head && mayBeOtherTake { // A skip after a silence is a discontinuity anyway.
		t.BecomeUnsure(pr.First, pr.began)
	}
	packets := s.endProbation(snd)
	if pr.unproven() {
		snd.Continuity.Suspect(moldcast.Late)
	}
	if snd.Take() != t {
		high := min(pr.First, t.HighWaterMark)
		first := &packets[0].Packet
		part := s.channel.Offline && (pr.same == 0 || first.Timed() && t.Apart(first) <= s.channel.Silence())
		if !pr.targetLive && !part {
			// A sender that repeats the take is compared until it reaches the head.
			high = pr.from
		}
		snd.Follow(t, high, pr.port)
	}
	if t.IsDormant() && pr.First > t.HighWaterMark {
		t.ContinueAbove(snd.Sender, pr.First, packets[0].Stamp)
	}
	if !pr.targetLive {
		t.EndSilence(s.channel.Now)
	}
	snd.Activate(t)
	s.acceptAll(t, snd, packets)
}

// endUnconfirmed ends a probation that nothing has confirmed.
func (s *Router) endUnconfirmed(snd *sender) {
	if s.channel.Offline {
		s.salvage(snd)
	} else {
		s.reject(snd)
	}
}

// reject discards the probation of snd.
func (s *Router) reject(snd *sender) {
	pr := snd.probation
	packets := s.endProbation(snd)
	snd.rejected = pr
	if pr.different > 0 && snd.BelongsTo(pr.target) && snd.Near(pr.Next, pr.target.Head, continuity.NearPackets) {
		snd.Continuity.Suspect(moldcast.Conflict) // Its next packet may continue either stream.
	}
	for _, p := range packets {
		switch {
		case p.First == 0: // Nothing speaks against a packet without a number.
			s.routeUnnumbered(snd, &p.Packet)
		case pr.different > 0:
			s.channel.Counters.Packets++
			s.channel.Counters.Conflicts += uint64(p.Msgs.Len())
		default:
			s.channel.Counters.Implausible++
		}
	}
}

// move lets snd follow another take, beginning with its probation.
func (s *Router) move(snd *sender, t *merge.Take) {
	pr := snd.probation
	packets := s.endProbation(snd)
	high := t.Number(pr.First)
	if t.IsDormant() && t.HasMessages() {
		high = t.Head
	}
	snd.ResetFor(t, high, pr.port)
	snd.Activate(t)
	if pr.target != nil && pr.target.Followers() == 0 {
		pr.target.ConfirmEnd()
	}
	packets[0].First = t.Number(packets[0].First)
	s.accept(t, snd, &packets[0].Packet)
	for _, p := range packets[1:] {
		s.Route(&p.Packet) // The probation may contain the next restart.
	}
	s.Elect()
}

// beginTake creates a take for the probation of snd.
func (s *Router) beginTake(snd *sender, cause decision) {
	pr := snd.probation
	switch t, err := s.createTake(&pr.Packets[0].Packet, string(cause)); err {
	case nil:
		if old := pr.target; cause == followsEnd { // Nothing shows that the old take has not simply continued.
			old.Discontinuities.Open(moldcast.Conflict, old.Links.RangeToNeighbour(old.Head))
		}
		first, stamp := t.Number(pr.First), pr.Packets[0].Stamp
		if pr.reset {
			t.StartIgnoringFrom(first, stamp) // No lower numbers exist, so they are not requested.
		} else {
			t.Start(first, stamp)
		}
		s.move(snd, t)
	case errTooManyTakes:
		s.reject(snd)
	case ErrUnwanted:
		s.channel.Counters.WrongSession += uint64(len(s.endProbation(snd)))
	default:
		s.RetryAt = s.channel.Now.Add(SinkRetry)
	}
}

var errTooManyTakes = errors.New("too many takes are open")

// createTake adds an empty take for its first packet.
func (s *Router) createTake(first *merge.Packet, cause string) (*merge.Take, error) {
	if len(s.Takes) >= s.channel.Limits.Takes {
		i := slices.IndexFunc(s.Takes, s.isUnused)
		if i < 0 {
			return nil, errTooManyTakes
		}
		s.host.CloseTake(s.Takes[i])
	}
	t, err := s.host.CreateTake(first, cause)
	if err != nil {
		return nil, err
	}
	s.distrust()
	s.Takes = append(s.Takes, t)
	if s.Current == nil {
		s.Current = t
	}
	t.SetCurrent(t == s.Current)
	return t, nil
}

func (s *Router) distrust() {
	for _, t := range s.Takes {
		t.Distrust()
	}
}
