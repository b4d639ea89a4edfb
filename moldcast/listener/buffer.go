package listener

import (
	"errors"

	"github.com/google/btree"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the buffer in which an ordered delivery keeps the messages behind a gap, and the rule for a full one.
//
// Something must then be dropped: either the oldest gap, or the new messages, in the hope that a source sends them again. If
// that hope fails, a loss of 100 messages becomes one of millions. So the buffer first grows into a reserve, and watches
// the oldest gap meanwhile:
//
//	a source keeps filling it, as after a late join   new messages are dropped, and requested again later
//	nothing fills it until the reserve is used up     the gap is given up, and no other message is lost
//
// A source that only answers other requests is no evidence. It may forget the dropped messages like those of the gap.
// If a source stops in the middle of a long gap, that gap keeps its whole timeout. Giving it up would not save the messages that
// were dropped so far, and a server that is only restarting still supplies everything.

const (
	defaultBufferBytes = 64 << 20
	reserveBytes       = 64 << 20
	pieceCost          = 96 // bytes of memory of a buffered piece beside its messages

	// A delivery is catching up if it has passed on so many repaired messages in a row while its buffer was full. That takes
	// dozens of answers, so a short gap does not count.
	catchUpMessages = 1000

	// lookAhead is how many messages after the first missing one may still enter the reserve while the delivery is catching
	// up. It lets package gap keep its parallel requests in flight.
	lookAhead = 1 << 17
)

var errBufferFull = errors.New("the buffer is full")

// A buffer holds pieces, which are the messages of one packet, in the order of their numbers.
type buffer struct {
	pieces         *btree.BTreeG[moldcast.Piece]
	bytes          int
	limit, reserve int // bytes

	offered       moldcast.Seq // one past the highest message that has arrived, even if it was dropped
	repairedInRow int          // the repaired messages that were delivered in a row while the buffer was full
	overflow      int          // the bytes that have found the buffer full since the last repaired message was delivered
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
func (b *buffer) isCatchingUp() bool { return b.repairedInRow >= catchUpMessages }

// prefersRequests reports whether new messages should be dropped and requested later. Even a working source may fail, so that
// begins as late as it can. The other half of the reserve is for the answers.
func (b *buffer) prefersRequests() bool { return b.isCatchingUp() && b.bytes-b.limit >= b.reserve/2 }

// isStalled reports whether the whole reserve has not been enough time for a source to repair the first missing message.
func (b *buffer) isStalled() bool { return b.overflow >= b.reserve && !b.isCatchingUp() }

// noteDelivered must be called for each piece that the application receives, whether it was buffered or not.
func (b *buffer) noteDelivered(p moldcast.Piece) {
	isRepaired := p.Flags&moldcast.Repaired != 0
	if isRepaired {
		b.overflow = 0
	}
	if isRepaired && b.isFull() {
		b.repairedInRow += p.Msgs.Len()
	} else {
		b.repairedInRow = 0
	}
}

// admits reports whether messages from q on may be delivered or buffered now. The first missing message always may.
func (d *delivery) admits(q moldcast.Seq) bool {
	isNext := q <= d.next && !d.paused
	canWait := d.buffer.prefersRequests() && q > d.next+lookAhead
	return isNext || !canWait && !d.buffer.hasNoReserve()
}

// makeRoom applies the rule for a full buffer before p is added. It returns false if p must be dropped.
func (d *delivery) makeRoom(p moldcast.Piece) bool {
	b := &d.buffer
	// The packet after a loss on the lines is kept while the reserve lasts. If the source has the same hole, the requests could
	// otherwise not find where the dropped messages continue behind it.
	followsLoss := p.First > b.offered
	b.offered = max(b.offered, p.Range().Next)
	if !b.isFull() {
		return true
	}
	b.overflow += memoryOf(p)
	// Without OnLoss, giving up a gap would end Run, so waiting is never worse.
	mayGiveUp := b.isStalled() && !d.paused && d.listener.cfg.OnLoss != nil
	for b.hasNoReserve() {
		switch {
		case d.hasBacklog():
			d.deliverBacklog(1)
		case mayGiveUp && p.First > d.next:
			d.giveUp(moldcast.Range{Next: min(b.lowest().First, p.First)})
		default:
			return d.admits(p.First)
		}
	}
	return followsLoss || d.admits(p.First)
}
