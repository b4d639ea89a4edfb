package measure

import (
	"cmp"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	maxSkipped = 4096 // ranges of one line
	raceLength = 4096 // packets that a line may be behind and still be compared
	maxSkew    = 10 * time.Second
)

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
	Disorder Histogram // how far below its highest message late packets began
}

// Add adds the measurements of the same line in another take.
func (s *LineStats) Add(o *LineStats) {
	Add(&s.LineCounters, o.LineCounters)
	s.Skew.Merge(&o.Skew)
	s.Disorder.Merge(&o.Disorder)
}

// Arrival describes an accepted packet.
type Arrival struct {
	Line   int
	Range  moldcast.Range // is empty for a packet without messages
	Stamp  moldcast.Stamp // the arrival time in the kernel
	Bytes  uint64         // of the messages, without framing
	Stored int            // messages that were new
}

// Lines measures all lines of one take. The zero value is ready to use. One goroutine owns it.
type Lines struct {
	lines []line
	race  race
}

// A line measures one line of a take.
type line struct {
	LineStats
	next    moldcast.Seq // one past its highest message
	skipped moldcast.Set
	aged    moldcast.Seq // next at the instant agedAt
	agedAt  moldcast.Instant
	cursor  uint64 // in the race
}

// A race holds the arrival times of the newest packets.
type race struct {
	leaders []leader
	n       uint64
}

type leader struct {
	next  moldcast.Seq
	stamp moldcast.Stamp
	line  int
}

// Stats returns a copy of the measurements, up to the highest line that has delivered a packet.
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
	for len(ls.lines) <= p.Line {
		ls.lines = append(ls.lines, line{})
	}
	l, r := &ls.lines[p.Line], p.Range
	l.Packets++
	if r.Empty() {
		l.Heartbeats++
		return
	}
	l.Messages += r.Len()
	l.Bytes += p.Bytes
	l.Taken += uint64(p.Stored)
	l.next = cmp.Or(l.next, r.First)
	switch {
	case r.First < l.next:
		late := l.remove(r)
		if late > 0 {
			l.Disorder.Add(int64(l.next - r.First))
		}
		l.Repeated += uint64(min(r.Next, l.next)-r.First) - late
	case r.First > l.next:
		l.skipped.Add(moldcast.Range{First: l.next, Next: r.First})
	}
	if l.skipped.Len() > maxSkipped {
		l.Lost += l.remove(l.skipped.Ranges()[0])
	}
	if r.Next > l.next {
		l.next = r.Next
		if len(ls.lines) > 1 {
			ls.measureSkew(p)
		}
	}
}

// remove removes r from the skipped messages and returns how many that were.
func (l *line) remove(r moldcast.Range) uint64 {
	before := l.skipped.Count()
	l.skipped.Remove(r)
	return before - l.skipped.Count()
}

// Age counts the messages as lost that a line skipped more than a second ago.
// Call it several times a second.
func (ls *Lines) Age(now moldcast.Instant) {
	for i := range ls.lines {
		if l := &ls.lines[i]; now.Sub(l.agedAt) >= time.Second {
			l.Lost += l.remove(moldcast.Range{Next: l.aged})
			l.aged, l.agedAt = l.next, now
		}
	}
}

// Close counts all skipped messages as lost, and those that a line has not delivered
// up to the end of the session. The end is 0 if it is unknown.
func (ls *Lines) Close(end moldcast.Seq) {
	for i := range ls.lines {
		l := &ls.lines[i]
		if l.next != 0 {
			l.skipped.Add(moldcast.Range{First: l.next, Next: end})
		}
		l.Lost += l.remove(l.skipped.Bounds())
	}
}

// measureSkew compares the arrival of p with that of its last message on the
// fastest line. It uses the kernel's times, because sockets are read in batches.
func (ls *Lines) measureSkew(p *Arrival) {
	r, l := &ls.race, &ls.lines[p.Line]
	if r.leaders == nil {
		r.leaders = make([]leader, raceLength)
	}
	l.cursor = max(l.cursor, r.n-min(r.n, raceLength))
	for l.cursor < r.n && r.leaders[l.cursor%raceLength].next < l.next {
		l.cursor++
	}
	lead := &r.leaders[l.cursor%raceLength]
	if l.cursor == r.n {
		*lead = leader{l.next, p.Stamp, p.Line}
		r.n++
		return
	}
	first, later := &ls.lines[lead.line], l
	skew := time.Duration(p.Stamp - lead.stamp)
	if skew < 0 {
		first, later = later, first
	}
	// A larger skew means that the clock was set.
	if first != later && r.n-l.cursor < raceLength && skew.Abs() <= maxSkew {
		first.Compared++
		first.First++
		later.Compared++
		later.Skew.Add(int64(skew.Abs()))
	}
}

// LineTotals describe one take, or all takes of a channel.
type LineTotals struct {
	Lines  []LineStats // up to the highest line that has delivered a packet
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
