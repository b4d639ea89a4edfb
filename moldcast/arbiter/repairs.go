package arbiter

import (
	"bytes"
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
)

// An answer names its session but not its take. So where takes could be
// confused, a stored message is requested first, and the answer is compared.
const (
	checkEvery = 10 * time.Millisecond
	checkLimit = time.Second // without an answer, nothing can be compared

	// A source lacks the stored message if it answers so often for the new one only.
	probeRounds = 8
)

// Request is a request to send to a source of repairs.
type Request struct {
	moldcast.Range
	Session moldcast.Session
	Source  int        // the index in gap.Config.Sources
	Sender  netip.Addr // of the live stream; invalid if it is not known
	Check   bool       // the answer is only compared, and the request is repeated if needed

	take *Take
}

// Answer holds messages from a source of repairs.
type Answer struct {
	Packet
	Source int // the index in gap.Config.Sources, or gap.Live for an answer in a file

	// FromSender is set if the source is the sender of the live stream. The
	// answer then counts only for a take with that sender.
	FromSender bool
}

// A check finds out whether a source of repairs holds the messages of a take.
type check struct {
	match  Match
	seqs   [2]moldcast.Seq // are requested in turn
	due    moldcast.Instant
	tries  int
	absent int // times that a stream has reported that it does not hold them
}

// A probe finds out whether a source holds both a run and its home.
type probe struct {
	due     moldcast.Instant
	rounds  int
	sources []probeResult
}

type probeResult struct {
	home, run  Match
	runAnswers int
}

func (r probeResult) lacksHome() bool { return r.home == Unknown && r.runAnswers >= probeRounds }

// requester connects a take with its schedule.
type requester struct{ *Take }

func (r requester) Usable(source int) bool       { return r.usable(source) }
func (r requester) Room(first moldcast.Seq) bool { return r.rec.Room(first) }
func (r requester) Lose(lost moldcast.Range)     { r.rec.Lose(lost) }

func (r requester) Request(source int, missing moldcast.Range) {
	a := r.arbiter
	a.requests = append(a.requests, Request{missing, r.Session(), source, r.senderAddr(), false, r.Take})
}

// senderAddr is invalid after a single packet, which could name a victim.
func (t *Take) senderAddr() netip.Addr {
	if t.sender == nil || t.packets < 2 {
		return netip.Addr{}
	}
	return t.sender.addr
}

// requestOne requests the message q for a comparison.
func (t *Take) requestOne(source int, q moldcast.Seq, sender netip.Addr) {
	if a := t.arbiter; a.cfg.Gap.Pace.Allow(a.now) {
		a.requests = append(a.requests, Request{moldcast.Range{First: q, Next: q + 1}, t.Session(), source, sender, true, t})
	}
}

// doubt stops the repairs of a session until its sources are checked again,
// because the run may be a restart.
func (a *Arbiter) doubt(s *session, r *run) {
	if !r.doubted && (r.different > 0 || r.same == 0 && r.fills == 0) {
		r.doubted = true
		s.distrust()
	}
}

func doubted(src *source) bool { return src.run != nil && src.run.doubted }

func (s *session) distrust() {
	for _, t := range s.takes {
		clear(t.checks)
	}
}

// usable reports whether the answers of a source belong to t.
func (t *Take) usable(source int) bool {
	a, s, c := t.arbiter, t.session, &t.checks[source]
	if c.match != Unknown || t.active == 0 {
		return c.match == Same
	}
	if s.runs > 0 && slices.ContainsFunc(s.sources, doubted) {
		return false
	}
	// The venue's request server belongs to the live stream. A peer may hold
	// another take, and is believed unchecked only if nothing can be compared.
	return len(s.takes) == 1 && (!a.cfg.Gap.Sources[source].Stream || t.lowest == 0 || c.absent >= 2*len(c.seqs))
}

// poll sends the requests of t that are due, and returns when to call it again.
func (t *Take) poll() moldcast.Instant {
	a := t.arbiter
	// After a long silence, the name may belong to a take that was never seen.
	if t.gaps.Complete() || t.active == 0 || a.now.Sub(t.active) > closeAfter && !t.gaps.Busy(a.now) {
		return moldcast.Never
	}
	next := moldcast.Never
	for source := range t.checks {
		if c := &t.checks[source]; !t.usable(source) && t.lowest != 0 {
			if a.now >= c.due {
				t.sendCheck(source)
			}
			next = min(next, c.due)
		}
	}
	return min(next, t.gaps.Poll(a.now, t.known))
}

