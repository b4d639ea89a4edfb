package arbiter

import (
	"github.com/moldtape/moldtape/moldcast/hist"
	"github.com/moldtape/moldtape/moldcast/linestats"
)

// Stats describe one take, or all takes of a channel.
type Stats struct {
	Lines  []linestats.Stats // up to the highest line that has delivered a packet
	Repair hist.Histogram    // how long recovered gaps were open, in ns
}

func (s *Stats) add(o *Stats) {
	s.Repair.Merge(&o.Repair)
	for i := range o.Lines {
		if i == len(s.Lines) {
			s.Lines = append(s.Lines, linestats.Stats{})
		}
		s.Lines[i].Add(&o.Lines[i])
	}
}

// Stats returns a copy of the measurements of t.
func (t *Take) Stats() *Stats {
	return &Stats{Lines: t.lines.Stats(), Repair: *t.gaps.RepairTimes()}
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

func (t *Take) measure(p *Packet, stored int) {
	t.lines.Add(&linestats.Arrival{Line: p.Line, Range: p.Range(), Stamp: p.Stamp, Bytes: payload(p.Msgs), Stored: stored})
}
