package record

import (
	"bytes"
	"iter"
	"math"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	markHeader = 18

	// These bits are set in the kind of a stored mark.
	hasDatagram  = 1 << 7
	isUnnumbered = 1 << 6

	// MaxDatagram is the size of the largest datagram in a mark.
	MaxDatagram = math.MaxUint16

	marksPerRecord = 16 << 10 // bytes, unless a single mark is larger
)

// AppendMark appends an encoded mark to dst.
func AppendMark(dst []byte, m moldcast.Mark) []byte {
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

// ParseMarks yields the whole marks in b, each with its size. The datagrams alias b.
func ParseMarks(b []byte) iter.Seq2[moldcast.Mark, int] {
	return func(yield func(moldcast.Mark, int) bool) {
		for {
			m, size := parseMark(b)
			if size == 0 || !yield(m, size) {
				return
			}
			b = b[size:]
		}
	}
}

// AppendMarkRecords divides encoded marks into records, whose bodies alias b. Next
// of a record is the highest Next among its marks.
func AppendMarkRecords(dst []Record, b []byte) []Record {
	var start, end int
	for m, size := range ParseMarks(b) {
		if end == 0 || end+size-start > marksPerRecord {
			dst = append(dst, Record{Kind: KindMarks})
			start = end
		}
		end += size
		r := &dst[len(dst)-1]
		r.Next = max(r.Next, m.Next)
		r.Body = b[start:end]
	}
	return dst
}

// SameMark reports whether two marks are equal in everything that is stored.
func SameMark(a, b moldcast.Mark) bool {
	samePlace := a.Next == b.Next && a.Unnumbered == b.Unnumbered
	return samePlace && a.Kind == b.Kind && a.Stamp == b.Stamp && a.Line == b.Line && bytes.Equal(a.Datagram, b.Datagram)
}

// parseMark reads the mark at the beginning of b. The size is 0 if it is not whole.
func parseMark(b []byte) (m moldcast.Mark, size int) {
	if len(b) < markHeader {
		return m, 0
	}
	m = moldcast.Mark{
		Kind:  moldcast.Kind(b[0] &^ (hasDatagram | isUnnumbered)),
		Line:  b[1],
		Next:  moldcast.Seq(be.Uint64(b[2:])),
		Stamp: moldcast.Stamp(be.Uint64(b[10:])),

		Unnumbered: b[0]&isUnnumbered != 0,
	}
	if b[0]&hasDatagram == 0 {
		return m, markHeader
	}
	const start = markHeader + 2
	if len(b) < start {
		return m, 0
	}
	end := start + int(be.Uint16(b[markHeader:]))
	if len(b) < end {
		return m, 0
	}
	m.Datagram = b[start:end:end]
	return m, end
}
