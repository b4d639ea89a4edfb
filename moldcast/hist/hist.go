// Package hist counts values, such as nanoseconds, in log-linear buckets. It does
// not allocate. A quantile is at most 1/32 above the true one.
package hist

import (
	"math"
	"math/bits"
)

// Each power of two has 1<<subBits buckets. Values from 1<<topBits on, which is
// 18 minutes in nanoseconds, count in the last bucket.
const (
	topBits = 40
	subBits = 5
	buckets = (topBits - subBits + 1) << subBits
)

func bucket(v int64) int {
	v = min(v, 1<<topBits-1)
	shift := max(0, bits.Len64(uint64(v))-1-subBits)
	return shift<<subBits + int(v>>shift)
}

// top is the highest value of bucket i.
func top(i int) int64 {
	if i == buckets-1 {
		return math.MaxInt64
	}
	shift := max(0, i>>subBits-1)
	return int64(i-shift<<subBits+1)<<shift - 1
}

// Histogram takes 9 KB. The zero value is empty. It is not safe for concurrent use.
type Histogram struct {
	counts [buckets]uint64
	n, sum uint64
	max    int64
}

// Add counts v; a negative one as 0.
func (h *Histogram) Add(v int64) {
	v = max(v, 0)
	h.counts[bucket(v)]++
	h.n++
	h.sum += uint64(v)
	h.max = max(h.max, v)
}

// Merge adds what o has counted.
func (h *Histogram) Merge(o *Histogram) {
	if o.n == 0 {
		return
	}
	for i := range len(h.counts) {
		h.counts[i] += o.counts[i]
	}
	h.n += o.n
	h.sum += o.sum
	h.max = max(h.max, o.max)
}

// Count is how many values were added.
func (h *Histogram) Count() uint64 { return h.n }

// Sum is that of all values.
func (h *Histogram) Sum() uint64 { return h.sum }

// Max is the highest value; 0 when empty.
func (h *Histogram) Max() int64 { return h.max }

// Quantile is a value that the share q (0..1) of all does not exceed: the top
// of its bucket, and never above Max. 0 when empty.
func (h *Histogram) Quantile(q float64) int64 {
	if h.n == 0 {
		return 0
	}
	rank := uint64(math.Ceil(q * float64(h.n)))
	rank = min(max(rank, 1), h.n)
	seen := uint64(0)
	for i := range len(h.counts) {
		if seen += h.counts[i]; seen >= rank {
			return min(top(i), h.max)
		}
	}
	return h.max
}

// Octaves calls fn with 2^k-1 for k in [from, to), and how many values are not
// above it: the cumulative buckets of a coarser histogram. to is at most 40.
func (h *Histogram) Octaves(from, to int, fn func(top int64, count uint64)) {
	i, seen := 0, uint64(0)
	for k := from; k < to; k++ {
		most := int64(1)<<k - 1
		for ; i < len(h.counts) && top(i) <= most; i++ {
			seen += h.counts[i]
		}
		fn(most, seen)
	}
}
