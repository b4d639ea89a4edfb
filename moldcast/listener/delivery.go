package listener

import (
	"cmp"
	"math"
	"net"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/support/measure"
)

// This file puts the messages in order. The arbiter, which merges the lines and requests the gaps, writes each new message
// at once and in any order, as it would to an archive. Here a delivery takes the place of that archive. A take is one run
// of the sender's numbers, and a Listener delivers only one.
//
// l.take is the delivery of that take, and l.session its session. Both are nil at first. The first error of a callback goes to
// l.err, which ends the delivery. Two methods are in loss.go: giveUp stops waiting for what is missing in a range, and skipTo
// reports the numbers that the delivery passes over as lost. A range with only Next set means all messages below that number.

// When a gap closes, millions of messages may be ready at once. If the application got them in one go, the sockets would overflow
// meanwhile. So this backlog is delivered in portions: one piece for each new one, and backlogPerStep after each batch of
// packets. An application that is fast enough for the feed then also lets the Listener read at the rate of the feed.
const backlogPerStep = 16

// sink keeps the methods of arbiter.Sink out of the API.
type sink struct{ *Listener }

// Load implements arbiter.Sink. A Listener has no stored takes, so it only refuses the sessions that it does not want.
func (l sink) Load(id arbiter.ID) ([]arbiter.Stored, error) {
	if !l.wants(id.Session) {
		return nil, arbiter.ErrUnwanted
	}
	return nil, nil
}

// Create implements arbiter.Sink. A later take delivers nothing. It exists so
// that the arbiter can distinguish a restart from a few isolated packets.
func (l sink) Create(id arbiter.ID, _ string) (merge.TakeWriter, error) {
	if !l.wants(id.Session) {
		return nil, arbiter.ErrUnwanted
	}
	d := &delivery{listener: l.Listener, session: id.Session, paused: true, buffer: newBuffer(l.bufferLimit)}
	if l.take == nil {
		l.selectTake(d)
	}
	return d, nil
}

// A delivery is the merge.TakeWriter of a Listener. It passes a message to the application when all lower ones are
// delivered or given up, and buffers it until then:
//
//	1 2 arrive      both are delivered, and next is 3
//	5 6 arrive      both are buffered, and the arbiter requests 3 and 4
//	3 arrives       it is delivered
//	4 is given up   OnLoss reports it; 5 and 6 are delivered, and next is 7
//
// It also keeps fingerprints of the messages, because the arbiter compares duplicates and answers with them.
type delivery struct {
	listener *Listener
	session  moldcast.Session
	doubts   int // counts the possible restarts that are not ruled out

	seen *fingerprints // nil until a message has arrived

	first  moldcast.Seq // where the delivery begins
	next   moldcast.Seq // Nothing below it is wanted any more. It is 0 until the beginning is known.
	end    moldcast.Seq // the number in a confirmed End of Session, or 0
	passed moldcast.Seq // With ordered delivery, the application has each message below it, or its loss.
	done   moldcast.Set // the messages that are delivered, buffered or given up
	paused bool         // Nothing is delivered until this take is selected, and the snapshot has arrived.

	expired   moldcast.Set     // the gaps whose time is over, until reviewGaps gives them up
	revivedAt moldcast.Instant // when a message of an expired gap last arrived, or 0
	passage   passage          // which gaps all lines have passed, and since when; see reviewGaps

	buffer buffer
}

// Append delivers or buffers the new messages of p. It may refuse them if the buffer is full; see buffer.go.
func (d *delivery) Append(p moldcast.Piece) (stored int, err error) {
	l := d.listener
	if !l.hasBegun && d != l.take {
		l.selectTake(d)
	}
	l.begin()
	if d != l.take {
		d.remember(p)
		return 0, nil
	}
	if p.First < d.first && d.isEmpty() { // The beginning was only from heartbeats, which may be those of a former sender.
		d.done.Clear()
		d.startAt(p.First)
	}
	d.deliverBacklog(1)
	if !d.done.Includes(p.Range()) && !d.makeRoom(p) {
		return 0, errBufferFull
	}
	for p.Msgs.Len() > 0 {
		part, done := d.done.Cut(p.Range())
		piece := p
		piece.Msgs, p.Msgs = p.Msgs.Split(int(part.Len()))
		p.First = part.Next
		if done {
			continue
		}
		stored += piece.Msgs.Len()
		if d.expired.Overlaps(part) {
			d.revivedAt = l.clock.Now()
		}
		if d.deliversAtOnce(piece.First) {
			d.deliver(piece)
		} else {
			d.buffer.push(piece)
		}
		d.advance(part)
		d.remember(piece)
	}
	return stored, nil
}

