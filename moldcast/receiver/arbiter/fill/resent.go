package fill

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

// This file has the rules for retransmissions on a line or in a file, which we have not requested.

const (
	maxResentBytes = 4 << 20 // that wait in one session
	maxResenders   = 64      // of one take
)

// A resender is what a take knows about one address on a retransmission group.
type resender struct {
	equal   moldcast.Seq   // a message of the lines that it has repeated, or 0
	differs bool           // Its newest evidence has contradicted the take.
	filled  moldcast.Range // includes all that it has supplied
}

type resenderID struct {
	line int
	addr netip.Addr
}

// QueueResent copies a packet that the venue has marked as resent. Only the next packet of a line shows
// that the venue has not restarted, and it may also reveal the gap that p fills.
func (s *Filler) QueueResent(p *merge.Packet) {
	s.resent.Push(s.channel, p)
	if s.resentAt == 0 {
		s.resentAt = s.channel.Now
	}
}

// IgnoreResent counts a resent packet that is not used.
func IgnoreResent(ch *merge.Channel, p *merge.Packet) {
	ch.Counters.Implausible++
	ch.Counters.UnusedResent += uint64(p.Msgs.Len())
}

// StoreResent handles the queued packets about which enough is known, or all if force is set.
func (s *Filler) StoreResent(force bool) {
	q := &s.resent
	for len(q.Packets) > 0 {
		p := &q.Packets[0].Packet
		final := force || s.channel.Now.Sub(s.resentAt) > 2*s.channel.Quiet() || q.Bytes > maxResentBytes
		t := s.takeAt(p.Stamp)
		switch {
		case t != nil && (final || s.of(t).lastHeard() > p.Stamp && s.router.Probations == 0):
			if !s.of(t).acceptResent(p, final) {
				return
			}
		case final:
			IgnoreResent(s.channel, p)
		default:
			return
		}
		q.Pop(s.channel)
		if !final {
			s.resentAt = s.channel.Now
		}
	}
	s.resentAt = 0
}

// takeAt returns the take with messages that began last before a time, or nil.
func (s *Filler) takeAt(at moldcast.Stamp) (found *merge.Take) {
	for _, t := range s.router.Takes {
		if t.HasMessages() && t.History.From <= at && (found == nil || t.History.From >= found.History.From) {
			found = t
		}
	}
	return found
}

func (f *repairer) lastHeard() moldcast.Stamp { return max(f.take.LastStamp, f.take.History.To) }

// isNearRestart reports whether a packet that was resent at a time may be of the previous or next take.
func (f *repairer) isNearRestart(at moldcast.Stamp) bool {
	isOver := f.lastHeard() <= at
	isYoung := time.Duration(at-f.take.History.From) < f.channel.Heartbeat
	if isOver && (f.router.MayRestart(f.take) || time.Duration(at-f.lastHeard()) >= continuity.NewDay) {
		return true
	}
	return slices.ContainsFunc(f.router.Takes, func(o *merge.Take) bool {
		if o.History.From > f.take.History.From {
			return isOver
		}
		return o != f.take && isYoung
	})
}

// acceptResent judges p. It returns false while the disk is being read, unless final is set.
func (f *repairer) acceptResent(p *merge.Packet, final bool) bool {
	t := f.take
	ch, by := f.channel, f.resenderOf(p)
	ch.File = p.File
	if f.isNearRestart(p.Stamp) {
		IgnoreResent(ch, p)
		return true
	}
	p.First = t.Number(p.First)
	match := t.Compare(p)
	switch {
	case match == merge.Pending && !final:
		return false
	case match == merge.Different:
		f.disputeResent(by, p)
		return true
	case match == merge.Same:
		f.proveResender(by, p)
	}
	if by.differs || f.beginsFarAbove(p) {
		IgnoreResent(ch, p)
		return true
	}
	ch.Counters.Packets++
	if by.equal == 0 || t.End != 0 {
		f.cutAtKnown(p)
	}
	if p.Msgs.Len() > 0 {
		f.fillFrom(by, p, match)
	}
	return true
}

// proveResender notes that a resender has repeated a stored message. Only a message of the lines is a proof.
func (f *repairer) proveResender(by *resender, p *merge.Packet) {
	if p.Range().Overlaps(f.uncompared) {
		return
	}
	t := f.take
	by.differs = false
	by.equal = max(p.First, t.Lowest, t.Gaps.Hole(p.First).Range.Next)
	t.Discontinuities.End(func(open *continuity.Discontinuity) bool { return open.By == by && f.vouchesFor(by, open.Range) })
}

// vouchesFor reports whether a resender has repeated a message of the take that r lies in.
func (f *repairer) vouchesFor(by *resender, r moldcast.Range) bool {
	return by.equal != 0 && !f.take.Discontinuities.Divides(r.Span(moldcast.Only(by.equal)))
}

// admitResent precedes the storing of new messages that we have not requested. Such answers lack
// the neighbours of our gap. So their sender must repeat a stored message at any other time.
func (f *repairer) admitResent(by *resender, r moldcast.Range) {
	by.filled = by.filled.Span(r)
	if f.vouchesFor(by, r) {
		f.take.Discontinuities.NoteRepair(r)
		return
	}
	f.uncompared = f.uncompared.Span(r)
	f.admit(r, continuity.Shown{}, by)
}

