package gap

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/google/btree"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
)

// This file has the data structure of a Schedule, and the methods that add and remove missing ranges. requests.go decides
// what is requested.
//
// A line is one of the redundant copies of the live feed. A source is a MoldUDP64 request server, a recovery stream from
// another recorder, or a batch server, which is a venue's own service and may have a quota.

// maxParts bounds a Schedule to about 80 MB. Beyond it, the lowest range is reported as lost and is no longer requested.
// It stays a hole of the recording.
const maxParts = 1 << 18

// A state says what a part is waiting for.
type state uint8

const (
	settling  state = iota // for another line or a reordered packet; it is no gap yet
	ready                  // for its turn in the queue of requests
	requested              // for an answer
	resting                // for the time of its next try
)

// A wholeGap is a missing range as it was first noticed. Its parts share it, so that it counts as one gap however the
// answers split it.
type wholeGap struct {
	first   moldcast.Seq
	opened  moldcast.Instant
	missing uint64 // the messages that all its parts still lack
	old     bool   // It is from before the start of the capture.
	spare   bool   // Its requests may use only a part of a quota.
	isGap   bool   // It has settled, and is counted in GapsOpened.

	keepsPlace     bool // It is from before the start, or Config.OldestFirst is set; see part.keepsItsPlace.
	wasCountedLost bool // An earlier process has recorded it as lost.

	settle time.Duration  // the length of one round of settling
	skew   moldcast.Stamp // is added to the host's times to get the stored ones
}

// A part is a piece of a gap whose messages are all in the same state. It is a key in the trees of the Schedule, so its
// range, state and rank may change only between remove and insert.
type part struct {
	moldcast.Range
	gap           *wholeGap
	before, after moldcast.Stamp // the times of its neighbours, or 0

	state    state
	due      moldcast.Instant // when the state ends
	deadline moldcast.Instant // when Config.Timeout ends; 0 before the first request
	lost     bool             // It was reported as lost, but is still requested now and then.
	rounds   int              // of settling, after the first

	tries    int // counts the tries since the last progress
	requests int // the tries that have sent a request
	source   int // of the last request
	sent     moldcast.Instant
	failed   moldcast.Instant // when a stream last failed to reply
	lacking  uint64           // a bit for each source that does not hold it
	refused  bool             // a stream has reported that it does not hold it

	continues bool // It is the rest after an answer, so the same source gets the next request.
	search         // what the requests have tried so far, and which piece to request next (aim)

	// These are for batch servers.
	batch      *batch // of the last request, or nil
	batchTries int    // counts the tries at batch servers since the last progress
	nextBatch  moldcast.Instant
	fromStart  bool // the next request includes the lower neighbour
	alone      bool // Its request must not include other gaps.
}

// The queue puts ranges that are likely to be answered before those that are not.
const (
	rankLive    = iota // a gap of the live stream before its first try; see also keepsItsPlace
	rankRetried        // the same after a try
	rankOld            // a gap from before the start, or a lost one that is worth another try at once
	rankFailing        // requested many times without progress
	rankLost
)

func (p *part) rank() int {
	switch {
	case p.lost && p.tries > 0:
		return rankLost
	case p.requests > quickTries && !p.keepsItsPlace():
		return rankFailing
	case p.gap.old || p.lost:
		return rankOld
	case p.tries > 0 && !p.keepsItsPlace():
		return rankRetried
	}
	return rankLive
}

// keepsItsPlace reports whether the retries for p are queued by its number, like its first request. That is for ranges which
// may be part of a repair of minutes. If a retry had to wait for all the rest, a few lost answers would look like a timeout.
func (p *part) keepsItsPlace() bool {
	return p.gap.keepsPlace && !p.lost && p.requests <= inOrderTries
}

// requestedEarlier is the order of the queue. Within a rank, live gaps go oldest first. Gaps from before the start go
// newest first, because senders forget old messages first. The other ranks go by their time.
func requestedEarlier(a, b *part) bool {
	order := cmp.Compare(a.rank(), b.rank())
	switch {
	case order != 0: // The rank decides.
	case a.rank() == rankOld:
		order = cmp.Compare(b.gap.first, a.gap.first)
	case a.rank() != rankLive:
		return dueEarlier(a, b)
	}
	return cmp.Or(order, cmp.Compare(a.First, b.First)) < 0
}

