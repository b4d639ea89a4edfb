package gap

import (
	"cmp"
	"math"
	"math/bits"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the rules for MoldUDP64 request servers. Such a server answers from the first requested message or not at
// all, and never says why. The request may be lost, it may be too long, or the server's ring buffer may have forgotten the
// beginning of the range while it still holds the end.
//
// So the retries for a part (a missing range with one state) search for something that the server answers. They aim in
// turn at the whole range, its end, a short beginning, and single messages inside. After an answer, Schedule.Fill lets the
// requests grow from there in both directions.
//
// A request normally includes the neighbours of its part, the stored messages just below and above it. The owner compares
// them, to see that the server has the same messages as we do.
//
// The Schedule holds all parts of one recording, and its owner sends the requests and stores the answers. A part is ready (it
// waits in s.queue), then requested, and after a failure resting until its next try. p.tries counts its tries since the last
// progress, and p.continues says that it is what an answer has left over. s.perAnswer estimates how many messages fit into one
// answer. Each of the s.servers request servers has a record of its timeout and of the most messages for its next request (limit).

// A search holds what the requests for one part have tried so far.
type search struct {
	aim          aim
	last         moldcast.Range // the last request, also to a stream
	previous     moldcast.Range // the request before it
	earlierFirst moldcast.Seq   // the first number of the newest request that began elsewhere than last
	answered     bool           // Answered has seen the awaited answer, and its Fill follows.

	// These are 0 after progress.
	misses       int           // requests without an answer
	firstTimeout time.Duration // of the first request
}

// An aim says what to request of a part. The zero value is all of it, with its neighbours.
type aim struct {
	end  uint64 // if not 0, the request begins so many messages before the end of the part, without the lower neighbour
	most uint64 // if not 0, the most messages in the request
}

const (
	aimCycle      = 11 // After so many tries, the aims repeat.
	firstInnerAim = 8  // From this try of a cycle on, the requests include no neighbour.
)

// nextAim returns what to request after a try without an answer. Each server gets an aim in turn.
func (s *Schedule) nextAim(p *part) aim {
	turn := p.misses / s.servers
	switch turn % aimCycle {
	case 1, 3: // The ring buffer may have lost the beginning. Request an end that fits one answer, and then a shorter one.
		return aim{end: cmp.Or(p.aim.end, 2*s.perAnswer)/4 + 1}
	case 5: // It may hold only the last message.
		return aim{end: 1}
	case 6: // The server ignores a request that is long, or that reaches beyond its head.
		return aim{most: 2}
	case firstInnerAim, 9, 10: // It lacks both neighbours. These answers repeat no stored message, so they come last.
		earlier := turn/aimCycle*(aimCycle-firstInnerAim) + turn%aimCycle - firstInnerAim // counts such aims so far
		return aim{end: p.Len() - bisect(p.Len(), earlier), most: 1}
	}
	return aim{} // The request or its answer was lost.
}

// bisect returns the offset number n in a range of a length: 0, 1/2, 1/4, 3/4, 1/8 of it, and so on.
// Each one halves a longest part that was not tried yet (van der Corput's sequence).
func bisect(length uint64, n int) uint64 {
	offset, _ := bits.Mul64(length, bits.Reverse64(uint64(n)))
	return offset
}

// aimed cuts r, which is p with its neighbours, to what a request server should receive now.
func (s *Schedule) aimed(p *part, r moldcast.Range) moldcast.Range {
	src := &s.sources[p.source]
	if p.aim.end > 0 {
		r.First = p.Next - moldcast.Seq(min(p.aim.end, p.Len()))
	}
	r.First = max(r.First, src.oldest(s.head))
	most := min(cmp.Or(src.MaxMessages, moldcast.MaxCount), src.server.limit)
	if p.aim.most != 0 {
		most = min(most, p.aim.most)
	}
	r.Next = r.First + moldcast.Seq(min(r.Len(), most))
	return r
}

// prepare is called before each request for p to a request server. It may split p, and may send a probe to a silent
// server.
func (s *Schedule) prepare(now moldcast.Instant, p *part, source int) {
	server := s.sources[source].server
	timeout := server.timeout()
	if p.firstTimeout == 0 {
		p.firstTimeout = timeout
	}
	// A long range that is being answered is requested in parallel. The last answer of each
	// part is not full, so a part keeps at least 8 answers.
	if p.continues && p.Len() >= 16*s.perAnswer && s.queue.Len() < MaxOutstanding {
		s.split(p.First + moldcast.Seq(min(p.Len()/2, MaxOutstanding*s.perAnswer)))
	}
	// A silent server may only lack what was requested. A ring that holds any gap also
	// holds the message after the newest one, so a probe requests that message too.
	if server.noteRequest(now, p) { // It reports whether the server is silent and a probe is due.
		newest, _ := s.parts.Max()
		stored := s.owner.Stored()
		if q := min(newest.Next, stored.Next-1); stored.Contains(q) {
			s.owner.Request(source, moldcast.Only(q), true) // true marks a spare request, which is not urgent.
		}
	}
}

// awaitAnswer lets p fail if the timeout of its server has passed. It looks again at least every reviewEvery, because the
// answers to other requests may change that timeout, above all before the first round trip is measured.
func (s *Schedule) awaitAnswer(now moldcast.Instant, p *part) {
	end := p.sent.Add(s.sources[p.source].server.timeout())
	if now >= end {
		s.fail(now, p)
		return
	}
	p.due = min(end, now.Add(reviewEvery))
}

// fail handles a request that was not answered.
func (s *Schedule) fail(now moldcast.Instant, p *part) {
	// Neighbours that both fail become one range again, with one series of retries.
	if n := s.below(p.First); n != nil && n.state == resting && n.failsLike(p) {
		s.remove(n)
		p.First, p.before = n.First, n.before
	}
	p.misses++
	p.aim = s.nextAim(p)
	// In a schedule of Boundaries, each number stands for the boundary between that message and the one before it. So a
	// request must not leave out the lower neighbour.
	if s.cfg.Boundaries {
		p.aim.end = 0
	}
	server := s.sources[p.source].server
	doublings := p.tries - 1              // how often the pause before the next try is doubled
	if server.answeredAt > p.gap.opened { // The server is alive, and its ring may soon forget the range.
		doublings /= 2
	}
	s.rest(now, p, server.timeout(), doublings)
}

// failsLike reports whether two parts of one gap keep failing in the same way: the same sources lack them, and both have had
// more tries than random loss explains (quickTries).
func (p *part) failsLike(o *part) bool {
	alike := p.gap == o.gap && p.lost == o.lost && p.lacking == o.lacking
	return alike && min(p.tries, o.tries) > quickTries
}

// Answered notes an answer that the owner has accepted, and updates what is known about its server. r is the whole range
// of the answer, including the stored messages. Call it before Fill. The answer to a request of another Schedule is
// harmless.
func (s *Schedule) Answered(now moldcast.Instant, source int, r moldcast.Range) {
	src := &s.sources[source]
	src.hasAnswered = true
	if src.Reports { // It is a stream or a batch server, whose requests end with Finish.
		return
	}
	s.preferred = source
	if src.server.noteAnswer(now, r.Len()) { // The server is back after a silence, so all parts try again.
		s.Hurry(now, moldcast.Range{Next: math.MaxUint64})
	}
	// The +1 includes a part that begins just after the answer, whose lower neighbour the answer has.
	s.each(moldcast.Range{First: r.First, Next: r.Next + 1}, func(p *part) {
		// A server that keeps whole packets may begin before the requested message.
		isAwaited := r.Contains(p.last.First) && p.state != ready
		// An answer that begins where an earlier request began may be a late answer to that request.
		isForLastTry := isAwaited && p.source == source && r.First != p.earlierFirst
		if isForLastTry {
			s.noteLastTryAnswered(now, p)
		}
		if p.Overlaps(r) {
			// The request for the part above p begins with the last message of p. That answer says nothing about the rest of p,
			// which would otherwise be requested backwards from there, in ever longer pieces.
			isForUpperPart := r.First == p.Next-1 && r.Next > p.Next+1 && p.misses == 0
			// A part that waits for another answer sends no second request.
			p.answered = isForLastTry || p.state != requested && !isForUpperPart
			if r.Next < p.last.Next { // The answer is shorter than the request, so its packet was full.
				s.perAnswer = (s.perAnswer + r.Len()) / 2
			}
			// After a retry, an answer is no measurement. Unless a loss explains the retry, the
			// first timeout was too short, and stays doubled (Karn's algorithm).
			wasLoss := isForLastTry && src.server.isUsual(now.Sub(p.sent))
			if p.misses > 0 && !wasLoss {
				src.server.leastTimeout = max(src.server.leastTimeout, 2*p.firstTimeout)
			}
		} else if isAwaited {
			// The answer has ended after the lower neighbour, so the same server is asked without it.
			p.aim.end = p.Len()
			p.continues = true
			s.becomeGap(now, p)
		}
	})
}

// noteLastTryAnswered draws conclusions from the answer to the last request for p. It measures the round trip if no other try
// can have caused it. If a retry was shorter than the failed request before it, the server may ignore long requests.
func (s *Schedule) noteLastTryAnswered(now moldcast.Instant, p *part) {
	server := s.sources[p.source].server
	s.cfg.Pace.answered()
	// While a search finds the oldest message of a ring, no first try is answered. Without a measurement, the timeout would
	// double with each step.
	beginsElsewhere := p.tries == 2 && p.previous.First != p.last.First
	if p.tries == 1 || beginsElsewhere {
		server.measure(now.Sub(p.sent))
	}
	if p.tries != 1 && p.previous.Len() > p.last.Len()+1 { // The difference is more than a neighbour.
		server.lowerLimit(now, p.previous.Len())
	}
}

// RoundTrip is the smoothed round trip of the server that answered last, or 0.
func (s *Schedule) RoundTrip() time.Duration {
	return s.cfg.Pace.servers[s.preferred].roundTrip
}
