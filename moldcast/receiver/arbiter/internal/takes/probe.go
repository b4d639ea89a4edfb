package takes

import (
	"bytes"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

// This file asks the sources of repairs whether a sender has restarted. Suppose that a take (the recording of one run
// of a sender's numbers) holds 1 to 5000, and that packets from 7000 on arrive after a pause. They wait in memory, in a
// "probation" whose "target" is that take. No message is in both, so nothing can be compared locally. A probe therefore
// requests 5000 and 7000 from each source:
//
//	both are equal to ours    one take holds both, so the probation continues the target
//	5000 has other bytes      the source holds a later take, so the sender has restarted
//	no answer, or only one    nothing is known; the requests are repeated for 1 s (checkLimit), or 3 s after a pause
//
// A probation pr has its waiting Packets, their range from First to Next, and in pr.data the count of those with messages. The
// target's Head is one past its highest stored message, and its HighWaterMark one past the highest that is known to exist. A
// comparison gives a merge.Match: Same, Different, Unknown (nothing to compare) or Pending (ask again later).
//
// The Router, which assigns the packets of a session to takes, sends nothing itself. Package fill collects the requests with
// Checks, and returns the answers with NoteAnswer.

const (
	checkEvery   = 10 * time.Millisecond // the shortest time between two rounds of requests
	checkLimit   = time.Second           // after this time without an answer, no comparison is possible
	serverRounds = 8                     // A source that has answered so often, but only for the probation, lacks the target.
)

// A Check is a request for one message of a take, with which a probe compares a source.
type Check struct {
	Take   *merge.Take
	Source int
	Seq    moldcast.Seq
	Sender *merge.Sender // of the probation
}

// A probe finds out whether a source holds both a probation and its target. A source that
// holds only the target proves nothing, because it may have missed the restart too.
type probe struct {
	due     moldcast.Instant // when the next round may begin
	rounds  int
	limiter gap.ProbeLimiter
	sources []probeResult // by the index of the source; nil until the probe has begun

	isAwaited bool // A decision has waited for it since its last round.
}

// A probeResult says how the answers of one source compare with the target and with the probation.
type probeResult struct {
	target, probation merge.Match // target is Pending while the disk is read, until that answer is delivered again
	probationAnswers  int
}

func (r probeResult) lacksTarget() bool {
	return r.target == merge.Unknown && r.probationAnswers >= serverRounds
}

// probeSources returns the result of the probe: Same if pr continues its target, Different if the sender has restarted, or else
// Unknown. It is Pending while answers may still arrive, unless final demands a result now. Pending makes Checks send a round.
func (pr *probation) probeSources(final bool) merge.Match {
	if !pr.target.HasMessages() {
		return merge.Unknown
	}
	p := &pr.probe
	if p.sources == nil {
		p.sources = make([]probeResult, len(pr.target.Sources))
	}
	// A skip after a pause gets three times the wait, unless a source has shown that it lacks the target. The wait delays
	// the repair of live gaps, but only if a source answers at all. (afterCut means a short loss in a live stream.)
	limit := checkLimit
	if pr.First > pr.target.HighWaterMark && !pr.afterCut() && !slices.ContainsFunc(p.sources, probeResult.lacksTarget) {
		limit *= 3
	}
	reading := slices.ContainsFunc(p.sources, func(r probeResult) bool { return r.target == merge.Pending })
	hasTimedOut := pr.channel.Now.Sub(pr.began) >= limit && p.rounds > 2 && !reading
	final = final || hasTimedOut
	match, open := pr.conclusion()
	if final || !open {
		return match
	}
	p.isAwaited = true
	return merge.Pending
}

// conclusion returns what the answers show so far, and whether more could change it.
func (pr *probation) conclusion() (match merge.Match, open bool) {
	for _, r := range pr.probe.sources {
		switch {
		case r.target == merge.Same && (r.probation == merge.Same || pr.newest() == 0): // 0: pr has no message to compare.
			return merge.Same, false
		case r.probation == merge.Different || r.lacksTarget(): // This source cannot tell, so it is not waited for.
		case r.target == merge.Different && r.probation == merge.Same && pr.data > 0:
			return merge.Different, false
		case r.target == merge.Different && !pr.afterCut():
			// This source may itself hold a third take, so the others come first.
			match = merge.Different
			open = open || pr.data > 0
		default:
			open = true
		}
	}
	return match, open
}

// newest returns the message of pr that the probe requests: the first one of its latest data packet. If pr has no
// messages, it is the last one that a heartbeat announces above the head, or 0.
func (pr *probation) newest() moldcast.Seq {
	if p := pr.dataAt(pr.Next); p != nil {
		return p.First
	}
	if pr.First > pr.target.Head {
		return pr.First - 1
	}
	return 0
}

// dataAt returns the latest data packet of pr that begins at or below q, or nil.
func (pr *probation) dataAt(q moldcast.Seq) *merge.Packet {
	for _, p := range slices.Backward(pr.Packets) {
		if p.Kind == moldcast.Data && p.First <= q {
			return &p.Packet
		}
	}
	return nil
}

// appendRound adds the checks of a round. The next one follows when the fastest source should have answered.
func (pr *probation) appendRound(checks []Check) []Check {
	p := &pr.probe
	p.rounds++
	// The rounds alternate between the ends of the probation. A server with a small buffer holds only its newest packets,
	// and a slow source only its first.
	q := pr.newest()
	if first := pr.Packets[0]; p.rounds%2 == 0 && first.Kind == moldcast.Data {
		q = first.First
	}
	chosen := p.limiter.Choose(pr.channel.Now, pr.channel.Gap.Sources)
	pause := checkLimit / 2
	for source, limits := range pr.channel.Gap.Sources {
		if limits.IsBatch() && source != chosen { // A venue's own server may count requests, so only one gets this round.
			continue
		}
		if q != 0 {
			checks = append(checks, Check{pr.target, source, q, pr.sender.Sender})
		}
		checks = append(checks, Check{pr.target, source, pr.target.Head - 1, pr.sender.Sender})
		pause = min(pause, pr.channel.Gap.Pace.Retry(source, p.rounds))
	}
	p.due = pr.channel.Now.Add(max(pause, checkEvery))
	return checks
}

// noteAnswer compares the answer p with the target or with the probation, whichever has its number.
func (pr *probation) noteAnswer(source int, p *merge.Packet) {
	result, live := &pr.probe.sources[source], pr.dataAt(p.First)
	switch {
	case p.First < pr.target.Head: // Head is one past the highest stored message.
		if match := pr.target.Compare(p); match != merge.Unknown {
			result.target = match
		}
	case pr.data == 0 && p.First == pr.newest(): // The source holds what the heartbeats of pr announce.
		result.noteProbation()
	case live == nil || live.First != p.First: // No packet of pr begins there, so the answer is for another request.
	case sameFirstMessage(live.Msgs, p.Msgs):
		result.noteProbation()
	default:
		result.probation = merge.Different
	}
	if result.probation == merge.Same && result.probationAnswers < serverRounds { // This round is answered.
		pr.probe.due = min(pr.probe.due, pr.channel.Now.Add(checkEvery))
	}
}

func sameFirstMessage(a, b moldcast.Messages) bool { return bytes.Equal(a.Next(), b.Next()) }

// noteProbation records that the source has the new messages. It may have just begun a
// new take with them, so the stored message must be compared with it again.
func (r *probeResult) noteProbation() {
	if r.probation != merge.Same && r.target != merge.Different {
		r.target = merge.Unknown
	}
	r.probation = merge.Same
	r.probationAnswers++
}

// Checks returns the requests of the probes that are due. They are valid until the next call.
func (r *Router) Checks() []Check {
	r.checks = r.checks[:0]
	for _, snd := range r.senders {
		pr, ch := snd.probation, r.channel
		if pr != nil && pr.probe.isAwaited && ch.Now >= pr.probe.due && ch.Gap.Pace.Allow(ch.Now) {
			pr.probe.isAwaited = false
			r.checks = pr.appendRound(r.checks)
		}
	}
	return r.checks
}

// NoteAnswer passes a packet of a source to the probes.
func (r *Router) NoteAnswer(source int, p *merge.Packet) {
	for _, snd := range r.senders {
		if pr := snd.probation; pr != nil && pr.probe.sources != nil && r.channel.AnswersFor(source, p, snd.Sender) {
			pr.noteAnswer(source, p)
		}
	}
}