func dueEarlier(a, b *part) bool { return a.due < b.due || a.due == b.due && a.First < b.First }

// timeAt interpolates the time of message q between the neighbours of p.
func (p *part) timeAt(q moldcast.Seq) moldcast.Stamp {
	return moldcast.Hole{Range: p.Range, Before: p.before, After: p.after}.TimeAt(q)
}

// A Schedule holds the missing ranges of one recording, and decides when to request each of them from which source.
//
// Requests and answers get lost too, an answer may cover only a part of a gap, and a source may be dead or lack the range.
// So each missing message belongs to exactly one part, which has its own state and timer until Fill or Forget removes it:
//
//	Add(11..19)            one part settles, because another line may still deliver it
//	Poll, 1 ms later       it is requested with its stored neighbours, as 10..20
//	Answered, Fill(11..14) the answer was short, so the part shrinks to 15..19 and is ready again
//	Poll                   it is requested; without an answer it rests, and is retried with growing pauses
//	10 s without progress  Owner.Lose reports it; it is still requested every few seconds
//
// One goroutine owns a Schedule.
type Schedule struct {
	cfg      Config
	owner    Owner
	counters *Counters
	random   *rand.Rand

	parts  *btree.BTreeG[*part] // all parts, by sequence number
	queue  *btree.BTreeG[*part] // the ready parts, in the order of their requests
	timers *btree.BTreeG[*part] // all other parts, by the end of their state
	key    part                 // for searches without allocation

	open, settling uint64       // the messages in gaps that are not lost, and in settling parts
	settledBelow   moldcast.Seq // no part below is settling
	overtaken      moldcast.Seq // The messages below this are already counted in OutOfOrder.
	repairTimes    measure.Histogram

	sources        []source
	preferredBatch int              // the batch server that last completed a request
	servers        int              // the number of request servers
	hasQuota       bool             // Some source has a quota.
	hasNonBatch    bool             // Some source is a request server or a stream.
	head           moldcast.Seq     // one past the highest known message, as of the last Poll
	preferred      int              // the source that answered last
	perAnswer      uint64           // an estimate of the messages in a full answer
	nextRequest    moldcast.Instant // when the queue can move again
	nextLost       moldcast.Instant // when a lost range may be requested again
	lateFillsUntil moldcast.Instant // a second after a lost message has last arrived; more may follow until then
}

// New returns a Schedule in which nothing is missing.
func New(cfg Config, owner Owner, counters *Counters) *Schedule {
	const degree = 16
	cfg.EnsureDefaults()
	s := &Schedule{
		cfg: cfg, owner: owner, counters: counters, perAnswer: 32,
		random: rand.New(rand.NewPCG(cfg.Seed, 0)),
		parts:  btree.NewG(degree, func(a, b *part) bool { return a.Next < b.Next }),
		queue:  btree.NewG(degree, requestedEarlier),
		timers: btree.NewG(degree, dueEarlier),
	}
	for i, src := range cfg.Sources {
		src.Outstanding = cmp.Or(src.Outstanding, MaxOutstanding)
		s.sources = append(s.sources, source{Limits: src, server: &cfg.Pace.servers[i]})
		if !src.Reports { // Only a request server does not report the end of a request.
			s.servers++
		}
		s.hasQuota = s.hasQuota || src.Quota != nil
		s.hasNonBatch = s.hasNonBatch || !src.IsBatch()
	}
	s.preferredBatch = max(0, slices.IndexFunc(cfg.Sources, Limits.IsBatch))
	return s
}

func (s *Schedule) insert(p *part) {
	s.parts.ReplaceOrInsert(p)
	s.listOf(p).ReplaceOrInsert(p)
	s.count(p, 1)
}

func (s *Schedule) remove(p *part) {
	s.parts.Delete(p)
	s.listOf(p).Delete(p)
	s.count(p, -1)
}

func (s *Schedule) listOf(p *part) *btree.BTreeG[*part] {
	if p.state == ready {
		return s.queue
	}
	return s.timers
}

// count adds p to the totals, or subtracts it if sign is -1.
func (s *Schedule) count(p *part, sign int) {
	if p.state == settling {
		s.settling += uint64(sign) * p.Len()
	} else if !p.lost {
		s.open += uint64(sign) * p.Len()
	}
	if p.state == requested {
		s.sources[p.source].outstanding += sign
	}
}

