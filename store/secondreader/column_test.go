package secondreader

import (
	"bytes"

	"github.com/klauspost/compress/fse"
	"github.com/klauspost/compress/huff0"
)

// column reads a COLUMN of n items.
func (b *block) column(n int) []byte {
	if n == 0 {
		return nil
	}
	switch b.script.u8() {
	case 0:
		return make([]byte, n)
	case 1:
		return bytes.Repeat(b.script.take(1), n)
	case 2:
		out := make([]byte, n)
		at := 0
		for range b.script.count() {
			at += b.script.count()
			out[at] = b.script.u8()
		}
		return out
	case 3:
		return b.pool.take(n)
	case 4:
		return b.coded.take(n)
	case 5:
		table, streams, err := huff0.ReadTable(b.coded.take(b.coded.count()), nil)
		decoder := must(table, err).Decoder()
		return must(decoder.Decompress4X(make([]byte, 0, n), streams))
	case 6:
		out := must(fse.Decompress(b.coded.take(b.coded.count()), nil))
		check(len(out) == n, "wrong size of an FSE column")
		return out
	}
	panic("unknown mode of a column")
}

// split reads a column that is split by another. A split by zeros is one plain COLUMN.
func (b *block) split(by []byte) []byte {
	zeros := bytes.Count(by, []byte{0})
	halves := [2]cursor{b.column(zeros), b.column(len(by) - zeros)}
	out := make([]byte, len(by))
	for i, v := range by {
		out[i] = halves[min(v, 1)].u8()
	}
	return out
}

// numbers reads NUMBERS of n items.
func (b *block) numbers(n int) []uint64 {
	out := make([]uint64, n)
	column := make([]byte, n)
	for range b.script.count() {
		column = b.split(column)
		for i, v := range column {
			out[i] = out[i]<<8 | uint64(v)
		}
	}
	return out
}
