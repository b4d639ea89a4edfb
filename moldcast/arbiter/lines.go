package arbiter

import (
	"cmp"
	"reflect"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/hist"
)

// LineCounters describe the accepted packets of one line. All except Missing
// only grow.
// Each field with a help tag is also a metric.
type LineCounters struct {
	Packets    uint64 `json:"packets" help:"Packets received on the line."`
	Heartbeats uint64 `json:"heartbeats" help:"Packets without messages received on the line."`
	Messages   uint64 `json:"messages" help:"Messages received on the line."`
	Bytes      uint64 `json:"bytes" help:"Payload bytes received on the line."`
	Taken      uint64 `json:"taken" help:"Messages that were stored from this line."`
	Repeated   uint64 `json:"repeated" help:"Messages that the line had delivered or lost before."`
	Lost       uint64 `json:"lost" help:"Messages that the line skipped and did not deliver within a second."`
	Missing    uint64 `json:"missing"` // messages that it skipped more recently
	Compared   uint64 `json:"compared" help:"Packets whose arrival time was compared with another line."`
	First      uint64 `json:"first" help:"Compared packets that arrived on this line first."`
}

// LineStats describe the quality of one line.
type LineStats struct {
	LineCounters
	Skew     hist.Histogram // how much later than on another line packets arrived, in ns
	Disorder hist.Histogram // how far below its highest message late packets began
}

// Stats describe one take, or all takes of a channel.
type Stats struct {
	Lines  []LineStats    // up to the highest line that has delivered a packet
	Repair hist.Histogram // how long recovered gaps were open, in ns
}

func (s *Stats) add(o *Stats) {
	s.Repair.Merge(&o.Repair)
	for i := range o.Lines {
		if i == len(s.Lines) {
			s.Lines = append(s.Lines, LineStats{})
		}
		sum, l := &s.Lines[i], &o.Lines[i]
		addFields(reflect.ValueOf(&sum.LineCounters).Elem(), reflect.ValueOf(l.LineCounters))
		sum.Skew.Merge(&l.Skew)
		sum.Disorder.Merge(&l.Disorder)
	}
}

// Stats returns a copy of the measurements of t.
func (t *Take) Stats() *Stats {
	s := &Stats{Repair: *t.gaps.RepairTimes()}
	for i := range t.lines {
		l := &t.lines[i]
		l.Missing = l.skipped.Count()
		s.Lines = append(s.Lines, l.LineStats)
	}
	return s
}

// Stats returns the sum of the measurements of all takes, including closed ones.
func (a *Arbiter) Stats() *Stats {
	var sum Stats
	sum.add(&a.closed)
	for t := range a.Takes {
		sum.add(t.Stats())
	}
	return &sum
}

const (
	maxSkipped = 4096 // ranges of one line
	raceLength = 4096 // packets that a line may be behind and still be compared
	maxSkew    = 10 * time.Second
)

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

func (t *Take) measure(p *Packet, stored int) {
	for len(t.lines) <= p.Line {
		t.lines = append(t.lines, line{})
	}
	l, r := &t.lines[p.Line], p.Range()
	if l.Packets++; r.Empty() {
		l.Heartbeats++
		return
	}
	l.Messages += r.Len()
	l.Bytes += payload(p.Msgs)
	l.Taken += uint64(stored)
	switch l.next = cmp.Or(l.next, r.First); {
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
		if l.next = r.Next; len(t.lines) > 1 {
			t.measureSkew(p)
		}
	}
}

// remove removes r from the skipped messages and returns how many that were.
func (l *line) remove(r moldcast.Range) uint64 {
	before := l.skipped.Count()
	l.skipped.Remove(r)
	return before - l.skipped.Count()
}

// age counts the messages as lost that l skipped more than a second ago.
func (l *line) age(now moldcast.Instant) {
	if now.Sub(l.agedAt) >= time.Second {
		l.Lost += l.remove(moldcast.Range{Next: l.aged})
		l.aged, l.agedAt = l.next, now
	}
}

func (t *Take) closeLines() {
	for i := range t.lines {
		l := &t.lines[i]
		if l.next != 0 {
			l.skipped.Add(moldcast.Range{First: l.next, Next: t.end})
		}
		l.Lost += l.remove(l.skipped.Bounds())
	}
}

// measureSkew compares the arrival of p with that of its last message on the
// fastest line. It uses the kernel's times, because sockets are read in batches.
func (t *Take) measureSkew(p *Packet) {
	r, l := &t.race, &t.lines[p.Line]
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
	first, later, skew := &t.lines[lead.line], l, time.Duration(p.Stamp-lead.stamp)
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
