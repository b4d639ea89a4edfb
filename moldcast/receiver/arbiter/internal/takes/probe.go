package takes

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

const (
	checkEvery   = 10 * time.Millisecond
	checkLimit   = time.Second // after this time without an answer, no comparison is possible
	serverRounds = 8           // If a source sends only other messages so often, it lacks the stored ones.
)

// A Check is a request for one message of a take, with which a probe compares a source.
type Check struct {
	Take   *merge.Take
	Source int
	Seq    moldcast.Seq
	Sender *merge.Sender // of the run
}

// A probe finds out whether a source holds both a run and its home. A source that
// holds only the home proves nothing, because it may have missed the restart too.
type probe struct {
	due     moldcast.Instant
	rounds  int
	ration  gap.Ration
	sources []probeResult

	isAwaited bool // A decision has waited for it since its last round.
}

type probeResult struct {
	home, run  merge.Match // home is Pending while the disk is read, until that answer is delivered again
	runAnswers int
}

func (r probeResult) lacksHome() bool { return r.home == merge.Unknown && r.runAnswers >= serverRounds }

// probeSources returns how the sources of r compare with its home. It is Pending while
// answers may still arrive.
func (r *run) probeSources(final bool) merge.Match {
	if !r.home.HasMessages() {
		return merge.Unknown
	}
	p := &r.probe
	if p.sources == nil {
		p.sources = make([]probeResult, len(r.home.Sources))
	}
	// The wait delays the repair of live gaps, but only if a source answers at all.
	limit := checkLimit
	if r.First > r.home.Known && !r.afterCut() && !slices.ContainsFunc(p.sources, probeResult.lacksHome) {
		limit *= 3
	}
	reading := slices.ContainsFunc(p.sources, func(s probeResult) bool { return s.home == merge.Pending })
	final = final || r.channel.Now.Sub(r.began) >= limit && p.rounds > 2 && !reading
	match, open := r.conclusion()
	if final || !open {
		return match
	}
	p.isAwaited = true
	return merge.Pending
}

// conclusion returns what the answers show so far, and whether more could change it.
func (r *run) conclusion() (match merge.Match, open bool) {
	for _, s := range r.probe.sources {
		switch {
		case s.home == merge.Same && (s.run == merge.Same || r.newest() == 0):
			return merge.Same, false
		case s.run == merge.Different || s.lacksHome():
		case s.home == merge.Different && s.run == merge.Same && r.data > 0:
			return merge.Different, false
		case s.home == merge.Different && !r.afterCut():
			// This source may itself hold a third take, so the others come first.
			match = merge.Different
			open = open || r.data > 0
		default:
			open = true
		}
	}
	return match, open
}

// newest returns a message of r that its home does not hold, or 0. In a run
// without messages, it is the last one that a heartbeat announces.
func (r *run) newest() moldcast.Seq {
	if p := r.dataAt(r.Next); p != nil {
		return p.First
	}
	if r.First > r.home.Head {
		return r.First - 1
	}
	return 0
}

// dataAt returns the latest data packet of r that begins at or below q, or nil.
func (r *run) dataAt(q moldcast.Seq) *merge.Packet {
	for _, p := range slices.Backward(r.Packets) {
		if p.Kind == moldcast.Data && p.First <= q {
			return &p.Packet
		}
	}
	return nil
}

// appendRound adds the checks of a round. The next one follows when the fastest source should have answered.
func (r *run) appendRound(checks []Check) []Check {
	p := &r.probe
	p.rounds++
	// A short ring holds only the end of the run, and a slow source only its start.
	q := r.newest()
	if first := r.Packets[0]; p.rounds%2 == 0 && first.Kind == moldcast.Data {
		q = first.First
	}
	chosen := p.ration.Choose(r.channel.Now, r.channel.Gap.Sources)
	pause := checkLimit / 2
	for source, limits := range r.channel.Gap.Sources {
		if limits.IsBatch() && source != chosen {
			continue
		}
		if q != 0 {
			checks = append(checks, Check{r.home, source, q, r.sender.Sender})
		}
		checks = append(checks, Check{r.home, source, r.home.Head - 1, r.sender.Sender})
		pause = min(pause, r.channel.Gap.Pace.Retry(source, p.rounds))
	}
	p.due = r.channel.Now.Add(max(pause, checkEvery))
	return checks
}

func (r *run) noteAnswer(source int, p *merge.Packet) {
	result, live := &r.probe.sources[source], r.dataAt(p.First)
	switch {
	case p.First < r.home.Head:
		result.home = cmp.Or(r.home.Compare(p), result.home)
	case r.data == 0 && p.First == r.newest():
		result.noteRun()
	case live == nil || live.First != p.First:
	case sameFirstMessage(live.Msgs, p.Msgs):
		result.noteRun()
	default:
		result.run = merge.Different
	}
	if result.run == merge.Same && result.runAnswers < serverRounds { // This round is answered.
		r.probe.due = min(r.probe.due, r.channel.Now.Add(checkEvery))
	}
}

func sameFirstMessage(a, b moldcast.Messages) bool { return bytes.Equal(a.Next(), b.Next()) }

// noteRun records that the source has the new messages. It may have just begun a
// new take with them, so the stored message must be compared with it again.
func (r *probeResult) noteRun() {
	if r.run != merge.Same && r.home != merge.Different {
		r.home = merge.Unknown
	}
	r.run = merge.Same
	r.runAnswers++
}

// Checks returns the requests of the probes that are due. They are valid until the next call.
func (s *Router) Checks() []Check {
	s.checks = s.checks[:0]
	for _, snd := range s.senders {
		r, ch := snd.run, s.channel
		if r != nil && r.probe.isAwaited && ch.Now >= r.probe.due && ch.Gap.Pace.Allow(ch.Now) {
			r.probe.isAwaited = false
			s.checks = r.appendRound(s.checks)
		}
	}
	return s.checks
}

// NoteAnswer passes a packet of a source to the probes.
func (s *Router) NoteAnswer(source int, p *merge.Packet) {
	for _, snd := range s.senders {
		if r := snd.run; r != nil && r.probe.sources != nil && s.channel.AnswersFor(source, p, snd.Sender) {
			r.noteAnswer(source, p)
		}
	}
}
