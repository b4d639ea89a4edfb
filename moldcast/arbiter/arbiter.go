package arbiter

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/measure"
)

const (
	maxSessions = 256
	maxTakes    = 16        // that are open under one name
	maxSenders  = 64        // of one session
	maxWaiting  = 128 << 20 // bytes of all packets that wait for a decision

	closeAfter  = time.Minute // of silence, if the take is over
	sinkRetry   = 100 * time.Millisecond
	reviewEvery = 25 * time.Millisecond
)

// Arbiter judges the packets of one channel. One goroutine owns it.
type Arbiter struct {
	Counters Counters

	// FullAt is when a session was last refused or closed because too many are alive, or 0.
	FullAt moldcast.Instant

	// UnusedResent counts the resent messages that lie outside all takes, or lack evidence for one.
	UnusedResent uint64

	cfg    Config
	limits limits
	sink   Sink
	now    moldcast.Instant // of the call in progress

	sessions   []*session
	last       *session           // received the last packet
	held       map[netip.Addr]int // is reused by ofLargestHolder
	waiting    int                // bytes in all queues
	requests   []Request
	nextReview moldcast.Instant
	closed     measure.LineTotals // of closed takes
	sawEnd     bool
	found      []*sender // see sendersOn
}

// A session is everything that arrives under one name and unit. In a dated feed
// the name is zero, and each take has its own.
type session struct {
	id     ID
	opener netip.Addr       // has sent its first packet
	active moldcast.Instant // when its last packet arrived

	// Packets wait in early until the stored takes are loaded.
	early   queue
	loaded  bool
	retryAt moldcast.Instant // after an error of the sink

	storedSenders []netip.Addr // of the stored take that was current

	takes   []*Take // oldest first
	current *Take
	senders []*sender
	runs    int      // of the senders
	answers []Packet // of a file; see offerAnswer
	reset   reset

	resent   queue
	resentAt moldcast.Instant // since when that queue has not moved, or 0
}

// New returns an Arbiter without sessions.
func New(cfg Config, sink Sink) *Arbiter {
	cfg.Heartbeat = cmp.Or(cfg.Heartbeat, time.Second)
	cfg.Gap.EnsureDefaults()
	return &Arbiter{cfg: cfg, limits: limitsOf(&cfg), sink: sink, held: map[netip.Addr]int{}}
}

// Silence is the time after which a sender counts as silent.
func (a *Arbiter) Silence() time.Duration { return 3 * a.cfg.Heartbeat }

// recent reports whether at is at most Silence ago. The instant 0 means never.
func (a *Arbiter) recent(at moldcast.Instant) bool { return at != 0 && a.now.Sub(at) <= a.Silence() }

// overdue reports whether a sender would have sent a heartbeat since at.
func (a *Arbiter) overdue(at moldcast.Instant) bool { return a.now.Sub(at) >= a.cfg.Heartbeat*5/4 }

// Offer judges a packet of a line. It copies what it keeps. In all methods, now
// must be positive and must not decrease.
func (a *Arbiter) Offer(now moldcast.Instant, p *Packet) {
	a.now = now
	if p.Resent {
		a.offerResent(p)
		return
	}
	s := a.session(p)
	switch {
	case s == nil:
		a.Counters.WrongSession++
	case s.loaded:
		a.route(s, p)
	default:
		a.enqueue(&s.early, p)
		a.load(s)
	}
}

// ID names the session of p.
func (p *Packet) ID() ID { return ID{Session: p.Session, Unit: p.Unit} }

// named returns the session that requests and answers mean by a name, or nil.
func (a *Arbiter) named(name moldcast.Session) *session {
	for _, s := range a.sessions {
		if s.id.Session == name || slices.ContainsFunc(s.takes, func(t *Take) bool { return t.name == name }) {
			return s
		}
	}
	return nil
}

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

