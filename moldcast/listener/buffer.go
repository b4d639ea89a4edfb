package listener

import (
	"errors"

	"github.com/google/btree"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the buffer in which an ordered delivery keeps the messages behind a gap, and the rule for a full one.
//
// Something must then be dropped: either the oldest gap, or the new messages, in the hope that a source sends them again. If
// that hope fails, a loss of 100 messages becomes one of millions. So new messages are dropped only while the repairs have a
// lead over the lines. Each repaired message adds one to that lead, and each new message of a line takes one away:
//
//	the source is dead, or slower than the feed        there is no lead, so the oldest gap is given up, and nothing else
//	it is faster, as it must be after a late join      new messages are dropped, and requested again later
//	it then stops                                      the lead lasts for a while, so that the source can restart
//
// Fewer messages are dropped than were repaired. So whatever the source does next, no more are lost than the lines have lost.

const (
	defaultBufferBytes = 64 << 20
	pieceCost          = 96 // bytes of memory of a buffered piece beside its messages

	// reserveBytes is added to Config.BufferBytes. Otherwise a small buffer would be full before any source could answer.
	reserveBytes = 64 << 20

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

	offered moldcast.Seq // one past the highest message that a line has delivered, even if it was dropped
	lead    uint64       // the messages by which the repairs are ahead of the lines; see the top of this file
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

func (b *buffer) isFull() bool    { return b.bytes >= b.limit }
func (b *buffer) mayExceed() bool { return b.bytes-b.limit < lookAheadBytes }

// admitsRepair reports whether requested messages from q on may be delivered or buffered now.
func (d *delivery) admitsRepair(q moldcast.Seq) bool {
	b := &d.buffer
	isNeededSoon := q <= d.next+lookAhead && b.mayExceed()
	return !b.isFull() || d.isNext(q) || isNeededSoon
}

// isNext reports whether nothing below q is missing any more.
func (d *delivery) isNext(q moldcast.Seq) bool { return q <= d.next && !d.paused }

// spendLead must be called for each piece of a line. It reports whether the repairs had enough lead to drop p.
func (d *delivery) spendLead(p moldcast.Piece) bool {
	b := &d.buffer
	isCopy := p.Range().Next <= b.offered // The other line has delivered p too, or p was overtaken.
	if isCopy {
		return b.lead > 0
	}
	// A long repair leaves a large lead. That must not let the buffer drop millions of messages for a later gap of 100.
	if !b.isFull() {
		missing := uint64(p.First) - min(d.done.Count(), uint64(p.First))
		b.lead = min(b.lead, missing)
	}
	b.offered = p.Range().Next
	cost := uint64(p.Msgs.Len())
	hasLead := b.lead >= cost
	b.lead -= min(b.lead, cost)
	return hasLead
}

// makeRoom applies the rule for a full buffer before p is added. It returns false if p must be dropped.
func (d *delivery) makeRoom(p moldcast.Piece) bool {
	b := &d.buffer
	for b.isFull() && d.hasBacklog() {
		d.deliverBacklog(1)
	}
	if p.Flags&moldcast.Repaired != 0 {
		isAdmitted := d.admitsRepair(p.First)
		if isAdmitted {
			b.lead += uint64(p.Msgs.Len())
		}
		return isAdmitted
	}
	followsLoss := p.First > b.offered
	hasLead := d.spendLead(p)
	if !b.isFull() || d.isNext(p.First) {
		return true
	}
	// Without OnLoss, giving up a gap would end Run, so waiting is never worse.
	waitsForSource := hasLead || d.paused || d.listener.cfg.OnLoss == nil
	if waitsForSource {
		// The packet after a loss on the lines is kept. If the source has the same hole, the requests could otherwise not find
		// where the dropped messages continue behind it.
		return followsLoss && b.mayExceed()
	}
	d.giveUp(moldcast.Range{Next: min(b.lowest().First, p.First)})
	return true // The backlog makes room before the next piece.
}
