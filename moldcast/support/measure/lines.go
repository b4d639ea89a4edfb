package measure

import (
	"math"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

const maxSkipped = 4096 // the most skipped ranges that are tracked for one line

// LineCounters describe the accepted packets of one line. All except Missing
// only grow.
type LineCounters struct {
	Packets    uint64 `json:"packets"`    // packets received on the line
	Heartbeats uint64 `json:"heartbeats"` // packets without messages received on the line
	Messages   uint64 `json:"messages"`   // messages received on the line
	Bytes      uint64 `json:"bytes"`      // payload bytes received on the line
	Taken      uint64 `json:"taken"`      // messages that were stored from this line
	Repeated   uint64 `json:"repeated"`   // messages that the line had delivered or lost before
	Lost       uint64 `json:"lost"`       // messages that the line skipped and did not deliver within a second
	Missing    uint64 `json:"missing"`    // messages that it skipped more recently
	Skips      uint64 `json:"skips"`      // packets that skipped messages
	Compared   uint64 `json:"compared"`   // packets whose arrival time was compared with another line
	First      uint64 `json:"first"`      // compared packets that arrived on this line first
}

// LossShare returns the share of messages that the line has lost since it had earlier counters.
func (c LineCounters) LossShare(earlier LineCounters) float64 {
	if c.Lost <= earlier.Lost {
		return 0
	}
	lost := float64(c.Lost - earlier.Lost)
	delivered := float64(c.Messages-c.Repeated) - float64(earlier.Messages-earlier.Repeated)
	return lost / (lost + max(delivered, 0))
}

// LineStats describe the quality of one line.
type LineStats struct {
	LineCounters
	Skew     Histogram // how much later than on another line packets arrived, in ns
	Disorder Histogram // for each late packet: by how many messages the line was already past it
	Latency  Spread    // arrival minus send time, in the last reported second
}

// Add adds the measurements of the same line in a later take.
func (s *LineStats) Add(o *LineStats) {
	Add(&s.LineCounters, o.LineCounters)
	s.Skew.Merge(&o.Skew)
	s.Disorder.Merge(&o.Disorder)
	s.Latency = o.Latency
}

// Arrival describes an accepted packet.
type Arrival struct {
	Line   int
	Range  moldcast.Range // is empty for a packet without messages
	Stamp  moldcast.Stamp // the arrival time, on one clock for all lines
	Sent   moldcast.Stamp // the venue's send time, or 0
	Bytes  uint64         // of the messages, without framing
	Stored int            // messages that were new
}

// LinesConfig configures Lines.
type LinesConfig struct {
	Expected    int  // The number of lines that must deliver the take. Any other counts once it has delivered a packet.
	WaitsInFull bool // Each second waits the longest time, because a line that is not known yet may still deliver it.

	// Report receives each second in which a message was stored, in the order of the sequences. It may keep it.
	Report func(Second)
}

// Lines measures the quality of the redundant lines (A, B, …) of one take, which is one recording of a feed. The recording
// keeps only the first copy of each message, so it cannot show later which line lost packets or was slower. Lines
// therefore sees every accepted packet, including the duplicates.
//
// This file keeps the totals of each line. A message that a line skips counts as missing, and as lost if the line has not
// delivered it a second later. seconds.go has the same for each second, and lag.go compares the arrival times. One
// goroutine owns a Lines.
type Lines struct {
	cfg           LinesConfig
	lines         []line
	firstArrivals firstArrivals

	seconds        [maxOpen]openSecond // a ring of the seconds that still wait for a slow line
	opened, closed uint                // count the seconds; those in between are in the ring

	began, latest moldcast.Stamp // of the first and the last packet
	ticks         int            // Age adds one each second, and only one for a whole pause of the process.
	tickAt        moldcast.Instant
}

// A line measures one line of a take.
type line struct {
	LineStats
	carriesTake bool // It is false until a line that is not expected delivers a packet of this take.

	next     moldcast.Seq        // one past its highest message
	reached  moldcast.Seq        // like next, but a heartbeat or an end raises it too
	aged     moldcast.Seq        // the value of reached at the last tick
	skipped  moldcast.Set        // the messages that count as Missing
	latest   moldcast.Stamp      // of its last packet
	expected moldcast.Range      // the messages that it should have delivered, as far as the capture was listening
	counts   [maxOpen]lineCounts // one for each of Lines.seconds
}

// NewLines returns Lines that have measured nothing.
func NewLines(cfg LinesConfig) *Lines {
	ls := &Lines{cfg: cfg}
	const areExpected = true
	ls.grow(cfg.Expected, areExpected)
	return ls
}

// grow adds lines until there are so many.
func (ls *Lines) grow(lines int, areExpected bool) {
	for len(ls.lines) < lines {
		ls.lines = append(ls.lines, line{carriesTake: areExpected, expected: moldcast.Range{Next: math.MaxUint64}})
	}
}

// Stats returns a copy of the measurements, up to the highest line that is expected or has delivered a packet.
func (ls *Lines) Stats() (all []LineStats) {
	for i := range ls.lines {
		l := &ls.lines[i]
		l.Missing = l.skipped.Count()
		all = append(all, l.LineStats)
	}
	return all
}

// Add measures a packet.
func (ls *Lines) Add(p *Arrival) {
	const areExpected = false
	ls.grow(p.Line+1, areExpected)
	l, r := &ls.lines[p.Line], p.Range
	if ls.began == 0 {
		ls.began = p.Stamp
	}
	ls.latest = max(ls.latest, p.Stamp) // Stamps may fall, because the packets of one line may have waited in a queue.
	l.latest = p.Stamp
	l.carriesTake = true
	l.reached = max(l.reached, r.Next)
	l.Packets++
	if r.Empty() {
		l.Heartbeats++
		return
	}
	// If a line begins within edge (a second) of the take, its earlier messages passed before the capture was listening, and
	// are not lost. Close treats the end likewise.
	if p.Stamp-ls.began < edge && l.expected.First == 0 {
		l.expected.First = r.First
	}
	fresh := l.add(p)
	// The newest second ends with the highest message of all lines. A packet beyond it is the first to deliver its messages.
	if r.Next > ls.second(ls.opened-1).Next {
		ls.extend(p)
		ls.firstArrivals.add(leader{r.Next, p.Stamp, p.Line}, ls.second(ls.closed).First)
		ls.count(p, ls.opened-1, fresh)
		return
	}
	// Otherwise the packet counts for the second in which its last message was first reached, unless that is already
	// reported.
	second, isOpen := ls.find(r.Next - 1)
	if fresh == 0 || !isOpen {
		return
	}
	ls.count(p, second, fresh)
	if p.Stored == 0 { // A packet with a new message fills a gap, so no other line was faster.
		ls.compare(p, second)
	}
}

// add counts the messages of p, and returns how many are new on the line.
func (l *line) add(p *Arrival) (fresh uint64) {
	r := p.Range
	l.Messages += r.Len()
	l.Bytes += p.Bytes
	l.Taken += uint64(p.Stored)
	if l.next == 0 {
		l.next = r.First
	}
	var repeated uint64
	switch {
	case r.First < l.next:
		late := l.remove(r) // messages that the line had skipped
		if late > 0 {
			l.Disorder.Add(int64(l.next - r.First))
		}
		repeated = uint64(min(r.Next, l.next)-r.First) - late
	case r.First > l.next:
		l.Skips++
		l.skipped.Add(moldcast.Range{First: l.next, Next: r.First})
	}
	if l.skipped.Len() > maxSkipped { // To bound the memory, the oldest range counts as lost early.
		l.Lost += l.remove(l.skipped.Ranges()[0])
	}
	l.Repeated += repeated
	l.next = max(l.next, r.Next)
	return r.Len() - repeated
}

// remove removes r from the skipped messages and returns how many that were.
func (l *line) remove(r moldcast.Range) uint64 {
	before := l.skipped.Count()
	l.skipped.Remove(r)
	return before - l.skipped.Count()
}

// Age counts the messages as lost that a line skipped more than a second ago, and reports
// the seconds that are complete. Call it several times a second.
func (ls *Lines) Age(now moldcast.Instant) {
	if now.Sub(ls.tickAt) < time.Second {
		return
	}
	ls.tickAt = now
	ls.ticks++
	settled := moldcast.Seq(math.MaxUint64) // Each line has delivered or lost the messages below it.
	for i := range ls.lines {
		if l := &ls.lines[i]; l.carriesTake {
			l.Lost += l.remove(moldcast.Range{Next: l.aged}) // all that was skipped before the previous tick
			settled = min(settled, l.aged)
			l.aged = l.reached
		}
	}
	if ls.cfg.WaitsInFull {
		settled = 0
	}
	ls.closeDue(settled)
}

// Close counts all skipped messages as lost, and those that a line has not delivered up to
// the end of the session. The end is 0 if it is unknown. It reports the remaining seconds.
func (ls *Lines) Close(end moldcast.Seq) {
	for i := range ls.lines {
		l := &ls.lines[i]
		if l.next != 0 {
			l.skipped.Add(moldcast.Range{First: l.next, Next: end})
		}
		l.Lost += l.remove(l.skipped.Bounds())
		if ls.latest-l.latest < edge { // The line was alive to the end, so its later messages passed after the capture.
			l.expected.Next = l.reached
		}
	}
	if last := *ls.second(ls.opened - 1); end > last.Next { // All lines have lost the last messages.
		// An extra second reports that loss. It copies stored, because a second without stored messages is not reported.
		tail := ls.open(last.to+moldcast.Stamp(time.Microsecond), last.Next)
		tail.Next = end
		tail.stored = last.stored
	}
	ls.closeDue(math.MaxUint64)
}

// LineTotals describe one take, or all takes of a channel.
type LineTotals struct {
	Lines  []LineStats // up to the highest line that is expected or has delivered a packet
	Repair Histogram   // how long recovered gaps were open, in ns
}

// Add adds the totals of another take.
func (t *LineTotals) Add(o *LineTotals) {
	t.Repair.Merge(&o.Repair)
	for i := range o.Lines {
		if i == len(t.Lines) {
			t.Lines = append(t.Lines, LineStats{})
		}
		t.Lines[i].Add(&o.Lines[i])
	}
}
