package moldcast

import (
	"encoding/binary"
	"fmt"
	"sort"
)

// PieceFlags says how a piece was obtained.
type PieceFlags uint8

// Repaired marks messages that came as the answer to a request. Their Time is that of another site, or an estimate, and
// the piece need not match an original packet.
const Repaired PieceFlags = 1 << 0

// Piece holds consecutive messages of one packet, usually all of them. It is the
// unit in which messages enter and leave an archive.
type Piece struct {
	First   Seq
	Msgs    Messages // at least one
	Time    Stamp    // when a replay sends the messages
	Arrival Stamp    // when they arrived; equal to Time unless they are repaired, or their own time was wrong
	Line    uint8    // which of the feed's redundant lines delivered it: 0 is A, 1 is B …; AnswerLine for retransmissions
	Flags   PieceFlags
	IsExact bool   // A network card or a switch took Time. An archive only counts such pieces, so a stored one has false.
	Header  Header // fields of the venue's packet header

	// Skew is Time minus the host's time, if a card or a switch takes the times. A stored piece has 0.
	Skew Stamp
}

// HostTime returns Time on the clock of the host.
func (p *Piece) HostTime() Stamp { return p.Time - p.Skew }

// AnswerLine is the line of answers to requests.
const AnswerLine = 0xFF

// LineName returns "A" to "Z" for the lines 0 to 25, and else the number.
func LineName(line int) string {
	if line >= 0 && line < 26 {
		return string(rune('A' + line))
	}
	return fmt.Sprint(line)
}

// Range returns the sequence numbers of the messages in p.
func (p *Piece) Range() Range { return Range{First: p.First, Next: p.First + Seq(p.Msgs.Len())} }

// Cut removes the first n messages from p and returns them, 0 <= n <= p.Msgs.Len().
func (p *Piece) Cut(n int) Piece {
	head := *p
	head.Msgs, p.Msgs = p.Msgs.Split(n)
	p.First, p.Header = p.First+Seq(n), p.Header.After(len(head.Msgs.Framed()))
	return head
}

// Clip removes the messages of p that lie outside r. They must overlap.
func (p *Piece) Clip(r Range) {
	if p.First < r.First {
		p.Cut(int(r.First - p.First))
	}
	if p.Range().Next > r.Next {
		p.Msgs, _ = p.Msgs.Split(int(r.Next - p.First))
	}
}

// Below returns the part of pieces that lies below next. The pieces must be in sequence order, and are not changed.
func Below(pieces []Piece, next Seq) []Piece {
	whole := sort.Search(len(pieces), func(i int) bool { return pieces[i].Range().Next > next })
	if whole == len(pieces) || pieces[whole].First >= next {
		return pieces[:whole]
	}
	last := pieces[whole]
	return append(pieces[:whole:whole], last.Cut(int(next-last.First))) // The capacity forces a copy.
}

// ControlPacket is a received packet that uses up no sequence numbers, such as a heartbeat or an End of Session.
//
// A stray is kept in this form too. That is a packet whose messages are neither stored nor equal to stored ones, so its numbers
// are not those of its recording. Next is then its first number, and Datagram has its framed messages.
type ControlPacket struct {
	Kind  Kind // not Data
	Stamp Stamp
	Skew  Stamp // as in Piece
	Line  uint8

	// Next is one past the last message that was sent before it. It is 0 if the
	// packet has no number, and has arrived before all numbered packets of its recording.
	Next Seq

	// Unnumbered says that the packet has no number, so the receiver has chosen Next.
	// Such a packet does not show that nothing is missing.
	Unnumbered bool

	// Datagram is the venue's packet, unless the other fields describe it.
	Datagram []byte
}

// Piece returns the messages of a stray. They alias m.Datagram.
func (m ControlPacket) Piece() Piece {
	count := 0
	for rest := m.Datagram; len(rest) >= LengthSize; count++ {
		rest = rest[min(LengthSize+int(binary.BigEndian.Uint16(rest)), len(rest)):]
	}
	msgs, _ := ParseMessages(m.Datagram, count) // A malformed one has no messages.
	return Piece{First: m.Next, Msgs: msgs, Time: m.Stamp, Arrival: m.Stamp, Line: m.Line}
}
