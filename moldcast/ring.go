package moldcast

import (
	"bytes"
	"math"
	"sort"

	"github.com/google/btree"
)

// ringPage is the unit in which a Ring allocates and reuses memory. A larger
// piece gets a page of its own.
const ringPage = 16 << 10

// nothingPinned is a page number that no page reaches.
const nothingPinned = math.MaxUint64

// Ring holds the most recently added messages, and finds them by sequence. A Sender answers requests from it, and an archive
// uses it as its write buffer and compares duplicates with it.
//
// Repairs arrive out of order, so the place of a message cannot be computed from its number. Pieces, which are the messages
// of one packet, are appended to pages in the order of their arrival. Pieces with consecutive numbers in one page form a run,
// and a tree finds the run for a number.
// Messages in order only extend the open run, so they do not touch the tree.
//
// A Ring grows on demand up to a size, and then reuses its oldest page. It is not safe for concurrent use, not even by
// readers.
type Ring struct {
	oldest, newest *page
	size, limit    int      // bytes of all pages
	pages          uint64   // the number of the newest page
	pinned         uint64   // pages from this number on stay, whatever the limit
	floor          Seq      // a page with only messages below it is reused before the ring grows
	spare          PagePool // set by Pin, or nil

	open   ringRun                // ends the newest page, and still grows
	closed *btree.BTreeG[ringRun] // by first sequence
	recent ringRun                // the closed run that Find used last
}

type page struct {
	data   []byte       // pieces as AppendPiece encodes them
	pieces []pieceStart // one for each piece in data
	firsts []Seq        // the keys of its runs in Ring.closed
	head   Seq          // one past its highest message
	number uint64
	next   *page
}

// A PagePool keeps the memory that rings have freed, as a sync.Pool does. Get may return nil.
type PagePool interface {
	Get() any
	Put(any)
}

// pieceStart has the offset of a piece in its page, and the number of messages
// before it in its run. Both are less than ringPage.
type pieceStart struct{ offset, messages uint16 }

// A ringRun is a series of consecutive pieces in one page.
type ringRun struct {
	Range
	page     *page
	base     Seq   // of the first piece; below First if a newer run overlaps it
	from, to int32 // its part of page.pieces
}

// NewRing returns an empty ring with a size limit in bytes. It may always use one
// page of 16 KiB. A piece takes 16 to 44 bytes besides its framed messages. The
// limit excludes the index: 4 bytes per piece, or about 100 if it is out of order.
func NewRing(bytes int) *Ring {
	byFirst := func(a, b ringRun) bool { return a.First < b.First }
	return &Ring{limit: bytes, pinned: nothingPinned, closed: btree.NewG(16, byFirst)}
}

// Add copies a piece into the ring. Pieces may come in any order. If a message
// is added twice, readers get either copy.
func (r *Ring) Add(p Piece) {
	for p.Msgs.n > 0 {
		part := p.Cut(min(p.Msgs.n, MaxCount))
		r.Store(&part)
	}
}

// Store is Add for a caller that uses the ring as a write buffer. The piece has
// 1 to 65535 messages. Store returns the used part of the newest page, which ends
// with the encoded piece, and the offset of that piece. See Pin.
func (r *Ring) Store(p *Piece) (data []byte, offset int) {
	need := pieceHeader + arrivalSize + EncodedHeaderSize + len(p.Msgs.b) // at most; two of the fields are optional
	if r.newest == nil || len(r.newest.data)+need > ringPage {
		r.closeRun()
		r.addPage(max(need, ringPage))
	}
	pg := r.newest
	if r.open.page == nil || r.open.Next != p.First {
		r.closeRun()
		r.open = ringRun{First: p.First, page: pg, base: p.First, from: int32(len(pg.pieces))}
	}
	offset = len(pg.data)
	pg.data = AppendPiece(pg.data, p)
	pg.pieces = append(pg.pieces, pieceStart{uint16(offset), uint16(p.First - r.open.base)})
	r.open.Next, r.open.to = p.First+Seq(p.Msgs.n), int32(len(pg.pieces))
	pg.head = max(pg.head, r.open.Next)
	return pg.data, offset
}

// Position returns the current write position, for a later call of Pin.
func (r *Ring) Position() uint64 { return r.pages }

// Pin sets a new size limit in bytes. Whatever is stored after position stays
// valid until the next Pin, even if the ring must exceed the limit. Pages beyond
// the limit go to spare, from which the ring takes them when it grows again.
func (r *Ring) Pin(position uint64, limit int, spare PagePool) {
	r.pinned, r.limit = position, limit
	r.spare = spare
	for r.size > limit && r.oldest != r.newest && r.oldest.number < r.pinned {
		spare.Put(r.removeOldest())
	}
}

