package store

import (
	"iter"
	"slices"

	"github.com/google/btree"

	"github.com/moldtape/moldtape/moldcast"
)

// maxSeq is above every message.
const maxSeq = ^moldcast.Seq(0)

// onward is the range of all sequences from first on.
func onward(first moldcast.Seq) moldcast.Range { return moldcast.Range{First: first, Next: maxSeq} }

// parts yields the parts of r that are in s (in is true) or not in s. The loop
// may change s.
func parts(s *moldcast.Set, r moldcast.Range, in bool) iter.Seq[moldcast.Range] {
	return func(yield func(moldcast.Range) bool) {
		for rest := r; !rest.Empty(); {
			part, contained := s.Cut(rest)
			if contained == in && !yield(part) {
				return
			}
			rest.First = part.Next
		}
	}
}

// firstAbsent is the lowest sequence at or above from that is not in s.
func firstAbsent(s *moldcast.Set, from moldcast.Seq) moldcast.Seq {
	if part, contained := s.Cut(onward(from)); contained {
		return part.Next
	}
	return from
}

// timedRange is a half-open range of sequences with the earliest and the latest
// time of its messages.
type timedRange struct {
	First moldcast.Seq   `json:"first"`
	Next  moldcast.Seq   `json:"next"`
	From  moldcast.Stamp `json:"from"`
	To    moldcast.Stamp `json:"to"`
}

func timedRangeOf(p *moldcast.Piece) timedRange {
	return timedRange{First: p.First, Next: endOf(p), From: p.Time, To: p.Time}
}

func (t timedRange) seqs() moldcast.Range { return moldcast.Range{First: t.First, Next: t.Next} }

// include widens t so that it contains o.
func (t *timedRange) include(o timedRange) {
	switch {
	case o.Next == 0:
	case t.Next == 0:
		*t = o
	default:
		t.First, t.Next = min(t.First, o.First), max(t.Next, o.Next)
		t.From, t.To = min(t.From, o.From), max(t.To, o.To)
	}
}

// span is a half-open range of bytes in a file.
type span struct{ at, end int64 }

// extentSize is the most bytes of a journal that one index entry covers, unless
// a single packet is larger.
const extentSize = 64 << 10

// An extent is what a reader fetches at once: one block of a segment, or some
// journal records with consecutive messages.
type extent struct {
	timedRange
	spans []span
	size  int64 // of all spans
}

// add appends a record of the file to e.
func (e *extent) add(t timedRange, s span) {
	e.include(t)
	e.size += s.end - s.at
	if n := len(e.spans); n > 0 && e.spans[n-1].end == s.at {
		e.spans[n-1].end = s.end
	} else {
		e.spans = append(e.spans, s)
	}
}

// clone returns a copy that stays valid while e grows.
func (e *extent) clone() extent { return extent{e.timedRange, slices.Clone(e.spans), e.size} }

// index finds the records of one recording in one file.
type index struct {
	extents *btree.BTreeG[indexEntry] // they do not overlap
	newest  *extent                   // the one that may still grow, or nil
	marks   []extent                  // in order of arrival
}

type indexEntry struct {
	first moldcast.Seq
	*extent
}

const btreeDegree = 32

func newIndex() index {
	return index{extents: btree.NewG(btreeDegree, func(a, b indexEntry) bool { return a.first < b.first })}
}

// add enters a record that lies at s.
func (x *index) add(kind recordKind, t timedRange, s span) {
	fits := func(e *extent) bool { return e.size+s.end-s.at <= extentSize }
	switch kind {
	case kindMarks:
		if n := len(x.marks); n == 0 || !fits(&x.marks[n-1]) {
			x.marks = append(x.marks, extent{})
		}
		x.marks[len(x.marks)-1].add(t, s)
	case kindPackets, kindBlock:
		if kind == kindBlock || x.newest == nil || x.newest.Next != t.First || !fits(x.newest) {
			x.newest = &extent{}
			x.extents.ReplaceOrInsert(indexEntry{t.First, x.newest})
		}
		x.newest.add(t, s)
	}
}

// seek returns the extent that contains q, or else the next one, or else nil.
func (x *index) seek(q moldcast.Seq) (found *extent) {
	take := func(e indexEntry) bool {
		found = e.extent
		return false
	}
	x.extents.DescendLessOrEqual(indexEntry{first: q}, take)
	if found == nil || found.Next <= q {
		found = nil
		x.extents.AscendGreaterOrEqual(indexEntry{first: q}, take)
	}
	return found
}

// remove takes a range out of the index, so that it can be stored again.
func (x *index) remove(r moldcast.Range) {
	x.newest = nil
	for e := x.seek(r.First); e != nil && e.First < r.Next; e = x.seek(r.First) {
		x.extents.Delete(indexEntry{first: e.First})
		below, above := *e, *e
		below.Next, above.First = r.First, r.Next
		for _, rest := range []*extent{&below, &above} {
			if rest.First < rest.Next {
				x.extents.ReplaceOrInsert(indexEntry{rest.First, rest})
			}
		}
	}
}

// unreadable returns the parts of want that the pieces do not cover. The pieces
// are in sequence order.
func unreadable(want moldcast.Range, pieces []moldcast.Piece) []moldcast.Range {
	var got moldcast.Set
	for i, from := 0, 0; i < len(pieces); i++ {
		if end := endOf(&pieces[i]); i+1 == len(pieces) || pieces[i+1].First != end {
			got.Add(moldcast.Range{First: pieces[from].First, Next: end})
			from = i + 1
		}
	}
	return got.Missing(want)
}

// firstAfter returns the beginning of the first extent with a message at or
// after t, or maxSeq. It skips the extents that end before from.
func (x *index) firstAfter(from moldcast.Seq, t moldcast.Stamp) moldcast.Seq {
	first := maxSeq
	x.extents.Ascend(func(e indexEntry) bool {
		if e.To >= t && e.Next > from {
			first = e.First
		}
		return first == maxSeq
	})
	return first
}
