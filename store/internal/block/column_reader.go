package block

import (
	"bytes"

	"github.com/klauspost/compress/fse"
	"github.com/klauspost/compress/huff0"
	"github.com/klauspost/compress/zstd"
)

// The decompressor stops at the capacity of its destination. The constructor fails
// only for invalid options.
var decompressor, _ = zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxMemory(8*MaxSize))

// A columnReader decodes the columns of a block, in the order in which a columnWriter wrote them. A column has one byte for
// each message or packet. A block has three sections:
//
//   - The script has the mode of each column, and the content of those that are constant or nearly all 0.
//   - The pool has the short columns and the whole messages (rows), which zstd has compressed together.
//   - The coded section has the other columns, each compressed on its own or raw.
//
// The input is untrusted, so each size is checked before memory is allocated. After an error, the columns have any content,
// and the Decoder discards them.
type columnReader struct {
	firstError
	script, pool, coded input

	huffman  huff0.Scratch
	fse      fse.Scratch
	sections [2][]byte // the decompressed script and pool
	digits   []byte    // for numbers: the current column, and that of the next higher byte
	scratch  []byte
}

// open decompresses the script and the pool.
func (r *columnReader) open(in input, h header) {
	// A byte of a message needs at most 4 in the script: a rule, a mode and a value.
	limit := 4*h.size + minPacketSize*h.packets + 1024
	for i := range r.sections {
		size, frame := in.number("the size of a section", limit), in.counted()
		const spare = 16 // lets zstd use its fastest loop
		buf := resized(r.sections[i], size+spare)
		section, err := decompressor.DecodeAll(frame, buf[:0:len(buf)])
		if err != nil || len(section) != size {
			r.fail("a section does not decompress to %d bytes", size)
		}
		r.sections[i] = buf[:copy(buf, section)]
	}
	r.script = input{r.sections[0], &r.firstError}
	r.pool = input{r.sections[1], &r.firstError}
	r.coded = in
}

// close checks that every byte was used.
func (r *columnReader) close() {
	if left := len(r.script.rest) + len(r.pool.rest) + len(r.coded.rest); left > 0 {
		r.fail("%d bytes are left over", left)
	}
}

// numbers fills values from one column for each of their bytes, the highest first.
func (r *columnReader) numbers(values []uint64) {
	clear(values)
	r.digits = resized(r.digits, 2*len(values))
	column, higher := r.digits[:len(values)], r.digits[len(values):]
	for i := range r.script.number("the width of a number", wordSize) {
		if i == 0 {
			r.column(column)
		} else {
			r.splitColumn(column, higher) // A byte is usually small if the higher one is 0, so these rows were stored apart.
		}
		for row, b := range column {
			values[row] = values[row]<<8 | uint64(b)
		}
		column, higher = higher, column
	}
}

// splitColumn fills a column that was stored in two parts: the rows in which by is 0, and then the others.
func (r *columnReader) splitColumn(column, by []byte) {
	r.scratch = resized(r.scratch, len(column))
	sorted, zeros := r.scratch, bytes.Count(by, []byte{0})
	r.column(sorted[:zeros])
	r.column(sorted[zeros:])
	s := splitter{zero: 0, other: zeros}
	for i, b := range by {
		var at int
		at, s = s.next(b)
		column[i] = sorted[at]
	}
}

// column reads the mode of the next column, and fills it.
func (r *columnReader) column(column []byte) {
	if len(column) == 0 || r.err != nil {
		return
	}
	switch mode := r.script.byte(); mode {
	case modeZero:
		clear(column)
	case modeConstant:
		column[0] = r.script.byte()
		for n := 1; n < len(column); n *= 2 { // Each copy doubles the filled part.
			copy(column[n:], column[:n])
		}
	case modeSparse: // The script has the bytes that are not 0, each with its distance from the previous one.
		clear(column)
		at := 0
		for range r.script.number("the count of a sparse column", len(column)) {
			at += r.script.number("a step in a sparse column", len(column)-1-at)
			column[at] = r.script.byte()
		}
	case modePool:
		copy(column, r.pool.take(len(column)))
	case modeRaw:
		copy(column, r.coded.take(len(column)))
	case modeHuffman, modeFSE:
		coded := r.coded.counted()
		// Large tables for many tiny columns would keep the decoder busy for seconds.
		if len(column) < shortColumn || len(coded) == 0 || mode == modeFSE && accuracyOf(coded) > maxAccuracy {
			r.fail("a column of %d bytes has an invalid code table", len(column))
			return
		}
		decoded, err := r.decompress(mode, coded, column)
		if err != nil || len(decoded) != len(column) {
			r.fail("a column does not decompress to %d bytes", len(column))
		}
		copy(column, decoded)
	default:
		r.fail("a column has the unknown mode %d", mode)
	}
}

// maxAccuracy bounds the table of FSE (finite state entropy), which has 2^accuracy entries. The first byte of the table gives
// its accuracy (RFC 8878, 4.1.1).
const maxAccuracy = 11

func accuracyOf(table []byte) int { return 5 + int(table[0]&0x0F) }

// decompress decodes about len(buf) bytes at most. It may use buf for them.
func (r *columnReader) decompress(mode byte, coded, buf []byte) ([]byte, error) {
	if mode == modeFSE {
		r.fse.DecompressLimit = len(buf) + 1
		return fse.Decompress(coded, &r.fse)
	}
	_, streams, err := huff0.ReadTable(coded, &r.huffman)
	if err != nil {
		return nil, err
	}
	return r.huffman.Decoder().Decompress4X(buf[:0:len(buf)], streams)
}
