package arbiter

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
)

// Request is a request to send to a source of repairs.
type Request struct {
	moldcast.Range
	Session moldcast.Session
	Source  int        // the index in gap.Config.Sources
	Sender  netip.Addr // of the live stream, if the source is at the sender
	Check   bool       // the answer is only compared, and the request is repeated if needed
	Asks    bool       // the answer may become a proof, so the server must declare its own joins
	Spare   bool       // see gap.Quota

	// A venue's feed needs these to describe the take to a peer.
	Unit     uint32
	From, To moldcast.Stamp // The take was received at least between these times.
	Stored   Sampler        // or nil

	take  *Take
	proof bool // it is for a side of a join, so it says nothing about the check of its source
}

// Sampler is a Recording that shows one of its packets. Some venues want fields of it in a request.
type Sampler interface {
	// Sample returns the lowest stored packet. It may wait for the disk, and any goroutine may call it.
	Sample() (moldcast.Piece, error)
}

// Answer returns an answer without messages.
func (r *Request) Answer() Answer {
	p := Answer{Source: r.Source, check: r.Check, asks: r.Asks}
	p.Session = r.Session
	if r.take != nil && r.take.arbiter.venue() {
		p.take = r.take
	}
	return p
}

// Answer holds messages from a source of repairs.
type Answer struct {
	Packet
	Source int // the index in gap.Config.Sources, or gap.Live for an answer in a file

	// Unchecked holds the unchecked joins of the source, if it has declared any. A batch
	// server can only mark a whole answer, so this is then the requested range.
	Unchecked moldcast.Range

	take        *Take // if the source has chosen its recording for that take
	check, asks bool  // of the request
}

// AsRepair returns the messages of p as repaired ones, without a time.
func (p *Packet) AsRepair() moldcast.Piece {
	return moldcast.Piece{First: p.First, Msgs: p.Msgs, Arrival: p.Stamp, Line: moldcast.AnswerLine, Flags: moldcast.Repaired, Header: p.Header}
}

// requester connects a take with its schedule.
type requester struct{ *Take }

func (r requester) Usable(source int) bool       { return r.usable(source) }
func (r requester) Room(first moldcast.Seq) bool { return r.rec.Room(first) }
func (r requester) Stored() moldcast.Range {
	return moldcast.Range{First: max(r.lowest, r.floor), Next: r.head}
}

func (r requester) Lose(lost moldcast.Range, reason moldcast.HoleReason) { r.rec.Lose(lost, reason) }

func (r requester) OnItsWay(missing moldcast.Range) bool {
	return slices.ContainsFunc(r.session.senders, func(snd *sender) bool {
		return r.followedBy(snd) && !snd.hasReached(missing.Next)
	})
}

func (r requester) Request(source int, missing moldcast.Range, spare bool) {
	r.request(Request{Range: missing, Source: source, Spare: spare}, r.sender)
}

// requestOne requests the message q for a comparison.
func (t *Take) requestOne(source int, q moldcast.Seq, snd *sender) {
	t.request(Request{Range: only(q), Source: source, Check: true}, snd)
}

// requestProof is requestOne for an answer that may link two sides.
func (t *Take) requestProof(source int, q moldcast.Seq, snd *sender) {
	t.request(Request{Range: only(q), Source: source, Check: true, Asks: true}, snd)
}

// request completes req and queues it for Poll. snd may be nil.
func (t *Take) request(req Request, snd *sender) {
	a := t.arbiter
	if a.cfg.Gap.Sources[req.Source].AtSender {
		if snd == nil || snd.credit == 0 && !snd.answered {
			return
		}
		snd.credit = max(0, snd.credit-1)
		req.Sender = snd.addr
	}
	req.Session = t.Session()
	req.Unit = t.session.id.Unit
	req.take = t
	req.Stored, _ = t.rec.(Sampler)
	req.From, req.To = cmp.Or(t.firstStamp, t.lastStamp), t.lastStamp
	a.requests = append(a.requests, req)
}

// poll sends the requests of t that are due, and returns when to call it again.
func (t *Take) poll() moldcast.Instant {
	a := t.arbiter
	// Requests stop after a long silence, because the sender may have reused the session name.
	if t.active == 0 || a.now.Sub(t.active) > closeAfter && !t.gaps.Busy(a.now) {
		return moldcast.Never
	}
	next, isComplete := moldcast.Never, t.gaps.Complete()
	for source := range t.checks {
		if !isComplete || t.needsRenewal(source) {
			next = min(next, t.pollCheck(source))
		}
	}
	if isComplete {
		return next
	}
	return min(next, t.gaps.Poll(a.now, t.known))
}

