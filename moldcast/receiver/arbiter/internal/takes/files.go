package takes

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// This file has the rules for imports. Packets from files follow the same rules as those from the network, with three
// differences. Files come in any order, so the time of a packet selects the take (the recording of one run of a sender's
// numbers) that it is compared with. A file may be imported twice. And nothing that is discarded can be requested later.

// Nearest returns the take that is nearest in time to a packet of a file. For any other packet it returns the current
// take, which may be nil.
func (r *Router) Nearest(p *merge.Packet) *merge.Take {
	best := r.Current
	for _, t := range r.Takes {
		if p.Timed() && t.History.From != 0 && t.TimeApart(p) < best.TimeApart(p) {
			best = t
		}
	}
	return best
}

// routeIfImported looks for a take that holds p with the same bytes and time, because p was imported before. If there is
// one, it moves snd there, passes p to it, and returns true. So a repeated import repeats its decisions, and begins no new
// take.
func (r *Router) routeIfImported(snd *sender, p *merge.Packet) bool {
	if !p.Timed() || p.Kind != moldcast.Data || snd.probation != nil && snd.probation.data >= ConfirmPackets {
		return false
	}
	for _, t := range r.Takes {
		if t == snd.Take() || t.History.Holds == nil || t.TimeApart(p) > 0 {
			continue
		}
		first := p.First
		p.First = t.Number(first)
		if !t.History.Holds(p) {
			p.First = first
			continue
		}
		if snd.probation != nil && snd.probation.data > 0 {
			r.decide(snd, true)
		}
		snd.SwitchTo(t, p.First, 0)
		if snd.probation != nil && snd.probation.data == 0 {
			r.acceptAll(t, snd, r.endProbation(snd))
		}
		r.accept(t, snd, p)
		return true
	}
	return false
}

// storeUnconfirmed ends a probation (packets that wait for a decision) which is too short to count as a stream. A capture
// would discard it. The messages of a file cannot be requested later, so they are stored unless something contradicts
// them.
func (r *Router) storeUnconfirmed(snd *sender) {
	pr, t := snd.probation, snd.probation.target
	if other, _ := r.otherTake(snd, false); other != nil && pr.compareEnds(other) == merge.Same {
		t, pr.different = other, 0
	}
	stray := &sender{channel: r.channel, Sender: snd.StandIn(pr.Next + 1)}
	for _, p := range r.endProbation(snd) {
		p.First = t.Number(p.First)
		if p.First == 0 || p.match == merge.Same || pr.different == 0 && !t.EndsBefore(&p.Packet) {
			r.accept(t, stray, &p.Packet)
		} else {
			t.Writer.Refuse(&p.Packet)
		}
	}
}