// sendCheck requests two messages in turn. A short ring holds only the newest
// one, and a slow or incomplete peer only the older one.
func (t *Take) sendCheck(source int) {
	c := &t.checks[source]
	c.seqs = [2]moldcast.Seq{t.head - 1, cmp.Or(c.seqs[1], t.head-1)}
	// Takes may begin with the same messages, so only the newest ones tell them apart.
	if missing, _ := t.gaps.Missing(moldcast.Range{First: 1, Next: t.head}); !missing.Empty() && len(t.session.takes) == 1 && t.session.runs == 0 {
		c.seqs[1] = max(t.lowest, missing.First-1)
	}
	t.requestOne(source, c.seqs[c.tries%2], t.senderAddr())
	c.due = t.arbiter.now.Add(gap.Backoff(checkEvery, checkLimit, c.tries/2))
	c.tries++
}

// probe returns how the sources of r compare with its home. It is Pending while
// answers may still arrive.
func (a *Arbiter) probe(r *run, final bool) Match {
	p := &r.probe
	if p.sources == nil {
		p.sources = make([]probeResult, len(a.cfg.Gap.Sources))
	}
	// The wait delays the repair of live gaps, but only if a source answers at all.
	limit := checkLimit
	if r.First > r.home.known && !slices.ContainsFunc(p.sources, probeResult.lacksHome) {
		limit *= 3
	}
	reading := slices.ContainsFunc(p.sources, func(s probeResult) bool { return s.home == Pending })
	final = final || a.now.Sub(r.began) >= limit && p.rounds >= probeRounds && !reading
	open := false
	for _, s := range p.sources {
		compared := s.home == Same || s.home == Different
		if compared && (s.run == Same || s.run == Unknown && (final || r.data == 0)) {
			return s.home
		}
		open = open || s.run != Different && !s.lacksHome()
	}
	if final || !open {
		return Unknown
	}
	if a.now >= p.due {
		p.due = a.now.Add(gap.Backoff(checkEvery, checkLimit/4, p.rounds/probeRounds))
		p.rounds++
		sender, newest := r.packets[0].Sender.Addr(), r.dataAt(r.Next)
		for source := range p.sources {
			if r.home.requestOne(source, r.home.head-1, sender); newest != nil {
				r.home.requestOne(source, newest.First, sender)
			}
		}
	}
	return Pending
}

// dataAt returns the latest data packet of r that begins at or below q, or nil.
func (r *run) dataAt(q moldcast.Seq) *Packet {
	for _, p := range slices.Backward(r.packets) {
		if p.Kind == moldcast.Data && p.First <= q {
			return &p.Packet
		}
	}
	return nil
}

func (r *run) noteAnswer(p *Answer) {
	result := &r.probe.sources[p.Source]
	if p.First < r.home.head {
		result.home = cmp.Or(r.home.compare(&p.Packet), result.home)
	} else if live := r.dataAt(p.First); live != nil && live.First == p.First {
		ours, theirs := live.Msgs, p.Msgs
		if result.run = Different; bytes.Equal(ours.Next(), theirs.Next()) {
			result.run = Same
			result.runAnswers++
		}
	}
}

// Repair stores the missing messages of an answer. It reports whether a stream
// should continue.
func (a *Arbiter) Repair(now moldcast.Instant, p *Answer) bool {
	a.now = now
	if p.Source == gap.Live {
		a.offerAnswer(&p.Packet)
		return true
	}
	s := a.find(p.Session)
	if s == nil || p.Kind != moldcast.Data {
		a.Counters.WrongSession++
		return false
	}
	stream := a.cfg.Gap.Sources[p.Source].Stream
	if !stream {
		a.Counters.Packets++
	}
	t := s.takeOf(p)
	if t == nil || stream && !t.rec.Room(p.First) {
		return false
	}
	if _, different := t.rec.CompareRecent(p.First, p.Msgs); different > 0 {
		a.Counters.Conflicts += uint64(different)
		t.checks[p.Source] = check{match: Different}
		return false
	}
	if stored := t.repair(p); stream {
		a.Counters.Streamed += stored
	}
	return true
}

