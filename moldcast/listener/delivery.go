package listener

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/btree"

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

const (
	recentBytes = 4 << 20 // of each ring that duplicates are compared with
	pieceCost   = 96      // bytes of memory of a buffered piece beside its messages
)

// sink keeps the methods of arbiter.Sink out of the API.
type sink struct{ *Listener }

// Load implements arbiter.Sink. A Listener has no stored takes, so it only refuses the sessions that it does not want.
func (l sink) Load(id arbiter.ID) ([]arbiter.Stored, error) {
	if !l.wants(id.Session) {
		return nil, arbiter.ErrUnwanted
	}
	return nil, nil
}

// wants reports whether a session is selected, or may still be. The arbiter applies Config.Session.
func (l *Listener) wants(s moldcast.Session) bool {
	return l.take == nil || l.mayChangeSession() || *l.session == s
}

// mayChangeSession reports whether only heartbeats have selected the session. They may be those of yesterday, so the first
// message of another session replaces it. With a snapshot, the choice is final, because the snapshot is fetched for it.
func (l *Listener) mayChangeSession() bool { return l.take.isEmpty() && l.cfg.Advanced.Snapshot == nil }

// selectTake makes d the take that is delivered.
func (l *Listener) selectTake(d *delivery) {
	l.take = d
	l.session = &d.session
	l.totals.Doubts = d.doubts
	d.paused = l.cfg.Advanced.Snapshot != nil
}

// closeUnwanted closes a session that was not selected. Its packets then count as those of a wrong session.
func (l *Listener) closeUnwanted() {
	for t := range l.receiver.Arbiter.Takes {
		if !l.wants(t.Name) {
			l.receiver.Arbiter.Reload(arbiter.ID{Session: t.Name})
			return // Reload changes the list of takes. The next call closes any further one.
		}
	}
}

