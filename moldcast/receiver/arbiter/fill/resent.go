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

// This file handles retransmissions that we have not requested: packets on a line that the venue has marked as resent, and
// the answers of request servers in an imported file. They can fill our gaps for free.
//
// But they were cut for somebody else's gap, so they rarely include a stored message that would show their take (the run
// of the sender that they belong to). Trust is therefore given to their sender, called a resender. Until it has repeated a
// message that a line has delivered, what it supplies gets a discontinuity, which is a doubt about a restart. Its first
// equal message ends those doubts. A different message stops its use.
//
// A resender with such an equal message is called proved.
//
// The Filler serves one session, and queues the packets in f.resent and f.answers until their take is known. f.router assigns
// packets to takes. Its Probations is above 0 while packets of the lines still wait for that decision, as after a restart.
// f.of(t) is the repairer of a take, which has its resenders. rp.uncompared spans all that unproved resenders have supplied.
//
// A take was received from History.From to History.To. Its HighWaterMark is one past the highest message that is known to exist,
// and End is the number in its End of Session, or 0. channel.Quiet is a little more than the interval of the heartbeats.

const (
	maxResentBytes = 4 << 20 // the most that waits in one session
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

// QueueResent queues a copy of a packet that the venue has marked as resent. It waits for the next packet of a line. Only
// that packet shows that the venue has not restarted, and it may also reveal the gap that p fills.
func (f *Filler) QueueResent(p *merge.Packet) {
	f.resent.Push(f.channel, p)
	if f.resentAt == 0 {
		f.resentAt = f.channel.Now
	}
}

// IgnoreResent counts a resent packet that is not used.
func IgnoreResent(ch *merge.Channel, p *merge.Packet) {
	ch.Counters.Implausible++
	ch.Counters.UnusedResent += uint64(p.Msgs.Len())
}

// StoreResent handles the queued packets about which enough is known, or all if force is set.
func (f *Filler) StoreResent(force bool) {
	q := &f.resent
	for len(q.Packets) > 0 {
		p := &q.Packets[0].Packet
		// The wait ends if the lines have missed two heartbeats, or the queue is full.
		final := force || f.channel.Now.Sub(f.resentAt) > 2*f.channel.Quiet() || q.Bytes > maxResentBytes
		t := f.takeAt(p.Stamp)
		hasLineContinued := t != nil && f.of(t).lastReceived() > p.Stamp && f.router.Probations == 0
		switch {
		case hasLineContinued, t != nil && final:
			if !f.of(t).acceptResent(p, final) {
				return
			}
		case final:
			IgnoreResent(f.channel, p)
		default:
			return
		}
		q.Pop(f.channel)
		if !final {
			f.resentAt = f.channel.Now
		}
	}
	f.resentAt = 0
}

// takeAt returns the take with messages that began last before a time, or nil.
func (f *Filler) takeAt(at moldcast.Stamp) (found *merge.Take) {
	for _, t := range f.router.Takes {
		if t.HasMessages() && t.History.From <= at && (found == nil || t.History.From >= found.History.From) {
			found = t
		}
	}
	return found
}

func (rp *repairer) lastReceived() moldcast.Stamp { return max(rp.take.LastStamp, rp.take.History.To) }

// isNearRestart reports whether a packet that was resent at a time may be of the previous or next take.
func (rp *repairer) isNearRestart(at moldcast.Stamp) bool {
	// isOver: the lines have delivered nothing since the packet. isYoung: the take began just before it.
	isOver := rp.lastReceived() <= at
	isYoung := time.Duration(at-rp.take.History.From) < rp.channel.Heartbeat
	if isOver && (rp.router.MayRestart(rp.take) || time.Duration(at-rp.lastReceived()) >= continuity.NewDay) {
		return true
	}
	return slices.ContainsFunc(rp.router.Takes, func(o *merge.Take) bool {
		if o.History.From > rp.take.History.From {
			return isOver // o is a later take, which may have begun by then.
		}
		return o != rp.take && isYoung // o is an earlier take, whose packets may still be resent.
	})
}

// acceptResent stores, ignores or refuses p. It returns false if p must keep waiting because the disk is being read, which
// final forbids.
func (rp *repairer) acceptResent(p *merge.Packet, final bool) bool {
	t := rp.take
	ch, by := rp.channel, rp.resenderOf(p)
	ch.File = p.File
	if rp.isNearRestart(p.Stamp) {
		IgnoreResent(ch, p)
		return true
	}
	p.First = t.Number(p.First) // The numbers on the wire may have rolled over, and those of the take do not.
	match := t.Compare(p)
	switch {
	case match == merge.Pending && !final:
		return false
	case match == merge.Different:
		rp.disputeResent(by, p)
		return true
	case match == merge.Same:
		rp.proveResender(by, p)
	}
	if by.differs || rp.beginsFarAbove(p) {
		IgnoreResent(ch, p)
		return true
	}
	ch.Counters.Packets++
	if by.equal == 0 || t.End != 0 { // An unproved resender must not extend the take, and none may pass its end.
		rp.cutAtKnown(p)
	}
	if p.Msgs.Len() > 0 {
		rp.fillFrom(by, p, match)
	}
	return true
}

// proveResender notes that a resender has repeated a stored message. Only a message of the lines is a proof.
func (rp *repairer) proveResender(by *resender, p *merge.Packet) {
	if p.Range().Overlaps(rp.uncompared) { // The stored message may itself be from an unproved resender.
		return
	}
	t := rp.take
	by.differs = false
	by.equal = max(p.First, t.Lowest, t.Gaps.Hole(p.First).Range.Next) // the first message of p that is stored
	t.Discontinuities.End(func(open *continuity.Discontinuity) bool { return open.By == by && rp.isProvedFor(by, open.Range) })
}

// isProvedFor reports whether a resender has repeated a stored message, and no possible restart lies between that message
// and r.
func (rp *repairer) isProvedFor(by *resender, r moldcast.Range) bool {
	return by.equal != 0 && !rp.take.Discontinuities.Divides(r.Span(moldcast.Only(by.equal)))
}

// admitResent is called before the new messages r of a resender are stored. It opens a discontinuity unless the resender
// is proved.
func (rp *repairer) admitResent(by *resender, r moldcast.Range) {
	by.filled = by.filled.Span(r)
	if rp.isProvedFor(by, r) {
		rp.take.Discontinuities.NoteRepair(r)
		return
	}
	rp.uncompared = rp.uncompared.Span(r)
	rp.admit(r, continuity.Shown{}, by) // Nothing is shown to connect r to a stored message, so this opens the discontinuity.
}

// cutAtKnown removes the messages of p that no line has announced yet. If p were from another channel, they would take the
// place of the messages that the lines are about to deliver.
func (rp *repairer) cutAtKnown(p *merge.Packet) {
	announced := p.Range().Intersect(moldcast.Range{Next: rp.take.HighWaterMark}).Len()
	rp.channel.Counters.UnusedResent += p.Range().Len() - announced
	p.Msgs, _ = p.Msgs.Split(int(announced))
}

// resenderOf finds or adds the sender of p. When the table is full, all senders need new evidence.
func (rp *repairer) resenderOf(p *merge.Packet) *resender {
	id := resenderID{p.Line, p.Sender.Addr()}
	if rp.resenders[id] == nil {
		if len(rp.resenders) == maxResenders {
			clear(rp.resenders)
		}
		rp.resenders[id] = new(resender)
	}
	return rp.resenders[id]
}

// disputeResent stops using a resender that contradicts the take, and doubts what it has supplied.
func (rp *repairer) disputeResent(by *resender, p *merge.Packet) {
	rp.channel.Counters.Packets++
	rp.channel.Counters.Conflicts += uint64(p.Msgs.Len())
	rp.take.Refuse(p)
	by.differs = true
	by.equal = 0
	rp.take.Discontinuities.Open(moldcast.Conflict, by.filled)
}

// fillFrom stores the messages of p that the take lacks, also beyond its ends.
func (rp *repairer) fillFrom(by *resender, p *merge.Packet, match merge.Match) {
	t := rp.take
	linesAreSilent := t.End == 0 && time.Duration(p.Stamp-rp.lastReceived()) > rp.channel.Quiet()
	if linesAreSilent && match != merge.Same {
		by = new(resender) // The venue may have restarted.
	}
	// Widen the take at both ends to include p, except for what is unwanted or pruned. That lists the new numbers as gaps, which
	// fillGaps then fills. gap.Live says that nobody has requested them.
	first := max(p.First, t.Floor(), t.Pruned)
	t.ExtendDown(first, first, t.History.From)
	t.SkipTo(p.Range().Next, p.Stamp)
	rp.fillGaps(p.AsRepair(), gap.Live, func(missing moldcast.Range) { rp.admitResent(by, missing) })
}

// beginsFarAbove reports whether the take begins so far above p, after a late join, that storing p would open a large
// hole.
func (rp *repairer) beginsFarAbove(p *merge.Packet) bool {
	return p.Range().Next+merge.MaxBack < rp.take.First
}

// QueueAnswer copies the answer of a request server in a file. It waits until its take is known.
func (f *Filler) QueueAnswer(p *merge.Packet) { f.answers = append(f.answers, p.Clone()) }

// StoreAnswers stores the queued answers whose take is known, or all if force is
// set. The file may not have shown their gaps, so all their messages count.
func (f *Filler) StoreAnswers(force bool) {
	const maxAnswers = 1 << 16 // bounds the memory of the queue
	force = force || len(f.answers) >= maxAnswers
	for ; len(f.answers) > 0 && f.router.Loaded; f.answers = f.answers[1:] {
		if force {
			f.router.DecideAll(force)
		}
		p := &f.answers[0]
		t := f.router.Nearest(p)
		p.First = t.Number(p.First)
		switch {
		case !force && (f.router.Probations > 0 || t == nil || t.TimeApart(p) > f.channel.Silence()):
			return // Later packets of the file may still show its take.
		case t == nil || !t.HasStarted() || t.TimeApart(p) >= continuity.NewDay:
			f.router.Route(p) // No take is near, so p counts as a packet of a line, and may begin one.
		case t.Compare(p) == merge.Different || t.Ended && t.EndsBefore(p):
			t.Refuse(p)
		default:
			f.channel.File = p.File
			f.of(t).noteAnswerOfFile(p)
			storeAnswerOfFile(t, p.Piece())
		}
	}
}

// storeAnswerOfFile stores the messages that fall into gaps like any repair. The others are duplicates, or extend the
// take.
func storeAnswerOfFile(t *merge.Take, rest *moldcast.Piece) {
	if rest.First < t.First {
		rest.Time = cmp.Or(t.History.From, rest.Time) // They were first sent before the take began.
	}
	for rest.Msgs.Len() > 0 {
		missing := t.Gaps.Missing(rest.Range())
		if missing.First == rest.First {
			part := rest.Cut(int(missing.Len()))
			part.Time = 0 // It was the time of the answer, and not that of the original messages.
			t.StoreRepair(part, gap.Live)
		} else {
			next := cmp.Or(missing.First, rest.Range().Next)
			t.Store(new(rest.Cut(int(next-rest.First))), gap.Live)
		}
	}
}

// noteAnswerOfFile is called before an answer in a file is stored, and opens a discontinuity if it needs one. An answer
// that arrives as promptly as a packet of a line needs no proof.
func (rp *repairer) noteAnswerOfFile(p *merge.Packet) {
	t := rp.take
	if t.Compare(p) == merge.Same {
		rp.proveResender(&rp.fileServer, p)
	}
	supplied := moldcast.Range{First: t.FirstNew(p.Range()), Next: p.Range().Next}
	onLine := p.ForContinuity()
	switch {
	case supplied.First == 0: // p has no new message.
	case t.Continuity.ReasonToDoubt(new(continuity.NewSender(p.Msgs.Len())), onLine) == "": // It is prompt.
		t.Discontinuities.NoteRepair(supplied)
	default:
		rp.admitResent(&rp.fileServer, supplied)
	}
}