// session finds or adds the session of p. It returns nil if that is refused.
func (a *Arbiter) session(p *Packet) *session {
	s := a.find(p.ID())
	if s == nil {
		if !a.Wants(p.Session) || !a.makeRoom(p.Sender.Addr()) {
			return nil
		}
		s = &session{id: p.ID(), opener: p.Sender.Addr()}
		a.sessions = append(a.sessions, s)
	}
	s.active = a.now
	return s
}

// Wants reports whether Config.Sessions accepts a name.
func (a *Arbiter) Wants(name moldcast.Session) bool {
	return len(a.cfg.Sessions) == 0 || slices.Contains(a.cfg.Sessions, name)
}

// makeRoom frees a place in a full table for a session of an address. It closes a silent
// session, or else one of an address that holds more. So a flood cannot keep the venue out.
func (a *Arbiter) makeRoom(opener netip.Addr) bool {
	if len(a.sessions) < a.limits.sessions {
		return true
	}
	victim := slices.MinFunc(a.sessions, func(x, y *session) int { return cmp.Compare(x.active, y.active) })
	if a.recent(victim.active) {
		a.FullAt = a.now
		victim = a.ofLargestHolder(opener)
	}
	if victim == nil || victim.isLoading() {
		return false
	}
	a.closeSession(victim)
	return true
}

// ofLargestHolder returns the quietest session of the addresses that have opened the most.
// It returns nil if opener is one of them.
func (a *Arbiter) ofLargestHolder(opener netip.Addr) *session {
	clear(a.held)
	for _, s := range a.sessions {
		a.held[s.opener]++
	}
	s := slices.MaxFunc(a.sessions, func(x, y *session) int {
		return cmp.Or(a.held[x.opener]-a.held[y.opener], cmp.Compare(y.active, x.active))
	})
	if a.held[s.opener] == a.held[opener] {
		return nil
	}
	return s
}

// firstWaiting returns the packet for which the stored takes must be loaded, or nil.
func (s *session) firstWaiting() *Packet {
	switch {
	case s.loaded:
	case len(s.early.packets) > 0:
		return &s.early.packets[0].Packet
	case len(s.answers) > 0:
		return &s.answers[0]
	case len(s.resent.packets) > 0:
		return &s.resent.packets[0].Packet
	}
	return nil
}

func (s *session) isLoading() bool { return s.firstWaiting() != nil }

// isUndecided reports whether packets wait for the sink or for a decision.
func (s *session) isUndecided() bool { return s.runs > 0 || s.isLoading() }

// load loads the stored takes, and then judges the packets that have waited.
func (a *Arbiter) load(s *session) {
	first := s.firstWaiting()
	if first == nil || a.now < s.retryAt {
		return
	}
	id := a.idOf(s, first)
	stored, err := a.sink.Load(id)
	switch err {
	case nil:
		for _, st := range stored {
			s.current = a.newTake(s, st.Recording, cmp.Or(st.Session, id.Session))
			s.current.resume(st.Held)
			s.current.since = 0
			s.storedSenders = st.Senders
			s.current.history = st.History
			s.current.lowestStamp = st.History.From
		}
		s.loaded = true
		for _, p := range a.dequeue(&s.early) {
			a.route(s, &p.Packet)
		}
	case ErrPending:
	case ErrUnwanted:
		a.Counters.WrongSession += uint64(len(a.dequeue(&s.early)))
	default:
		s.retryAt = a.now.Add(sinkRetry)
	}
}

