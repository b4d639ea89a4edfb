package block

import "encoding/binary"

// This file has the byte arithmetic of the codec: it subtracts predictions from messages, and transposes the differences, so
// that the bytes at one offset of all messages form a column.

// The format is defined on single bytes. For speed, the code handles eight of
// them at once in a word, with the first byte in the lowest bits.
const (
	wordSize = 8
	topBits  = 0x8080808080808080
)

func word(b []byte, at int) uint64 {
	return binary.LittleEndian.Uint64(b[at : at+wordSize : at+wordSize])
}

func putWord(b []byte, at int, w uint64) {
	binary.LittleEndian.PutUint64(b[at:at+wordSize:at+wordSize], w)
}

// addBytes and subtractBytes work on each byte modulo 256, without a carry
// between bytes (Warren, Hacker's Delight, "Multibyte Add, Subtract").
func addBytes(a, b uint64) uint64      { return (a&^topBits + b&^topBits) ^ (a^b)&topBits }
func subtractBytes(a, b uint64) uint64 { return ((a | topBits) - b&^topBits) ^ (a^^b)&topBits }

// A matrix holds the same bytes in two ways: row after row, and column after column.
type matrix struct {
	height        int // the number of rows, one for each message
	stride        int // the height, rounded up to whole words
	width         int // the bytes of a row, also whole words
	rows, columns []byte
}

func wholeWords(bytes int) int { return (bytes + wordSize - 1) / wordSize * wordSize }

// reset makes room for rows of the given number of words. Their content is arbitrary.
func (m *matrix) reset(height, words int) {
	m.height = height
	m.stride = wholeWords(height)
	m.width = words * wordSize
	m.rows, m.columns = resized(m.rows, m.stride*m.width), resized(m.columns, m.stride*m.width)
}

func (m *matrix) row(i int) []byte    { return m.rows[i*m.width:][:m.width] }
func (m *matrix) column(i int) []byte { return m.columns[i*m.stride:][:m.height] }

func (m *matrix) rowsToColumns() { transpose(m.columns, m.rows, m.stride, m.width, m.width) }

// columnsToRows writes at least the first n rows.
func (m *matrix) columnsToRows(rows []byte, n int) { transpose(rows, m.columns, m.width, m.stride, n) }

// transpose mirrors the first columns of src, which has height rows of width bytes, into dst. Both
// sizes are multiples of 8. In each square of 8 by 8 bytes it exchanges squares
// with sides of 4, 2 and 1 (Warren, Hacker's Delight, "Transposing a Bit Matrix").
func transpose(dst, src []byte, height, width, columns int) {
	for row := 0; row < height; row += wordSize {
		for column := 0; column < columns; column += wordSize {
			transposeSquare(dst[column*height+row:], src[row*width+column:], height, width)
		}
	}
}

// transposeSquare mirrors the 8 by 8 bytes at the beginning of src. The words a to h are their rows.
func transposeSquare(dst, src []byte, height, width int) {
	const fours, twos, ones = 0x00000000FFFFFFFF, 0x0000FFFF0000FFFF, 0x00FF00FF00FF00FF
	a, e := exchange(word(src, 0), word(src, 4*width), 32, fours)
	b, f := exchange(word(src, width), word(src, 5*width), 32, fours)
	c, g := exchange(word(src, 2*width), word(src, 6*width), 32, fours)
	d, h := exchange(word(src, 3*width), word(src, 7*width), 32, fours)

	a, c = exchange(a, c, 16, twos)
	b, d = exchange(b, d, 16, twos)
	e, g = exchange(e, g, 16, twos)
	f, h = exchange(f, h, 16, twos)

	a, b = exchange(a, b, 8, ones)
	c, d = exchange(c, d, 8, ones)
	e, f = exchange(e, f, 8, ones)
	g, h = exchange(g, h, 8, ones)

	putWord(dst, 0, a)
	putWord(dst, height, b)
	putWord(dst, 2*height, c)
	putWord(dst, 3*height, d)
	putWord(dst, 4*height, e)
	putWord(dst, 5*height, f)
	putWord(dst, 6*height, g)
	putWord(dst, 7*height, h)
}

// exchange swaps the bits mask<<shift of a with the bits mask of b.
func exchange(a, b uint64, shift uint, mask uint64) (uint64, uint64) {
	differing := (a>>shift ^ b) & mask
	return a ^ differing<<shift, b ^ differing
}