// Create implements arbiter.Sink. A later take delivers nothing. It exists so
// that the arbiter can distinguish a restart from a few stray packets.
func (l sink) Create(id arbiter.ID, _ string) (merge.TakeWriter, error) {
	if !l.wants(id.Session) {
		return nil, arbiter.ErrUnwanted
	}
	d := &delivery{
		listener: l.Listener, session: id.Session, paused: true,
		newest: moldcast.NewRing(recentBytes), repaired: moldcast.NewRing(recentBytes),
		buffer: btree.NewG(16, func(a, b moldcast.Piece) bool { return a.First < b.First }),
	}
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
// It also remembers the newest messages, because the arbiter compares duplicates and answers with them.
type delivery struct {
	listener *Listener
	session  moldcast.Session
	doubts   int // counts the possible restarts that are not ruled out

	// The arbiter checks a source of repairs by comparing the highest message. A long repair must
	// not push that out of memory, so the messages below head have their own ring.
	newest, repaired *moldcast.Ring
	head             moldcast.Seq // one past the highest message that has arrived, or 0

	first  moldcast.Seq // where the delivery begins
	next   moldcast.Seq // Nothing below it is wanted any more. It is 0 until the beginning is known.
	end    moldcast.Seq // the number in a confirmed End of Session, or 0
	passed moldcast.Seq // With ordered delivery, the application has each message below it, or its loss.
	done   moldcast.Set // the messages that are delivered, buffered or given up
	paused bool         // Nothing is delivered until this take is selected, and the snapshot has arrived.

	expired moldcast.Set // the gaps whose time is over, until reviewGaps gives them up
	passage passage      // which gaps all lines have passed, and since when; see reviewGaps

	buffer *btree.BTreeG[moldcast.Piece]
	bytes  int // in the buffer
}

var errBufferFull = errors.New("the buffer is full")

// Append delivers or buffers the new messages of p. If the buffer is full and a source can send them again, it refuses
// them.
func (d *delivery) Append(p moldcast.Piece) (stored int, err error) {
	if l := d.listener; l.mayChangeSession() && d.session != *l.session {
		l.take.paused = true
		l.selectTake(d)
		d.startAt(d.first)
	}
	if d != d.listener.take {
		d.remember(p)
		return 0, nil
	}
	if p.First < d.first && d.isEmpty() { // The beginning was only from heartbeats, which may be those of a former sender.
		d.done.Clear()
		d.startAt(p.First)
	}
	for !d.deliversAtOnce(p.First) && d.isFull() {
		if d.listener.expectsAnswers() || d.paused {
			return 0, errBufferFull
		}
		oldest, _ := d.buffer.Min() // Nobody would send p again, so the oldest gap makes room.
		d.giveUp(moldcast.Range{Next: min(oldest.First, p.First)})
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
		d.remember(piece)
		if d.deliversAtOnce(piece.First) {
			d.deliver(piece)
		} else {
			piece.Msgs = piece.Msgs.Clone()
			d.buffer.ReplaceOrInsert(piece)
			d.bytes += memoryOf(piece)
		}
		d.advance(part)
	}
	return stored, nil
}

// isEmpty reports whether no message has arrived.
func (d *delivery) isEmpty() bool { return d.head == 0 }

// hasReachedEnd reports whether End of Session is confirmed, and all messages before it are delivered or given up.
func (d *delivery) hasReachedEnd() bool { return d.end != 0 && d.next >= d.end }

// remember keeps p for comparisons.
func (d *delivery) remember(p moldcast.Piece) {
	if next := p.Range().Next; next > d.head {
		d.head = next
		d.newest.Add(p)
	} else {
		d.repaired.Add(p)
	}
}

func (d *delivery) deliversAtOnce(q moldcast.Seq) bool {
	return !d.paused && (q <= d.next || d.listener.cfg.Unordered)
}

func (d *delivery) isBuffered(q moldcast.Seq) (found bool) {
	d.buffer.DescendLessOrEqual(moldcast.Piece{First: q}, func(p moldcast.Piece) bool {
		found = p.Range().Contains(q)
		return false
	})
	return found
}

func (d *delivery) isFull() bool {
	return d.bytes >= d.listener.cfg.BufferBytes
}

// memoryOf returns the bytes that p takes in the buffer.
func memoryOf(p moldcast.Piece) int { return pieceCost + len(p.Msgs.Framed()) }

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

// advance marks r as done, and delivers the buffered messages that follow.
func (d *delivery) advance(r moldcast.Range) {
	d.done.Add(r)
	if d.paused {
		return
	}
	d.next = d.done.Ranges()[0].Next // startAt marks all from 0 as done, so the first range ends at the first missing message.
	for p, ok := d.buffer.Min(); ok && p.First < d.next; p, ok = d.buffer.Min() {
		d.buffer.DeleteMin()
		d.bytes -= memoryOf(p)
		d.deliver(p)
	}
	d.skipTo(d.next)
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
	return d.next != 0 && (d.deliversAtOnce(first) || !d.isFull())
}

// CompareRecent counts the messages of m that equal, or differ from, the remembered ones. Both rings may hold a message.
func (d *delivery) CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int) {
	same, different = d.newest.Compare(first, m)
	if same+different < m.Len() {
		moreSame, moreDifferent := d.repaired.Compare(first, m)
		return min(same+moreSame, m.Len()), different + moreDifferent
	}
	return same, different
}

func (d *delivery) Compare(first moldcast.Seq, m moldcast.Messages) merge.Match {
	return merge.MatchOf(d.CompareRecent(first, m))
}

func (d *delivery) AddControl(m moldcast.ControlPacket) {
	if m.Kind == moldcast.End {
		d.end = m.Next
	}
}

// Withdraw cancels the End of Session.
func (d *delivery) Withdraw() { d.end = 0 }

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
func (*delivery) AddSender(netip.Addr)                    {}
func (*delivery) AddStaleSender(moldcast.StaleSender)     {}
func (*delivery) AddSeqRegression(moldcast.SeqRegression) {}
func (*delivery) AddLineStats(measure.Second)             {}
func (*delivery) Refuse(*merge.Packet)                    {}

// SetCurrent ends Run with ErrRestart if another take replaces the delivered one before its end.
func (d *delivery) SetCurrent(current bool) {
	if l := d.listener; !current && d == l.take && !d.hasReachedEnd() {
		l.fail(fmt.Errorf("%w session %v; the delivery has ended before message %d", ErrRestart, *l.session, d.next))
	}
}

// Close gives up the open gaps, so that the buffered messages are delivered.
func (d *delivery) Close(t, _ *merge.Take) {
	d.giveUp(moldcast.Range{Next: cmp.Or(d.end, t.HighWaterMark)})
}