// Repair stores the missing messages of an answer. It reports whether a stream
// should continue.
func (a *Arbiter) Repair(now moldcast.Instant, p *Answer) bool {
	a.now = now
	if p.Source == gap.Live {
		a.offerAnswer(&p.Packet)
		return true
	}
	s := a.named(p.Session)
	if s == nil || p.Kind != moldcast.Data {
		a.Counters.WrongSession++
		return false
	}
	stream := a.cfg.Gap.Sources[p.Source].Reports
	if !stream {
		a.Counters.Packets++
	}
	t := a.takeOf(s, p)
	if t == nil || stream && !t.rec.Room(p.First) {
		return false
	}
	if p.First < t.lowest && (t.mayRestart() || !stream && t.recheck(p)) {
		return false // The answers of a restarted sender would make its run look like a repetition.
	}
	same, different := t.rec.CompareRecent(p.First, p.Msgs)
	if different > 0 {
		a.Counters.Conflicts += uint64(different)
		t.noteDifferent(p.Source)
		t.checks[p.Source] = check{match: Different}
		return false
	}
	c := &t.checks[p.Source]
	if same > 0 && c.match == Same && t.renew(p) {
		t.noteEqual(t.supplierOf(p.Source), p.Range())
	}
	t.gaps.Answered(now, p.Source, p.Range())
	stored := t.repair(p)
	if stream {
		a.Counters.Streamed += stored
	}
	if stored > 0 && t == s.takes[len(s.takes)-1] { // The source will leave an older take.
		c.answeredAt = now
	}
	return true
}

// takeOf passes an answer to the probes and checks. It returns the take that the
// answer belongs to, or nil.
func (a *Arbiter) takeOf(s *session, p *Answer) (found *Take) {
	// A server at the sender answers only for the takes and runs of that sender.
	answersFor := func(snd *sender) bool {
		return !a.cfg.Gap.Sources[p.Source].AtSender || snd != nil && snd.addr == p.Sender.Addr()
	}
	for _, snd := range s.senders {
		snd.answered = snd.answered || snd.addr == p.Sender.Addr()
		if r := snd.run; r != nil && r.probe.sources != nil && answersFor(snd) {
			r.noteAnswer(p)
		}
	}
	for _, t := range s.takes {
		if !answersFor(t.sender) || t.name != p.Session || p.take != nil && p.take != t {
			continue
		}
		t.noteJoinsOfSource(p)
		t.proveByAnswer(p)
		if t.checks[p.Source].tries > 0 {
			t.noteCheck(p)
		}
		if t.believes(p.Source) {
			found = t
		}
	}
	return found
}

// repair stores the messages of p that are missing. An answer reveals no others.
func (t *Take) repair(p *Answer) (stored uint64) {
	if t.wanted.Contains(p.First) {
		t.extendDown(p.First, p.First, t.firstStamp)
	}
	return t.fillGaps(&p.Packet, p.Source)
}

// fillGaps stores the missing messages of p. The source is gap.Live if nobody has requested them.
func (t *Take) fillGaps(p *Packet, source int) (stored uint64) {
	rest := p.AsRepair()
	for needless := p.Range().Len(); ; {
		missing, at := t.gaps.Missing(rest.Range())
		if missing.Empty() {
			t.arbiter.Counters.Duplicates += needless
			return stored
		}
		if source == gap.Live {
			t.noteRepair(missing)
		} else {
			t.noteFill(source, missing)
		}
		rest.Cut(int(missing.First - rest.First))
		piece := rest.Cut(int(missing.Len()))
		piece.Time = cmp.Or(at, p.Stamp)
		stored += uint64(t.store(piece, source))
		needless -= missing.Len()
	}
}

// Finish reports that a source delivers no more of r.Range, which may be a part
// of the request.
func (a *Arbiter) Finish(now moldcast.Instant, r Request, outcome gap.Outcome) {
	a.now = now
	switch c := &r.take.checks[r.Source]; {
	case r.take.closed, r.proof:
	case !r.Check:
		r.take.gaps.Finish(now, r.Source, r.Range, outcome)
	case outcome == gap.Ended && r.First < r.take.head:
		c.match = Different // A take cannot end before one of its messages.
	case outcome != gap.Failed && outcome != gap.Deferred:
		c.absent++
	}
}

// Want requests a missing range at once, because a client waits for it. A range
// below the beginning is requested once, and extends the take if it is answered.
func (a *Arbiter) Want(now moldcast.Instant, name moldcast.Session, r moldcast.Range) {
	a.now = now
	s := a.named(name)
	if s == nil || s.current == nil || s.current.name != name {
		return
	}
	t := s.current
	t.gaps.Hurry(now, r)
	r = r.Intersect(moldcast.Range{First: t.floor, Next: t.first})
	if r.Empty() {
		return
	}
	t.wanted = moldcast.Range{First: min(cmp.Or(t.wanted.First, r.First), r.First), Next: t.first}
	for source, kind := range a.cfg.Gap.Sources {
		inWindow := kind.Window == 0 || uint64(t.known-r.First) <= kind.Window
		switch {
		case kind.IsStream() || !inWindow || !a.cfg.Gap.Pace.Allow(now):
		case kind.IsBatch():
			t.requestBelow(source, r)
		default:
			t.pollCheck(source)
			requester{t}.Request(source, r, true)
		}
	}
}

// Retransmitted reports whether p looks like an answer. That is so if its numbers
// are known, and the live stream on its line comes from a different socket.
func (a *Arbiter) Retransmitted(p *Packet) bool {
	s := a.find(p.ID())
	return s != nil && p.Kind == moldcast.Data && slices.ContainsFunc(s.senders, func(snd *sender) bool {
		live := snd.line == p.Line && snd.take != nil && a.recent(snd.active)
		return live && p.First < snd.take.known && netip.AddrPortFrom(snd.addr, snd.port) != p.Sender
	})
}
