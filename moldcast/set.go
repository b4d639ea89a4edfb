package moldcast

import (
	"cmp"
	"iter"
	"slices"
	"sort"
)

// Set is a set of sequences, kept as sorted ranges that do not touch. The zero
// value is empty. It is not safe for concurrent use. Adding in order takes
// constant time and does not allocate.
type Set struct {
	list  deque[Range]
	count uint64
}

// after returns the index of the first range that ends beyond q.
func (s *Set) after(q Seq) int {
	rs := s.list.items()
	return sort.Search(len(rs), func(i int) bool { return rs[i].Next > q })
}

// Add puts r into s. It merges r with the ranges that it overlaps or touches.
func (s *Set) Add(r Range) {
	if r.Empty() {
		return
	}
	rs := s.list.items()
	n := len(rs)
	if n == 0 || rs[n-1].Next < r.First {
		s.list.push(r)
		s.count += r.Len()
		return
	}
	if last := &rs[n-1]; last.First <= r.First { // r can only extend the last range.
		if r.Next > last.Next {
			s.count += uint64(r.Next - last.Next)
			last.Next = r.Next
		}
		return
	}
	// The ranges rs[i:j] overlap or touch r, and are replaced by their union with it.
	i := s.after(r.First - min(r.First, 1)) // The min keeps 0 from wrapping around.
	j := i
	for ; j < n && rs[j].First <= r.Next; j++ {
		s.count -= rs[j].Len()
	}
	if i < j {
		r.First = min(r.First, rs[i].First)
		r.Next = max(r.Next, rs[j-1].Next)
	}
	s.list.replace(i, j, r)
	s.count += r.Len()
}

// AddAll puts all of o into s. It moves the ranges of s once, while Add would move them for
// each range that lies between them.
func (s *Set) AddAll(o *Set) {
	bounds := o.Bounds()
	// Only the ranges i to j of s can overlap or touch o. They are merged with o aside, and then put back.
	i := s.after(bounds.First - min(bounds.First, 1))
	j := min(s.after(bounds.Next)+1, s.Len())
	all := slices.Concat(s.Ranges()[i:j], o.Ranges())
	for _, r := range all[:j-i] {
		s.count -= r.Len()
	}
	slices.SortFunc(all, func(a, b Range) int { return cmp.Compare(a.First, b.First) })
	var merged Set
	for _, r := range all {
		merged.Add(r)
	}
	s.list.buf = slices.Replace(s.list.buf, s.list.lo+i, s.list.lo+j, merged.Ranges()...)
	s.count += merged.count
}

// AddBounded is Add with bounded memory, for a set that may safely hold more than was added. If s then has more than
// maxRanges ranges, it merges the two nearest.
func (s *Set) AddBounded(r Range, maxRanges int) {
	s.Add(r)
	if s.Len() > maxRanges {
		s.Add(s.narrowestGap())
	}
}

// narrowestGap returns the shortest range between two ranges of s.
func (s *Set) narrowestGap() Range {
	narrowest, rs := s.Bounds(), s.list.items()
	for i := 1; i < len(rs); i++ {
		if between := (Range{rs[i-1].Next, rs[i].First}); between.Len() < narrowest.Len() {
			narrowest = between
		}
	}
	return narrowest
}

// Remove takes r out of s.
func (s *Set) Remove(r Range) {
	if r.Empty() {
		return
	}
	rs := s.list.items()
	i := s.after(r.First)
	j := i
	for ; j < len(rs) && rs[j].First < r.Next; j++ {
		s.count -= rs[j].Len()
	}
	if i == j {
		return
	}
	// Of the ranges rs[i:j], which overlap r, only a part below r and a part above it can remain.
	var keep [2]Range
	k := 0
	for _, p := range [2]Range{{rs[i].First, r.First}, {r.Next, rs[j-1].Next}} {
		if !p.Empty() {
			keep[k] = p
			k++
			s.count += p.Len()
		}
	}
	s.list.replace(i, j, keep[:k]...)
}

// SetOf returns the set of some ranges.
func SetOf(ranges []Range) (s Set) {
	for _, r := range ranges {
		s.Add(r)
	}
	return s
}

// CountIn counts the sequences of disjoint ranges that lie within another range.
func CountIn(ranges []Range, within Range) (n uint64) {
	for _, r := range ranges {
		n += r.Intersect(within).Len()
	}
	return n
}

// Contains reports whether q is in s.
func (s *Set) Contains(q Seq) bool {
	i := s.after(q)
	rs := s.list.items()
	return i < len(rs) && rs[i].First <= q
}

// Overlaps reports whether s has a sequence of r.
func (s *Set) Overlaps(r Range) bool {
	part, held := s.Cut(r)
	return held || part != r // If a missing part ends before r does, a held one follows.
}

// Includes reports whether s has all of r. It is false for an empty range.
func (s *Set) Includes(r Range) bool {
	part, held := s.Cut(r)
	return held && part == r
}

// Cut returns the longest leading part of r that is entirely in s or entirely
// outside it, and whether it is in s. The part is empty only if r is empty.
func (s *Set) Cut(r Range) (part Range, held bool) {
	if r.Empty() {
		return r, false
	}
	i := s.after(r.First)
	rs := s.list.items()
	switch {
	case i == len(rs):
		return r, false
	case rs[i].First <= r.First:
		return Range{r.First, min(r.Next, rs[i].Next)}, true
	}
	return Range{r.First, min(r.Next, rs[i].First)}, false
}

// Len returns the number of ranges.
func (s *Set) Len() int { return s.list.len() }

// Count returns the number of sequences.
func (s *Set) Count() uint64 { return s.count }

// Ranges lists the ranges in order. The caller must not change the slice. It is
// valid until s changes.
func (s *Set) Ranges() []Range { return s.list.items() }

// Bounds returns the smallest range that contains all of s. It returns the zero
// Range if s is empty.
func (s *Set) Bounds() Range {
	rs := s.list.items()
	if len(rs) == 0 {
		return Range{}
	}
	return Range{rs[0].First, rs[len(rs)-1].Next}
}

// Missing returns the parts of some ranges that are not in s, in their order and in a new slice.
func (s *Set) Missing(in ...Range) (missing []Range) {
	for _, r := range in {
		missing = slices.AppendSeq(missing, s.Parts(r, false))
	}
	return missing
}

// Parts yields the parts of r that are in s (held is true) or not in s. The loop may change s.
func (s *Set) Parts(r Range, held bool) iter.Seq[Range] {
	return func(yield func(Range) bool) {
		for rest := r; !rest.Empty(); {
			part, isHeld := s.Cut(rest)
			if isHeld == held && !yield(part) {
				return
			}
			rest.First = part.Next
		}
	}
}

// Clone returns an independent copy of s.
func (s *Set) Clone() Set {
	return Set{list: deque[Range]{buf: slices.Clone(s.list.items())}, count: s.count}
}

// Clear empties s and keeps its memory.
func (s *Set) Clear() {
	s.list.buf, s.list.lo = s.list.buf[:0], 0
	s.count = 0
}
