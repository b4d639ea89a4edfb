package measure

import (
	"math"
	"math/bits"
)

// Each power of two has 1<<subBits buckets. The last bucket also counts all
// values from 1<<topBits on. In nanoseconds, that is 18 minutes.
const (
	topBits = 40
	subBits = 5
	buckets = (topBits - subBits + 1) << subBits
)

// bucket returns the index of the bucket for v. The highest set bit selects the power of two, and the next subBits bits
// the bucket within it.
func bucket(v int64) int {
	v = min(v, 1<<topBits-1)
	shift := max(0, bits.Len64(uint64(v))-1-subBits)
	return shift<<subBits + int(v>>shift)
}

// top returns the highest value of bucket i. It is the inverse of bucket.
func top(i int) int64 {
	if i == buckets-1 {
		return math.MaxInt64
	}
	shift := max(0, i>>subBits-1)
	leadingBits := i - shift<<subBits // v>>shift for each value v of the bucket
	return int64(leadingBits+1)<<shift - 1
}

// Histogram counts values in 9 KB of memory, and does not allocate. Its buckets are log-linear,
// so a quantile is at most 1/32 too high. The zero value is empty. It is not
// safe for concurrent use.
type Histogram struct {
	counts [buckets]uint64
	n, sum uint64
	max    int64
}

// Add counts v. A negative value counts as 0.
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

// Count returns the number of values.
func (h *Histogram) Count() uint64 { return h.n }

// Sum returns the sum of all values.
func (h *Histogram) Sum() uint64 { return h.sum }

// Max returns the highest value, or 0 if there is none.
func (h *Histogram) Max() int64 { return h.max }

// Quantile returns the q-quantile, for q from 0 to 1. It rounds up to the top of a
// bucket, but not above Max. It returns 0 if there are no values.
func (h *Histogram) Quantile(q float64) int64 {
	rank := uint64(math.Ceil(q * float64(h.n)))
	rank = min(max(rank, 1), h.n)
	seen := uint64(0)
	for i := range len(h.counts) {
		seen += h.counts[i]
		if seen >= rank {
			return min(top(i), h.max)
		}
	}
	return h.max
}

// Octaves reports cumulative counts for a coarser histogram. For each k in
// [from, to), it calls fn with 2^k-1 and the number of values up to that. The
// argument to must be at most 40.
func (h *Histogram) Octaves(from, to int, fn func(top int64, count uint64)) {
	i, seen := 0, uint64(0)
	for k := from; k < to; k++ {
		most := int64(1)<<k - 1
		for ; top(i) <= most; i++ {
			seen += h.counts[i]
		}
		fn(most, seen)
	}
}
