package arbiter

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/moldcast/joins"
)

// This file has the rules for resent packets on a line or in a file. They never begin a take.

const (
	maxResentBytes = 4 << 20 // that wait in one session
	maxResenders   = 16      // of one take
)

// A resender is what a take knows about one address on a retransmission group.
type resender struct {
	line   int
	addr   netip.Addr
	match  Match          // of its newest evidence
	filled moldcast.Range // includes all that it has supplied
	equal  moldcast.Seq   // a message of the lines that it has repeated, or 0
}

// offerResent queues p. Only the next packet of a line shows that the venue has not restarted,
// and it may also reveal the gap that p fills.
func (a *Arbiter) offerResent(p *Packet) {
	s := a.find(p.ID())
	if a.cfg.Offline && p.Kind == moldcast.Data && a.Wants(p.Session) {
		s = a.session(p)
	}
	switch {
	case p.Kind != moldcast.Data:
		a.Counters.Packets++
	case s == nil:
		a.ignoreResent(p)
	default:
		a.enqueue(&s.resent, p)
		s.resentAt = cmp.Or(s.resentAt, a.now)
		a.load(s)
		a.storeResent(s, false)
	}
}

func (a *Arbiter) ignoreResent(p *Packet) {
	a.Counters.Implausible++
	a.UnusedResent += uint64(p.Msgs.Len())
}

// storeResent handles the queued packets about which enough is known, or all if force is set.
func (a *Arbiter) storeResent(s *session, force bool) {
	q := &s.resent
	for len(q.packets) > 0 {
		p := &q.packets[0].Packet
		final := force || a.now.Sub(s.resentAt) > 2*a.quiet() || q.bytes > maxResentBytes
		t := s.takeAt(p.Stamp)
		switch {
		case t != nil && (final || t.lastHeard() > p.Stamp && s.runs == 0):
			if !t.acceptResent(p, final) {
				return
			}
		case final:
			a.ignoreResent(p)
		default:
			return
		}
		q.bytes -= p.Cost()
		a.waiting -= p.Cost()
		q.packets[0] = nil
		q.packets = q.packets[1:]
		if !final {
			s.resentAt = a.now
		}
	}
	s.resentAt = 0
}

// takeAt returns the take with messages that began last before a time, or nil.
func (s *session) takeAt(at moldcast.Stamp) (found *Take) {
	for _, t := range s.takes {
		if t.lowest != 0 && t.history.From <= at && (found == nil || t.history.From >= found.history.From) {
			found = t
		}
	}
	return found
}

func (t *Take) lastHeard() moldcast.Stamp { return max(t.lastStamp, t.history.To) }

// isNearRestart reports whether a packet that was resent at a time may be of the previous or next take.
func (t *Take) isNearRestart(at moldcast.Stamp) bool {
	isOver := t.lastHeard() <= at
	isYoung := time.Duration(at-t.history.From) < t.arbiter.cfg.Heartbeat
	if isOver && (t.mayRestart() || time.Duration(at-t.lastHeard()) >= NewDay) {
		return true
	}
	return slices.ContainsFunc(t.session.takes, func(o *Take) bool {
		if o.history.From > t.history.From {
			return isOver
		}
		return o != t && isYoung
	})
}

// acceptResent judges p. It returns false while the disk is being read, unless final is set.
func (t *Take) acceptResent(p *Packet, final bool) bool {
	a, by := t.arbiter, t.resenderOf(p)
	if by == nil || t.isNearRestart(p.Stamp) {
		a.ignoreResent(p)
		return true
	}
	p.First = t.number(p.First)
	missing, _ := t.gaps.Missing(p.Range())
	match := MatchOf(t.rec.CompareRecent(p.First, p.Msgs))
	if match == Unknown && missing != p.Range() && (a.cfg.Offline || t.firstNew(p) != 0) {
		match = t.compare(p)
	}
	switch {
	case match == Pending && !final:
		return false
	case match == Different:
		t.disputeResent(by, p)
		return true
	case match == Same && p.Range().Intersect(t.uncompared).Empty():
		t.proveResender(by, p)
	}
	mayFill := by.match == Same || by.match == Unknown
	if !mayFill || t.BeginsFarAbove(p) {
		a.ignoreResent(p)
		return true
	}
	a.Counters.Packets++
	if by.match != Same || t.end != 0 {
		t.cutAtKnown(p)
	}
	if p.Msgs.Len() > 0 {
		t.fillFrom(by, p, match)
	}
	return true
}

