package measure

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sort"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file divides the measurements of the redundant lines into seconds, which are stored with the recording. A second
// stands for the messages that first arrived in it, on any line. It stays open until each line has delivered or lost them,
// or for about 10 s. So a slow line counts as late for that second, and not as lossy.
//
// Lines (lines.go) sees every packet, including the duplicates, and calls the methods here. It keeps the open seconds in the ring
// ls.seconds, and each line has its counts for them at the same index of a ring of its own. A closed second goes to cfg.Report.

const (
	maxOpen    = 16  // the most seconds that wait for a line
	maxWait    = 12  // ticks (of a second each) until a second closes; its last message has then waited at least 10 s
	maxSamples = 256 // for the median of one line in one second

	// If the first packet of a line arrives within edge of the start, the messages before it do not count as lost.
	// They passed on that line before the capture was listening. The same holds at the end.
	edge = moldcast.Stamp(time.Second)
)

// Second describes how each line has delivered the messages that first arrived in one second.
// A message that a line skips belongs to the second in which a higher one first arrived.
// The end of a file or of a process may divide a second into two values.
type Second struct {
	From, To moldcast.Stamp // the earliest and the latest of these first arrivals
	Lines    []LineSecond
}

// LineSecond describes one line in a Second. It counts only packets with a message that is new on that line.
type LineSecond struct {
	Line    uint8
	Packets uint64
	First   uint64 // packets that arrived earlier than on any other line; a tie counts for none
	Lost    uint64 // messages that it has skipped, or has not delivered within about 10 s
	Lag     Spread // behind the fastest line; it is 0 for a packet that came first
	Latency Spread // arrival minus send time
}

// Spread describes durations. The median is estimated from 256 of them, and the maximum is exact.
type Spread struct {
	Packets     uint64 // that were measured; without any, the durations are unknown
	Median, Max time.Duration
}

// An openSecond still waits for packets. Its range begins where that of the one before ends.
type openSecond struct {
	moldcast.Range
	from, to moldcast.Stamp
	openedAt int // the value of Lines.ticks
	stored   int // messages that were new to the recording
}

// lineCounts counts the packets of one line for an openSecond.
type lineCounts struct {
	packets, messages uint64
	lag               samples // of the packets that were not first
	latency           samples
}

// samples is a reservoir: each duration has the same chance to be kept.
type samples struct {
	kept   []time.Duration
	n      uint64
	max    time.Duration
	random rand.PCG // It has no seed, so that equal packets give equal results.
}

func (s *samples) add(d time.Duration) {
	if s.n == 0 { // A latency may be negative, so the maximum cannot start at 0.
		s.max = d
	}
	s.max = max(s.max, d)
	s.n++
	if s.n <= maxSamples {
		s.kept = append(s.kept, d)
	} else if i := rand.New(&s.random).Uint64N(s.n); i < maxSamples {
		s.kept[i] = d
	}
}

// drain returns the spread of the added durations and of so many further durations of 0, and empties s. If zeros is not 0,
// no added duration may be negative.
func (s *samples) drain(zeros uint64) Spread {
	spread := Spread{Packets: s.n + zeros, Max: s.max}
	if s.n > zeros { // Otherwise the median is one of the zeros.
		slices.Sort(s.kept)
		rank := (spread.Packets-1)/2 - zeros // of the median among the added durations, of which kept is a sample
		spread.Median = s.kept[rank*uint64(len(s.kept))/s.n]
	}
	*s = samples{kept: s.kept[:0]}
	return spread
}

// second returns the open second with this number. They are numbered from 0, and those from ls.closed to ls.opened-1 are
// open.
func (ls *Lines) second(number uint) *openSecond { return &ls.seconds[number%maxOpen] }

