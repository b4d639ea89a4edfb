package arbiter

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/internal/takes"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// This file opens, loads and closes the sessions of an Arbiter. A session opens with its first packet, and then loads its
// stored takes from the Sink. Each take (the recording of one run of a sender's numbers) is closed when it is over and
// silent. The session closes after its last take.
//
// The Arbiter turns the packets of one channel into recordings, which its Sink loads and creates. This file keeps its list
// a.sessions. a.channel has what all sessions share, above all the current time (Now), and Recent says whether an instant is at
// most three heartbeat intervals ago. One goroutine owns all of this.

// A session is everything that arrives under one name and unit (one of several independent sequences in a feed). Its router
// assigns the packets to takes, and its filler repairs those takes. Packets that do not clearly continue a take wait in the
// router, in a "probation". The current take is the one that answers requests. A session implements takes.Host.
//
// A dated feed has no session names on the wire. Its session has the zero name, and each take is named after its day.
type session struct {
	arbiter    *Arbiter
	id         ID
	active     moldcast.Instant // when its last packet arrived
	early      takes.Queue      // Packets wait here until the stored takes are loaded.
	handedOver *handedSession   // is set if the session was taken over from an earlier Arbiter, by Continue
	router     *takes.Router
	filler     *fill.Filler
}

// named returns the session that has this name or a take with this name, or nil. Two units may have one name.
func (a *Arbiter) named(name moldcast.Session, unit uint32) *session {
	for _, s := range a.sessions {
		hasName := s.id.Session == name || slices.ContainsFunc(s.router.Takes, func(t *merge.Take) bool { return t.Name == name })
		if hasName && s.id.Unit == unit {
			return s
		}
	}
	return nil
}

// find returns an open session, or nil. It caches the result in a.last, because most packets are of one session.
func (a *Arbiter) find(id ID) *session {
	if a.last == nil || a.last.id != id {
		i := slices.IndexFunc(a.sessions, func(s *session) bool { return s.id == id })
		if i < 0 {
			return nil
		}
		a.last = a.sessions[i]
	}
	return a.last
}

// session finds or adds the session of p. It returns nil if the name is not wanted, or too many sessions are open.
func (a *Arbiter) session(p *merge.Packet) *session {
	s := a.find(idOf(p))
	if s == nil {
		if !a.Wants(p.Session) || !a.makeRoom() {
			return nil
		}
		s = &session{arbiter: a, id: idOf(p)}
		s.router = takes.NewRouter(a.channel, s)
		s.filler = fill.NewFiller(a.channel, s.router)
		a.sessions = append(a.sessions, s)
	}
	s.active = a.channel.Now
	return s
}

// LastPackets yields the open sessions, each with the instant of its last packet.
func (a *Arbiter) LastPackets(yield func(ID, moldcast.Instant) bool) {
	for _, s := range a.sessions {
		if !yield(s.id, s.active) {
			return
		}
	}
}

// Reload closes the takes of a session, so that its next packet loads them again. While packets wait for a decision, it
// does nothing and returns false. A forced decision would reject the first packets after a reset.
func (a *Arbiter) Reload(id ID) bool {
	if a.channel.Feed.Dated() {
		id.Session = moldcast.Session{}
	}
	if s := a.find(id); s != nil {
		if s.isUndecided() {
			return false
		}
		s.close()
	}
	return true
}

// Wants reports whether Config.Sessions accepts a name.
func (a *Arbiter) Wants(name moldcast.Session) bool {
	return len(a.cfg.Sessions) == 0 || slices.Contains(a.cfg.Sessions, name)
}

// makeRoom closes a silent session if the table is full. It reports whether a place is free.
func (a *Arbiter) makeRoom() bool {
	if len(a.sessions) < a.channel.Limits.Sessions {
		return true
	}
	victim := slices.MinFunc(a.sessions, func(x, y *session) int { return cmp.Compare(x.active, y.active) })
	if a.channel.Recent(victim.active) || victim.isLoading() {
		a.FullAt = a.channel.Now
		return false
	}
	victim.close()
	return true
}

// firstWaiting returns the packet for which the stored takes must be loaded, or nil.
func (s *session) firstWaiting() *merge.Packet {
	switch {
	case s.router.Loaded:
		return nil
	case s.handedOver != nil:
		return &s.handedOver.first
	case len(s.early.Packets) > 0:
		return &s.early.Packets[0].Packet
	}
	return s.filler.FirstWaiting()
}

func (s *session) isLoading() bool { return s.firstWaiting() != nil }

// isUndecided reports whether packets wait for the sink or for a decision.
func (s *session) isUndecided() bool { return s.router.Probations > 0 || s.isLoading() }

// load loads the stored takes, and then judges the packets that have waited.
func (s *session) load() {
	ch, first := s.arbiter.channel, s.firstWaiting()
	if first == nil || ch.Now < s.router.RetryAt {
		return
	}
	name := ch.NameOf(first)
	stored, err := s.arbiter.sink.Load(ID{Session: name, Unit: s.id.Unit})
	switch err {
	case nil:
		s.resume(name, stored)
		for _, p := range s.early.PopAll(ch) {
			s.router.Route(&p.Packet)
		}
	case ErrPending: // The Sink is still loading, so a later call tries again.
	case ErrUnwanted:
		ch.Counters.WrongSession += uint64(len(s.early.PopAll(ch)))
	default:
		s.router.RetryAt = ch.Now.Add(takes.SinkRetry)
	}
}