// proveResender notes that a resender has repeated a message of the lines.
func (t *Take) proveResender(by *resender, p *Packet) {
	by.match = Same
	by.equal = max(p.First, t.lowest, t.gaps.Hole(p.First).Range.Next)
	t.joins.End(func(j *joins.Join) bool { return j.By == by && t.vouchesFor(by, j.Range) })
}

// vouchesFor reports whether a resender has repeated a message of the take that r lies in.
func (t *Take) vouchesFor(by *resender, r moldcast.Range) bool {
	return by.equal != 0 && !t.joins.Divides(r.Span(moldcast.Only(by.equal)))
}

// admitResent precedes the storing of new messages that we have not requested. Such answers lack
// the neighbours of our gap. So their sender must repeat a stored message at any other time.
func (t *Take) admitResent(by *resender, r moldcast.Range) {
	by.filled = by.filled.Span(r)
	if t.vouchesFor(by, r) {
		t.joins.NoteRepair(r)
		return
	}
	t.uncompared = t.uncompared.Span(r)
	t.admit(r, joins.Shown{}, by)
}

// noteAnswerOfFile precedes the storing of a retransmission in a file. One that arrives
// as promptly as a packet of a line needs no proof.
func (t *Take) noteAnswerOfFile(p *Packet) {
	if t.compare(p) == Same && !p.Range().Overlaps(t.uncompared) {
		t.proveResender(&t.fileServer, p)
	}
	supplied := moldcast.Range{First: t.firstNew(p), Next: p.Range().Next}
	switch {
	case supplied.First == 0:
	case t.reasonToDoubt(&sender{size: p.Msgs.Len()}, p) == "":
		t.joins.NoteRepair(supplied)
	default:
		t.admitResent(&t.fileServer, supplied)
	}
}

// cutAtKnown removes the messages that no line has announced. Those of another channel
// would take the place of the ones that the lines are about to deliver.
func (t *Take) cutAtKnown(p *Packet) {
	announced := p.Range().Intersect(moldcast.Range{Next: t.known}).Len()
	t.arbiter.UnusedResent += p.Range().Len() - announced
	p.Msgs, _ = p.Msgs.Split(int(announced))
}

// resenderOf finds or adds the sender of p. It returns nil if the table is full.
func (t *Take) resenderOf(p *Packet) *resender {
	for _, by := range t.resenders {
		if by.line == p.Line && by.addr == p.Sender.Addr() {
			return by
		}
	}
	if len(t.resenders) == maxResenders {
		t.resenders = slices.DeleteFunc(t.resenders, func(by *resender) bool { return by.filled.Empty() })
	}
	if len(t.resenders) == maxResenders {
		return nil
	}
	by := &resender{line: p.Line, addr: p.Sender.Addr()}
	t.resenders = append(t.resenders, by)
	return by
}

// disputeResent stops using a resender that contradicts t, and doubts what it has supplied.
func (t *Take) disputeResent(by *resender, p *Packet) {
	t.arbiter.Counters.Packets++
	t.arbiter.Counters.Conflicts += uint64(p.Msgs.Len())
	t.refuse(p)
	by.match = Different
	by.equal = 0
	if !by.filled.Empty() {
		t.noteUnchecked(moldcast.Conflict, by.filled)
	}
}

// fillFrom stores the messages of p that t lacks, also beyond its ends.
func (t *Take) fillFrom(by *resender, p *Packet, match Match) {
	linesAreSilent := t.end == 0 && time.Duration(p.Stamp-t.lastHeard()) > t.arbiter.quiet()
	if linesAreSilent && match != Same {
		by = new(resender) // The venue may have restarted.
	}
	first := max(p.First, t.floor, t.history.Pruned)
	t.extendDown(first, first, t.history.From)
	t.skipTo(p.Range().Next, p.Stamp)
	t.fillGaps(p, gap.Live, func(missing moldcast.Range) { t.admitResent(by, missing) })
}

// BeginsFarAbove reports whether p lies so far before a late join that storing it would open a large hole.
func (t *Take) BeginsFarAbove(p *Packet) bool {
	return t.number(p.First)+moldcast.Seq(p.Msgs.Len())+maxBack < t.first
}
