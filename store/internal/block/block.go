package block

import (
	"encoding/binary"
	"errors"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	// MaxSize is the largest [Builder.Size] of a block, in bytes.
	MaxSize = 1 << 20

	// minPacketSize is the least that a packet counts in the size of a block. It
	// bounds the memory of a block of tiny packets.
	minPacketSize = 32

	// formatWhole is the first byte of a block that stores whole messages. A block of CME's packets, which are cut into
	// parts, begins with formatParts.
	formatWhole = 2
)

// ErrInvalid is wrapped by every error of [Decoder.Decode].
var ErrInvalid = errors.New("invalid block")

// A Builder collects packets and compresses them, block after block. One goroutine owns it.
//
// It has two codecs. Columns store the bytes at each offset of similar messages together, as the Plan says, and suit most
// feeds. Rows are the plain messages in zstd. The Builder always tries columns, sometimes tries rows too, and keeps the
// smaller result.
type Builder struct {
	plan     Plan
	messages messageBuffer // of the block so far
	packets  packetWriter  // the boundaries, times and headers of their packets

	// These are the steps of the compression, in order. They keep their memory between blocks.
	cutter cutter // cuts CME's packets into parts
	sorter sorter // groups similar messages
	matrix matrix // turns the messages of a group into columns
	keys   []uint64
	out    columnWriter

	lastComparison    *codecComparison // shared with the siblings
	asColumns, asRows []byte           // the compressed block; empty until it is known
}

// NewBuilder returns an empty Builder. Any plan can store any packets. It only
// decides how small the blocks are.
func NewBuilder(plan Plan) *Builder {
	return &Builder{plan: plan, packets: packetWriter{clock: plan.clock}, out: newColumnWriter(), lastComparison: new(codecComparison)}
}

// Sibling returns an empty Builder for further blocks of the same segment, so that several blocks can be compressed at once.
// One goroutine owns all siblings. If it finishes the blocks in order, they equal those of one Builder.
func (b *Builder) Sibling() *Builder {
	s := NewBuilder(b.plan)
	s.lastComparison = b.lastComparison
	return s
}

// SetPlan prepares an empty Builder for another segment of the same kind of feed.
func (b *Builder) SetPlan(plan Plan) {
	b.plan = plan
	b.packets.clock = plan.clock
}

// Add copies a packet with at least one message into the block. Packets must be
// added in sequence order. There may be gaps between them.
func (b *Builder) Add(p *moldcast.Piece) {
	b.packets.add(p)
	b.messages.add(p.Msgs)
}

// Size is the uncompressed size in bytes: the messages with their lengths, but
// at least 32 for each packet and 24 for each header. The caller keeps it at or
// below MaxSize.
func (b *Builder) Size() int {
	headers := len(b.packets.headers.steps)
	return max(b.messages.size, minPacketSize*b.packets.len()+moldcast.EncodedHeaderSize*headers)
}

// Prepare returns a function that does the slow part of Finish in advance. Any goroutine may
// run it. The owner waits for its end, and then calls Finish.
func (b *Builder) Prepare() func() {
	expected := *b.lastComparison // Earlier blocks may still change it.
	return func() { b.compress(expected) }
}

// Finish appends the compressed block to dst and empties the Builder.
func (b *Builder) Finish(dst []byte) []byte {
	b.lastComparison.age++
	triesRows := b.compress(*b.lastComparison)
	if triesRows {
		*b.lastComparison = codecComparison{columns: b.ratio(b.asColumns), rows: b.ratio(b.asRows)}
	}
	if triesRows && len(b.asRows) <= len(b.asColumns) {
		dst = append(dst, b.asRows...)
	} else {
		dst = append(dst, b.asColumns...)
	}
	b.asColumns = b.asColumns[:0]
	b.asRows = b.asRows[:0]
	b.messages.reset()
	b.packets.reset()
	return dst
}

// compress fills asColumns, and also asRows if the last comparison is outdated. It skips what an earlier call has done.
func (b *Builder) compress(last codecComparison) (triesRows bool) {
	if len(b.asColumns) == 0 {
		b.asColumns = b.encode(b.asColumns, b.plan.shapes)
	}
	// A plan without shapes (the kinds of messages that get columns) has stored all messages as rows already.
	triesRows = len(b.plan.shapes) > 0 && last.outdated(b.ratio(b.asColumns))
	if triesRows && len(b.asRows) == 0 {
		b.asRows = b.encode(b.asRows, nil)
	}
	return triesRows
}

func (b *Builder) ratio(compressed []byte) float64 {
	return float64(len(compressed)) / float64(b.Size())
}

// A codecComparison is the result of compressing one block both ways. Rows take twice as long as columns, so they are not
// tried for every block.
type codecComparison struct {
	columns, rows float64 // stored bytes per byte of Size; 0 before the first comparison
	age           int     // in blocks
}

