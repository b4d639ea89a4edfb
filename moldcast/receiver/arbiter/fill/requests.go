package fill

import (
	"cmp"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

// This file builds the requests for one take (the recording of one run of a sender's numbers). Package gap decides when
// they are due, and calls the repairer as its gap.Owner. There are three kinds:
//
//   - A repair requests missing messages.
//   - A proof requests stored messages on both sides of a discontinuity, a place where the sender may have restarted. An
//     equal answer rules that out.
//   - A check belongs to no schedule. It requests a message to see which take a source holds, or passes on the request
//     of a client.
//
// Nothing is sent here. The requests are queued until Filler.Poll returns them. A source is a MoldUDP64 request server, a
// recovery stream from another recorder, or a batch server, which is a venue's own service and may have a quota.
//
// A repairer belongs to one take. It has two schedules: rp.take.Gaps for the missing messages, and rp.proofs for the proofs. The
// latter counts boundaries, where n stands for the boundary between the messages n-1 and n. A source is an index, both into
// rp.channel.Gap.Sources, which has its limits, and into rp.take.Sources, which has what this take has learnt about it.

// maxClientPause limits the growing pause between the requests that we pass on for clients. That pause keeps a client from
// spending the quota on messages that nobody has.
const maxClientPause = 10 * time.Minute

// Request is a request to send to a source of repairs.
type Request struct {
	moldcast.Range
	Session moldcast.Session
	Source  int        // the index in gap.Config.Sources
	Sender  netip.Addr // of the live stream, if the source is at the sender
	Check   bool       // It belongs to no schedule, and is repeated if needed.
	Spare   bool       // It is not urgent, and may use only a part of a venue's quota.

	// A venue's feed needs these to describe the take to a peer.
	Unit     uint32
	From, To moldcast.Stamp // The take was received at least between these times.
	Stored   Sampler        // shows a stored packet of the take; may be nil

	repairer *repairer
	schedule *gap.Schedule // nil for a check
}

// Sampler is a TakeWriter that shows one of its packets. Some venues want fields of it in a request.
type Sampler interface {
	// Sample returns the lowest stored packet. It may wait for the disk, and any goroutine may call it.
	Sample() (moldcast.Piece, error)
}

// Answer returns an empty answer to r, which the source fills with messages.
func (r *Request) Answer() Answer {
	p := Answer{Source: r.Source, Session: r.Session, Unit: r.Unit}
	if r.repairer != nil && r.repairer.channel.Venue() {
		p.repairer = r.repairer // A venue's packets need not name their session, so the answer remembers its take.
	}
	return p
}

// Finish reports that a source delivers no more of r.Range, which may be a part
// of the request.
func (r *Request) Finish(now moldcast.Instant, outcome gap.Outcome) {
	if r.schedule == nil || r.repairer.isClosed {
		return
	}
	r.schedule.Finish(now, r.Source, r.Range, outcome)
	isRefused := outcome != gap.Failed && outcome != gap.Deferred
	if isRefused && r.repairer.channel.Gap.Sources[r.Source].IsBatch() {
		r.repairer.respondedAt = now // Even a refusal shows that the server is alive.
	}
}

// The following methods implement merge.Repairs, and are documented at gap.Owner.

func (rp *repairer) Room(first moldcast.Seq) bool         { return rp.take.Writer.Room(first) }
func (rp *repairer) Stored() moldcast.Range               { return rp.take.Stored() }
func (rp *repairer) OnItsWay(missing moldcast.Range) bool { return rp.take.IsOnItsWay(missing) }

func (rp *repairer) Usable(source int) bool {
	if rp.channel.Gap.Sources[source].IsBatch() {
		return rp.router.AtVenue(rp.take) // A venue serves only its newest take.
	}
	// A source with another take would delay the retries to the others.
	sources := rp.take.Sources
	return len(sources) == 1 || !sources[source].HasJustDiffered(rp.channel.Now)
}

func (rp *repairer) Lose(lost moldcast.Range, reason moldcast.HoleReason) {
	rp.take.Writer.Lose(lost, reason)
}

func (rp *repairer) Request(source int, missing moldcast.Range, spare bool) {
	rp.request(Request{Range: missing, Source: source, Spare: spare, schedule: rp.take.Gaps}, rp.take.Sender)
}

func (rp *repairer) DiscontinuityEnded(r moldcast.Range) { rp.proofs.Forget(continuity.Boundaries(r)) }

// A prover is the gap.Owner of the schedule of proofs. It differs from the repairer in three methods, because a proof that
// fails loses no message.
type prover struct{ *repairer }

func (prover) Room(moldcast.Seq) bool { return true } // A proof stores no message.

func (p prover) Lose(boundaries moldcast.Range, _ moldcast.HoleReason) {
	p.take.Discontinuities.NoteOverdue(boundaries)
}

func (p prover) Request(source int, r moldcast.Range, spare bool) {
	p.request(Request{Range: r, Source: source, Spare: spare, schedule: p.proofs}, p.take.Sender)
}

// check requests the message q for a comparison.
func (rp *repairer) check(source int, q moldcast.Seq, snd *merge.Sender) {
	rp.request(Request{Range: moldcast.Only(q), Source: source, Check: true}, snd)
}

// request completes req and queues it for Poll. snd may be nil.
func (rp *repairer) request(req Request, snd *merge.Sender) {
	t := rp.take
	ch := rp.channel
	if ch.Gap.Sources[req.Source].AtSender {
		if snd == nil {
			return
		}
		req.Sender = snd.Addr
	}
	req.Session = t.Name
	req.Unit = rp.unit
	req.repairer = rp
	req.Stored, _ = t.Writer.(Sampler)
	req.From, req.To = cmp.Or(t.FirstStamp, t.LastStamp), t.LastStamp
	for _, receiver := range rp.router.Takes { // An answer does not say for which take it is meant.
		receiver.Sources[req.Source].Requested(req.First)
	}
	*rp.requests = append(*rp.requests, req)
}

// poll queues the requests of the take that are due, and returns when to call it again.
func (rp *repairer) poll() moldcast.Instant {
	t := rp.take
	ch := rp.channel
	// A dormant take, which was only loaded from the archive, requests nothing. Requests also stop after a long silence,
	// because the sender may have reused the session name.
	if t.IsDormant() || ch.Now.Sub(t.ActiveAt()) > CloseAfter && !rp.isBusy() {
		return moldcast.Never
	}
	if len(t.Sources) > 0 {
		t.StoreRefused() // A packet for which the disk had no room is stored first, because requests include stored neighbours.
		rp.scheduleProofs()
		rp.hurryAtFirstMessage()
	}
	first, second := t.Gaps, rp.proofs
	if ch.ProvesEarly { // A long repair uses all requests that the rate allows, so its proofs would never get a turn.
		first, second = second, first
	}
	next := min(first.Poll(ch.Now, t.HighWaterMark), second.Poll(ch.Now, t.HighWaterMark), rp.pollRefused())
	t.SettleFailovers(rp.respondedAt)
	return next
}

// hurryAtFirstMessage requests the gaps below the first message of the take as soon as that is stored. Until then, a
// venue's server cannot be compared with the take, and is not used. The next slow retry may be too late, because a reset
// empties that server.
func (rp *repairer) hurryAtFirstMessage() {
	if !rp.hadMessages && rp.take.HasMessages() {
		rp.hadMessages = true
		rp.take.Gaps.Hurry(rp.channel.Now, moldcast.Range{Next: rp.take.Lowest})
	}
}

// pollRefused repeats the requests whose answers we have refused because their source was not trusted yet. It returns when
// the next repetition is due.
func (rp *repairer) pollRefused() moldcast.Instant {
	next := moldcast.Never
	for i := range rp.take.Sources {
		isDue, at := rp.take.Sources[i].PollRepeat(rp.channel.Now)
		next = min(next, at)
		if isDue {
			rp.repeatRefused(i)
		}
	}
	return next
}

// scheduleProofs schedules requests for the parts of each discontinuity that no answer has covered. It skips a
// discontinuity that still has a hole, because the repair of that hole may be the proof. With ProvesEarly, the part below
// that hole does not wait.
func (rp *repairer) scheduleProofs() {
	t := rp.take
	for _, open := range t.Discontinuities.Provable() {
		missing := t.Gaps.Missing(open.Range)
		requested := rp.proofs.Missing(continuity.Boundaries(open.Range))
		isStored := missing.Empty() && open.Last() < t.Head // It has both sides, and all between them.
		if !requested.Empty() || !isStored && !rp.channel.ProvesEarly {
			continue
		}
		provable := open.Range.Intersect(t.Stored())
		provable.Next = moldcast.MinNonZero(provable.Next, missing.First)
		for _, boundaries := range t.Discontinuities.Unshown(provable) {
			rp.proofs.AddOld(rp.channel.Now, moldcast.Hole{Range: boundaries})
		}
		if isStored && rp.channel.Lines > 1 && t.IsAtFailover(&open) {
			rp.checkServers(open.Last())
		}
	}
}

// checkServers requests q, the first message after a failover, from each request server. A server that holds another take
// may ignore the proof, which begins below q. It would then seem dead. Without a live server, two lines that agree on the
// failover end the doubt (merge.Take.SettleFailovers), and here they would do so wrongly.
func (rp *repairer) checkServers(q moldcast.Seq) {
	for source, limits := range rp.channel.Gap.Sources {
		if !limits.IsStream() && !limits.IsBatch() {
			rp.check(source, q, rp.take.Sender)
		}
	}
}

// Want requests a missing range of the current take at once, because a client waits for it.
// A range below the beginning is requested once, and extends the take if it is answered.
func (f *Filler) Want(r moldcast.Range) {
	t := f.router.Current
	t.Gaps.Hurry(f.channel.Now, r)
	r = r.Intersect(moldcast.Range{First: t.Floor(), Next: t.First})
	if r.Empty() {
		return
	}
	rp := f.of(t)
	rp.wanted = r.Span(rp.wanted)
	for source := range t.Sources {
		if rp.mayRequestBelow(source, r.First) {
			rp.requestBelow(source, r)
		}
	}
}

// mayRequestBelow reports whether a client's request for q, which lies below the take, may go to a source now.
func (rp *repairer) mayRequestBelow(source int, q moldcast.Seq) bool {
	ch, limits := rp.channel, rp.channel.Gap.Sources[source]
	inWindow := limits.Window == 0 || uint64(rp.take.HighWaterMark-q) <= limits.Window
	const spare = true // A client may use only the part of a quota that live gaps do not need.
	isFree := !limits.IsBatch() || rp.forClients.IsDue(ch.Now) && rp.router.AtVenue(rp.take) && limits.Access(spare) == gap.Granted
	return !limits.IsStream() && inWindow && isFree && ch.Gap.Pace.Allow(ch.Now)
}

// requestBelow passes on a client's request for messages below the take. They have no stored neighbour to compare, so a
// check of the newest message goes first, and makes the source trusted.
func (rp *repairer) requestBelow(source int, r moldcast.Range) {
	t := rp.take
	limits := rp.channel.Gap.Sources[source]
	if limits.IsBatch() {
		rp.forClients.Count(rp.channel.Now, source, maxClientPause)
	}
	r.Next = r.First + moldcast.Seq(min(r.Len(), cmp.Or(limits.MaxMessages, moldcast.MaxCount)))
	if t.HasMessages() {
		rp.request(Request{Range: moldcast.Only(t.Head - 1), Source: source, Check: true, Spare: true}, t.Sender)
	}
	rp.request(Request{Range: r, Source: source, Check: true, Spare: true}, t.Sender)
}