// cutAtKnown removes the messages that no line has announced. Those of another channel
// would take the place of the ones that the lines are about to deliver.
func (f *repairer) cutAtKnown(p *merge.Packet) {
	announced := p.Range().Intersect(moldcast.Range{Next: f.take.HighWaterMark}).Len()
	f.channel.Counters.UnusedResent += p.Range().Len() - announced
	p.Msgs, _ = p.Msgs.Split(int(announced))
}

// resenderOf finds or adds the sender of p. When the table is full, all senders need new evidence.
func (f *repairer) resenderOf(p *merge.Packet) *resender {
	id := resenderID{p.Line, p.Sender.Addr()}
	if f.resenders[id] == nil {
		if len(f.resenders) == maxResenders {
			clear(f.resenders)
		}
		f.resenders[id] = new(resender)
	}
	return f.resenders[id]
}

// disputeResent stops using a resender that contradicts the take, and doubts what it has supplied.
func (f *repairer) disputeResent(by *resender, p *merge.Packet) {
	f.channel.Counters.Packets++
	f.channel.Counters.Conflicts += uint64(p.Msgs.Len())
	f.take.Writer.Refuse(p)
	by.differs = true
	by.equal = 0
	f.take.Discontinuities.Open(moldcast.Conflict, by.filled)
}

// fillFrom stores the messages of p that the take lacks, also beyond its ends.
func (f *repairer) fillFrom(by *resender, p *merge.Packet, match merge.Match) {
	t := f.take
	linesAreSilent := t.End == 0 && time.Duration(p.Stamp-f.lastHeard()) > f.channel.Quiet()
	if linesAreSilent && match != merge.Same {
		by = new(resender) // The venue may have restarted.
	}
	first := max(p.First, t.Floor(), t.Pruned)
	t.ExtendDown(first, first, t.History.From)
	t.SkipTo(p.Range().Next, p.Stamp)
	f.fillGaps(p.AsRepair(), gap.Live, func(missing moldcast.Range) { f.admitResent(by, missing) })
}

// beginsFarAbove reports whether p lies so far before a late join that storing it would open a large hole.
func (f *repairer) beginsFarAbove(p *merge.Packet) bool {
	return p.Range().Next+merge.MaxBack < f.take.First
}

// QueueAnswer copies the answer of a request server in a file. It waits until its take is known.
func (s *Filler) QueueAnswer(p *merge.Packet) { s.answers = append(s.answers, p.Clone()) }

// StoreAnswers stores the queued answers whose take is known, or all if force is
// set. The file may not have shown their gaps, so all their messages count.
func (s *Filler) StoreAnswers(force bool) {
	const maxAnswers = 1 << 16
	force = force || len(s.answers) >= maxAnswers
	for ; len(s.answers) > 0 && s.router.Loaded; s.answers = s.answers[1:] {
		if force {
			s.router.DecideAll(true)
		}
		p := &s.answers[0]
		t := s.router.Nearest(p)
		p.First = t.Number(p.First)
		switch {
		case !force && (s.router.Probations > 0 || t == nil || t.Apart(p) > s.channel.Silence()):
			return
		case t == nil || !t.HasStarted() || t.Apart(p) >= continuity.NewDay:
			s.router.Route(p)
		case t.Compare(p) == merge.Different || t.Ended && t.EndsBefore(p):
			t.Writer.Refuse(p)
		default:
			s.channel.File = p.File
			s.of(t).noteAnswerOfFile(p)
			storeAnswer(t, p.Piece())
		}
	}
}

// storeAnswer stores the messages in gaps like any repair. The others are duplicates, or extend the take.
func storeAnswer(t *merge.Take, rest *moldcast.Piece) {
	if rest.First < t.First {
		rest.Time = cmp.Or(t.History.From, rest.Time)
	}
	for rest.Msgs.Len() > 0 {
		missing := t.Gaps.Missing(rest.Range())
		if missing.First == rest.First {
			part := rest.Cut(int(missing.Len()))
			part.Time = 0 // It was only that of the answer.
			t.StoreRepair(part, gap.Live)
		} else {
			next := cmp.Or(missing.First, rest.Range().Next)
			t.Store(new(rest.Cut(int(next-rest.First))), gap.Live)
		}
	}
}

// noteAnswerOfFile precedes the storing of a retransmission in a file. One that arrives
// as promptly as a packet of a line needs no proof.
func (f *repairer) noteAnswerOfFile(p *merge.Packet) {
	t := f.take
	if t.Compare(p) == merge.Same {
		f.proveResender(&f.fileServer, p)
	}
	supplied := moldcast.Range{First: t.FirstNew(p.Range()), Next: p.Range().Next}
	onLine := p.OnLine()
	switch {
	case supplied.First == 0:
	case t.Links.ReasonToDoubt(new(continuity.NewSender(p.Msgs.Len())), onLine) == "":
		t.Discontinuities.NoteRepair(supplied)
	default:
		f.admitResent(&f.fileServer, supplied)
	}
}
