package takes

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// Files follow the same rules as the network. But they come in any order and more
// than once, so the time of a packet selects the take that it is compared with.

// Nearest returns the take that a new sender would continue with p, or nil.
func (s *Router) Nearest(p *merge.Packet) *merge.Take {
	best := s.Current
	for _, t := range s.Takes {
		if p.Timed() && t.History.From != 0 && t.Apart(p) < best.Apart(p) {
			best = t
		}
	}
	return best
}

// recognize moves snd to the take into which p was imported before, and reports
// whether there is one. A repeated import thereby repeats its decisions.
func (s *Router) recognize(snd *sender, p *merge.Packet) bool {
	if !p.Timed() || p.Kind != moldcast.Data || snd.probation != nil && snd.probation.data >= ConfirmPackets {
		return false
	}
	for _, t := range s.Takes {
		if t == snd.Take() || t.History.Holds == nil || t.Apart(p) > 0 {
			continue
		}
		first := p.First
		p.First = t.Number(first)
		if !t.History.Holds(p) {
			p.First = first
			continue
		}
		if snd.probation != nil && snd.probation.data > 0 {
			s.decide(snd, true)
		}
		snd.SwitchTo(t, p.First, 0)
		if snd.probation != nil && snd.probation.data == 0 {
			s.acceptAll(t, snd, s.endProbation(snd))
		}
		s.accept(t, snd, p)
		return true
	}
	return false
}

// salvage ends an unconfirmed probation of a file. Its messages cannot be requested
// later, so they are stored unless something contradicts them.
func (s *Router) salvage(snd *sender) {
	pr, t := snd.probation, snd.probation.target
	if other, _ := s.otherTake(snd, false); other != nil && pr.sample(other) == merge.Same {
		t, pr.different = other, 0
	}
	stray := &sender{channel: s.channel, Sender: snd.Stray(pr.Next + 1)}
	for _, p := range s.endProbation(snd) {
		p.First = t.Number(p.First)
		if p.First == 0 || p.match == merge.Same || pr.different == 0 && !t.EndsBefore(&p.Packet) {
			s.accept(t, stray, &p.Packet)
		} else {
			t.Writer.Refuse(&p.Packet)
		}
	}
}
