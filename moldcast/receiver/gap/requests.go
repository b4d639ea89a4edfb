package gap

import (
	"math/bits"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file drives a Schedule. Poll ends the timers that are due, and then serves the queue: it chooses a source for each
// part (a missing range with one state), and requests it. After a failed try, the part rests and may be reported as lost.
//
// A request server answers with one packet or not at all; see search.go. A stream is a TCP connection to a peer, and a
// batch server is a venue's own service; see batches.go. Those two report the end of each request with Finish, which
// Limits.Reports marks.
//
// A part first settles, which means that it waits for another line of the feed. It is then ready, requested and resting in
// turn. A lost part was reported to the owner, but is still requested now and then.
//
// The Schedule has the missing ranges of one recording. s.parts holds all of them, s.queue the ready ones, and s.timers the
// others, by p.due. These are sorted trees, so a part is changed between s.remove and s.insert. Nothing is sent here: s.owner
// sends the requests, and records the losses. p.tries counts the tries since the last progress, and p.deadline is when
// Config.Timeout ends for p.

const (
	minRetry     = 2 * time.Millisecond
	maxRetry     = 250 * time.Millisecond
	maxTimeout   = 2 * time.Second
	quickTries   = 4               // After this many tries, random loss is an unlikely cause.
	inOrderTries = 12              // See part.keepsItsPlace.
	longGap      = 5 * time.Second // A gap that spans more time goes to a stream first.

	// Each lost range is requested every 1 to 10 s. Together they get 100 requests a second.
	minLostRetry, maxLostRetry = time.Second, 10 * time.Second
	lostSpacing                = 10 * time.Millisecond

	// A request that waits for its answer is compared with the timeout this often.
	reviewEvery = 10 * time.Millisecond

	paceWait = time.Millisecond      // after the rate limit or the outstanding requests have stopped the queue
	busyWait = 20 * time.Millisecond // after a busy batch server has stopped the queue
	roomWait = 20 * time.Millisecond // while the owner has no room for a range
)

// source is what a Schedule knows of a source of repairs.
type source struct {
	hasAnswered bool
	Limits
	outstanding int      // the parts that wait for its answers
	batches     []*batch // the outstanding requests of a batch server
	server      *server  // is shared through the Pace; only a request server uses it
}

// streaming reports whether p waits for a stream or a batch server.
func (s *Schedule) streaming(p *part) bool {
	return p.state == requested && s.sources[p.source].Reports
}

// Poll sends the requests that are due and reports lost ranges. head is one past
// the highest known message. Call Poll after every change, and at the instant
// that it returns.
func (s *Schedule) Poll(now moldcast.Instant, head moldcast.Seq) moldcast.Instant {
	s.head = head
	if s.parts.Len() == 0 {
		return moldcast.Never
	}
	for s.parts.Len() > maxParts { // To bound the memory, the lowest ranges are given up.
		p, _ := s.parts.Min()
		s.remove(p)
		s.becomeLost(p)
	}
	for p, ok := s.timers.Min(); ok && p.due <= now; p, ok = s.timers.Min() {
		s.remove(p)
		if p.state == requested {
			s.awaitAnswer(now, p)
		} else if s.isAwaited(p) { // A slower line may still deliver it.
			p.rounds++
			p.due = now.Add(p.gap.settle)
		} else {
			s.becomeGap(now, p)
		}
		s.insert(p)
	}
	s.nextRequest = moldcast.Never
	for p, ok := s.queue.Min(); ok && s.serve(now, p); {
		p, ok = s.queue.Min()
	}
	if p, ok := s.timers.Min(); ok {
		return min(p.due, s.nextRequest)
	}
	return s.nextRequest
}

// serve requests the first part of the queue, or lets it rest. It returns false
// if the whole queue must wait.
func (s *Schedule) serve(now moldcast.Instant, p *part) bool {
	if p.rank() == rankLost && now < s.nextLost { // Lost parts come last in the queue, so no other part is behind p.
		s.nextRequest = s.nextLost
		return false
	}
	if !s.owner.Room(p.First) {
		s.awaitRoom(now, p)
		return true
	}
	source, full := s.choose(now, p)
	batchServer, busy := s.chooseBatch(now, p)
	// The batch servers and the other sources take turns, so that neither kind blocks the other.
	othersTurn := source >= 0 && p.batch != nil && !p.continues // Its last request went to a batch server.
	if batchServer >= 0 && !othersTurn {
		source, full = batchServer, false
	}
	if busy && source < 0 {
		s.nextRequest = now.Add(busyWait)
		return false
	}
	if full || source >= 0 && !s.cfg.Pace.Allow(now) {
		s.nextRequest = now.Add(paceWait)
		return false
	}
	if source >= 0 && !s.sources[source].Reports {
		s.prepare(now, p, source) // It may split a long part, so that both halves are requested in parallel.
	}
	s.remove(p)
	defer s.insert(p)
	// Config.Timeout does not run while a range waits in the queue for its first request, or for lower ranges.
	p.sent = now
	if p.tries == 0 {
		p.deadline = now.Add(s.cfg.Timeout)
	} else if p.keepsItsPlace() && p.deadline != 0 {
		p.deadline = p.deadline.Add(now.Sub(p.due))
	}
	if source >= 0 && p.rank() == rankLost {
		s.nextLost = now.Add(lostSpacing)
	}
	switch {
	case source < 0 && !s.hasNonBatch && s.bestAccess(p) == Granted: // A batch server will take p, but not yet.
		p.state = resting // It only waits for its time, which is no try.
		p.due = max(p.nextBatch, now.Add(gatherWait+min(now.Sub(p.gap.opened)/2, maxRetry)))
	case source < 0: // No source can take p. That counts as a try, so that p is lost in the end.
		p.tries++
		s.rest(now, p, minRetry, p.tries-1)
	case source == batchServer:
		s.requestBatch(now, p, source)
	default:
		s.request(p, source)
	}
	return true
}

// awaitRoom lets p rest without a try, and stops its deadline.
func (s *Schedule) awaitRoom(now moldcast.Instant, p *part) {
	s.remove(p)
	p.state = resting
	p.due = now.Add(roomWait)
	p.last = moldcast.Range{} // Otherwise a much later answer for a neighbour would be measured as its round trip.
	p.deadline = 0
	s.insert(p)
}

// choose returns the request server or stream for p, or -1. It also reports
// whether the queue must wait for outstanding requests.
func (s *Schedule) choose(now moldcast.Instant, p *part) (chosen int, full bool) {
	start := s.preferred             // the source that has answered last
	if p.tries > 0 && !p.continues { // A retry goes to the next source. p.continues marks the rest after a short answer.
		start = p.source + 1
	}
	chosen = -1
	var serverFull, streamFull bool
	for k := range s.sources {
		i := (start + k) % len(s.sources)
		src := &s.sources[i]
		switch {
		case src.IsBatch() || !src.server.admits(now, p): // chooseBatch handles it, or it seems dead.
		case p.lacking&(1<<i) != 0 || src.oldest(s.head) >= p.Next || !s.owner.Usable(i): // It cannot have p.
		case src.outstanding >= src.Outstanding:
			if src.Reports {
				streamFull = true
			} else {
				serverFull = true
			}
		case src.IsStream() == s.isLong(p) || p.tries >= quickTries || p.lost: // Its kind suits p, or any kind will do by now.
			return i, false
		case chosen < 0:
			chosen = i // It is the fallback, if no source of the right kind follows.
		}
	}
	// A slow stream must not delay the ranges that a request server can repair.
	return chosen, serverFull || chosen < 0 && streamFull && s.servers == 0
}

// isLong reports whether p should go to a stream first. That is so if it has many messages, or spans so much time that
// their original times matter. Only a stream delivers those times.
func (s *Schedule) isLong(p *part) bool {
	// p.before and p.after are the times of the stored messages around p, or 0.
	isOutage := p.before != 0 && time.Duration(p.after-p.before) > longGap
	return isOutage || p.Len() > s.cfg.Threshold
}

// oldest is the lowest message that may be requested from src.
func (src *source) oldest(head moldcast.Seq) moldcast.Seq {
	if src.Window == 0 {
		return 0
	}
	return head - min(head, moldcast.Seq(src.Window))
}

func (p *part) becomeRequested(source int) {
	p.state = requested
	p.source = source
	p.due = moldcast.Never
	p.continues = false
	p.answered = false
	p.batch = nil
	p.tries++
	p.requests++
}

// request sends a request for p to a request server or a stream. The request includes the stored message on each side of p, so
// that the owner can check that the source has the same messages as we do.
func (s *Schedule) request(p *part, source int) {
	src := &s.sources[source]
	p.becomeRequested(source)
	r, stored := p.Range, s.owner.Stored()
	if !stored.Empty() {
		neighbours := moldcast.Range{First: p.First - 1, Next: p.Next + 1}
		r.First = min(p.First, max(neighbours.First, stored.First, src.oldest(s.head)))
		r.Next = max(p.Next, min(neighbours.Next, stored.Next))
	}
	if !src.Reports {
		r = s.aimed(p, r) // It cuts r to the server's limits, and to the piece that search.go tries next.
		p.due = p.sent.Add(min(src.server.timeout(), reviewEvery))
	}
	// The part remembers its recent requests, for judging the answer.
	if r.First != p.last.First {
		p.earlierFirst = p.last.First
	}
	p.previous = p.last
	p.last = r
	s.owner.Request(source, r, p.isSpare())
}

// rest makes p wait for its next try, and reports it as lost if its time is over. The pause is firstWait, doubled so many
// times, and shortened at random.
func (s *Schedule) rest(now moldcast.Instant, p *part, firstWait time.Duration, doublings int) {
	p.state = resting
	if p.deadline == 0 {
		p.deadline = now.Add(s.cfg.Timeout)
	}
	if len(s.sources) == 0 {
		p.due = p.deadline
		if now >= p.deadline {
			s.becomeLost(p)
			p.due = moldcast.Never
		}
		return
	}
	nowhere := bits.OnesCount64(p.lacking) == len(s.sources)                    // Every source has reported that it lacks p.
	expired := now >= s.endOfPatience(p) && !p.lost && s.bestAccess(p) > Paused // No quota allows a request now or soon.
	// Three tries are needed besides the timeout. Otherwise a process that was suspended would give up at once.
	hasTimedOut := expired && p.tries > 2
	if hasTimedOut || s.isHopeless(p) || nowhere && s.cfg.Timeout != Forever {
		s.becomeLost(p)
	}
	wait := Backoff(firstWait, max(maxRetry, 2*firstWait), doublings)
	if p.refused && s.sources[p.source].IsStream() {
		wait *= 4 // Each try costs the peer a login.
	}
	if p.lost && now >= s.lateFillsUntil || nowhere { // Retry slowly, unless lost messages are arriving right now.
		wait = Backoff(minLostRetry, maxLostRetry, p.tries-1)
		p.lacking = 0 // The sources may have repaired p themselves by then.
	}
	p.due = p.sent.Add(wait - time.Duration(s.random.Int64N(int64(wait/4)+1)))
	if p.deadline > now {
		p.due = min(p.due, p.deadline)
	}
}

// endOfPatience returns the deadline of p, extended by up to Config.Patience while no stream could say whether it has p. A
// peer that returns from an outage gets a new Timeout, because it must first repair what it has missed itself.
func (s *Schedule) endOfPatience(p *part) moldcast.Instant {
	latest := p.deadline.Add(s.cfg.Patience)
	if !p.refused { // No stream has reported that it lacks p.
		return latest
	}
	afterOutage := min(p.failed.Add(s.cfg.Timeout), latest) // p.failed is when a stream last failed to reply.
	return max(p.deadline, afterOutage)
}

func (s *Schedule) becomeLost(p *part) {
	if !p.lost {
		reason := moldcast.Unrecoverable
		if s.bestAccess(p) == Spent {
			reason = moldcast.Quota
		}
		p.lost, p.tries = true, 1 // The slow retries begin with their shortest pause.
		if !p.gap.wasCountedLost {
			s.counters.MessagesLost += p.Len()
		}
		s.owner.Lose(p.Range, reason)
	}
}

// Outcome says why a source has not delivered a range.
type Outcome uint8

// The outcomes of a request.
const (
	Failed   Outcome = iota // The connection ended, or the answer was lost.
	NotYet                  // The peer may still receive the range.
	Lacking                 // The peer has lost it. If all sources have, it is lost at once.
	Ended                   // The session of the peer has ended before the range.
	Deferred                // The server has not handled the request, so it is no try.
)

// Finish notes that a source delivers no more of r, which is a request or a part of one.
// The request of another Schedule is harmless, so the owner may call Finish on all of them.
func (s *Schedule) Finish(now moldcast.Instant, source int, r moldcast.Range, outcome Outcome) {
	if s.sources[source].IsBatch() {
		s.finishBatch(now, source, r, outcome)
		return
	}
	if s.find(r) == nil { // All of r has arrived.
		s.cfg.Pace.answered()
	}
	for rest, p := r, s.find(r); p != nil; p = s.find(rest) {
		rest.First = p.Next
		// A part that is only the neighbour in this request waits for its own.
		if p.state == requested && p.source == source && p.last.Intersect(r) == r {
			s.finishPart(now, p.Intersect(r), outcome)
		}
	}
}

// finishPart lets r rest, which lies within one part that a stream was to deliver.
func (s *Schedule) finishPart(now moldcast.Instant, r moldcast.Range, outcome Outcome) {
	s.split(r.First)
	s.split(r.Next)
	s.each(r, func(p *part) {
		p.tries = max(p.tries, 1)
		switch outcome {
		case Failed:
			if s.sources[p.source].hasAnswered { // Nobody waits for a peer that was never there.
				p.failed = now
			}
		case NotYet:
			s.sources[p.source].hasAnswered = true
			p.refused = true
		case Lacking, Ended:
			s.sources[p.source].hasAnswered = true
			p.refused = true
			p.lacking |= 1 << p.source
		}
		s.rest(now, p, minRetry, p.tries-1)
	})
}

// Hurry makes the resting ranges in r ready at once, because a client waits for
// them or a source has become usable.
func (s *Schedule) Hurry(now moldcast.Instant, r moldcast.Range) {
	s.each(r, func(p *part) {
		if p.state != resting {
			return
		}
		p.state, p.due = ready, now
		p.aim = aim{} // The next request is for the whole part, or for its end from r.First on.
		if p.First < r.First {
			p.aim.end = uint64(p.Next - r.First)
		}
		if p.lost {
			p.tries = 0 // This moves it before the other lost ranges.
			p.requests = 0
		}
	})
}
