package moldcast

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// Sizes and counts of MoldUDP64 1.00. All integers are big-endian.
const (
	HeaderSize  = 20         // session[10], first sequence u64, count u16
	RequestSize = 20         // session[10], first sequence u64, requested count u16
	EndCount    = 0xFFFF     // the count that marks End of Session; never a message count
	MaxCount    = 0xFFFF - 1 // limit of messages in one packet or request
	LengthSize  = 2          // the u16 before each message; its value excludes these 2 bytes

	// MaxMessage is the longest message that fits one IPv4 UDP datagram:
	// 65507 - HeaderSize - LengthSize.
	MaxMessage = 65485

	// MaxDatagram is the longest UDP payload over IPv4.
	MaxDatagram = 65507
)

// PayloadSize returns the largest UDP payload that fits the MTU. It subtracts an
// IPv4 header of 20 bytes and a UDP header of 8.
func PayloadSize(mtu int) int { return mtu - 28 }

// Errors of Parse and ParseRequest. They are never wrapped, to avoid allocation.
var (
	ErrShort       = errors.New("shorter than a 20-byte header")
	ErrTruncated   = errors.New("packet ends before its last message")
	ErrTrailing    = errors.New("bytes after the last message block")
	ErrSeqZero     = errors.New("sequence 0")
	ErrSeqOverflow = errors.New("sequence number plus count exceeds 2^64-1")
	ErrRequestSize = errors.New("request is not 20 bytes")
	ErrCountZero   = errors.New("request for 0 messages")
)

// Kind is the type of a downstream packet, which is the specification's name for a packet from the sender to its receivers.
type Kind uint8

// The kinds of a downstream packet.
const (
	Data Kind = iota
	Heartbeat
	End         // End of Session
	Unsequenced // Its messages use no sequence numbers. MoldUDP64 has no such packet.
	Stray       // No sender uses this kind. A receiver gives it to a data packet that fits no take; see ControlPacket.
)

func (k Kind) String() string {
	switch k {
	case Data:
		return "data"
	case Heartbeat:
		return "heartbeat"
	case End:
		return "end"
	case Unsequenced:
		return "unsequenced"
	case Stray:
		return "stray"
	}
	return "kind(" + fmt.Sprint(uint8(k)) + ")"
}

// Packet is a parsed downstream packet.
type Packet struct {
	Session Session
	First   Seq  // of the first message; in a Heartbeat or End, of the next message
	Kind    Kind // Data has at least one message, the others none
	Msgs    Messages
}

// Range returns the sequences of the messages. It is empty unless the kind is Data.
func (p *Packet) Range() Range { return Range{First: p.First, Next: p.First + Seq(p.Msgs.Len())} }

// Parse reads a downstream packet and checks all of its framing. The result aliases
// b. Errors: ErrShort, ErrTruncated, ErrTrailing, ErrSeqZero, ErrSeqOverflow.
func Parse(b []byte) (Packet, error) {
	var p Packet
	if err := ParseInto(&p, b); err != nil {
		return Packet{}, err
	}
	return p, nil
}

// ParseInto is Parse without a copy of the result. After an error, p is not valid.
func ParseInto(p *Packet, b []byte) error {
	if len(b) < HeaderSize {
		return ErrShort
	}
	*p = Packet{}
	copy(p.Session[:], b)
	p.First = Seq(binary.BigEndian.Uint64(b[10:]))
	n := int(binary.BigEndian.Uint16(b[18:]))
	body := b[HeaderSize:]
	if p.First == 0 {
		return ErrSeqZero
	}
	if n == EndCount || n == 0 {
		if len(body) != 0 {
			return ErrTrailing
		}
		p.Kind = Heartbeat
		if n == EndCount {
			p.Kind = End
		}
		return nil
	}
	if uint64(p.First) > math.MaxUint64-uint64(n) {
		return ErrSeqOverflow
	}
	m, err := ParseMessages(body, n)
	if err != nil {
		return err
	}
	p.Msgs = m
	return nil
}

// Messages is a validated sequence of message blocks, each {length u16, data}.
// It points into the buffer that it was parsed from, so that buffer must not change.
type Messages struct {
	b []byte // the framed messages, that is, with their length fields
	n int    // their count
}

