package arbiter

import (
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

// The rules of the Arbiter cost far more than a copy of a small packet. So the packets of a line that follow each other without
// a skip are joined into one long packet, a batch, which passes the rules once:
//
//	arrival   A1 B1 A2 B2 A3 B3 A4 B4
//	offered   A1 B1 A2-4 B2-4
//
// The result is that of single packets. Each message is still stored from the line that delivered it first, with the time and
// the boundaries of its own packet. A batch that the rules might judge differently is offered packet by packet.

const (
	maxBatches    = 8        // open at one time, one for each line and unit
	maxBatchBytes = 32 << 10 // of messages; they should stay in the processor's cache
	maxBatchSpan  = continuity.ReorderWindow / 2
)

// A Batcher joins the packets for one Arbiter. After Flush it holds nothing, and may serve another one. The zero value is ready
// for use.
type Batcher struct {
	batches [maxBatches]batch
	open    int      // how many of them are in use
	waiting []*batch // those with parts, by the arrival of their first one
	packet  merge.Packet
}

// A batch collects the packets that follow one which was offered by itself.
type batch struct {
	line    int
	id      ID
	sender  netip.AddrPort
	next    moldcast.Seq   // the number that continues it
	began   moldcast.Stamp // the arrival of that first packet
	stamp   moldcast.Stamp // the arrival of the newest one
	parts   []moldcast.Piece
	framed  []byte // the messages of all parts
	largest int    // the most messages in one part
}

// Offer is Arbiter.Offer, but may keep a copy of p until Flush. The caller must call Flush before any other method of a.
func (bt *Batcher) Offer(a *Arbiter, now moldcast.Instant, p *merge.Packet) {
	b, isPlain := bt.find(p), isPlain(p)
	if b != nil && isPlain && b.isContinuedBy(p) && !bt.isOvertaken(b, p) {
		if len(b.parts) == 0 {
			bt.waiting = append(bt.waiting, b)
		}
		b.add(p)
		return
	}
	bt.offerWaiting(a, now)
	if b == nil && bt.open < maxBatches {
		b = &bt.batches[bt.open]
		bt.open++
	}
	if b != nil {
		b.begin(p) // It comes first, because the Arbiter may convert the number of p.
	}
	a.Offer(now, p)
	if !isPlain || a.IsUndecided() { // A decision about a take depends on the exact order of all packets.
		bt.open = 0
	}
}

// Flush offers all packets that wait.
func (bt *Batcher) Flush(a *Arbiter, now moldcast.Instant) {
	bt.offerWaiting(a, now)
	bt.open = 0
}

// isPlain reports whether p has numbered messages, and says nothing else.
func isPlain(p *merge.Packet) bool {
	return p.Kind == moldcast.Data && p.First != 0 && !p.Reset && !p.Last && !p.Resent && !p.Repeatable
}

func (bt *Batcher) find(p *merge.Packet) *batch {
	for i := range bt.batches[:bt.open] {
		if b := &bt.batches[i]; b.line == p.Line && b.id.Unit == p.Unit {
			return b
		}
	}
	return nil
}

// isOvertaken reports whether another line has delivered messages of p first, but would be offered after b.
func (bt *Batcher) isOvertaken(b *batch, p *merge.Packet) bool {
	if len(b.parts) == 0 {
		return false
	}
	for i := len(bt.waiting) - 1; bt.waiting[i] != b; i-- {
		o := bt.waiting[i]
		if o.id.Unit == p.Unit && o.next > p.First && o.parts[0].First < p.Range().Next {
			return true
		}
	}
	return false
}

func (b *batch) begin(p *merge.Packet) {
	b.line = p.Line
	b.id = ID{Session: p.Session, Unit: p.Unit}
	b.sender = p.Sender
	b.next = p.Range().Next
	b.began = p.Stamp
	b.stamp = p.Stamp
}

func (b *batch) isContinuedBy(p *merge.Packet) bool {
	isSameStream := p.First == b.next && p.Session == b.id.Session && p.Sender == b.sender
	isSoon := p.Stamp >= b.stamp && time.Duration(p.Stamp-b.began) <= maxBatchSpan
	return isSameStream && isSoon && len(b.framed)+len(p.Msgs.Framed()) <= maxBatchBytes
}

func (b *batch) add(p *merge.Packet) {
	if b.framed == nil {
		b.framed = make([]byte, 0, maxBatchBytes) // It never moves, because the parts point into it.
	}
	at := len(b.framed)
	b.framed = append(b.framed, p.Msgs.Framed()...)
	b.parts = append(b.parts, moldcast.Piece{})
	part := &b.parts[len(b.parts)-1]
	p.CopyTo(part)
	part.Msgs = moldcast.MessagesOf(b.framed[at:], p.Msgs.Len())
	b.next = p.Range().Next
	b.stamp = p.Stamp
	b.largest = max(b.largest, p.Msgs.Len())
}

func (bt *Batcher) offerWaiting(a *Arbiter, now moldcast.Instant) {
	for _, b := range bt.waiting {
		b.offer(a, now, &bt.packet)
		b.parts = b.parts[:0]
		b.framed = b.framed[:0]
		b.largest = 0
	}
	bt.waiting = bt.waiting[:0]
}

// offer passes the parts to the Arbiter, as one packet if that has the same result. It uses p as memory.
func (b *batch) offer(a *Arbiter, now moldcast.Instant, p *merge.Packet) {
	b.describe(p, &b.parts[len(b.parts)-1])
	p.First = b.parts[0].First
	p.Msgs = moldcast.MessagesOf(b.framed, int(b.next-p.First))
	p.Batch = merge.Batch{Parts: b.parts, Largest: b.largest}
	a.channel.Now = now
	if s := a.find(idOf(p)); s != nil && s.router.IsInStep(p) {
		a.Offer(now, p)
		return
	}
	for i := range b.parts {
		b.describe(p, &b.parts[i])
		a.Offer(now, p)
	}
}

// describe sets p to the packet from which a part was copied.
func (b *batch) describe(p *merge.Packet, part *moldcast.Piece) {
	*p = merge.Packet{Line: b.line, Sender: b.sender, Stamp: part.HostTime()}
	p.Times = merge.Times{Skew: part.Skew, Arrival: part.Arrival, IsExact: part.IsExact}
	p.Session = b.id.Session
	p.Unit = b.id.Unit
	p.First = part.First
	p.Msgs = part.Msgs
	p.Header = part.Header
}