// resume opens the stored takes, and passes them to the router. The last one is the current take, and the router gets only
// its senders.
func (s *session) resume(name moldcast.Session, stored []Stored) {
	var loaded []*merge.Take
	var senders []netip.Addr
	for _, st := range stored {
		t := s.filler.NewTake(cmp.Or(st.Session, name), s.id.Unit, st.Writer)
		t.Resume(st.Held, st.History, st.IdleUntil)
		t.Recall(st.StaleSenders, st.SeqRegressions)
		if s.handedOver != nil {
			t.RecallLines(s.handedOver.lines)
		}
		loaded = append(loaded, t)
		senders = st.Senders
	}
	s.router.Begin(loaded, senders)
}

func (s *session) CreateTake(first *merge.Packet, cause string) (*merge.Take, error) {
	name := s.arbiter.channel.NameOf(first)
	rec, err := s.arbiter.sink.Create(ID{Session: name, Unit: s.id.Unit}, cause)
	if err != nil {
		return nil, err
	}
	rec.SetPeriod(s.arbiter.channel.PeriodAt(first.Stamp))
	return s.filler.NewTake(name, s.id.Unit, rec), nil
}

func (s *session) CloseTake(t *merge.Take) {
	s.arbiter.closed.Add(t.Close(s.successor(t)))
	s.filler.Remove(t)
	s.router.Remove(t)
}

func (s *session) HasOtherSender(line int, old netip.Addr) bool {
	return slices.ContainsFunc(s.arbiter.sessions, func(o *session) bool {
		return s.arbiter.channel.Recent(o.active) && o.router.HasOtherSender(line, old)
	})
}

// reviewWait returns how long the next review can wait. A session with one take and nothing to repair has only rules that
// count in seconds, so it is reviewed rarely.
func (s *session) reviewWait() time.Duration {
	all := s.router.Takes
	awaitsEnd := len(all) == 1 && all[0].End != 0 && !all[0].Ended // An End of Session has arrived, but is not confirmed yet.
	if len(all) == 1 && !awaitsEnd && s.filler.IsIdle() {
		return 20 * reviewEvery // half a second
	}
	return 2 * reviewEvery
}

// review applies the rules that depend on silence: it changes the current take, confirms ends, and closes what is over.
func (s *session) review() {
	a := s.arbiter
	s.router.Elect() // It chooses the current take.
	for _, t := range slices.Backward(s.router.Takes) {
		t.Review()
		if s.router.Probations == 0 && !a.cfg.KeepOpen && s.closable(t) {
			s.CloseTake(t)
		}
	}
	// A session without a take stays open while packets arrive, so that it remembers which addresses it ignores.
	isEmpty := len(s.router.Takes) == 0 && s.filler.FirstWaiting() == nil && !s.isUndecided()
	if isEmpty && !a.channel.Recent(s.active) {
		s.close()
	}
}

// closable reports whether nothing needs t any more. The current take is closed after all others.
func (s *session) closable(t *merge.Take) bool {
	// The current take also stays open while any packet arrives. Otherwise the heartbeats of a site that the feed has left
	// would load it again, and nothing would show that they are old.
	outlivesOthers := t.IsCurrent() && (len(s.router.Takes) > 1 || s.arbiter.channel.Now.Sub(s.active) <= fill.CloseAfter)
	// During trading hours, an open recording shows that the capture was running.
	showsCoverage := s.arbiter.IsTrading && (t.Ended || s.handedOver != nil)
	// If a standby takes over later, only the positions of the lines can rule out a restart. Closing t would forget them.
	mayFailOver := !t.Ended && len(t.Senders()) > 1
	isKept := (showsCoverage || mayFailOver) && s.successor(t) == nil
	// The router awaits a take that has had no numbered packet yet, or that numbers the datagrams of a raw feed.
	return s.idle(t) && s.over(t) && !s.router.Awaited(t) && !outlivesOthers && !isKept
}

// idle reports whether t has long received nothing, and expects no repair. A dormant take, which was loaded but never
// continued, requests no repairs.
func (s *session) idle(t *merge.Take) bool {
	now := s.arbiter.channel.Now
	silent := now.Sub(max(t.ActiveAt(), t.Began, t.UnnumberedAt)) > fill.CloseAfter
	return silent && (t.IsDormant() || !t.Gaps.Busy(now))
}

// over reports whether no more live messages are expected for t. Either its end is confirmed, or no sender follows it and
// it was only a few isolated packets or has a successor.
func (s *session) over(t *merge.Take) bool {
	return t.Ended || t.Followers() == 0 && (t.Packets < takes.ConfirmPackets || s.successor(t) != nil)
}

// successor returns the take with which the sender of t has continued, or nil.
func (s *session) successor(t *merge.Take) *merge.Take {
	if !t.IsCurrent() {
		return s.router.Current
	}
	if s.arbiter.channel.Now.Sub(t.ActiveAt()) <= fill.CloseAfter {
		return nil
	}
	// t is silent. The sender may have gone on under another session name, in a take that began after t's last packet.
	for _, o := range s.arbiter.sessions {
		i := slices.IndexFunc(o.router.Takes, func(next *merge.Take) bool { return next.Began >= t.ActiveAt() })
		isNew := o != s && o.handedOver == nil
		if isNew && o.id.Unit == s.id.Unit && i >= 0 {
			return o.router.Takes[i]
		}
	}
	return nil
}

// close decides about all waiting packets, closes the takes, and removes s from its Arbiter.
func (s *session) close() {
	a := s.arbiter
	const force = true   // Nothing may wait any longer.
	s.router.RetryAt = 0 // This ends the pause after an error of the Sink.
	s.load()
	s.filler.StoreAnswers(force)
	s.router.Finish()
	s.filler.StoreResent(force)
	s.early.Discard(a.channel)
	s.router.Elect()
	for len(s.router.Takes) > 0 {
		s.CloseTake(s.router.Takes[0])
	}
	a.sessions = slices.DeleteFunc(a.sessions, func(o *session) bool { return o == s })
	a.last = nil
}
