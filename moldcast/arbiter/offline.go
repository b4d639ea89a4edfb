package arbiter

import (
	"cmp"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
)

// Files follow the same rules as the network. But they come in any order and more
// than once, so the time of a packet selects the take that it is compared with.

// Origin is what a file says about a packet. With Config.Offline every packet has one.
type Origin struct {
	Pos, Frame int64 // are only passed to Config.Refused
	Untimed    bool  // the file has no times, so Packet.Stamp does not show an order

	// These are stored with the messages.
	Time    moldcast.Stamp // replaces Packet.Stamp, unless it is 0
	Arrival moldcast.Stamp
	Line    uint8
	Flags   moldcast.PieceFlags
}

// History describes when a stored take was received. Only Config.Offline needs it.
type History struct {
	From, To moldcast.Stamp // 0 if unknown
	Pruned   moldcast.Seq   // The messages below it were deleted, and are not stored again.

	// Holds reports whether the take holds p with the same bytes and the same time.
	Holds func(p *Packet) bool
}

func (h *History) include(at moldcast.Stamp) {
	h.From, h.To = min(cmp.Or(h.From, at), at), max(h.To, at)
}

func (p *Packet) timed() bool { return p.Origin != nil && !p.Origin.Untimed }

// apart returns the time between a packet of a file and the packets of t.
func (t *Take) apart(p *Packet) time.Duration {
	before := time.Duration(t.history.From - p.Stamp)
	switch {
	case t.history.From == 0, !p.timed() && p.First == t.known:
		return 0
	case t.beginsAfterRollOver(p):
		return max(before, NewDay)
	case before > time.Hour && p.First > t.known && p.timed():
		return max(before, NewDay) // Higher numbers cannot precede their take.
	}
	return max(0, before, time.Duration(p.Stamp-t.history.To))
}

// nearest returns the take that a new sender would continue with p, or nil.
func (s *session) nearest(p *Packet) *Take {
	best := s.current
	for _, t := range s.takes {
		if p.timed() && t.history.From != 0 && t.apart(p) < best.apart(p) {
			best = t
		}
	}
	return best
}

// recognize moves snd to the take into which p was imported before, and reports
// whether there is one. A repeated import thereby repeats its decisions.
func (a *Arbiter) recognize(snd *sender, p *Packet) bool {
	if !p.timed() || p.Kind != moldcast.Data || snd.run != nil && snd.run.data >= confirmPackets {
		return false
	}
	for _, t := range snd.session.takes {
		if t == snd.take || t.history.Holds == nil || t.apart(p) > 0 {
			continue
		}
		first := p.First
		p.First = t.number(first)
		if !t.history.Holds(p) {
			p.First = first
			continue
		}
		if snd.run != nil && snd.run.data > 0 {
			a.decide(snd, true)
		}
		snd.previous = snd.position
		snd.position = position{take: t, high: p.First}
		if snd.run != nil && snd.run.data == 0 {
			t.acceptAll(snd, a.endRun(snd))
		}
		t.accept(snd, p)
		return true
	}
	return false
}

// prolong lets a run of a file wait through a silence. Files often lack the
// heartbeats that would confirm it, and no client waits for the decision.
func (a *Arbiter) prolong(r *run) {
	fits := r.same == 0 || r.bytes < maxEqual
	if a.cfg.Offline && r.rivalAt == 0 && fits && a.now.Sub(r.began) < NewDay {
		r.due = max(r.due, a.now+1)
	}
}

// salvage ends an unconfirmed run of a file. Its messages cannot be requested
// later, so they are stored unless something contradicts them.
func (a *Arbiter) salvage(snd *sender) {
	r, t := snd.run, snd.run.home
	if other, _ := a.otherTake(snd, false); other != nil && r.sample(other) == Same {
		t, r.different = other, 0
	}
	stray := snd.stray(r.Next + 1)
	for _, p := range a.endRun(snd) {
		if p.First != 0 {
			p.First = t.number(p.First)
		}
		if p.First == 0 || p.match == Same || r.different == 0 && !t.endsBefore(&p.Packet) {
			t.accept(stray, &p.Packet)
		} else {
			t.refuse(&p.Packet)
		}
	}
}

func (t *Take) endsBefore(p *Packet) bool { return t.end != 0 && p.Range().Next > t.end }

func (t *Take) refuse(p *Packet) {
	if report := t.arbiter.cfg.Refused; report != nil && p.Kind == moldcast.Data {
		report(t.rec, p)
	}
}

// OfferAnswer queues a retransmission of a file until its take is known.
func (a *Arbiter) OfferAnswer(now moldcast.Instant, p *Packet) {
	a.now = now
	const maxAnswers = 1 << 16
	if p.Resent {
		a.offerResent(p)
	} else if s := a.session(p); s != nil && p.Kind == moldcast.Data {
		s.answers = append(s.answers, p.Clone())
		a.load(s)
		a.storeAnswers(s, len(s.answers) >= maxAnswers)
	}
}

// storeAnswers stores the queued answers whose take is known, or all if force is
// set. The file may not have shown their gaps, so all their messages count.
func (a *Arbiter) storeAnswers(s *session, force bool) {
	for ; len(s.answers) > 0 && s.loaded; s.answers = s.answers[1:] {
		if force {
			a.decideAll(s, true)
		}
		p := &s.answers[0]
		t := s.nearest(p)
		p.First = t.number(p.First)
		switch {
		case !force && (s.runs > 0 || t == nil || t.apart(p) > a.Silence()):
			return
		case t == nil || t.first == 0 || t.apart(p) >= NewDay:
			a.route(s, p)
		case t.compare(p) == Different || t.ended && t.endsBefore(p):
			t.refuse(p)
		default:
			t.noteAnswerOfFile(p)
			piece := p.piece()
			if _, at := t.gaps.Missing(p.Range()); at != 0 {
				piece.Time = at
			} else if p.First < t.first {
				piece.Time = cmp.Or(t.history.From, p.Stamp)
			}
			t.store(piece, gap.Live)
		}
	}
}
