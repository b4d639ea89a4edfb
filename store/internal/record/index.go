package record

import (
	"slices"

	"github.com/google/btree"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// Span is a half-open range of bytes in a file.
type Span struct{ At, End int64 }

// extentSize is the most bytes of a journal that one index entry covers, unless
// a single packet is larger.
const extentSize = 64 << 10

// An Extent is what a reader fetches at once: one block of a segment, or some
// journal records with consecutive messages.
type Extent struct {
	ledger.TimedRange
	spans []Span // where its records lie in the file
	Size  int64  // of all spans
}

// add appends a record of the file to e.
func (e *Extent) add(t ledger.TimedRange, s Span) {
	e.Include(t)
	e.Size += s.End - s.At
	if n := len(e.spans); n > 0 && e.spans[n-1].End == s.At {
		e.spans[n-1].End = s.End
	} else {
		e.spans = append(e.spans, s)
	}
}

// Clone returns a copy that stays valid while e grows.
func (e *Extent) Clone() Extent { return Extent{e.TimedRange, slices.Clone(e.spans), e.Size} }

// An Index finds the records of one recording in one journal or segment, by sequence. It lives only in memory.
//
// A journal has very many small records, and those of other recordings lie between them. So the Index joins records with
// consecutive messages into extents of up to 64 KiB. Repaired messages arrive out of order, so the extents are kept in a
// B-tree.
type Index struct {
	extents        *btree.BTreeG[indexEntry] // they do not overlap
	newest         *Extent                   // the one that may still grow, or nil
	ControlExtents []Extent                  // the packets without sequence numbers, such as heartbeats, in order of arrival
}

type indexEntry struct {
	first moldcast.Seq
	*Extent
}

const btreeDegree = 32

// NewIndex returns an empty index.
func NewIndex() Index {
	return Index{extents: btree.NewG(btreeDegree, func(a, b indexEntry) bool { return a.first < b.first })}
}

// Len returns the number of extents with messages.
func (x *Index) Len() int { return x.extents.Len() }

// Add enters a record that lies at s.
func (x *Index) Add(kind Kind, t ledger.TimedRange, s Span) {
	fits := func(e *Extent) bool { return e.Size+s.End-s.At <= extentSize }
	switch kind {
	case KindControls, KindPackedControls, KindStrays:
		// An extent has at most one packed (compressed) record, which bounds the memory of a read.
		if n := len(x.ControlExtents); n == 0 || kind == KindPackedControls || !fits(&x.ControlExtents[n-1]) {
			x.ControlExtents = append(x.ControlExtents, Extent{})
		}
		x.ControlExtents[len(x.ControlExtents)-1].add(t, s)
	case KindPackets, KindBlock:
		// A compressed block is always an extent of its own.
		extendsNewest := kind == KindPackets && x.newest != nil && x.newest.Next == t.First && fits(x.newest)
		if !extendsNewest {
			x.newest = &Extent{}
			x.extents.ReplaceOrInsert(indexEntry{t.First, x.newest})
		}
		x.newest.add(t, s)
	}
}

// Seek returns the extent that contains q, or else the next one, or else nil.
func (x *Index) Seek(q moldcast.Seq) (found *Extent) {
	stopAtFirst := func(e indexEntry) bool {
		found = e.Extent
		return false
	}
	x.extents.DescendLessOrEqual(indexEntry{first: q}, stopAtFirst)
	if found == nil || found.Next <= q {
		found = nil
		x.extents.AscendGreaterOrEqual(indexEntry{first: q}, stopAtFirst)
	}
	return found
}

// Remove takes a range out of the index, so that it can be stored again. An extent that reaches beyond the range keeps its
// bytes, and only gets a smaller range.
func (x *Index) Remove(r moldcast.Range) {
	x.newest = nil
	for e := x.Seek(r.First); e != nil && e.First < r.Next; e = x.Seek(r.First) {
		x.extents.Delete(indexEntry{first: e.First})
		below, above := *e, *e
		below.Next, above.First = r.First, r.Next
		for _, rest := range []*Extent{&below, &above} {
			if rest.First < rest.Next {
				x.extents.ReplaceOrInsert(indexEntry{rest.First, rest})
			}
		}
	}
}

// FirstWithin returns the beginning of the first extent whose times overlap
// [since, before), or ledger.MaxSeq. It skips the extents that end before from.
func (x *Index) FirstWithin(from moldcast.Seq, since, before moldcast.Stamp) moldcast.Seq {
	first := ledger.MaxSeq
	x.extents.Ascend(func(e indexEntry) bool {
		if e.To >= since && e.From < before && e.Next > from {
			first = e.First
		}
		return first == ledger.MaxSeq
	})
	return first
}
