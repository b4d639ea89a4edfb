package takes

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// Files follow the same rules as the network. But they come in any order and more
// than once, so the time of a packet selects the take that it is compared with.

// Nearest returns the take that a new sender would continue with p, or nil.
func (r *Router) Nearest(p *merge.Packet) *merge.Take {
	best := r.Current
	for _, t := range r.Takes {
		if p.Timed() && t.History.From != 0 && t.TimeApart(p) < best.TimeApart(p) {
			best = t
		}
	}
	return best
}

// routeIfImported moves snd to the take into which p was imported before, and reports
// whether there is one. A repeated import thereby repeats its decisions.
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

// storeUnconfirmed ends an unconfirmed probation of a file. Its messages cannot be requested
// later, so they are stored unless something contradicts them.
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