// takeOf passes an answer to the probes and checks. It returns the take that the
// answer belongs to, or nil.
func (s *session) takeOf(p *Answer) (found *Take) {
	for _, src := range s.sources {
		if r := src.run; r != nil && r.probe.sources != nil && (!p.FromSender || p.Sender.Addr() == src.addr) {
			r.noteAnswer(p)
		}
	}
	for _, t := range s.takes {
		if p.FromSender && p.Sender.Addr() != t.senderAddr() {
			continue
		}
		if c := &t.checks[p.Source]; c.tries > 0 && c.match != Same && p.First >= c.seqs[1] {
			t.noteCheck(p)
		}
		if t.usable(p.Source) {
			found = t
		}
	}
	return found
}

func (t *Take) noteCheck(p *Answer) {
	switch c := &t.checks[p.Source]; t.compare(&p.Packet) {
	case Different:
		if c.match != Different && len(t.session.takes) == 1 && t.session.runs == 0 {
			t.arbiter.Counters.Conflicts++
		}
		c.match = Different
	case Same:
		// A source holds one take at a time.
		for _, other := range t.session.takes {
			if other.checks[p.Source].match == Same {
				other.checks[p.Source] = check{due: t.arbiter.now.Add(checkLimit)}
			}
		}
		c.match = Same
		t.gaps.Hurry(t.arbiter.now, moldcast.Range{First: 1, Next: t.known})
	}
}

// repair stores the messages of p that are missing. An answer reveals no others.
func (t *Take) repair(p *Answer) (stored uint64) {
	if t.wanted.Contains(p.First) {
		t.extendDown(p.First, p.First, t.firstStamp)
	}
	rest, msgs, needless := p.Range(), p.Msgs, p.Range().Len()
	for {
		missing, at := t.gaps.Missing(rest)
		if missing.Empty() {
			t.arbiter.Counters.Duplicates += needless
			return stored
		}
		piece := moldcast.Piece{First: missing.First, Time: cmp.Or(at, p.Stamp), Arrival: p.Stamp, Line: moldcast.AnswerLine, Flags: moldcast.Repaired}
		_, msgs = msgs.Split(int(missing.First - rest.First))
		piece.Msgs, msgs = msgs.Split(int(missing.Len()))
		stored += uint64(t.store(piece, p.Source))
		needless -= missing.Len()
		rest.First = missing.Next
	}
}

// Finish reports that a stream delivers no more of r.Range, which may be a part
// of the request.
func (a *Arbiter) Finish(now moldcast.Instant, r Request, outcome gap.Outcome) {
	a.now = now
	switch c := &r.take.checks[r.Source]; {
	case r.take.closed:
	case !r.Check:
		r.take.gaps.Finish(now, r.Source, r.Range, outcome)
	case outcome == gap.Ended && r.First < r.take.head:
		c.match = Different // A take cannot end before one of its messages.
	case outcome != gap.Failed:
		c.absent++
	}
}

// Want requests a missing range at once, because a client waits for it. A range
// below the beginning is requested once, and extends the take if it is answered.
func (a *Arbiter) Want(now moldcast.Instant, name moldcast.Session, r moldcast.Range) {
	a.now = now
	s := a.find(name)
	if s == nil || s.current == nil || a.sparse() {
		return
	}
	t := s.current
	t.gaps.Hurry(now, r)
	if r = r.Intersect(moldcast.Range{First: t.floor, Next: t.first}); r.Empty() {
		return
	}
	t.wanted = moldcast.Range{First: min(cmp.Or(t.wanted.First, r.First), r.First), Next: t.first}
	for source, kind := range a.cfg.Gap.Sources {
		if !kind.Stream && (kind.Window == 0 || uint64(t.known-r.First) <= kind.Window) && a.cfg.Gap.Pace.Allow(now) {
			requester{t}.Request(source, r)
		}
	}
}

// Retransmitted reports whether p holds known numbers, and another socket than
// its own sends the live stream on its line.
func (a *Arbiter) Retransmitted(p *Packet) bool {
	s := a.find(p.Session)
	return s != nil && p.Kind == moldcast.Data && slices.ContainsFunc(s.sources, func(src *source) bool {
		return src.line == p.Line && src.take != nil && a.recent(src.active) &&
			p.First < src.take.known && netip.AddrPortFrom(src.addr, src.port) != p.Sender
	})
}
