package record

import (
	"bytes"
	"iter"
	"math"

	"github.com/moldtape/moldtape/moldcast"
)

// This file encodes control packets: heartbeats, Ends of Session and unsequenced data, which use no sequence numbers. They are
// stored so that a replay can send them again, and because their times show that the feed was received while it was idle.
// Strays have the same encoding, in records of their own.
//
//	u8 kind and flags | u8 line | u64 next sequence | i64 time | only with hasDatagram: u16 size, the datagram

const (
	controlHeader = 18 // bytes of the fields up to the time

	// These bits are set in the kind of a stored control packet.
	hasDatagram  = 1 << 7
	isUnnumbered = 1 << 6 // the packet had no number, so the receiver has chosen the next sequence

	// MaxDatagram is the size of the largest datagram in a control packet.
	MaxDatagram = math.MaxUint16

	controlsPerRecord = 16 << 10 // bytes, unless a single control packet is larger
)

// AppendControl appends an encoded control packet to dst.
func AppendControl(dst []byte, m moldcast.ControlPacket) []byte {
	start := len(dst)
	dst = append(dst, byte(m.Kind), m.Line)
	dst = be.AppendUint64(be.AppendUint64(dst, uint64(m.Next)), uint64(m.Stamp))
	if m.Unnumbered {
		dst[start] |= isUnnumbered
	}
	if len(m.Datagram) == 0 {
		return dst
	}
	dst[start] |= hasDatagram
	return append(be.AppendUint16(dst, uint16(len(m.Datagram))), m.Datagram...)
}

// ParseControls yields the whole control packets in b, each with its size. The datagrams alias b.
func ParseControls(b []byte) iter.Seq2[moldcast.ControlPacket, int] {
	return func(yield func(moldcast.ControlPacket, int) bool) {
		for {
			m, size := parseControl(b)
			if size == 0 || !yield(m, size) {
				return
			}
			b = b[size:]
		}
	}
}

// KindOf returns the kind of the record that holds a control packet.
func KindOf(m moldcast.ControlPacket) Kind {
	if m.Kind == moldcast.Stray {
		return KindStrays
	}
	return KindControls
}

// AppendControlRecords divides encoded control packets into records, whose bodies alias b. Next
// of a record is the highest Next among its control packets.
func AppendControlRecords(dst []Record, b []byte) []Record {
	var start, end int
	for m, size := range ParseControls(b) {
		isFirst := end == 0
		overflows := end+size-start > controlsPerRecord
		if isFirst || overflows || KindOf(m) != dst[len(dst)-1].Kind {
			dst = append(dst, Record{Kind: KindOf(m)})
			start = end
		}
		end += size
		r := &dst[len(dst)-1]
		r.Next = max(r.Next, m.Next)
		r.Body = b[start:end]
	}
	return dst
}

// SameControl reports whether two control packets are equal in everything that is stored.
func SameControl(a, b moldcast.ControlPacket) bool {
	samePlace := a.Next == b.Next && a.Unnumbered == b.Unnumbered
	return samePlace && a.Kind == b.Kind && a.Stamp == b.Stamp && a.Line == b.Line && bytes.Equal(a.Datagram, b.Datagram)
}

// parseControl reads the control packet at the beginning of b. The size is 0 if it is not whole.
func parseControl(b []byte) (m moldcast.ControlPacket, size int) {
	if len(b) < controlHeader {
		return m, 0
	}
	m = moldcast.ControlPacket{
		Kind:  moldcast.Kind(b[0] &^ (hasDatagram | isUnnumbered)),
		Line:  b[1],
		Next:  moldcast.Seq(be.Uint64(b[2:])),
		Stamp: moldcast.Stamp(be.Uint64(b[10:])),

		Unnumbered: b[0]&isUnnumbered != 0,
	}
	if b[0]&hasDatagram == 0 {
		return m, controlHeader
	}
	const start = controlHeader + 2
	if len(b) < start {
		return m, 0
	}
	end := start + int(be.Uint16(b[controlHeader:]))
	if len(b) < end {
		return m, 0
	}
	m.Datagram = b[start:end:end]
	return m, end
}
