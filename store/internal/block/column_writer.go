package block

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/klauspost/compress/fse"
	"github.com/klauspost/compress/huff0"
	"github.com/klauspost/compress/zstd"
)

// This file is the last step of compression. It gets columns: one byte for each message or packet, usually the difference to
// a prediction. Most columns are constant or nearly all 0, and a few are random, so each gets the cheapest of several modes.

// The ways to store a column.
const (
	modeZero     = iota // all bytes are 0
	modeConstant        // all bytes are equal
	modeSparse          // nearly all bytes are 0
	modePool            // the column is too short to pay for a code table
	modeRaw             // the bytes are random
	modeHuffman
	modeFSE // slower than Huffman, but it can spend less than a bit on a byte
)

// The limits between the modes were measured on real feeds.
const (
	shortColumn  = 64 // bytes; the format requires this minimum for a code table
	sparseCount  = 12 // a column is sparse if fewer than sparseCount + length/sparseShare bytes are not 0
	sparseShare  = 32
	minSaving    = 64       // an entropy coder must save at least 1/minSaving of the bytes
	fseTableLog  = 9        // a larger table takes longer to build than to use
	largeSection = 16 << 10 // bytes; a larger section is worth the slower level of zstd
)

// A columnWriter compresses columns into the three sections of a block.
type columnWriter struct {
	script []byte // the mode of each column, small numbers, and the content of constant and sparse columns
	pool   []byte // whole messages (rows) and short columns, which zstd compresses together
	coded  []byte // columns that are compressed one by one

	fast, thorough *zstd.Encoder // for sections below and above largeSection
	huffman        huff0.Scratch
	fse            fse.Scratch
	digits         []byte // for numbers: the current column, and that of the next higher byte
	scratch        []byte
}

func newColumnWriter() columnWriter {
	return columnWriter{
		fast:     newCompressor(zstd.SpeedFastest),
		thorough: newCompressor(zstd.SpeedDefault),
		huffman:  huff0.Scratch{Reuse: huff0.ReusePolicyNone},
		fse:      fse.Scratch{TableLog: fseTableLog},
	}
}

func newCompressor(level zstd.EncoderLevel) *zstd.Encoder {
	// The constructor fails only for invalid options.
	e, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(level), zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false),
		zstd.WithWindowSize(512<<10), zstd.WithAllLitEntropyCompression(true), zstd.WithZeroFrames(false))
	return e
}

// finish appends the sections to dst and empties them.
func (w *columnWriter) finish(dst []byte) []byte {
	for _, section := range [][]byte{w.script, w.pool} {
		compressor := w.fast
		if len(section) > largeSection {
			compressor = w.thorough
		}
		w.scratch = compressor.EncodeAll(section, w.scratch[:0])
		dst = binary.AppendUvarint(dst, uint64(len(section)))
		dst = appendCounted(dst, w.scratch)
	}
	dst = append(dst, w.coded...)
	w.script = w.script[:0]
	w.pool = w.pool[:0]
	w.coded = w.coded[:0]
	return dst
}

func (w *columnWriter) number(n uint64) { w.script = binary.AppendUvarint(w.script, n) }

// numbers writes one column for each byte of the values, the highest first.
func (w *columnWriter) numbers(values []uint64) {
	var used uint64
	for _, v := range values {
		used |= v
	}
	width := (bits.Len64(used) + 7) / 8
	w.number(uint64(width))
	w.digits = resized(w.digits, 2*len(values))
	column, higher := w.digits[:len(values)], w.digits[len(values):]
	for i := range width {
		shift := uint(8*(width-1-i)) % 64 // The remainder changes nothing, but shows the compiler that the shift is in range.
		for row, v := range values {
			column[row] = byte(v >> shift)
		}
		if i == 0 {
			w.column(column)
		} else {
			w.splitColumn(column, higher)
		}
		column, higher = higher, column
	}
}

// splitColumn writes two columns: the bytes of the rows in which by is 0, and then the others. The parts often differ much.
// For example, the low byte of a number is small if its high byte is 0, and random otherwise.
func (w *columnWriter) splitColumn(column, by []byte) {
	w.scratch = resized(w.scratch, len(column))
	sorted, zeros := w.scratch, bytes.Count(by, []byte{0})
	s := splitter{zero: 0, other: zeros}
	for i, b := range by {
		var at int
		at, s = s.next(b)
		sorted[at] = column[i]
	}
	w.column(sorted[:zeros])
	w.column(sorted[zeros:])
}

// A splitter has the next position in each part of a split column.
type splitter struct{ zero, other int }

// next returns the position of a row. It has no branch, because the processor
// cannot predict the values of the splitting column.
func (s splitter) next(by byte) (int, splitter) {
	isOther := (int(by) + 0xFF) >> 8 // 1 unless by is 0
	return s.zero + (s.other-s.zero)*isOther, splitter{s.zero + 1 - isOther, s.other + isOther}
}

// column writes a column in the mode that suits it.
func (w *columnWriter) column(column []byte) {
	switch nonzero := len(column) - bytes.Count(column, []byte{0}); {
	case len(column) == 0: // The reader knows the length, so nothing is written.
	case nonzero == 0:
		w.script = append(w.script, modeZero)
	case bytes.Count(column, column[:1]) == len(column):
		w.script = append(w.script, modeConstant, column[0])
	case len(column) < shortColumn:
		w.script = append(w.script, modePool)
		w.pool = append(w.pool, column...)
	case nonzero < sparseCount+len(column)/sparseShare:
		w.sparse(column, nonzero)
	default:
		w.compress(column)
	}
}

// sparse writes the bytes that are not 0, with their distances.
func (w *columnWriter) sparse(column []byte, count int) {
	w.script = append(w.script, modeSparse)
	w.number(uint64(count))
	for at, last := 0, 0; count > 0; at++ {
		for at+wordSize <= len(column) && word(column, at) == 0 { // Skip eight zeros at once.
			at += wordSize
		}
		if column[at] != 0 {
			w.number(uint64(at - last))
			w.script = append(w.script, column[at])
			last, count = at, count-1
		}
	}
}

// compress writes a column with an entropy coder, or raw if that gains too little.
func (w *columnWriter) compress(column []byte) {
	var h histogram
	h.add(column)
	content, table := h.bits()
	if (content+table)/8 < len(column)-len(column)/minSaving {
		// An error means that the coder could not shrink the column.
		if mode, coded, err := w.entropyCode(column, &h); err == nil {
			w.script = append(w.script, mode)
			w.coded = appendCounted(w.coded, coded)
			return
		}
	}
	w.script = append(w.script, modeRaw)
	w.coded = append(w.coded, column...)
}

// entropyCode compresses a column with Huffman codes or with FSE (finite state entropy). h has the counts of its bytes.
func (w *columnWriter) entropyCode(column []byte, h *histogram) (mode byte, coded []byte, err error) {
	// Huffman codes waste space if one value fills most of the column. Up to this share,
	// real feeds are as small as with FSE, and decode faster.
	most := int(slices.Max(h[:]))
	if most <= len(column)*80/100 && len(column) <= huff0.BlockSizeMax {
		coded, _, err = huff0.Compress4X(column, &w.huffman)
		return modeHuffman, coded, err
	}
	// The FSE coder gets our histogram, so that it need not count the bytes again.
	highest := len(h) - 1
	for h[highest] == 0 {
		highest--
	}
	copy(w.fse.Histogram(), h[:])
	w.fse.HistogramFinished(uint8(highest), most)
	coded, err = fse.Compress(column, &w.fse)
	return modeFSE, coded, err
}