// closeRun moves the open run to the index. Older runs that overlap it are cut,
// because a search examines only one run.
func (r *Ring) closeRun() {
	if r.open.page == nil {
		return
	}
	for old := r.seek(r.open.Next - 1); old.Next > r.open.First; old = r.seek(r.open.Next - 1) {
		r.closed.Delete(old)
		below, above := old, old
		below.Next, above.First = r.open.First, r.open.Next
		r.index(below)
		r.index(above)
	}
	r.index(r.open)
	r.open, r.recent = ringRun{}, ringRun{}
}

func (r *Ring) index(n ringRun) {
	if n.First < n.Next {
		r.closed.ReplaceOrInsert(n)
		n.page.firsts = append(n.page.firsts, n.First)
	}
}

// seek returns the last closed run that begins at or below q, or the zero run.
func (r *Ring) seek(q Seq) (found ringRun) {
	r.closed.DescendLessOrEqual(ringRun{First: q}, func(n ringRun) bool {
		found = n
		return false
	})
	return found
}

// addPage reuses an old page if it can, so a full ring does not allocate.
func (r *Ring) addPage(size int) {
	var pg *page
	for r.oldest != nil && r.oldest.number < r.pinned {
		tooLarge := r.size+size > r.limit
		reusable := pg == nil && r.oldest.head <= r.floor // Nobody needs its messages, and no page was freed yet.
		if !tooLarge && !reusable {
			break
		}
		pg = r.removeOldest()
	}
	if pg == nil && r.spare != nil {
		pg, _ = r.spare.Get().(*page)
	}
	if pg == nil || cap(pg.data) != size {
		pg = &page{data: make([]byte, 0, size)}
	}
	r.pages++
	*pg = page{data: pg.data[:0], pieces: pg.pieces[:0], firsts: pg.firsts[:0], number: r.pages}
	if r.oldest == nil {
		r.oldest = pg
	} else {
		r.newest.next = pg
	}
	r.newest = pg
	r.size += size
}

func (r *Ring) removeOldest() *page {
	pg := r.oldest
	for _, first := range pg.firsts {
		if n := r.seek(first); n.page == pg { // A run of a newer page may have replaced this one.
			r.closed.Delete(n)
		}
	}
	r.oldest = pg.next
	pg.next = nil
	r.recent = ringRun{}
	r.size -= cap(pg.data)
	return pg
}

// lowest returns the lowest sequence of a ring that was filled in order, or 0.
func (r *Ring) lowest() Seq {
	if n, ok := r.closed.Min(); ok {
		return n.First
	}
	return r.open.First
}

// Find returns consecutive encoded pieces for ParsePiece, and the sequence at
// which they begin. The first piece contains q. The bytes are valid until the
// ring is changed. They are nil if the ring does not hold q, or is nil.
func (r *Ring) Find(q Seq) (encoded []byte, first Seq) {
	if r == nil {
		return nil, 0
	}
	n := &r.open
	if !n.Contains(q) {
		n = &r.recent
		if !n.Contains(q) {
			*n = r.seek(q)
		}
	}
	if !n.Contains(q) {
		return nil, 0
	}
	encoded, pieces := n.page.data, n.page.pieces[n.from:n.to]
	if int(n.to) < len(n.page.pieces) {
		encoded = encoded[:n.page.pieces[n.to].offset]
	}
	// q is in the last piece that begins at or below it.
	start := pieces[sort.Search(len(pieces), func(i int) bool { return Seq(pieces[i].messages) > q-n.base })-1]
	return encoded[start.offset:], n.base + Seq(start.messages)
}

// From returns the messages from q to the end of their piece, or none if the ring
// does not hold q. They are valid until the ring is changed.
func (r *Ring) From(q Seq) Messages {
	var p Piece
	if encoded, first := r.Find(q); ParsePiece(&p, encoded, first) > 0 {
		_, p.Msgs = p.Msgs.Split(int(q - first))
	}
	return p.Msgs
}

// Compare counts the messages that the ring holds with the same bytes, and those
// that it holds with other bytes. The messages begin at sequence first.
func (r *Ring) Compare(first Seq, msgs Messages) (same, different int) {
	var p Piece
	var encoded []byte // the pieces that follow p in its run
	for next := first + Seq(msgs.n); msgs.n > 0; {
		q, at := next-Seq(msgs.n), p.Range().Next
		if len(encoded) == 0 {
			encoded, at = r.Find(q)
		}
		size := ParsePiece(&p, encoded, at)
		if size == 0 {
			msgs.Next() // The ring lacks this message, so it is skipped.
			continue
		}
		encoded = encoded[size:]
		_, held := p.Msgs.Split(int(q - at))
		if bytes.HasPrefix(msgs.b, held.b) { // The usual case needs one comparison: the whole piece is equal.
			same += held.n
			msgs = Messages{msgs.b[len(held.b):], msgs.n - held.n}
			continue
		}
		for held.n > 0 && msgs.n > 0 {
			if bytes.Equal(held.Next(), msgs.Next()) {
				same++
			} else {
				different++
			}
		}
	}
	return same, different
}
