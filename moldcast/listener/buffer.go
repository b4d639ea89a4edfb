package listener

import (
	"errors"
	"time"

	"github.com/google/btree"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the buffer in which an ordered delivery keeps the messages behind a gap, and the rule for a full one.
//
// Something must then be dropped: either the oldest gap, or the new messages, in the hope that a source sends them again. If
// that hope fails, a loss of 100 messages becomes one of millions. So the decision depends on what has happened to the oldest
// gap while the buffer filled up:
//
//	nothing is filling it                             the gap is given up, and no other message is lost
//	a source keeps filling it, as after a late join   new messages are dropped, and requested again later
//	that source stops                                 the gap is given up when as many messages are dropped as it lacks
//
// A source that only answers other requests is no evidence. It may forget the dropped messages like those of the gap. The last
// rule lets a server restart during a late join, where giving up the gap would cost far more than a few seconds of the feed.

const (
	defaultBufferBytes = 64 << 20
	pieceCost          = 96 // bytes of memory of a buffered piece beside its messages

	// reserveBytes is added to Config.BufferBytes. Otherwise a small buffer would be full before any source could answer.
	reserveBytes = 64 << 20

	// repairPause is the longest time between two answers of a source that is still filling the oldest gap.
	repairPause = time.Second

	// lookAhead is how many messages after the first missing one are needed so soon that dropping them saves nothing. If they are
	// repaired, they may exceed the limit by lookAheadBytes, so that package gap can keep its parallel requests in flight.
	lookAhead      = 1 << 17
	lookAheadBytes = 16 << 20
)

var errBufferFull = errors.New("the buffer is full")

// A buffer holds pieces, which are the messages of one packet, in the order of their numbers.
type buffer struct {
	pieces *btree.BTreeG[moldcast.Piece]
	bytes  int
	limit  int // bytes

	offered    moldcast.Seq     // one past the highest message that has arrived, even if it was dropped
	repairedAt moldcast.Instant // when a source last supplied the first missing message, or 0
	dropped    uint64           // the messages that were dropped since then
}

func newBuffer(limit int) buffer {
	byFirst := func(a, b moldcast.Piece) bool { return a.First < b.First }
	return buffer{pieces: btree.NewG(16, byFirst), limit: limit}
}

// memoryOf returns the bytes that p takes in the buffer.
func memoryOf(p moldcast.Piece) int { return pieceCost + len(p.Msgs.Framed()) }

// push adds a copy of p, which must overlap no other piece.
func (b *buffer) push(p moldcast.Piece) {
	p.Msgs = p.Msgs.Clone()
	b.pieces.ReplaceOrInsert(p)
	b.bytes += memoryOf(p)
}

// lowest returns the piece with the lowest numbers. Its First is 0 if the buffer is empty.
func (b *buffer) lowest() moldcast.Piece {
	p, _ := b.pieces.Min()
	return p
}

// pop removes and returns the lowest piece. The buffer must not be empty.
func (b *buffer) pop() moldcast.Piece {
	p, _ := b.pieces.DeleteMin()
	b.bytes -= memoryOf(p)
	return p
}

func (b *buffer) contains(q moldcast.Seq) (found bool) {
	b.pieces.DescendLessOrEqual(moldcast.Piece{First: q}, func(p moldcast.Piece) bool {
		found = p.Range().Contains(q)
		return false
	})
	return found
}

func (b *buffer) isFull() bool { return b.bytes >= b.limit }

// noteRepair must be called when a source supplies the first missing message. Answers further up do not count, because a source
// that fills a gap from its end has usually forgotten the beginning.
func (b *buffer) noteRepair(now moldcast.Instant) {
	b.repairedAt = now
	b.dropped = 0
}

func (b *buffer) isBeingRepaired(now moldcast.Instant) bool {
	return b.repairedAt != 0 && now.Sub(b.repairedAt) <= repairPause
}

// admitsRepair reports whether requested messages from q on may be delivered or buffered now.
func (d *delivery) admitsRepair(q moldcast.Seq) bool {
	b := &d.buffer
	isNeededSoon := q <= d.next+lookAhead && b.bytes-b.limit < lookAheadBytes
	return !b.isFull() || d.isNext(q) || isNeededSoon
}

// isNext reports whether nothing below q is missing any more.
func (d *delivery) isNext(q moldcast.Seq) bool { return q <= d.next && !d.paused }

// waitsForSource reports whether new messages are dropped rather than the oldest gap.
func (d *delivery) waitsForSource(now moldcast.Instant) bool {
	b := &d.buffer
	missing := uint64(b.offered) - min(d.done.Count(), uint64(b.offered)) // It includes the dropped messages.
	mayReturn := b.dropped > 0 && b.dropped < missing/2
	// Without OnLoss, giving up a gap would end Run, so waiting is never worse.
	return b.isBeingRepaired(now) || mayReturn || d.paused || d.listener.cfg.OnLoss == nil
}

// makeRoom applies the rule for a full buffer before p is added. It returns false if p must be dropped.
func (d *delivery) makeRoom(p moldcast.Piece) bool {
	b := &d.buffer
	b.offered = max(b.offered, p.Range().Next)
	for b.isFull() && d.hasBacklog() {
		d.deliverBacklog(1)
	}
	switch {
	case !b.isFull():
		b.dropped = 0
		return true
	case d.isNext(p.First):
		return true
	case p.Flags&moldcast.Repaired != 0:
		return d.admitsRepair(p.First)
	case d.waitsForSource(d.listener.clock.Now()):
		b.dropped += uint64(p.Msgs.Len())
		return false
	}
	d.giveUp(moldcast.Range{Next: min(b.lowest().First, p.First)})
	return true // The backlog makes room before the next piece.
}
