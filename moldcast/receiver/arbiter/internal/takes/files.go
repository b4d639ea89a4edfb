package takes

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// This file has the rules for imports. Packets from files follow the same rules as those from the network, with three
// differences. Files come in any order, so the time of a packet selects the take (the recording of one run of a sender's
// numbers) that it is compared with. A file may be imported twice. And no server fills a hole later.
//
// A sender is one address on one line. Its packets wait in a probation while it is unclear which take they belong to. A
// packet is Timed if it is from a file with times.
//
// The Router assigns the packets of one session to its open takes (r.Takes). A probation has a target, which is the take that it
// would continue. It counts its packets with messages (data), and those whose bytes conflict with the target (different).
// endProbation ends it and returns its packets, and accept passes a packet to a take for storing.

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
	hasLongProbation := snd.probation != nil && snd.probation.data >= ConfirmPackets // It is a stream, and the usual rules decide.
	if !p.Timed() || p.Kind != moldcast.Data || hasLongProbation {
		return false
	}
	for _, t := range r.Takes {
		// Look only at other takes that an earlier import may have stored, and that cover the time of p.
		if t == snd.Take() || t.History.Holds == nil || t.TimeApart(p) > 0 {
			continue
		}
		first := p.First
		p.First = t.Number(first) // The number differs between takes if 32-bit numbers have rolled over.
		if !t.History.Holds(p) {
			p.First = first
			continue
		}
		// Waiting messages are decided on their own. Waiting heartbeats and ends go to t, together with p.
		if snd.probation != nil && snd.probation.data > 0 {
			const force = true
			r.decide(snd, force)
		}
		snd.SwitchTo(t, p.First, 0) // as if snd had sent the messages below p, from an unknown port
		if snd.probation != nil && snd.probation.data == 0 {
			r.acceptAll(t, snd, r.endProbation(snd))
		}
		r.accept(t, snd, p)
		return true
	}
	return false
}

// storeUnconfirmed ends a probation (packets that wait for a decision) which is too short to count as a stream. A capture
// would keep it as strays. The messages of a file cannot be requested later, so they are stored unless something contradicts
// them.
func (r *Router) storeUnconfirmed(snd *sender) {
	pr, t := snd.probation, snd.probation.target
	// If another take holds the same bytes, the packets belong there, and their conflicts with the target do not count.
	const restarted = false
	if other, _ := r.otherTake(snd, restarted); other != nil && pr.compareEnds(other) == merge.Same {
		t, pr.different = other, 0
	}
	// A temporary sender stores the packets, so that they do not move the position of snd.
	stray := &sender{channel: r.channel, Sender: snd.StandIn(pr.Next + 1)}
	for _, p := range r.endProbation(snd) {
		p.First = t.Number(p.First)
		// A new message is stored only if no packet of pr conflicts, and it does not lie beyond the End of Session.
		isHarmless := p.First == 0 || p.match == merge.Same // It has no number, or repeats stored messages.
		if isHarmless || pr.different == 0 && !t.EndsBefore(&p.Packet) {
			r.accept(t, stray, &p.Packet)
		} else {
			r.keepStray(t, &p.Packet)
		}
	}
}