// isEmpty reports whether no message has arrived.
func (d *delivery) isEmpty() bool { return d.seen == nil }

// hasReachedEnd reports whether End of Session is confirmed, and all messages before it are delivered or given up.
func (d *delivery) hasReachedEnd() bool { return d.end != 0 && d.next >= d.end }

// remember keeps p for comparisons.
func (d *delivery) remember(p moldcast.Piece) {
	if d.seen == nil {
		size := otherMessages
		if d == d.listener.take {
			size = d.listener.recent
		}
		d.seen = newFingerprints(size, d.mayBeCompared)
	}
	d.seen.add(p)
}

// mayBeCompared reports whether the arbiter may still need message q: an answer includes the neighbours of its gap, and a
// proof repeats messages between which the sender may have restarted. A sample of the others lets it recognize a line that
// lags by millions of messages, which would otherwise look like a restart.
func (d *delivery) mayBeCompared(q moldcast.Seq) bool {
	t := d.listener.arbiterTake()
	if d != d.listener.take || t == nil {
		return false // The take is not delivered, so nothing is requested for it.
	}
	isBesideGap := !d.done.Includes(moldcast.Range{First: q - 1, Next: q + 2})
	isSample := q%sampleEvery == 0 && q+sampledMessages > t.Head
	return isSample || isBesideGap || t.Discontinuities.AwaitsProofOf(q)
}

func (d *delivery) deliversAtOnce(q moldcast.Seq) bool {
	return !d.paused && (q <= d.passed || d.listener.cfg.Unordered)
}

// deliver passes the part of p from d.first on to the application. It first reports the messages before p that were given up.
func (d *delivery) deliver(p moldcast.Piece) {
	next := p.Range().Next
	if next <= d.first {
		return
	}
	if p.First < d.first {
		p.Cut(int(d.first - p.First))
	}
	d.skipTo(p.First)
	d.passed = next
	if l := d.listener; l.err == nil {
		l.err = l.pass(p)
	}
}

// pass hands p to the application. It returns receiver.ErrDone after Config.Count.
func (l *Listener) pass(p moldcast.Piece) (done error) {
	if l.isClosed.Load() {
		return net.ErrClosed
	}
	if left := l.cfg.Count - l.totals.Delivered; l.cfg.Count > 0 && left <= uint64(p.Msgs.Len()) {
		p.Msgs, _ = p.Msgs.Split(int(left))
		done = receiver.ErrDone
	}
	if onPiece := l.cfg.Advanced.OnPiece; onPiece != nil {
		if err := onPiece(p); err != nil {
			return err
		}
		l.totals.Delivered += uint64(p.Msgs.Len())
		return done
	}
	arrival := p.Arrival.Time()
	for seq := uint64(p.First); p.Msgs.Len() > 0; seq++ {
		if err := l.cfg.OnMessage(Message{Seq: seq, Arrival: arrival, Data: slices.Clip(p.Msgs.Next())}); err != nil {
			return err
		}
		l.totals.Delivered++
	}
	return done
}

// advance marks r as done. The buffered messages that follow become a backlog.
func (d *delivery) advance(r moldcast.Range) {
	d.done.Add(r)
	if !d.paused {
		d.next = d.done.Ranges()[0].Next // startAt marks all from 0 as done, so the first range ends at the first missing message.
	}
}

// hasBacklog reports whether the lowest buffered piece no longer waits for a gap.
func (d *delivery) hasBacklog() bool {
	return d.buffer.bytes > 0 && !d.paused && d.buffer.lowest().First < d.next
}

