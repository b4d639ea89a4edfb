package arbiter

import (
	"cmp"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/measure"
)

const (
	maxSessions = 256
	maxTakes    = 16        // that are open under one name
	maxSenders  = 64        // of one session
	maxWaiting  = 128 << 20 // bytes of all packets that wait for a decision

	freeSessions = 64          // new sessions per hour that need no more than one packet
	closeAfter   = time.Minute // of silence, if the take is over
	sinkRetry    = 100 * time.Millisecond
	reviewEvery  = 25 * time.Millisecond
)

// Arbiter judges the packets of one channel. One goroutine owns it.
type Arbiter struct {
	Counters Counters

	// FullAt is when a session was last refused because too many are alive, or 0.
	FullAt moldcast.Instant

	// UnusedResent counts the resent messages that lie outside all takes, or lack evidence for one.
	UnusedResent uint64

	cfg  Config
	sink Sink
	now  moldcast.Instant // of the call in progress

	sessions    []*session
	last        *session // received the last packet
	newSessions *rate.Limiter
	waiting     int // bytes in all queues
	requests    []Request
	nextReview  moldcast.Instant
	closed      measure.LineTotals // of closed takes
	sawEnd      bool
}

// A session is everything that arrives under one name and unit. In a dated feed
// the name is zero, and each take has its own.
type session struct {
	id     ID
	active moldcast.Instant // when its last packet arrived

	// Packets wait in early until the stored takes are loaded.
	early            queue
	admitted, loaded bool
	retryAt          moldcast.Instant // after an error of the sink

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
	return &Arbiter{cfg: cfg, sink: sink, newSessions: newSessionLimit()}
}

func newSessionLimit() *rate.Limiter {
	return rate.NewLimiter(rate.Every(time.Hour/freeSessions), freeSessions)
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
	s := a.session(p.ID())
	switch {
	case s == nil:
		a.Counters.WrongSession++
	case s.loaded:
		a.route(s, p)
	default:
		a.enqueue(&s.early, p)
		s.admitted = s.admitted || a.admits(s, p)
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

// session finds or adds a session. It returns nil if the name is refused.
func (a *Arbiter) session(id ID) *session {
	s := a.find(id)
	if s == nil {
		if !a.wants(id.Session) || !a.makeRoom() {
			return nil
		}
		s = &session{id: id}
		a.sessions = append(a.sessions, s)
	}
	s.active = a.now
	return s
}

func (a *Arbiter) wants(name moldcast.Session) bool {
	return len(a.cfg.Sessions) == 0 || slices.Contains(a.cfg.Sessions, name)
}

// makeRoom frees a place in a full table. It never removes a live recording.
func (a *Arbiter) makeRoom() bool {
	if len(a.sessions) < maxSessions || a.cfg.Offline {
		return true
	}
	i := slices.IndexFunc(a.sessions, func(s *session) bool { return !s.admitted && len(s.early.packets) < 2 })
	if i < 0 {
		i = slices.IndexFunc(a.sessions, func(s *session) bool { return !s.admitted || s.loaded && !a.recent(s.active) })
	}
	if i < 0 || !a.sessions[i].admitted {
		a.FullAt = a.now
	}
	if i >= 0 {
		a.closeSession(a.sessions[i])
	}
	return i >= 0
}

// admits decides whether a name becomes a recording. One packet is enough,
// unless new names arrive so fast that they would flood the archive.
func (a *Arbiter) admits(s *session, p *Packet) bool {
	n := len(s.early.packets)
	switch {
	case n == 0:
		return false
	case a.cfg.Offline || len(a.cfg.Sessions) > 0 || a.sustained(n, s.early.packets[0].Stamp, p.Stamp):
		return true
	}
	return a.newSessions.AllowN(time.Unix(0, int64(a.now)), 1)
}

// sustained reports whether packets are a stream, and not a few stray packets.
func (a *Arbiter) sustained(packets int, first, last moldcast.Stamp) bool {
	return packets >= confirmPackets || time.Duration(last-first) >= a.cfg.Heartbeat/2
}

// load loads the stored takes, and then judges the packets that have waited.
func (a *Arbiter) load(s *session) {
	if s.loaded || !s.admitted || a.now < s.retryAt {
		return
	}
	id := s.id
	if len(s.early.packets) > 0 {
		id = a.idOf(s, &s.early.packets[0].Packet)
	} else if len(s.answers) > 0 {
		id = a.idOf(s, &s.answers[0])
	} else if len(s.resent.packets) > 0 {
		id = a.idOf(s, &s.resent.packets[0].Packet)
	}
	stored, err := a.sink.Load(id)
	switch err {
	case nil:
		for _, st := range stored {
			s.current = a.newTake(s, st.Recording, cmp.Or(st.Session, id.Session))
			s.current.resume(st.Held)
			s.current.history = st.History
			s.current.lowestStamp = st.History.From
		}
		s.loaded = true
		for _, p := range a.dequeue(&s.early) {
			a.route(s, &p.Packet)
		}
	case ErrPending:
	case ErrUnwanted:
		s.admitted = false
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
		if s.runs > 0 || s.admitted && !s.loaded {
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
	empty := len(s.takes)+len(s.answers) == 0 && s.runs == 0
	abandoned := !s.admitted && !a.recent(s.active)
	if empty && (s.loaded || abandoned) {
		a.closeSession(s)
	}
}

// elect changes the current take if it has stopped and another one continues.
func (a *Arbiter) elect(s *session) {
	for _, t := range slices.Backward(s.takes) {
		old := s.current
		if t == old || t.active < old.active || t.lowest == 0 || !t.established() {
			continue
		}
		left := old.followers() == 0 && t.followers() > 0 && (old.ended || a.now.Sub(old.active) > maxDelay)
		if left || !a.recent(old.active) && t.active > old.active {
			s.current = t
			t.rec.SetCurrent(true)
			old.rec.SetCurrent(false)
			return
		}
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
	if early := a.dequeue(&s.early); s.admitted {
		a.drop(early...)
	} else {
		a.Counters.WrongSession += uint64(len(early))
	}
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
	return slices.ContainsFunc(a.sessions, func(s *session) bool { return s.runs > 0 || s.admitted && !s.loaded })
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
