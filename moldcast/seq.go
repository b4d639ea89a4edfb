package moldcast

import (
	"math"
	"strconv"
)

// Seq is the sequence number of a message in its session, from 1 to 2^64-2. The
// value 2^64-1 appears only as the exclusive end of a Range.
type Seq uint64

// Range is the half-open range of sequences [First, Next).
type Range struct{ First, Next Seq }

// Len returns the number of sequences in r. It is 0 if Next is not above First.
func (r Range) Len() uint64 {
	if r.Next <= r.First {
		return 0
	}
	return uint64(r.Next - r.First)
}

// Empty reports whether r holds no sequence.
func (r Range) Empty() bool { return r.Next <= r.First }

// Contains reports whether s lies in r.
func (r Range) Contains(s Seq) bool { return r.First <= s && s < r.Next }

// Intersect returns the sequences that are in both r and o. If there are none,
// the result is empty, but it need not be the zero Range.
func (r Range) Intersect(o Range) Range {
	return Range{First: max(r.First, o.First), Next: max(max(r.First, o.First), min(r.Next, o.Next))}
}

// Overlaps reports whether r and o share a sequence.
func (r Range) Overlaps(o Range) bool { return !r.Intersect(o).Empty() }

// Includes reports whether o lies within r.
func (r Range) Includes(o Range) bool { return r.First <= o.First && o.Next <= r.Next }

// Widen adds one number to each end of r, as far as the valid numbers reach.
func (r Range) Widen() Range {
	return Range{First: max(r.First, 2) - 1, Next: min(r.Next, math.MaxUint64-1) + 1}
}

// Only returns the range of the one message q.
func Only(q Seq) Range { return Range{First: q, Next: q + 1} }

// Span returns the smallest range that includes r and o. The zero Range adds nothing.
func (r Range) Span(o Range) Range {
	if r == (Range{}) {
		return o
	}
	if o == (Range{}) {
		return r
	}
	return Range{First: min(r.First, o.First), Next: max(r.Next, o.Next)}
}

// String returns "FIRST..LAST" with both ends inclusive, as on the command line.
// It returns "none" for an empty range.
func (r Range) String() string {
	if r.Empty() {
		return "none"
	}
	return strconv.FormatUint(uint64(r.First), 10) + ".." + strconv.FormatUint(uint64(r.Next-1), 10)
}

// MinNonZero returns the lower of two numbers or times, of which 0 means none.
func MinNonZero[T ~uint64 | ~int64](a, b T) T {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}
