package moldcast

import "encoding/binary"

// This file encodes a Piece, which is consecutive messages of one packet. A Ring and the journal of an archive use the same
// form, so the memory of a ring can be written to the journal as it is. All integers are big-endian:
//
//	u32  size of the framed messages; its two highest bits announce the optional fields
//	u16  count of messages
//	u8   line
//	u8   flags
//	u64  time, at which a replay sends the messages
//	u64  arrival time, if it differs from the time, as it does for repaired messages
//	     Header (fields of the venue's packet header), if it is not zero
//	     the framed messages, each after its u16 length
const (
	pieceHeader = 16 // the fields up to and including the time
	arrivalSize = 8
	hasArrival  = 1 << 31 // set in the size if the arrival time differs from the time
	hasHeader   = 1 << 30 // set in the size if the Header is not zero

	// EncodedHeaderSize is the number of bytes that Header.Append writes.
	EncodedHeaderSize = 20
)

var be = binary.BigEndian

// Append appends the fields of h in their order, big-endian.
func (h Header) Append(dst []byte) []byte {
	dst = be.AppendUint64(be.AppendUint64(dst, uint64(h.Sent)), h.Offset)
	return be.AppendUint32(dst, h.Flags)
}

// ParseHeader reads what Header.Append wrote. b must have EncodedHeaderSize bytes.
func ParseHeader(b []byte) Header {
	return Header{Sent: Stamp(be.Uint64(b)), Offset: be.Uint64(b[8:]), Flags: be.Uint32(b[16:])}
}

// AppendPiece appends p without its sequence. The piece must have 1 to 65535 messages.
func AppendPiece(dst []byte, p *Piece) []byte {
	size := uint32(len(p.Msgs.Framed()))
	if p.Arrival != p.Time {
		size |= hasArrival
	}
	if p.Header != (Header{}) {
		size |= hasHeader
	}
	dst = be.AppendUint32(dst, size)
	dst = be.AppendUint16(dst, uint16(p.Msgs.Len()))
	dst = append(dst, p.Line, byte(p.Flags))
	dst = be.AppendUint64(dst, uint64(p.Time))
	if p.Arrival != p.Time {
		dst = be.AppendUint64(dst, uint64(p.Arrival))
	}
	if size&hasHeader != 0 {
		dst = p.Header.Append(dst)
	}
	return append(dst, p.Msgs.Framed()...)
}

// ParsePiece sets p to the piece at the beginning of b, and returns its size. It
// returns 0 if b has no whole piece. It does not check the lengths of the messages. first is the sequence of the first
// message, which the encoding lacks.
func ParsePiece(p *Piece, b []byte, first Seq) int {
	if len(b) < pieceHeader {
		return 0
	}
	size, count := be.Uint32(b), be.Uint16(b[4:])
	start := pieceHeader
	if size&hasArrival != 0 {
		start += arrivalSize
	}
	afterTimes := start
	if size&hasHeader != 0 {
		start += EncodedHeaderSize
	}
	end := start + int(size&^(hasArrival|hasHeader))
	if end > len(b) || count == 0 {
		return 0
	}
	p.First = first
	p.Line = b[6]
	p.Flags = PieceFlags(b[7])
	p.Time = Stamp(be.Uint64(b[8:]))
	p.Arrival = Stamp(be.Uint64(b[afterTimes-arrivalSize:])) // Without an arrival time, this reads the time again.
	p.Header = Header{}
	if size&hasHeader != 0 {
		p.Header = ParseHeader(b[afterTimes:])
	}
	p.Msgs = MessagesOf(b[start:end:end], int(count))
	return end
}