// outdated reports whether rows should be tried for a block with this result in
// columns: if rows might win, if the feed has changed, and from time to time.
func (t codecComparison) outdated(columns float64) bool {
	rowsMightWin := columns > 0.8*t.rows
	feedHasChanged := columns < 0.75*t.columns
	return rowsMightWin || feedHasChanged || t.age >= 64
}

// encode appends the block, with the messages of the given shapes in columns and all
// others as rows.
func (b *Builder) encode(dst []byte, shapes []shapePlan) []byte {
	messages := &b.messages
	// A packet of CME suits columns only after it is cut into parts, which then take the place of the messages.
	if b.plan.inParts && len(shapes) > 0 && b.cutter.cut(messages) {
		messages = &b.cutter.parts
		b.out.number(uint64(messages.size))
		b.out.number(uint64(messages.count))
		dst = append(dst, formatParts)
	} else {
		dst = append(dst, formatWhole)
	}
	dst = binary.AppendUvarint(dst, uint64(b.messages.size))
	dst = binary.AppendUvarint(dst, uint64(b.messages.count))
	dst = binary.AppendUvarint(dst, uint64(b.packets.len()))
	b.writeMessages(messages, shapes)
	b.packets.write(&b.out)
	return b.out.finish(dst)
}

// header declares the size of a block before anything is allocated for it.
type header struct {
	size, messages, packets int
	wanted                  int // how many leading messages the reader needs; it is not stored
}

// A Decoder decodes blocks and keeps its buffers between them. The zero value is
// ready for use. One goroutine owns it.
type Decoder struct {
	in          columnReader
	matrix      matrix
	history     history
	groups      []groupReader
	groupOf     []byte
	keys        []uint64 // of all groups
	differences []byte   // of all groups
	numbers     [packetFields][]uint64
	headers     headerReader
	parts       []byte // has the layout of messageBuffer.buf
}

// A Buffer holds a decoded block. A reader that needs only one block at a time can
// use it again, and saves the work of the garbage collector.
type Buffer struct {
	pieces []moldcast.Piece
	framed []byte
}

// Decode returns the packets of a block in sequence order. They lie in buf, or in
// new memory if buf is nil. It refuses a block whose Size exceeds limit or MaxSize.
// Whatever the data, it allocates at most 4 MiB plus 32 times the declared Size.
// Errors wrap ErrInvalid.
func (d *Decoder) Decode(buf *Buffer, data []byte, limit int) ([]moldcast.Piece, error) {
	if buf == nil {
		buf = new(Buffer)
	}
	all, h := d.decodeMessages(buf, data, limit, MaxSize)
	if d.in.err != nil {
		return nil, d.in.err
	}
	buf.pieces = resized(buf.pieces, h.packets)
	d.readPackets(buf.pieces, all)
	d.in.close()
	if d.in.err != nil {
		return nil, d.in.err
	}
	return buf.pieces, nil
}

// DecodeMessages is Decode for a reader that needs only some leading messages, and neither their packets nor their numbers and
// times. It returns at least so many as are wanted, or all, in new memory. total is the number of messages in the block.
func (d *Decoder) DecodeMessages(data []byte, wanted int) (leading moldcast.Messages, total int, err error) {
	leading, h := d.decodeMessages(new(Buffer), data, MaxSize, wanted)
	return leading, h.messages, d.in.err
}

// decodeMessages reads the block up to the columns of its packets. It leaves a failure in d.in.err.
func (d *Decoder) decodeMessages(buf *Buffer, data []byte, limit, wanted int) (leading moldcast.Messages, h header) {
	limit = max(0, min(limit, MaxSize))
	d.in.err = nil
	in := input{data, &d.in.firstError}
	readMessages := d.readMessages
	if f := in.byte(); f == formatParts {
		readMessages = d.readParts
		wanted = MaxSize // How many parts a message has shows only when they are joined.
	} else if f != formatWhole {
		in.fail("its format is %d, want %d or %d", f, formatWhole, formatParts)
		return leading, h
	}
	h.size = in.number("the size", limit)
	h.messages = in.number("the number of messages", h.size/moldcast.LengthSize)
	h.packets = in.number("the number of packets", min(h.messages, limit/minPacketSize))
	h.wanted = min(wanted, h.messages)
	d.in.open(in, h)
	if d.in.err != nil {
		return leading, h
	}
	// The decoder reads and writes whole words, so the messages need padding on both sides.
	buf.framed = resized(buf.framed, padding+h.size+padding)
	return moldcast.MessagesOf(readMessages(h, buf.framed), h.wanted), h
}

// resized returns a slice of n elements with any content. It reuses s if it can.
func resized[T any](s []T, n int) []T {
	if n > cap(s) {
		return make([]T, n, max(n, cap(s)+cap(s)/4))
	}
	return s[:n]
}