// extend adds the messages up to the end of p, which is the first packet to reach them.
func (ls *Lines) extend(p *Arrival) {
	s := ls.second(ls.opened - 1)
	// Sockets are read in batches, so a stamp may fall into the second before s. Only a larger step back opens a new second.
	ahead := p.Stamp/1e9 - s.from/1e9 // in whole seconds; stamps are nanoseconds
	if noneIsOpen := ls.closed == ls.opened; noneIsOpen || ahead > 0 || ahead < -1 {
		s = ls.open(p.Stamp, cmp.Or(s.Next, p.Range.First))
	}
	s.Next = p.Range.Next
	s.to = max(s.to, p.Stamp)
}

// open opens the next second, whose messages begin with first. If the ring is full, the oldest one closes early.
func (ls *Lines) open(at moldcast.Stamp, first moldcast.Seq) *openSecond {
	if ls.opened-ls.closed == maxOpen {
		ls.closeOldest()
	}
	s := ls.second(ls.opened)
	*s = openSecond{First: first, from: at, to: at, openedAt: ls.ticks}
	ls.opened++
	return s
}

// find returns the number of the open second that has the message q, which some line must have reached.
func (ls *Lines) find(q moldcast.Seq) (number uint, isOpen bool) {
	if ls.closed < ls.opened && ls.second(ls.opened-1).First <= q { // the usual case
		return ls.opened - 1, true
	}
	// newer counts the open seconds that begin after q.
	newer := sort.Search(int(ls.opened-ls.closed), func(i int) bool { return ls.second(ls.opened-1-uint(i)).First <= q })
	return ls.opened - 1 - uint(newer), uint(newer) < ls.opened-ls.closed
}

// count counts p for the second with this number, which has its last message. fresh is how many of its messages are new on
// its line.
func (ls *Lines) count(p *Arrival, number uint, fresh uint64) {
	l := &ls.lines[p.Line]
	ls.second(number).stored += p.Stored
	t := &l.counts[number%maxOpen]
	t.packets++
	if p.Sent != 0 {
		t.latency.add(time.Duration(p.Stamp - p.Sent))
	}
	// If the lines divide the messages into packets differently, those of p may belong to several seconds, up to this one.
	for next := number + 1; fresh > 0 && next > ls.closed; next-- {
		part := min(fresh, p.Range.Intersect(ls.second(next-1).Range).Len())
		l.counts[(next-1)%maxOpen].messages += part
		fresh -= part
	}
}

// closeDue closes the seconds that have waited long enough, or whose messages are all below settled. Each line has delivered
// or lost the messages below settled.
func (ls *Lines) closeDue(settled moldcast.Seq) {
	for ls.closed < ls.opened {
		s := ls.second(ls.closed)
		if s.Next > settled && ls.ticks-s.openedAt < maxWait {
			return
		}
		ls.closeOldest()
	}
}

// closeOldest closes the oldest open second and reports it.
func (ls *Lines) closeOldest() {
	s := ls.second(ls.closed)
	result := Second{From: s.from, To: s.to}
	for i := range ls.lines {
		if l := &ls.lines[i]; l.carriesTake { // Other lines are not expected to deliver these messages.
			measured := l.counts[ls.closed%maxOpen].drain(s.Intersect(l.expected).Len())
			measured.Line = uint8(i)
			l.Latency = measured.Latency
			result.Lines = append(result.Lines, measured)
		}
	}
	ls.closed++
	// If the second has no new message, the recording had them all, and they were measured when they were stored.
	if s.stored > 0 {
		ls.cfg.Report(result)
	}
}

// drain returns the result for a line that should have delivered the expected number of messages, and empties t.
func (t *lineCounts) drain(expected uint64) LineSecond {
	s := LineSecond{Packets: t.packets}
	s.First = t.packets - min(t.packets, t.lag.n) // Every packet that was not first has a lag.
	s.Lost = expected - min(expected, t.messages)
	s.Lag = t.lag.drain(s.First)
	s.Latency = t.latency.drain(0)
	t.packets = 0
	t.messages = 0
	return s
}
