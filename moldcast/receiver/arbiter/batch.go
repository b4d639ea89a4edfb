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
	origin  merge.Origin
}

// A batch collects the packets that follow one which was offered by itself.
type batch struct {
	line    int
	id      ID
	sender  netip.AddrPort
	source  source
	next    moldcast.Seq   // the number that continues it
	began   moldcast.Stamp // the arrival of that first packet
	stamp   moldcast.Stamp // the arrival of the newest one
	parts   []moldcast.Piece
	places  []place // of each part, if they are from a file
	framed  []byte  // the messages of all parts
	largest int     // the most messages in one part
}

// A source is what the packets of one batch have in common if they are from a file. It is zero in a capture.
type source struct {
	file              int32
	flags             moldcast.PieceFlags
	isFile, isUntimed bool
}

// A place is where a packet lies in its file.
type place struct{ pos, frame int64 }

func sourceOf(p *merge.Packet) source {
	if p.Origin == nil {
		return source{}
	}
	return source{file: p.File, flags: p.Origin.Flags, isFile: true, isUntimed: p.Origin.Untimed}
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
	hasOtherTime := p.Origin != nil && p.Origin.Time != 0
	return p.Kind == moldcast.Data && !hasOtherTime && p.First != 0 && !p.Reset && !p.Last && !p.Resent && !p.Repeatable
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
	b.source = sourceOf(p)
	b.next = p.Range().Next
	b.began = p.Stamp
	b.stamp = p.Stamp
}

func (b *batch) isContinuedBy(p *merge.Packet) bool {
	isSameStream := p.First == b.next && p.Session == b.id.Session && p.Sender == b.sender && sourceOf(p) == b.source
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
	if b.source.isFile {
		b.places = append(b.places, place{p.Origin.Pos, p.Origin.Frame})
	}
	b.next = p.Range().Next
	b.stamp = p.Stamp
	b.largest = max(b.largest, p.Msgs.Len())
}

func (bt *Batcher) offerWaiting(a *Arbiter, now moldcast.Instant) {
	for _, b := range bt.waiting {
		bt.offerBatch(a, now, b)
		b.parts = b.parts[:0]
		b.places = b.places[:0]
		b.framed = b.framed[:0]
		b.largest = 0
	}
	bt.waiting = bt.waiting[:0]
}

// offerBatch passes the parts of b to the Arbiter, as one packet if that has the same result.
func (bt *Batcher) offerBatch(a *Arbiter, now moldcast.Instant, b *batch) {
	p := bt.packetOf(b, len(b.parts)-1)
	p.First = b.parts[0].First
	p.Msgs = moldcast.MessagesOf(b.framed, int(b.next-p.First))
	p.Batch = merge.Batch{Parts: b.parts, Largest: b.largest}
	a.channel.Now = now
	if s := a.find(idOf(p)); s != nil && s.router.IsInStep(p) {
		a.Offer(now, p)
		return
	}
	for i := range b.parts {
		a.Offer(now, bt.packetOf(b, i))
	}
}

// packetOf returns the packet from which a part was copied. It is valid until the next call.
func (bt *Batcher) packetOf(b *batch, i int) *merge.Packet {
	p, part := &bt.packet, &b.parts[i]
	*p = merge.Packet{Line: b.line, Sender: b.sender, Stamp: part.HostTime(), File: b.source.file}
	p.Times = merge.Times{Skew: part.Skew, Arrival: part.Arrival, IsExact: part.IsExact}
	p.Session = b.id.Session
	p.Unit = b.id.Unit
	p.First = part.First
	p.Msgs = part.Msgs
	p.Header = part.Header
	if b.source.isFile {
		bt.origin = merge.Origin{
			Pos: b.places[i].pos, Frame: b.places[i].frame, Untimed: b.source.isUntimed,
			Arrival: part.Arrival, Line: part.Line, Flags: part.Flags, IsExact: part.IsExact,
		}
		p.Origin = &bt.origin
	}
	return p
}
