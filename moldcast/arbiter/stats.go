package arbiter

import "github.com/moldtape/moldtape/moldcast/measure"

// Stats returns a copy of the measurements of t.
func (t *Take) Stats() *measure.LineTotals {
	return &measure.LineTotals{Lines: t.lines.Stats(), Repair: *t.gaps.RepairTimes()}
}

// Stats returns the sum of the measurements of all takes, including closed ones.
func (a *Arbiter) Stats() *measure.LineTotals {
	var sum measure.LineTotals
	sum.Add(&a.closed)
	for t := range a.Takes {
		sum.Add(t.Stats())
	}
	return &sum
}

func (t *Take) measure(p *Packet, stored int) {
	t.lines.Add(&measure.Arrival{Line: p.Line, Range: p.Range(), Stamp: p.Stamp, Bytes: p.Msgs.PayloadBytes(), Stored: stored})
}
