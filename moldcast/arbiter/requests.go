package arbiter

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/moldcast/joins"
)

// maxClientPause keeps a client from spending the quota on messages that nobody has.
const maxClientPause = 10 * time.Minute

// CommonBeginning is the number of messages with which all takes of a session may begin.
const CommonBeginning = 100

// Request is a request to send to a source of repairs.
type Request struct {
	moldcast.Range
	Session moldcast.Session
	Source  int        // the index in gap.Config.Sources
	Sender  netip.Addr // of the live stream, if the source is at the sender
	Check   bool       // It belongs to no schedule, and is repeated if needed.
	Spare   bool       // see gap.Quota
	Asks    bool       // has no effect

	// A venue's feed needs these to describe the take to a peer.
	Unit     uint32
	From, To moldcast.Stamp // The take was received at least between these times.
	Stored   Sampler        // or nil

	take     *Take
	schedule *gap.Schedule // nil for a check
}

// Sampler is a Recording that shows one of its packets. Some venues want fields of it in a request.
type Sampler interface {
	// Sample returns the lowest stored packet. It may wait for the disk, and any goroutine may call it.
	Sample() (moldcast.Piece, error)
}

// Answer returns an answer without messages.
func (r *Request) Answer() Answer {
	p := Answer{Source: r.Source}
	p.Session = r.Session
	if r.take != nil && r.take.arbiter.venue() {
		p.take = r.take
	}
	return p
}

// requester connects a take with the schedule of its gaps.
type requester struct{ *Take }

func (r requester) Room(first moldcast.Seq) bool { return r.rec.Room(first) }
func (r requester) Stored() moldcast.Range       { return r.stored() }

func (r requester) Usable(source int) bool {
	return !r.arbiter.cfg.Gap.Sources[source].IsBatch() || r.atVenue()
}

func (r requester) Lose(lost moldcast.Range, reason moldcast.HoleReason) { r.rec.Lose(lost, reason) }

func (r requester) OnItsWay(missing moldcast.Range) bool {
	return slices.ContainsFunc(r.session.senders, func(snd *sender) bool {
		return r.followedBy(snd) && !snd.hasReached(missing.Next)
	})
}

func (r requester) Request(source int, missing moldcast.Range, spare bool) {
	r.request(Request{Range: missing, Source: source, Spare: spare, schedule: r.gaps}, r.sender)
}

// prover connects a take with the schedule of its proofs. That one misses seams, and not messages.
type prover struct{ requester }

func (prover) Lose(moldcast.Range, moldcast.HoleReason) {}

func (p prover) Request(source int, r moldcast.Range, spare bool) {
	p.request(Request{Range: r, Source: source, Spare: spare, schedule: p.proofs}, p.sender)
}

// stored returns the bounds of the stored messages, or the zero range.
func (t *Take) stored() moldcast.Range {
	if t.lowest == 0 {
		return moldcast.Range{}
	}
	return moldcast.Range{First: t.lowest, Next: t.head}
}

// atVenue reports whether t is what a venue's server holds. It serves only its newest take.
func (t *Take) atVenue() bool {
	s := t.session
	isNewer := func(o *Take) bool { return o.began > t.began && o.first != 0 }
	inUse := t.Current() || t.followers() > 0
	return t.lowest != 0 && inUse && !t.mayRestart() && (t.followers() > 0 || !slices.ContainsFunc(s.takes, isNewer))
}

// check requests the message q for a comparison.
func (t *Take) check(source int, q moldcast.Seq, snd *sender) {
	t.request(Request{Range: moldcast.Only(q), Source: source, Check: true}, snd)
}

// request completes req and queues it for Poll. snd may be nil.
func (t *Take) request(req Request, snd *sender) {
	a := t.arbiter
	if a.cfg.Gap.Sources[req.Source].AtSender {
		if snd == nil {
			return
		}
		req.Sender = snd.addr
	}
	req.Session = t.Session()
	req.Unit = t.session.id.Unit
	req.take = t
	req.Stored, _ = t.rec.(Sampler)
	req.From, req.To = cmp.Or(t.firstStamp, t.lastStamp), t.lastStamp
	t.sources[req.Source].Requested(req.First)
	a.requests = append(a.requests, req)
}

// poll sends the requests of t that are due, and returns when to call it again.
func (t *Take) poll() moldcast.Instant {
	a := t.arbiter
	// Requests stop after a long silence, because the sender may have reused the session name.
	if t.active == 0 || a.now.Sub(t.active) > closeAfter && !t.gaps.Busy(a.now) {
		return moldcast.Never
	}
	t.scheduleProofs()
	return min(t.gaps.Poll(a.now, t.known), t.proofs.Poll(a.now, t.known))
}

// scheduleProofs requests what no answer has shown of a join. While the join has a hole,
// the repair of that may still be the proof.
func (t *Take) scheduleProofs() {
	open := t.joins.Joins()
	for i := range open {
		j := &open[i]
		if j.Requested || len(t.sources) == 0 {
			continue
		}
		if missing, _ := t.gaps.Missing(j.Range); !missing.Empty() || j.Last() >= t.head {
			continue
		}
		j.Requested = true
		for _, seams := range t.joins.Unshown(j.Range.Intersect(t.stored())) {
			t.proofs.Forget(seams) // Another join may have them too.
			t.proofs.AddOld(t.arbiter.now, moldcast.Hole{Range: seams})
		}
	}
}

// cancelProof stops the requests for a join that has ended.
func (t *Take) cancelProof(r moldcast.Range) {
	t.proofs.Forget(joins.Seams(r))
	open := t.joins.Joins()
	for i := range open {
		open[i].Requested = open[i].Requested && !open[i].Range.Overlaps(r)
	}
}

// Finish reports that a source delivers no more of r.Range, which may be a part
// of the request.
func (a *Arbiter) Finish(now moldcast.Instant, r Request, outcome gap.Outcome) {
	a.now = now
	if r.schedule != nil && !r.take.closed {
		r.schedule.Finish(now, r.Source, r.Range, outcome)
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
	t.wanted = r.Span(t.wanted)
	for source := range t.sources {
		if t.mayRequestBelow(source, r.First) {
			t.requestBelow(source, r)
		}
	}
}

func (t *Take) mayRequestBelow(source int, q moldcast.Seq) bool {
	a, limits := t.arbiter, t.arbiter.cfg.Gap.Sources[source]
	inWindow := limits.Window == 0 || uint64(t.known-q) <= limits.Window
	isFree := !limits.IsBatch() || t.forClients.IsDue(a.now) && t.atVenue() && limits.Access(true) == gap.Granted
	return !limits.IsStream() && inWindow && isFree && a.cfg.Gap.Pace.Allow(a.now)
}

// requestBelow passes on the request of a client. Those messages have no stored
// neighbour, so a check precedes them.
func (t *Take) requestBelow(source int, r moldcast.Range) {
	limits := t.arbiter.cfg.Gap.Sources[source]
	if limits.IsBatch() {
		t.forClients.Count(t.arbiter.now, source, maxClientPause)
	}
	r.Next = r.First + moldcast.Seq(min(r.Len(), cmp.Or(limits.MaxMessages, moldcast.MaxCount)))
	if t.lowest != 0 {
		t.request(Request{Range: moldcast.Only(t.head - 1), Source: source, Check: true, Spare: true}, t.sender)
	}
	t.request(Request{Range: r, Source: source, Check: true, Spare: true}, t.sender)
}
