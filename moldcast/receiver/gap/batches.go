package gap

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the rules for batch servers: the venues' own retransmission services. Such a server sends a limited range
// at once, and usually counts each request against a quota. So a part (a missing range with one state) first waits for
// everything that is free, gaps that lie near each other share a request, and a gap gets only a few tries.
//
// Each request includes a stored neighbour, which shows whether the server holds the same take (the same run of the
// sender). A long gap therefore shrinks from one end, one request after the other.
//
// The free alternatives are a slower line (another copy of the live feed) and the other sources: request servers and
// recovery streams. A spare request is not urgent, and may use only a part of a quota. The values of Access go from best
// to worst: Granted, Paused (briefly), Spent (for long), Down.
//
// The Schedule holds the parts of one recording. Its owner knows what is stored, and sends the requests. A part is ready for a
// request, requested, or resting until its next try. p.tries counts its tries at any source since the last progress, and
// p.batchTries those at batch servers. A lost part was reported as lost, but is still requested now and then.

// MaxTries is how often a gap without progress is requested from sources with a quota.
const MaxTries = 3

// A gap waits this long before it costs quota.
const (
	gatherWait = 20 * time.Millisecond  // for further gaps that share its request
	scarceWait = time.Second            // the same, when the spare part of the quota is spent
	freeWait   = 500 * time.Millisecond // for a slower line, or a source without a quota
)

// retryWait returns the least time from a try to the next one. The second try only makes up for a lost packet, so it
// follows soon. With a quota, the third try is the last, so it must wait until a short fault of the server is over.
func (src *source) retryWait(tries int) time.Duration {
	switch {
	case tries == 1:
		return 100 * time.Millisecond
	case src.Quota != nil:
		return 4 * time.Second
	}
	return Backoff(time.Second, time.Hour, tries-2) // 1 s after the second try, and then longer each time
}

// A batch is an outstanding request.
type batch struct {
	requested moldcast.Range
	parts     moldcast.Range // includes all parts that wait for it
}

// isSpare reports whether p must leave some quota to the gaps of the live stream.
func (p *part) isSpare() bool { return p.gap.spare || p.lost }

// access returns whether a batch server would send a request for p. It is Down if p has
// nothing more to expect from that server.
func (s *Schedule) access(p *part, source int) Access {
	src := &s.sources[source]
	hasTries := src.Quota == nil || p.batchTries < MaxTries
	if !hasTries || !s.owner.Usable(source) || s.rangeFor(p, src).Empty() {
		return Down
	}
	return src.Access(p.isSpare())
}

// bestAccess returns the best access of p to the sources with a quota.
func (s *Schedule) bestAccess(p *part) Access {
	best := Down
	for i := range s.sources {
		if s.sources[i].Quota != nil {
			best = min(best, s.access(p, i))
		}
	}
	return best
}

// ExpectsAnswer reports whether a request of ours may soon deliver the first missing message of r. The owner then ignores
// a venue's answer to another customer, because our own answer comes with a neighbour to compare.
func (s *Schedule) ExpectsAnswer(r moldcast.Range) bool {
	p := s.find(r)
	if p == nil {
		return false
	}
	return p.state == requested || s.bestAccess(p) <= Paused
}

// isHopeless reports whether p has had all its tries, and no line or other source could deliver it.
func (s *Schedule) isHopeless(p *part) bool {
	return s.hasQuota && !s.hasNonBatch && p.batchTries >= MaxTries && s.cfg.NoLines
}

// chooseBatch returns the first batch server that can take a request for p, or -1.
// It also reports whether one of them is only busy.
func (s *Schedule) chooseBatch(now moldcast.Instant, p *part) (chosen int, busy bool) {
	// A change of the server may cost a login, so the second try goes to the same one.
	start := s.preferredBatch + max(0, p.batchTries-1)
	for k := range s.sources {
		i := (start + k) % len(s.sources)
		src := &s.sources[i]
		if !src.IsBatch() || !s.hasWaited(now, p, src) || !s.hasGathered(now, p, src) {
			continue
		}
		switch s.access(p, i) {
		case Granted:
			if len(src.batches) < src.Outstanding {
				return i, false
			}
			busy = true
		case Paused:
			busy = busy || !p.isSpare()
		}
	}
	return -1, busy
}

// hasWaited reports whether everything that is free has had its chance to deliver p.
func (s *Schedule) hasWaited(now moldcast.Instant, p *part, src *source) bool {
	switch {
	case now < p.nextBatch:
		return false
	case src.Quota == nil:
		return true
	case p.batchTries >= MaxTries:
		return false
	case s.hasNonBatch && p.tries == 0 && !p.continues: // A free source gets the first try, except for the rest of an answer.
		return false
	case now.Sub(p.gap.opened) >= freeWait:
		return true
	}
	// The wait ends early if there is no free source or a stream has refused p, and no line is about to deliver it.
	return (!s.hasNonBatch || p.refused) && !s.owner.OnItsWay(p.Range)
}

