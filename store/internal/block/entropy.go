package block

import "math"

// This file estimates how small a column of bytes would become, without compressing it. Learn compares thousands of ways to
// predict a column, and the writer skips columns that are random. The estimate is Shannon's entropy: n bytes whose values have
// the counts c need n·log₂(n) - Σ c·log₂(c) bits.

// A histogram counts how often each byte value occurs.
type histogram [256]uint32

func (h *histogram) add(column []byte) {
	for _, b := range column {
		h[b]++
	}
}

// bits estimates the size of the counted bytes after entropy coding, and the size
// of the coder's table. Both are 0 if all bytes are equal.
func (h *histogram) bits() (content, table int) {
	const bitsPerTable, bitsPerValue = 48, 4 // A table has a fixed part, and an entry for each value that occurs.
	var total, values, sum uint32
	for _, count := range h {
		if count == 0 { // Most values do not occur.
			continue
		}
		sum += nLogN(count)
		total += count
		values++
	}
	if values <= 1 {
		return 0, 0
	}
	return int(nLogN(total)) - int(sum), bitsPerTable + bitsPerValue*int(values)
}

// nLogN returns about n·log₂(n).
func nLogN(n uint32) uint32 {
	if n < uint32(len(smallNLogN)) {
		return smallNLogN[n]
	}
	return computeNLogN(n)
}

func computeNLogN(n uint32) uint32 { return uint32(math.Round(float64(n) * math.Log2(float64(n)))) }

// smallNLogN saves the logarithm for the most frequent counts.
var smallNLogN = func() (table [1024]uint32) {
	for n := 1; n < len(table); n++ {
		table[n] = computeNLogN(uint32(n))
	}
	return table
}()
