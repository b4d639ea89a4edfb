package arbiter

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
)

const (
	checkEvery   = 10 * time.Millisecond
	checkLimit   = time.Second // after this time without an answer, no comparison is possible
	serverRounds = 8           // If a source sends only other messages so often, it lacks the stored ones.
)

// A probe finds out whether a source holds both a run and its home. A source that
// holds only the home proves nothing, because it may have missed the restart too.
type probe struct {
	due     moldcast.Instant
	rounds  int
	ration  gap.Ration
	sources []probeResult
}

type probeResult struct {
	home, run  Match
	runAnswers int
	waiting    *Packet // the answer for the home, while the disk is being read
}

func (r probeResult) lacksHome() bool { return r.home == Unknown && r.runAnswers >= serverRounds }

// probe returns how the sources of r compare with its home. It is Pending while
// answers may still arrive.
func (a *Arbiter) probe(r *run, final bool) Match {
	p := &r.probe
	r.updateProbe()
	// The wait delays the repair of live gaps, but only if a source answers at all.
	limit := checkLimit
	if r.First > r.home.known && !r.afterCut() && !slices.ContainsFunc(p.sources, probeResult.lacksHome) {
		limit *= 3
	}
	reading := slices.ContainsFunc(p.sources, func(s probeResult) bool { return s.home == Pending })
	final = final || a.now.Sub(r.began) >= limit && p.rounds > 2 && !reading
	match, open := r.conclusion()
	if final || !open {
		return match
	}
	if a.now >= p.due && a.cfg.Gap.Pace.Allow(a.now) {
		a.sendProbe(r)
	}
	return Pending
}

// sendProbe begins a round. The next one follows when the fastest source should have answered.
func (a *Arbiter) sendProbe(r *run) {
	p := &r.probe
	p.rounds++
	// A short ring holds only the end of the run, and a slow source only its start.
	q := r.newest()
	if first := r.packets[0]; p.rounds%2 == 0 && first.Kind == moldcast.Data {
		q = first.First
	}
	chosen := p.ration.Choose(a.now, a.cfg.Gap.Sources)
	pause := checkLimit / 2
	for source, limits := range a.cfg.Gap.Sources {
		if limits.IsBatch() && source != chosen {
			continue
		}
		if q != 0 {
			r.home.check(source, q, r.sender)
		}
		r.home.check(source, r.home.head-1, r.sender)
		pause = min(pause, a.cfg.Gap.Pace.Retry(source, p.rounds))
	}
	p.due = a.now.Add(max(pause, checkEvery))
}

// updateProbe begins the probe, or repeats the comparisons that wait for the disk.
func (r *run) updateProbe() {
	p := &r.probe
	if p.sources == nil {
		p.sources = make([]probeResult, len(r.home.sources))
	}
	for i, s := range p.sources {
		if s.home == Pending {
			p.sources[i].home = r.home.compare(s.waiting)
		}
	}
}

// conclusion returns what the answers show so far, and whether more could change it.
func (r *run) conclusion() (match Match, open bool) {
	for _, s := range r.probe.sources {
		switch {
		case s.home == Same && (s.run == Same || r.newest() == 0):
			return Same, false
		case s.run == Different || s.lacksHome():
		case s.home == Different && s.run == Same && r.data > 0:
			return Different, false
		case s.home == Different && !r.afterCut():
			// This source may itself hold a third take, so the others come first.
			match = Different
			open = open || r.data > 0
		default:
			open = true
		}
	}
	return match, open
}

// afterCut reports whether r only follows a short loss of the same socket's packets.
func (r *run) afterCut() bool {
	return r.known && r.homeLive && r.port == r.sender.port && r.First > r.from
}

// newest returns a message of r that its home does not hold, or 0. In a run
// without messages, it is the last one that a heartbeat announces.
func (r *run) newest() moldcast.Seq {
	if p := r.dataAt(r.Next); p != nil {
		return p.First
	}
	if r.First > r.home.head {
		return r.First - 1
	}
	return 0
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
	result, live := &r.probe.sources[p.Source], r.dataAt(p.First)
	switch {
	case p.First < r.home.head:
		result.home = cmp.Or(r.home.compare(&p.Packet), result.home)
		if result.home == Pending {
			result.waiting = new(p.Clone())
		}
	case r.data == 0 && p.First == r.newest():
		result.noteRun()
	case live == nil || live.First != p.First:
	case sameFirstMessage(live.Msgs, p.Msgs):
		result.noteRun()
	default:
		result.run = Different
	}
	if result.run == Same && result.runAnswers < serverRounds { // This round is answered.
		r.probe.due = min(r.probe.due, r.home.arbiter.now.Add(checkEvery))
	}
}

func sameFirstMessage(a, b moldcast.Messages) bool { return bytes.Equal(a.Next(), b.Next()) }

// noteRun records that the source has the new messages. It may have just begun a
// new take with them, so the stored message must be compared with it again.
func (r *probeResult) noteRun() {
	if r.run != Same && r.home != Different {
		r.home = Unknown
	}
	r.run = Same
	r.runAnswers++
}
