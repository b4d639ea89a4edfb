// Package block compresses the packets of a sealed segment.
//
// A block is one format byte (1: rows) and one zstd frame. The frame contains
// the number of packets, a description of each packet, and then all messages
// with their 16-bit lengths as on the wire. A description is:
//
//	uvarint  first sequence, minus the end of the previous packet
//	uvarint  number of messages
//	varint   time in ns, minus the time of the previous packet
//	varint   arrival time, minus time
//	byte     line
//	byte     flags
//
// A block has no checksum. The record that contains it has one.
package block

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/klauspost/compress/zstd"
	"github.com/moldtape/moldtape/moldcast"
)

const (
	// MaxSize is the largest uncompressed block that Decode accepts, in bytes.
	MaxSize = 4 << 20

	formatRows     = 1
	smallestPacket = 6 + moldcast.LengthSize // a description and one empty message
)

// ErrInvalid is wrapped by every error of Decode.
var ErrInvalid = errors.New("invalid block")

// The constructors of zstd fail only for invalid options.
var decompressor, _ = zstd.NewReader(nil, zstd.WithDecoderMaxMemory(MaxSize))

func newCompressor() *zstd.Encoder {
	e, _ := zstd.NewWriter(nil, zstd.WithEncoderCRC(false), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(512<<10))
	return e
}

// Builder collects the packets of one block. The zero value is empty.
type Builder struct {
	packets      int
	next         moldcast.Seq
	time         moldcast.Stamp
	descriptions []byte
	messages     []byte
	scratch      []byte
	compressor   *zstd.Encoder
}

// Add copies a packet into the block. Packets must be added in sequence order.
// There may be gaps between them.
func (b *Builder) Add(p moldcast.Piece) {
	d := binary.AppendUvarint(b.descriptions, uint64(p.First-b.next))
	d = binary.AppendUvarint(d, uint64(p.Msgs.Len()))
	d = binary.AppendVarint(d, int64(p.Time-b.time))
	d = binary.AppendVarint(d, int64(p.Heard-p.Time))
	b.descriptions = append(d, p.Line, byte(p.Flags))
	b.messages = append(b.messages, p.Msgs.Framed()...)
	b.packets++
	b.next, b.time = p.Range().Next, p.Time
}

// Size is the uncompressed size in bytes. The caller keeps it below MaxSize.
func (b *Builder) Size() int { return len(b.descriptions) + len(b.messages) }

// Finish appends the compressed block to dst and empties the Builder.
func (b *Builder) Finish(dst []byte) []byte {
	raw := binary.AppendUvarint(b.scratch[:0], uint64(b.packets))
	raw = append(append(raw, b.descriptions...), b.messages...)
	*b = Builder{descriptions: b.descriptions[:0], messages: b.messages[:0], scratch: raw, compressor: b.compressor}
	if b.compressor == nil {
		b.compressor = newCompressor()
	}
	return b.compressor.EncodeAll(raw, append(dst, formatRows))
}

// Decode returns the packets of a block in sequence order. They do not alias
// data. Errors wrap ErrInvalid.
func Decode(data []byte) ([]moldcast.Piece, error) {
	if len(data) == 0 || data[0] != formatRows {
		return nil, fmt.Errorf("%w: unknown format", ErrInvalid)
	}
	raw, err := decompressor.DecodeAll(data[1:], nil)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	in := input{rest: raw}
	packets := in.uvarint()
	if packets > uint64(len(raw)/smallestPacket) {
		return nil, fmt.Errorf("%w: %d packets in %d bytes", ErrInvalid, packets, len(raw))
	}
	pieces := make([]moldcast.Piece, packets)
	var next moldcast.Seq
	var time moldcast.Stamp
	for i := range pieces {
		p := &pieces[i]
		p.First = next + moldcast.Seq(in.uvarint())
		count := in.uvarint()
		if p.First < max(next, 1) || count > MaxSize || p.First+moldcast.Seq(count) <= p.First {
			return nil, fmt.Errorf("%w: packet %d has no valid sequence range", ErrInvalid, i)
		}
		p.Msgs = moldcast.MessagesOf(nil, int(count)) // The bytes follow the descriptions.
		p.Time = time + moldcast.Stamp(in.varint())
		p.Heard = p.Time + moldcast.Stamp(in.varint())
		p.Line, p.Flags = in.byte(), moldcast.PieceFlags(in.byte())
		next, time = p.Range().Next, p.Time
	}
	for i := 0; i < len(pieces) && !in.short; i++ {
		pieces[i].Msgs = in.messages(pieces[i].Msgs.Len())
	}
	if in.short || len(in.rest) > 0 {
		return nil, fmt.Errorf("%w: the packets do not fill it exactly", ErrInvalid)
	}
	return pieces, nil
}

// input reads fields from a buffer. It sets short if a field is incomplete.
type input struct {
	rest  []byte
	short bool
}

func (in *input) take(n int) []byte {
	if n <= 0 || n > len(in.rest) {
		in.short = true
		return nil
	}
	taken := in.rest[:n:n]
	in.rest = in.rest[n:]
	return taken
}

func (in *input) uvarint() uint64 {
	v, n := binary.Uvarint(in.rest)
	in.take(n)
	return v
}

func (in *input) varint() int64 {
	v, n := binary.Varint(in.rest)
	in.take(n)
	return v
}

func (in *input) byte() byte {
	if b := in.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (in *input) messages(count int) moldcast.Messages {
	size := 0
	for range count {
		if size+moldcast.LengthSize > len(in.rest) {
			in.short = true
			break
		}
		size += moldcast.LengthSize + int(binary.BigEndian.Uint16(in.rest[size:]))
	}
	return moldcast.MessagesOf(in.take(size), count)
}
