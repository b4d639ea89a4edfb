package store

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
	"iter"
	"math/rand/v2"
	"sync"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/block"
)

// A record is the unit that has a checksum, in journals, segments and
// snapshots. The package comment describes its layout.
type record struct {
	kind recordKind
	run  uint16 // index in the table of the journal
	raw  uint32 // bytes of its messages, with their length fields
	timedRange
	body []byte
}

type recordKind uint8

const (
	kindPackets recordKind = iota + 1 // consecutive messages, uncompressed
	kindBlock                         // messages compressed by package block
	kindMarks                         // packets that use no sequence numbers
	kindNotes                         // notes as JSON
	kindBytes                         // a piece of a snapshot
)

const (
	recordHeader = 51
	maxRecord    = 1 << 20 // with the header
)

var (
	be         = binary.BigEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// magic begins each record of a file. It is random, so that a sender cannot put
// a forged record into a message for a scan to find after damage.
type magic uint32

func newMagic() magic { return magic(rand.Uint32() | 1<<31) }

func (r record) size() int64 { return recordHeader + int64(len(r.body)) }

func (r record) appendTo(dst []byte, m magic) []byte {
	start := len(dst)
	dst = be.AppendUint32(dst, uint32(m))
	dst = be.AppendUint32(dst, 0)
	dst = be.AppendUint32(dst, uint32(len(r.body)))
	dst = append(dst, byte(r.kind))
	dst = be.AppendUint16(dst, r.run)
	dst = be.AppendUint32(dst, r.raw)
	dst = be.AppendUint64(dst, uint64(r.First))
	dst = be.AppendUint64(dst, uint64(r.Next))
	dst = be.AppendUint64(dst, uint64(r.From))
	dst = be.AppendUint64(dst, uint64(r.To))
	dst = append(dst, r.body...)
	be.PutUint32(dst[start+4:], checksum(dst[start+8:]))
	return dst
}

// parseRecord reads the record at the beginning of b. Its body aliases b.
func parseRecord(b []byte, m magic) (r record, ok bool) {
	if len(b) < recordHeader || magic(be.Uint32(b)) != m {
		return r, false
	}
	size := recordHeader + int64(be.Uint32(b[8:]))
	if size > int64(min(len(b), maxRecord)) || checksum(b[8:size]) != be.Uint32(b[4:]) {
		return r, false
	}
	r = record{kind: recordKind(b[12]), run: be.Uint16(b[13:]), raw: be.Uint32(b[15:]), body: b[recordHeader:size]}
	r.First, r.Next = moldcast.Seq(be.Uint64(b[19:])), moldcast.Seq(be.Uint64(b[27:]))
	r.From, r.To = moldcast.Stamp(be.Uint64(b[35:])), moldcast.Stamp(be.Uint64(b[43:]))
	return r, true
}

// records yields the intact records in b with their offsets, and skips all
// other bytes.
func records(b []byte, m magic) iter.Seq2[int64, record] {
	return func(yield func(int64, record) bool) {
		for at := int64(0); at < int64(len(b)); {
			if r, ok := parseRecord(b[at:], m); ok {
				if !yield(at, r) {
					return
				}
				at += r.size()
				continue
			}
			skip := bytes.IndexByte(b[at+1:], byte(m>>24))
			if skip < 0 {
				return
			}
			at += 1 + int64(skip)
		}
	}
}

// scanRecords calls visit for each intact record in a part of a file, until
// visit returns false. The body of a record is valid only during the call.
func scanRecords(f io.ReaderAt, m magic, part span, visit func(at int64, r record) bool) error {
	window := make([]byte, max(0, min(part.end-part.at, 2*maxRecord)))
	for base := part.at; base < part.end; {
		n, err := f.ReadAt(window[:min(int64(len(window)), part.end-base)], base)
		if err != nil && err != io.EOF {
			return err
		}
		// A record that the window cuts off begins in the second half.
		advance := int64(maxRecord)
		for at, r := range records(window[:n], m) {
			if !visit(base+at, r) {
				return nil
			}
			advance = max(advance, at+r.size())
		}
		if err == io.EOF || base+int64(n) == part.end {
			break
		}
		base += advance
	}
	return nil
}

// endOf is p.Range().Next without a copy of p, for loops over every packet.
func endOf(p *moldcast.Piece) moldcast.Seq { return p.First + moldcast.Seq(p.Msgs.Len()) }

// packets yields the packets of a record of kindPackets that was built in this
// process, beginning with the one that contains from.
func (r record) packets(from moldcast.Seq) iter.Seq[moldcast.Piece] {
	return func(yield func(moldcast.Piece) bool) {
		p := moldcast.Piece{First: r.First}
		for b := r.body; ; {
			size := moldcast.ParsePiece(&p, b, endOf(&p))
			if size == 0 || endOf(&p) > from && !yield(p) {
				return
			}
			b = b[size:]
		}
	}
}

var decoders = sync.Pool{New: func() any { return new(block.Decoder) }}

// decodeBlock returns the messages of a record of kindBlock. If they cannot be
// decoded it returns none, so the caller treats them as damaged.
func (r record) decodeBlock(buf *block.Buffer) []moldcast.Piece {
	d := decoders.Get().(*block.Decoder)
	defer decoders.Put(d)
	pieces, _ := d.Decode(buf, r.body, block.MaxSize)
	return pieces
}

// appendPieces appends the messages of a record of kindPackets that lie within a
// range. It stops at a malformed packet, so the caller treats the rest as damaged.
func (r record) appendPieces(dst []moldcast.Piece, within moldcast.Range) []moldcast.Piece {
	for b, next := r.body, r.First; len(b) > 0 && next < within.Next; {
		last := len(dst)
		dst = append(dst, moldcast.Piece{})
		p := &dst[last]
		size := moldcast.ParsePiece(p, b, next)
		if _, err := moldcast.ParseMessages(p.Msgs.Framed(), p.Msgs.Len()); size == 0 || err != nil {
			return dst[:last]
		}
		switch b, next = b[size:], endOf(p); {
		case next <= within.First:
			dst = dst[:last]
		case p.First < within.First || next > within.Next:
			*p = clip(*p, within)
		}
	}
	return dst
}

// clip returns the part of p that lies in r. They must overlap.
func clip(p moldcast.Piece, r moldcast.Range) moldcast.Piece {
	if p.First < r.First {
		p.Cut(int(r.First - p.First))
	}
	if p.Range().Next > r.Next {
		p.Msgs, _ = p.Msgs.Split(int(r.Next - p.First))
	}
	return p
}
