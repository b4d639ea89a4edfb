// Package record encodes, checks and indexes records. A record is the unit that has a checksum, in journals, segments and
// snapshots. One that fails its check is never used.
//
// Each record can be found and understood alone: it begins with the Magic of its file, and its header has the range and the
// times of its messages. So damage costs only the records that it touches, and a scan continues with the next intact one.
// cmd/manual/15-format.md gives the bytes.
package record

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"io"
	"iter"
	"math/rand/v2"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// A Record is a decoded record.
type Record struct {
	Kind Kind
	Run  uint16 // in a journal, the index of its recording in the file's header
	Raw  uint32 // bytes of its messages, with their length fields
	ledger.TimedRange
	Body []byte

	// Inexact counts its packets whose time is not from a network card or a switch, without the repaired ones. It is not
	// encoded.
	Inexact uint32
}

// Kind says what the body of a record holds.
type Kind uint8

// The kinds of records.
const (
	KindPackets        Kind = iota + 1 // consecutive messages, uncompressed
	KindBlock                          // messages compressed by package block
	KindControls                       // packets that use no sequence numbers
	KindNotes                          // ledger.Notes as JSON
	KindBytes                          // a piece of a snapshot
	KindPackedControls                 // the body of KindControls as a zstd frame; only in segments
	KindStrays                         // as KindControls, but only strays; a reader that does not know them must not take them for heartbeats
)

// IsKnown is false for a kind that a later version has added.
func (k Kind) IsKnown() bool { return KindPackets <= k && k <= KindStrays }

// Sizes of a record in bytes.
const (
	HeaderSize = 51
	MaxSize    = 1 << 20 // with the header
)

var (
	be         = binary.BigEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// Checksum returns the CRC-32C of b.
func Checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// Magic begins each record of a file. It is random, so that a sender cannot put
// a forged record into a message for a scan to find after damage.
type Magic uint32

// NewMagic returns a random magic, which is never 0.
func NewMagic() Magic { return Magic(rand.Uint32() | 1<<31) }

// Size returns the length of the encoded record.
func (r Record) Size() int64 { return HeaderSize + int64(len(r.Body)) }

// AppendTo appends the encoded record to dst.
func (r Record) AppendTo(dst []byte, m Magic) []byte {
	start := len(dst)
	dst = be.AppendUint32(dst, uint32(m))
	dst = be.AppendUint32(dst, 0) // the checksum, which is set last
	dst = be.AppendUint32(dst, uint32(len(r.Body)))
	dst = append(dst, byte(r.Kind))
	dst = be.AppendUint16(dst, r.Run)
	dst = be.AppendUint32(dst, r.Raw)
	dst = be.AppendUint64(dst, uint64(r.First))
	dst = be.AppendUint64(dst, uint64(r.Next))
	dst = be.AppendUint64(dst, uint64(r.From))
	dst = be.AppendUint64(dst, uint64(r.To))
	dst = append(dst, r.Body...)
	be.PutUint32(dst[start+4:], Checksum(dst[start+8:]))
	return dst
}

// Parse reads the record at the beginning of b, if it has the magic and its
// checksum is right. Its body aliases b.
func Parse(b []byte, m Magic) (r Record, ok bool) {
	if len(b) < HeaderSize || Magic(be.Uint32(b)) != m {
		return r, false
	}
	size := HeaderSize + int64(be.Uint32(b[8:]))
	if size > int64(min(len(b), MaxSize)) || Checksum(b[8:size]) != be.Uint32(b[4:]) {
		return r, false
	}
	return Record{
		Kind:  Kind(b[12]),
		Run:   be.Uint16(b[13:]),
		Raw:   be.Uint32(b[15:]),
		First: moldcast.Seq(be.Uint64(b[19:])),
		Next:  moldcast.Seq(be.Uint64(b[27:])),
		From:  moldcast.Stamp(be.Uint64(b[35:])),
		To:    moldcast.Stamp(be.Uint64(b[43:])),
		Body:  b[HeaderSize:size],
	}, true
}

// All yields the intact records in b with their offsets, and skips all
// other bytes.
func All(b []byte, m Magic) iter.Seq2[int64, Record] {
	return func(yield func(int64, Record) bool) {
		for at := int64(0); at < int64(len(b)); {
			if r, ok := Parse(b[at:], m); ok {
				if !yield(at, r) {
					return
				}
				at += r.Size()
				continue
			}
			// Search for the first byte of the magic, where the next record may begin.
			skip := bytes.IndexByte(b[at+1:], byte(m>>24))
			if skip < 0 {
				return
			}
			at += 1 + int64(skip)
		}
	}
}

// Scan calls visit for each intact record in a part of a file, until
// visit returns false. The body of a record is valid only during the call.
func Scan(f io.ReaderAt, m Magic, part Span, visit func(at int64, r Record) bool) error {
	window := make([]byte, max(0, min(part.End-part.At, 2*MaxSize)))
	for base := part.At; base < part.End; {
		n, err := f.ReadAt(window[:min(int64(len(window)), part.End-base)], base)
		if err != nil && err != io.EOF {
			return err
		}
		// The window holds two records of the largest size. So one that it cuts off begins in the second half, which is read
		// again.
		advance := int64(MaxSize)
		for at, r := range All(window[:n], m) {
			if !visit(base+at, r) {
				return nil
			}
			advance = max(advance, at+r.Size())
		}
		if err == io.EOF || base+int64(n) == part.End {
			break
		}
		base += advance
	}
	return nil
}

// OfNotes encodes notes as a record. They may name at most one hole (a range of missing messages), which becomes the range in
// the header of the record.
func OfNotes(n ledger.Notes) Record {
	r := Record{Kind: KindNotes}
	r.Body, _ = json.Marshal(n) // The writer accepts only values that can be encoded.
	if len(n.Holes) > 0 {
		r.First, r.Next = n.Holes[0].First, n.Holes[0].Next
	}
	return r
}
