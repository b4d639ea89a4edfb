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
// that hope fails, a loss of 100 messages becomes one of millions. So the buffer first grows into a reserve, and the decision
// depends on what happens to the oldest gap meanwhile:
//
//	nothing fills it until the reserve is used up     the gap is given up, and no other message is lost
//	a source keeps filling it, as after a late join   new messages are dropped, and requested again later
//	that source stops                                 the dropping goes on until it has doubled what is missing
//
// A source that only answers other requests is no evidence. It may forget the dropped messages like those of the gap. The last
// rule lets a server restart during a late join, where giving up the gap would cost far more than a few seconds of the feed.

const (
	defaultBufferBytes = 64 << 20
	reserveBytes       = 64 << 20
	pieceCost          = 96 // bytes of memory of a buffered piece beside its messages

	// reserveTime is how long the reserve takes new messages while a source is filling the gap. So a short repair needs no
	// further requests, and a late join on a slow feed needs little more memory than the user has allowed.
	reserveTime = 10 * time.Second

	// repairPause is the longest time between two answers of a source that is still filling the oldest gap.
	repairPause = time.Second

	// lookAhead is how many messages after the first missing one are needed so soon that dropping them saves nothing. If they are
	// repaired, they may even exceed the reserve by a quarter, so that package gap can keep its parallel requests in flight.
	lookAhead = 1 << 17
)

var errBufferFull = errors.New("the buffer is full")

// A buffer holds pieces, which are the messages of one packet, in the order of their numbers.
type buffer struct {
	pieces         *btree.BTreeG[moldcast.Piece]
	bytes          int
	limit, reserve int // bytes

	offered    moldcast.Seq     // one past the highest message that has arrived, even if it was dropped
	fullSince  moldcast.Instant // when it has begun to use its reserve, or 0
	repairedAt moldcast.Instant // when a repaired message was last delivered, or 0
	dropped    uint64           // the messages that were dropped since then
}

func newBuffer(limit, reserve int) buffer {
	byFirst := func(a, b moldcast.Piece) bool { return a.First < b.First }
	return buffer{pieces: btree.NewG(16, byFirst), limit: limit, reserve: reserve}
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

func (b *buffer) isFull() bool       { return b.bytes >= b.limit }
func (b *buffer) hasNoReserve() bool { return b.bytes-b.limit >= b.reserve }

// noteRepair must be called when the application receives a repaired message.
func (b *buffer) noteRepair(now moldcast.Instant) {
	b.repairedAt = now
	b.dropped = 0
}

func (b *buffer) isBeingRepaired(now moldcast.Instant) bool {
	return b.repairedAt != 0 && now.Sub(b.repairedAt) <= repairPause
}

// refusesNew reports whether the buffer has no room for messages that are not needed soon.
func (b *buffer) refusesNew(now moldcast.Instant) bool {
	isCatchingUp := b.fullSince != 0 && now.Sub(b.fullSince) > reserveTime && b.isBeingRepaired(now)
	return b.hasNoReserve() || b.isFull() && isCatchingUp
}

// admitsRepair reports whether requested messages from q on may be delivered or buffered now.
func (d *delivery) admitsRepair(q moldcast.Seq) bool {
	b := &d.buffer
	isNeededSoon := q <= d.next+lookAhead && b.bytes-b.limit < b.reserve+b.reserve/4
	return !b.isFull() || d.isNext(q) || isNeededSoon || !b.refusesNew(d.listener.clock.Now())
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
	// The packet after a loss on the lines is kept while the reserve lasts. If the source has the same hole, the requests could
	// otherwise not find where the dropped messages continue behind it.
	followsLoss := p.First > b.offered
	b.offered = max(b.offered, p.Range().Next)
	if !b.isFull() {
		b.fullSince = 0
		b.dropped = 0
		return true
	}
	now := d.listener.clock.Now()
	b.fullSince = moldcast.MinNonZero(b.fullSince, now)
	for b.hasNoReserve() && d.hasBacklog() {
		d.deliverBacklog(1)
	}
	if p.Flags&moldcast.Repaired != 0 {
		return d.admitsRepair(p.First)
	}
	if b.hasNoReserve() && !d.isNext(p.First) && !d.waitsForSource(now) {
		d.giveUp(moldcast.Range{Next: min(b.lowest().First, p.First)})
		return true // The backlog makes room before the next piece.
	}
	deservesReserve := followsLoss || p.First <= d.next+lookAhead
	if d.isNext(p.First) || !b.refusesNew(now) || deservesReserve && !b.hasNoReserve() {
		return true
	}
	b.dropped += uint64(p.Msgs.Len())
	return false
}