// hasGathered reports whether p has waited for further gaps that could share its request. Without lines, no more appear.
func (s *Schedule) hasGathered(now moldcast.Instant, p *part, src *source) bool {
	age := now.Sub(p.gap.opened)
	if src.Quota == nil || age >= scarceWait || s.cfg.NoLines {
		return true
	}
	const spare = true
	return age >= gatherWait && src.Access(spare) != Spent
}

// rangeFor returns what to request for p, or nothing if no stored message is near enough.
// If only one neighbour fits, the upper one comes first, because two takes may begin with the same messages.
// Further tries alternate, because the server may lack one side.
func (s *Schedule) rangeFor(p *part, src *source) moldcast.Range {
	most := moldcast.Seq(src.MaxMessages)
	lowest, highest := p.First, p.Next-1
	stored := s.owner.Stored()
	if stored.Empty() {
		stored = p.Range // Its own ends take the place of the neighbours.
	} else {
		hole := s.HoleAround(p.Range)
		lowest, highest = hole.First-1, hole.Next
	}
	oldest := src.oldest(s.head) // The server holds nothing below it.
	// There are two candidates of at most MaxMessages: one ends with the upper neighbour, and one begins with the lower.
	// With Config.Boundaries, the requests serve to rule out a restart, and that needs the lower one.
	upper := moldcast.Range{First: max(p.First, oldest, highest-min(highest, most-1)), Next: highest + 1}
	lower := moldcast.Range{First: lowest, Next: lowest + min(p.Next-lowest, most)}
	hasUpper := !s.cfg.Boundaries && upper.First < p.Next && stored.Contains(highest)
	hasLower := lower.Next > p.First && lowest >= oldest && stored.Contains(lowest)
	both := lower.Span(upper)
	switch {
	case hasLower && hasUpper && p.batchTries == 0 && both.Len() <= src.MaxMessages:
		return both
	case hasLower && (p.fromStart || !hasUpper):
		return lower
	case hasUpper:
		return upper
	}
	return moldcast.Range{}
}

// HoleAround returns r together with the missing messages that adjoin it.
func (s *Schedule) HoleAround(r moldcast.Range) moldcast.Range {
	return r.Span(s.Hole(r.First - 1).Range).Span(s.Hole(r.Next).Range)
}

// requestBatch requests p, together with the waiting parts that fit into the same request. The caller has removed p from
// the sorted trees of the Schedule, so its state may change.
func (s *Schedule) requestBatch(now moldcast.Instant, p *part, source int) {
	src := &s.sources[source]
	b := batch{requested: s.rangeFor(p, src), parts: p.Range}
	room := moldcast.Seq(src.MaxMessages - b.requested.Len()) // for the messages of other gaps
	if p.alone {
		room = 0
	}
	near := moldcast.Range{First: b.requested.First - min(room, b.requested.First), Next: b.requested.Next + room}
	s.each(near, func(n *part) {
		merged := b.requested.Span(n.Range)
		fits := merged.Len() <= src.MaxMessages && n.First >= src.oldest(s.head)
		waits := n.state == ready || n.state == resting
		if fits && waits && !n.alone && s.hasWaited(now, n, src) {
			b.requested = merged
			b.parts = b.parts.Span(n.Range)
			n.joinBatch(now, source, &b)
		}
	})
	p.joinBatch(now, source, &b)
	src.batches = append(src.batches, &b)
	s.owner.Request(source, b.requested, p.isSpare())
}

func (p *part) joinBatch(now moldcast.Instant, source int, b *batch) {
	p.becomeRequested(source)
	p.sent = now
	p.batch = b
}

// finishBatch handles the end of the request r at a batch server. Each of its parts that is still missing is scheduled again.
func (s *Schedule) finishBatch(now moldcast.Instant, source int, r moldcast.Range, outcome Outcome) {
	src := &s.sources[source]
	i := slices.IndexFunc(src.batches, func(b *batch) bool { return b.requested == r })
	if i < 0 {
		return
	}
	b := src.batches[i]
	src.batches = slices.Delete(src.batches, i, i+1)
	if outcome == Failed && s.find(r) == nil { // A request ends as Failed even if it has delivered everything.
		s.preferredBatch = source
	}
	s.each(b.parts, func(p *part) {
		if p.state != requested || p.batch != b {
			return
		}
		if p.Intersect(r).Empty() { // It is the rest of a long gap.
			p.continues = true
			s.becomeGap(now, p)
			return
		}
		if outcome != Deferred { // A deferred request was not handled, so it is no try.
			p.countTry(src, outcome)
		}
		p.tries = max(p.tries, 1)
		s.rest(now, p, minRetry, p.tries-1) // The pause doubles with each try.
	})
}

// countTry notes that a batch server has received a request for p, and has not delivered p.
func (p *part) countTry(src *source, outcome Outcome) {
	p.batchTries++
	p.nextBatch = p.sent.Add(src.retryWait(p.batchTries))
	p.fromStart = !p.fromStart // The next try includes the other neighbour.
	// A server may refuse or end a request because of one message. That must not cost the other gaps.
	p.alone = p.alone || outcome != Failed || p.batchTries > 1
}