// find returns the lowest part that overlaps r, or nil.
func (s *Schedule) find(r moldcast.Range) (found *part) {
	if r.Empty() {
		return nil
	}
	s.key.Next = r.First + 1 // The tree is ordered by Next, so this finds the first part that ends above r.First.
	s.parts.AscendGreaterOrEqual(&s.key, func(p *part) bool {
		if p.First < r.Next {
			found = p
		}
		return false
	})
	return found
}

// below returns the part that contains the message before q, or nil.
func (s *Schedule) below(q moldcast.Seq) *part {
	return s.find(moldcast.Range{First: q - 1, Next: q})
}

// each calls change for every part that overlaps r. The part is out of the
// table during the call, and returns to it unless it has become empty.
func (s *Schedule) each(r moldcast.Range, change func(*part)) {
	for p := s.find(r); p != nil; p = s.find(r) {
		r.First = p.Next
		s.remove(p)
		change(p)
		if !p.Empty() {
			s.insert(p)
		}
	}
}

// split makes q a border between parts.
func (s *Schedule) split(q moldcast.Seq) {
	if p := s.below(q); p != nil && q < p.Next {
		s.remove(p)
		upper, at := *p, p.timeAt(q)
		p.Next, p.after = q, at
		upper.First, upper.before = q, at
		upper.continues = false
		if s.cfg.Boundaries { // No answer has just ended below the upper part, so its request needs the lower neighbour.
			upper.aim.end = 0
		}
		s.insert(p)
		s.insert(&upper)
	}
}

// Add notes that the live stream has skipped a range that overlaps no other. It
// becomes a gap after the time settle, or earlier through Settle.
func (s *Schedule) Add(now moldcast.Instant, h moldcast.Hole, settle time.Duration) {
	// A range that adjoins a part extends that part. Otherwise a full disk would open a gap for every packet.
	if p := s.below(h.Range.First); p != nil && s.canGrow(p) {
		s.remove(p)
		p.Next, p.after = h.Range.Next, h.After
		p.lacking = 0
		p.deadline = 0
		p.gap.missing += h.Range.Len()
		s.insert(p)
		return
	}
	p := s.newPart(now, h)
	p.gap.settle = settle
	p.due = now.Add(settle)
	s.settledBelow = min(s.settledBelow, p.First)
	s.insert(p)
}

// canGrow reports whether p may be extended: it is a live gap, waits for no stream or batch server, and has had no failed
// try at a batch server.
func (s *Schedule) canGrow(p *part) bool {
	return !p.lost && !p.gap.old && !s.streaming(p) && p.batchTries == 0
}

// AddOld notes a gap from before the start, such as a stored hole. It does not settle, and must not overlap another one.
func (s *Schedule) AddOld(now moldcast.Instant, h moldcast.Hole) {
	p := s.newPart(now, h)
	p.gap.old = !s.cfg.OldestFirst
	p.gap.keepsPlace = true
	p.gap.spare = p.gap.old
	p.gap.wasCountedLost = h.Time != 0 // Only a stored hole has the time of its recording.
	if h.Reason == moldcast.Unrecoverable {
		p.batchTries = MaxTries - 1 // An earlier process has tried it, but perhaps with a wrong login.
	}
	s.becomeGap(now, p)
	s.insert(p)
}

// AllowFullQuota lets a gap from before the start use the whole quota.
func (s *Schedule) AllowFullQuota(r moldcast.Range) {
	s.each(r, func(p *part) { p.gap.spare = false })
}

func (s *Schedule) newPart(now moldcast.Instant, h moldcast.Hole) *part {
	gap := &wholeGap{first: h.Range.First, opened: now, missing: h.Range.Len(), skew: h.Skew, keepsPlace: s.cfg.OldestFirst}
	return &part{Range: h.Range, gap: gap, before: h.Before, after: h.After}
}

// Settle notes that every line has passed the messages below q.
func (s *Schedule) Settle(now moldcast.Instant, q moldcast.Seq) {
	s.each(moldcast.Range{First: s.settledBelow, Next: q}, func(p *part) {
		if p.state == settling && p.Next <= q {
			s.becomeGap(now, p)
		}
	})
	s.settledBelow = max(s.settledBelow, q)
}

// isAwaited reports whether p should settle for another round, because a slower line may still deliver it.
func (s *Schedule) isAwaited(p *part) bool {
	return p.state == settling && p.rounds < MaxSettleRounds && s.cfg.Awaited != nil && s.cfg.Awaited(p.Range)
}

