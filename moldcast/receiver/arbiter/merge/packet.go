package merge

import (
	"bytes"
	"cmp"
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// packetCost estimates the bytes of memory that a waiting packet needs beside its messages and its datagram, so
// that a count of bytes also bounds many tiny packets.
const packetCost = 304

// Packet is a parsed datagram on its way through the arbiter, with the line, address and time of its arrival. Its bytes
// belong to the caller, who reuses them. Whoever keeps a packet must Clone it.
//
// The arbiter decides by Stamp, but the stored piece gets two other times. Its Time says when a replay sends the messages, and
// its Arrival when they really arrived. The two differ only if the messages were repaired, or their own time was wrong. In a
// capture both derive from Stamp and Times, and in an import from Origin.
type Packet struct {
	feed.Packet
	Line   int // which of the redundant copies of the feed has delivered it: 0 is line A, up to 254
	Sender netip.AddrPort
	Stamp  moldcast.Stamp // the arrival time on the host, by which the arbiter judges
	Times  Times          // zero unless a network card or a switch timestamps the packets
	Origin *Origin        // nil unless it is from a file

	Batch Batch // zero unless several packets were joined; Stamp and Times are then those of the last one

	QueuedAt moldcast.Instant // when it began to wait for the decision about its recording, or 0

	File   int32 // the caller's number for the file that it is from
	Proved bool  // While it waited for a decision, it was found to repeat a stored message.
}

// A Batch describes the consecutive packets of one sender that were joined into one Packet. Only a Take for which IsInStep
// is true may get such a Packet, and nobody keeps it.
type Batch struct {
	Parts   []moldcast.Piece // one for each packet
	Largest int              // the most messages in one of them
}

// numberParts gives the parts the numbers of p, which differ from those on the wire after a roll-over.
func (p *Packet) numberParts() {
	parts := p.Batch.Parts
	if parts == nil || parts[0].First == p.First {
		return
	}
	shift := p.First - parts[0].First
	for i := range parts {
		parts[i].First += shift
	}
}

// Size returns the most messages that one datagram of p has had.
func (p *Packet) Size() int {
	if p.Batch.Parts != nil {
		return p.Batch.Largest
	}
	return p.Msgs.Len()
}

// Times hold what a card's or switch's clock adds to Packet.Stamp. They are only stored. No decision of the arbiter
// depends on them, so a wrong clock on a line cannot look like a restart of the sender.
type Times struct {
	Skew    moldcast.Stamp // that clock's time minus the host's
	Arrival moldcast.Stamp // becomes the Arrival of the stored piece; 0 means Packet.Stamp
	IsExact bool           // The time was taken by the card or switch.
}

// Origin is what a file says about a packet. In an import, every packet has one.
type Origin struct {
	Pos, Frame int64 // its place in the file, for TakeWriter.Refuse to report
	Untimed    bool  // the file has no times, so Packet.Stamp does not show an order

	// These are stored with the messages.
	Time    moldcast.Stamp // replaces Packet.Stamp, unless it is 0
	Arrival moldcast.Stamp
	Line    uint8
	Flags   moldcast.PieceFlags
	IsExact bool
}

// Clone returns a copy that shares no bytes with p.
func (p *Packet) Clone() Packet {
	c := *p
	c.Msgs, c.Datagram = p.Msgs.Clone(), bytes.Clone(p.Datagram)
	if p.Origin != nil {
		c.Origin = new(*p.Origin)
	}
	return c
}

// ReceivedAt returns when the arbiter has received p: now, unless p has waited in a queue.
func (p *Packet) ReceivedAt(now moldcast.Instant) moldcast.Instant {
	return moldcast.MinNonZero(p.QueuedAt, now)
}

// Cost returns the bytes of memory that a copy of p needs.
func (p *Packet) Cost() int { return packetCost + len(p.Msgs.Framed()) + len(p.Datagram) }

// Timed reports whether p is from a file with times.
func (p *Packet) Timed() bool { return p.Origin != nil && !p.Origin.Untimed }

// Piece returns the messages of p as they are stored.
// The compiler inlines this method and ForContinuity, so their results are neither allocated nor copied.
func (p *Packet) Piece() *moldcast.Piece {
	piece := new(moldcast.Piece)
	p.CopyTo(piece)
	return piece
}

// CopyTo is Piece for a piece that exists and is zero.
func (p *Packet) CopyTo(piece *moldcast.Piece) {
	piece.First = p.First
	piece.Msgs = p.Msgs
	piece.Header = p.Header
	if o := p.Origin; o != nil {
		piece.Time = cmp.Or(o.Time, p.Stamp)
		piece.Arrival = o.Arrival
		piece.Line = o.Line
		piece.Flags = o.Flags
		piece.IsExact = o.IsExact
		return
	}
	piece.Time = p.storedTime()
	piece.Arrival = cmp.Or(p.Times.Arrival, p.Stamp)
	piece.Skew = p.Times.Skew
	piece.IsExact = p.Times.IsExact
	piece.Line = uint8(p.Line)
}

func (p *Packet) storedTime() moldcast.Stamp { return p.Stamp + p.Times.Skew }

// control returns a control packet with the time and the line of p.
func (p *Packet) control(kind moldcast.Kind, next moldcast.Seq, datagram []byte) moldcast.ControlPacket {
	return moldcast.ControlPacket{Kind: kind, Next: next, Stamp: p.storedTime(), Skew: p.Times.Skew, Line: uint8(p.Line), Datagram: datagram}
}

// ForContinuity returns the fields of p that package continuity needs.
func (p *Packet) ForContinuity() *continuity.Packet {
	return &continuity.Packet{Range: p.Range(), Msgs: p.Msgs, Stamp: p.Stamp, IsUntimed: p.Origin != nil && p.Origin.Untimed}
}

// AsRepair returns the messages of p as repaired ones, without a time.
func (p *Packet) AsRepair() moldcast.Piece {
	return moldcast.Piece{First: p.First, Msgs: p.Msgs, Arrival: p.Stamp, Line: moldcast.AnswerLine, Flags: moldcast.Repaired, Header: p.Header}
}