// deliverBacklog delivers at most so many pieces of the backlog. After the last one, it reports the loss that follows.
func (d *delivery) deliverBacklog(pieces int) {
	for ; d.hasBacklog(); pieces-- {
		if pieces == 0 {
			return
		}
		d.deliver(d.buffer.pop())
	}
	if !d.paused {
		d.skipTo(d.next)
	}
}

// Start receives the first number of the take. It can only raise the beginning of the delivery.
func (d *delivery) Start(first moldcast.Seq) {
	if d.isEmpty() {
		d.expired.Clear() // These gaps were only announced by the heartbeats of a former sender.
	}
	if first > d.first {
		d.startAt(first)
	}
}

func (d *delivery) startAt(first moldcast.Seq) {
	d.first = first
	d.passed = first
	d.advance(moldcast.Range{Next: first})
}

// Room reports whether repairs from first on could be delivered or buffered now.
func (d *delivery) Room(first moldcast.Seq) bool {
	isWanted := d == d.listener.take && d.next != 0 && !d.listener.isUndecided
	return isWanted && d.admitsRepair(first)
}

// CompareRecent counts the messages of m that equal, or differ from, the remembered ones.
func (d *delivery) CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int) {
	return d.seen.compare(first, m)
}

func (d *delivery) Compare(first moldcast.Seq, m moldcast.Messages) merge.Match {
	return merge.MatchOf(d.CompareRecent(first, m))
}

func (d *delivery) AddControl(m moldcast.ControlPacket) {
	switch m.Kind {
	case moldcast.End:
		d.end = m.Next
	case moldcast.Stray: // A Listener cannot keep it, so Run reports it.
		l := d.listener
		l.strayWarning.Do(func() {
			l.cfg.Log.Warn("messages do not fit the session, and are not delivered", "range", new(m.Piece()).Range())
		})
	}
}

// Withdraw cancels the End of Session, and the expired gaps that it or a heartbeat had only announced.
func (d *delivery) Withdraw() {
	d.end = 0
	d.expired.Remove(moldcast.Range{First: d.done.Bounds().Next, Next: math.MaxUint64})
}

// OpenDiscontinuity counts a place where the sender may have restarted, until EndDiscontinuity rules that out.
func (d *delivery) OpenDiscontinuity(discontinuity moldcast.Doubt) {
	// Source means that a source of repairs is not compared yet. Each long repair begins so, which is worth no warning.
	if discontinuity.Reason != moldcast.Source {
		d.listener.cfg.Log.Warn("the sender may have restarted within these messages; a request server can rule that out", "messages", discontinuity)
	}
	d.countDoubt(1)
}

func (d *delivery) EndDiscontinuity(moldcast.Doubt) { d.countDoubt(-1) }

func (d *delivery) countDoubt(sign int) {
	d.doubts += sign
	d.listener.totals.Doubts = d.listener.take.doubts
}

// An archive stores these facts for the time after its process restarts. A Listener never continues, so it ignores them.
func (*delivery) SetPeriod(moldcast.Period)               {}
func (*delivery) AddSender(netip.Addr)                    {}
func (*delivery) AddStaleSender(moldcast.StaleSender)     {}
func (*delivery) AddSeqRegression(moldcast.SeqRegression) {}
func (*delivery) AddLineStats(measure.Second)             {}
func (*delivery) Refuse(*merge.Packet)                    {}

// SetCurrent makes the next step end Run with ErrRestart if another take replaces the delivered one before its end.
func (d *delivery) SetCurrent(current bool) {
	if l := d.listener; !current && d == l.take && !d.hasReachedEnd() {
		l.hasRestarted = true
	}
}

// Close gives up the open gaps, so that the buffered messages are delivered.
func (d *delivery) Close(t, _ *merge.Take) {
	if d.isEmpty() && d.listener.isUndecided {
		return // These gaps may be those of a session that nobody wants.
	}
	d.giveUp(moldcast.Range{Next: cmp.Or(d.end, t.HighWaterMark)})
	d.deliverBacklog(math.MaxInt)
}
