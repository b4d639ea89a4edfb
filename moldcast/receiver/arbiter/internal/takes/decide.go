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

// DecideAll ends the runs about which enough is known, or all if force is set.
func (s *Router) DecideAll(force bool) {
	for _, snd := range s.senders {
		if snd.run != nil {
			s.decide(snd, force)
		}
	}
	for _, t := range s.Takes {
		t.Undecided = s.isUndecided(t)
	}
}

// isUndecided reports whether a kill could lose packets of t, or of its successor. That is so
// while a run with new messages or unsequenced packets has waited for 10 ms or more.
func (s *Router) isUndecided(t *merge.Take) bool {
	for _, snd := range s.senders {
		r := snd.run
		if r != nil && r.home == t && s.channel.Now.Sub(r.began) >= undecidedAfter && slices.ContainsFunc(r.Packets, r.isNew) {
			return true
		}
	}
	return false
}

// decide ends the run of snd if enough is known, or if force is set.
func (s *Router) decide(snd *sender, force bool) {
	r := snd.run
	if s.channel.Now < s.RetryAt {
		return
	}
	if r.home == nil && s.Current != nil {
		// Another sender has begun the session meanwhile.
		for _, p := range s.endRun(snd) {
			s.Route(&p.Packet)
		}
		return
	}
	r.prolong()
	force = force || s.channel.Waiting > maxWaiting || s.channel.Now >= r.due.Add(diskWait)
	var v verdict
	if r.home == nil {
		v = s.judgeFirst(r, force)
	} else {
		if !r.compare(force) {
			return
		}
		if t := s.begunElsewhere(r); t != nil {
			s.move(snd, t)
			return
		}
		v = r.judge(r.weigh(force), s.echoed(r))
	}
	switch {
	case v == wait:
		s.doubt(r)
		return
	case v == leftOver:
		r.home.Outvote(snd.Sender)
		s.reject(snd)
		return
	case v == reject:
		s.endUnconfirmed(snd)
		return
	case v == sameTake && (r.same > 0 || r.afterCut()):
		s.continueTarget(snd)
		return
	}
	switch other, pending := s.otherTake(snd, v != sameTake); {
	case other != nil:
		s.move(snd, other)
	case pending && !force:
	case v == sameTake:
		s.continueTarget(snd)
	default:
		s.beginTake(snd, v)
	}
}

// judgeFirst judges a run of a session that has no take.
func (s *Router) judgeFirst(r *run, force bool) verdict {
	switch {
	case !r.Empty(), s.channel.NamesSessions:
		return firstTake
	case r.Packets[0].Kind == moldcast.End && s.host.HasNewSite(r.sender.Line, r.sender.Addr):
		return leftOver // It is the end of a session that was never received.
	case len(r.Packets) > 1, s.channel.Offline:
		return firstTake
	}
	// A single packet without messages is not worth a recording.
	return evidence{final: force || !s.channel.Recent(r.began)}.ifConfirmed(wait)
}

// doubt makes the sources of a session repeat a stored message, because the run may be a restart.
func (s *Router) doubt(r *run) {
	unexplained := r.same == 0 && r.fills == 0 && !r.afterCut()
	if !r.doubted && (r.different > 0 || unexplained) {
		r.doubted = true
		s.distrust()
	}
}

func doubted(snd *sender) bool { return snd.run != nil && snd.run.doubted }

// otherTake looks for an open take that holds the bytes of the run of snd. After
// a restart, it also accepts a take that another line has just begun.
func (s *Router) otherTake(snd *sender, restarted bool) (found *merge.Take, pending bool) {
	r, newer := snd.run, true
	for _, t := range slices.Backward(s.Takes) {
		if t == r.home {
			newer = false
			continue
		}
		switch r.sample(t) {
		case merge.Same:
			return t, false
		case merge.Pending:
			pending = true
		case merge.Unknown:
			begun := (restarted || t.Began >= r.began) && s.channel.Recent(t.Active) && !t.FollowedOn(snd.Line)
			expected := restarted && s.Awaited(t)
			if found == nil && newer && (begun || expected) {
				found = t
			}
		}
	}
	return found, pending
}