// Poll makes the decisions that are due. It returns the requests to send, which
// are valid until the next call of any method. Call it after each batch of
// packets, and at the instant that it returns.
func (a *Arbiter) Poll(now moldcast.Instant) (requests []Request, next moldcast.Instant) {
	a.now = now
	if now >= a.nextReview {
		a.nextReview = now.Add(reviewEvery)
		for _, s := range slices.Backward(a.sessions) {
			a.review(s)
		}
	}
	next = moldcast.Never
	for _, s := range a.sessions {
		a.load(s)
		a.decideAll(s, false)
		a.storeAnswers(s, false)
		a.storeResent(s, false)
		for _, t := range s.takes {
			next = min(next, t.poll())
		}
		if s.isUndecided() {
			next = min(next, max(now.Add(time.Millisecond), s.retryAt))
		}
		next = min(next, now.Add(2*reviewEvery))
	}
	requests = a.requests
	a.requests = a.requests[:0]
	return requests, next
}

// review applies the rules that depend on silence.
func (a *Arbiter) review(s *session) {
	a.elect(s)
	for _, t := range slices.Backward(s.takes) {
		t.review()
		if s.runs == 0 && !a.cfg.KeepOpen && t.closable() {
			a.closeTake(t)
		}
	}
	// A session without a take remembers its old sites while they send.
	if len(s.takes)+len(s.answers) == 0 && !s.isUndecided() && !a.recent(s.active) {
		a.closeSession(s)
	}
}

func (a *Arbiter) closeTake(t *Take) {
	s := t.session
	t.confirmEnd()
	t.lines.Close(t.end)
	a.closed.Add(t.Stats())
	t.rec.Close(t, t.successor())
	t.closed = true
	s.takes = slices.DeleteFunc(s.takes, func(o *Take) bool { return o == t })
	for _, snd := range s.senders {
		for _, at := range []*position{&snd.position, &snd.previous, &snd.last} {
			if at.take == t {
				*at = position{}
			}
		}
	}
}

func (a *Arbiter) closeSession(s *session) {
	s.retryAt = 0
	a.load(s)
	a.storeAnswers(s, true)
	// A decision can begin another run, if the sender restarted twice.
	for range maxTakes {
		a.decideAll(s, true)
	}
	for _, snd := range s.senders {
		if snd.run != nil {
			a.drop(a.endRun(snd)...)
		}
	}
	a.storeResent(s, true)
	a.drop(a.dequeue(&s.early)...)
	a.elect(s)
	for len(s.takes) > 0 {
		a.closeTake(s.takes[0])
	}
	a.sessions = slices.DeleteFunc(a.sessions, func(o *session) bool { return o == s })
	a.last = nil
}

// Close decides about all waiting packets and closes all takes. The Arbiter can
// then be used again, and loads the sessions anew.
func (a *Arbiter) Close(now moldcast.Instant) {
	// No more packets arrive, so a take that its senders have left is over.
	a.now = now
	for _, s := range a.sessions {
		a.decideAll(s, true)
	}
	a.now = now.Add(2 * maxDelay)
	for len(a.sessions) > 0 {
		a.closeSession(a.sessions[0])
	}
}

// Takes yields the open takes.
func (a *Arbiter) Takes(yield func(*Take) bool) {
	for _, s := range a.sessions {
		for _, t := range s.takes {
			if !yield(t) {
				return
			}
		}
	}
}

// Busy reports whether packets wait for a decision, gaps for their repair, or
// joins for their proof.
func (a *Arbiter) Busy() bool {
	for t := range a.Takes {
		if t.active != 0 && (t.gaps.Busy(a.now) || t.proofs.Busy(a.now)) {
			return true
		}
	}
	return slices.ContainsFunc(a.sessions, (*session).isUndecided)
}

// Ending reports whether a session has announced its end, and all other takes
// are over too.
func (a *Arbiter) Ending() bool {
	ending := a.sawEnd
	for t := range a.Takes {
		if t.end == 0 && !t.over() {
			return false
		}
		ending = ending || t.end != 0 && !t.ended
	}
	return ending
}

// Ended is like Ending, but the ends are confirmed and no gap is open.
func (a *Arbiter) Ended() bool {
	for t := range a.Takes {
		if !a.sawEnd || !t.over() {
			return false
		}
	}
	return a.sawEnd && !a.Busy()
}