func (s *Schedule) becomeGap(now moldcast.Instant, p *part) {
	if !p.gap.isGap {
		p.gap.isGap = true
		s.counters.GapsOpened++
	}
	p.state, p.due = ready, now
}

// Missing returns the first missing range within r, which is empty if there is none.
func (s *Schedule) Missing(r moldcast.Range) moldcast.Range {
	p := s.find(r)
	if p == nil {
		return moldcast.Range{}
	}
	return r.Intersect(p.Range)
}

// Hole returns the whole missing range around q, with the times of its neighbours.
// The range is empty if q is not missing.
func (s *Schedule) Hole(q moldcast.Seq) (h moldcast.Hole) {
	for p := s.below(q + 1); p != nil; p = s.below(p.First) {
		h.Range.First, h.Before = p.First, p.before
		h.Skew = p.gap.skew
	}
	for p := s.below(q + 1); p != nil; p = s.below(p.Next + 1) {
		h.Range.Next, h.After = p.Next, p.after
	}
	return h
}

// Forget removes a range that is no longer wanted, or that never existed.
func (s *Schedule) Forget(r moldcast.Range) {
	s.split(r.First)
	s.split(r.Next)
	s.each(r, func(p *part) {
		p.gap.missing -= p.Len()
		p.Next = p.First // each drops an empty part.
	})
}

// Live is the source of messages that were not requested.
const Live = -1

// Arrival describes messages that were stored.
type Arrival struct {
	moldcast.Range
	Time   moldcast.Stamp
	Last   moldcast.Stamp // the time of the last message, if that is another one
	Source int            // or Live
	Head   moldcast.Seq   // one past the highest message of the recording
}

// Fill removes the messages that were stored. What remains of a part gets a new deadline. If it was waiting for this
// answer, its rest is requested at once.
func (s *Schedule) Fill(now moldcast.Instant, a Arrival) {
	if p := s.below(a.First); p != nil && p.Next == a.First { // The arrival is the new upper neighbour of p.
		p.after = a.Time
	}
	s.each(a.Range, func(p *part) {
		s.countFill(now, p, a)
		if p.deadline != 0 {
			p.deadline = now.Add(s.cfg.Timeout)
		}
		if a.Source != Live {
			p.tries = 0
			p.requests = 0
			p.batchTries = 0
			p.misses = 0
			p.firstTimeout = 0
		}
		// The arrival may split p into a lower and an upper rest. An aim says which piece of a part to request next. After
		// an answer, the requests grow from it in both directions: the lower rest is requested from its end, and the upper
		// rest may request four times as much as before. aim.end is how many messages before the end of a part its request
		// begins, and aim.most limits the length of the request. p.answered means that the arrival is the awaited answer.
		lowerAim := p.aim
		if p.answered {
			lowerAim = aim{end: 2 * uint64(p.Next-a.First)}
			isSingle := a.Len() == 1 && p.aim.end >= p.Len() // The lower neighbour would fill the next answer too.
			p.aim = aim{most: min(4*p.aim.most, moldcast.MaxCount)}
			if isSingle {
				p.aim.end = p.Len()
			}
			s.becomeGap(now, p)
		}
		p.continues = p.answered
		p.answered = false
		if p.First < a.First {
			lower := *p
			lower.Next, lower.after = a.First, a.Time
			lower.continues = false
			lower.aim = lowerAim
			s.insert(&lower)
		}
		p.First, p.before = min(a.Next, p.Next), cmp.Or(a.Last, a.Time)
	})
}

func (s *Schedule) countFill(now moldcast.Instant, p *part, a Arrival) {
	n := p.Intersect(a.Range).Len()
	p.gap.missing -= n
	if !p.gap.isGap { // The messages were only late, and those above p have overtaken them.
		s.counters.OutOfOrder += moldcast.Range{First: max(p.Next, s.overtaken), Next: a.Head}.Len()
		s.overtaken = a.Head
		return
	}
	s.counters.MessagesRecovered += n
	if p.lost {
		s.counters.Stale += n // They have arrived after they were reported as lost.
		s.lateFillsUntil = now.Add(time.Second)
	}
	if p.gap.missing == 0 {
		s.counters.GapsRecovered++
		s.repairTimes.Add(int64(now - p.gap.opened))
	}
}