// ParseMessages checks that b is exactly n message blocks. Errors:
// ErrTruncated, ErrTrailing.
func ParseMessages(b []byte, n int) (Messages, error) {
	at := 0
	for range n {
		if len(b)-at < LengthSize {
			return Messages{}, ErrTruncated
		}
		at += LengthSize + (int(b[at])<<8 | int(b[at+1]))
		if at > len(b) {
			return Messages{}, ErrTruncated
		}
	}
	if at != len(b) {
		return Messages{}, ErrTrailing
	}
	return Messages{b: b, n: n}, nil
}

// MessagesOf is ParseMessages without the check. A wrong b makes iteration panic.
func MessagesOf(b []byte, n int) Messages { return Messages{b: b, n: n} }

// Len returns the number of messages.
func (m Messages) Len() int { return m.n }

// Clone returns a copy that does not alias m.
func (m Messages) Clone() Messages { return Messages{bytes.Clone(m.b), m.n} }

// PayloadBytes returns the size of the messages without their length fields.
func (m Messages) PayloadBytes() uint64 { return uint64(len(m.Framed()) - m.Len()*LengthSize) }

// Framed returns the messages with their length fields, as on the wire.
func (m Messages) Framed() []byte { return m.b }

// Next removes and returns the first message. Len must not be 0.
func (m *Messages) Next() []byte {
	n := LengthSize + (int(m.b[0])<<8 | int(m.b[1]))
	d := m.b[LengthSize:n:n]
	m.b = m.b[n:]
	m.n--
	return d
}

// Split cuts m after its first k messages, 0 <= k <= Len.
func (m Messages) Split(k int) (head, tail Messages) {
	if k == m.n {
		return m, Messages{b: m.b[len(m.b):]}
	}
	at := 0
	for range k {
		at += LengthSize + (int(m.b[at])<<8 | int(m.b[at+1]))
	}
	return Messages{b: m.b[:at:at], n: k}, Messages{b: m.b[at:], n: m.n - k}
}

// Fit returns how many leading messages, at most count, fit in size framed bytes.
func (m Messages) Fit(count, size int) int {
	at, k := 0, 0
	for k < m.n && k < count {
		at += LengthSize + (int(m.b[at])<<8 | int(m.b[at+1]))
		if at > size {
			break
		}
		k++
	}
	return k
}

// AppendHeader appends a downstream header. The count 0 makes a heartbeat, and
// EndCount makes an End of Session.
func AppendHeader(dst []byte, s Session, first Seq, count uint16) []byte {
	dst = append(dst, s[:]...)
	dst = binary.BigEndian.AppendUint64(dst, uint64(first))
	return binary.BigEndian.AppendUint16(dst, count)
}

// AppendMessage appends data after its length, which must be at most 65535. Only a
// message of up to MaxMessage bytes fits a datagram.
func AppendMessage(dst, data []byte) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(data)))
	return append(dst, data...)
}

// Request is a request for the messages [First, First+Count) of a session.
type Request struct {
	Session Session
	First   Seq
	Count   uint16 // 1..65535
}

// Range returns the requested messages.
func (r Request) Range() Range {
	next := r.First + Seq(r.Count)
	if next < r.First {
		next = math.MaxUint64 // The sum has wrapped around.
	}
	return Range{First: r.First, Next: next}
}

// ParseRequest reads a request. Errors: ErrRequestSize, ErrSeqZero, ErrCountZero.
func ParseRequest(b []byte) (Request, error) {
	if len(b) != RequestSize {
		return Request{}, ErrRequestSize
	}
	var r Request
	copy(r.Session[:], b)
	r.First = Seq(binary.BigEndian.Uint64(b[10:]))
	r.Count = binary.BigEndian.Uint16(b[18:])
	switch {
	case r.First == 0:
		return Request{}, ErrSeqZero
	case r.Count == 0:
		return Request{}, ErrCountZero
	}
	return r, nil
}

// AppendRequest encodes r. It limits the count to MaxCount, because some servers
// read 65535 as End of Session.
func AppendRequest(dst []byte, r Request) []byte {
	return AppendHeader(dst, r.Session, r.First, min(r.Count, MaxCount))
}