// continueTarget adds the run of snd to its home.
func (s *Router) continueTarget(snd *sender) {
	r, t := snd.run, snd.run.home
	mayBeOtherTake := r.changesAddressInSilence(s.storedSenders) || r.followsDenial(s.storedSenders)
	if r.First <= t.Head && mayBeOtherTake { // A skip after a silence is a discontinuity anyway.
		t.Unsure = t.Head
	}
	packets := s.endRun(snd)
	if r.unproven() {
		snd.Continuity.Suspect = moldcast.Late
	}
	if snd.Take != t {
		snd.Follow(merge.Position{Take: t, High: min(r.First, t.Known), Port: r.port})
		first := &packets[0].Packet
		part := s.channel.Offline && (r.same == 0 || first.Timed() && t.Apart(first) <= s.channel.Silence())
		if !r.homeLive && !part {
			// A sender that repeats the take is compared until it reaches the head.
			snd.High = r.from
		}
	}
	if t.Active == 0 && r.First > t.Known {
		t.ContinueAbove(snd.Sender, r.First, packets[0].Stamp)
	}
	if !r.homeLive {
		t.ResumedAt = s.channel.Now
	}
	snd.Active, t.Active = s.channel.Now, s.channel.Now
	s.acceptAll(t, snd, packets)
}

// endUnconfirmed ends a run that nothing has confirmed.
func (s *Router) endUnconfirmed(snd *sender) {
	if s.channel.Offline {
		s.salvage(snd)
	} else {
		s.reject(snd)
	}
}

// reject discards the run of snd.
func (s *Router) reject(snd *sender) {
	r := snd.run
	packets := s.endRun(snd)
	snd.rejected = r
	if r.different > 0 && snd.BelongsTo(r.home) && snd.Near(r.Next, r.home.Head, continuity.NearPackets) {
		snd.Continuity.Suspect = moldcast.Conflict // Its next packet may continue either stream.
	}
	for _, p := range packets {
		switch {
		case p.First == 0: // Nothing speaks against a packet without a number.
			s.routeUnnumbered(snd, &p.Packet)
		case r.different > 0:
			s.channel.Counters.Packets++
			s.channel.Counters.Conflicts += uint64(p.Msgs.Len())
		default:
			s.channel.Counters.Implausible++
		}
	}
}

// stray returns a sender for packets of snd that must not change its position.
func (snd *sender) stray(high moldcast.Seq) *sender {
	return &sender{channel: snd.channel, Sender: &merge.Sender{Line: snd.Line, Continuity: continuity.Sender{Size: snd.Continuity.Size}, Position: merge.Position{High: high}}}
}

// move lets snd follow another take, beginning with its run.
func (s *Router) move(snd *sender, t *merge.Take) {
	r := snd.run
	packets := s.endRun(snd)
	snd.previous = snd.Position
	snd.Continuity.Suspect = ""
	snd.Reached = 0
	delete(t.Denies, snd.Sender)
	snd.Conflicts = 0
	snd.Follow(merge.Position{Take: t, High: t.Number(r.First), Port: r.port, Active: s.channel.Now})
	if t.Active == 0 && t.Lowest != 0 {
		snd.High = t.Head
	}
	if r.home != nil && r.home.Followers() == 0 {
		r.home.ConfirmEnd()
	}
	t.Active = s.channel.Now
	packets[0].First = t.Number(packets[0].First)
	s.accept(t, snd, &packets[0].Packet)
	for _, p := range packets[1:] {
		s.Route(&p.Packet) // The run may contain the next restart.
	}
	s.Elect()
}

// beginTake creates a take for the run of snd.
func (s *Router) beginTake(snd *sender, cause verdict) {
	r := snd.run
	switch t, err := s.createTake(&r.Packets[0].Packet, string(cause)); err {
	case nil:
		if old := r.home; cause == followsEnd { // Nothing shows that the old take has not simply continued.
			old.Discontinuities.Open(moldcast.Conflict, old.Links.RangeToNeighbour(old.Head))
		}
		if r.reset {
			t.Floor = 0 // No lower numbers exist, so they are not requested.
		}
		t.Start(t.Number(r.First), r.Packets[0].Stamp)
		s.move(snd, t)
	case errTooManyTakes:
		s.reject(snd)
	case ErrUnwanted:
		s.channel.Counters.WrongSession += uint64(len(s.endRun(snd)))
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
	t.Floor = s.channel.From
	if s.Current == nil {
		s.Current = t
	}
	setCurrent(t, t == s.Current)
	return t, nil
}

func (s *Router) distrust() {
	for _, t := range s.Takes {
		t.Distrust()
	}
}
