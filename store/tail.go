package store

import (
	"github.com/google/btree"
	"github.com/moldtape/moldtape/moldcast"
)

// pageSize is also the most messages, in bytes, that one damaged journal record
// can cost. A larger packet gets a page of its own.
const pageSize = 16 << 10

// A tail holds the newest packets of a recording in memory. It is the write
// buffer of the journal, and it answers requests without the disk. The mutex of
// the View guards it.
type tail struct {
	oldest, newest *page
	size, limit    int // bytes of all pages; unwritten pages may exceed the limit

	open      record                // still grows; its body ends the newest page
	unwritten []record              // closed, and not yet taken by the writer
	closed    *btree.BTreeG[record] // by first sequence

	taken, written uint64 // count the calls of take and release
}

type page struct {
	data   []byte
	firsts []moldcast.Seq // of the closed records in it
	batch  uint64         // the value of tail.taken at its last change
	next   *page
}

func newTail() tail {
	return tail{closed: btree.NewG(btreeDegree, func(a, b record) bool { return a.First < b.First })}
}

// add copies a packet and returns the bytes that it adds to the journal.
func (t *tail) add(p moldcast.Piece) (size int64) {
	need := packetHeader + arrivalSize + len(p.Msgs.Framed())
	if t.newest == nil || len(t.newest.data)+need > cap(t.newest.data) {
		t.closeRecord()
		t.addPage(need)
	}
	if t.open.Next != p.First {
		t.closeRecord()
		size = recordHeader
	}
	pg := t.newest
	before := len(pg.data)
	pg.data, pg.batch = appendPacket(pg.data, p), t.taken
	t.open.kind = kindPackets
	t.open.body = pg.data[before-len(t.open.body):]
	t.open.raw += uint32(len(p.Msgs.Framed()))
	t.open.include(timedRangeOf(&p))
	return size + int64(len(pg.data)-before)
}

func (t *tail) closeRecord() {
	if len(t.open.body) > 0 {
		t.unwritten = append(t.unwritten, t.open)
		t.closed.ReplaceOrInsert(t.open)
		t.newest.firsts = append(t.newest.firsts, t.open.First)
		t.open = record{}
	}
}

// addPage reuses the oldest page if it can, so a full tail does not allocate.
func (t *tail) addPage(need int) {
	pg := t.evict(t.limit - pageSize)
	if pg == nil || cap(pg.data) != max(need, pageSize) {
		pg = &page{data: make([]byte, 0, max(need, pageSize))}
	}
	if t.newest == nil {
		t.oldest = pg
	} else {
		t.newest.next = pg
	}
	t.newest = pg
	t.size += cap(pg.data)
}

// evict removes the oldest page if it is written and the tail is larger than
// size. It returns the emptied page, or nil.
func (t *tail) evict(size int) *page {
	pg := t.oldest
	if t.size <= size || pg == t.newest || pg.batch >= t.written {
		return nil
	}
	for _, first := range pg.firsts {
		t.closed.Delete(record{timedRange: timedRange{First: first}})
	}
	t.oldest = pg.next
	t.size -= cap(pg.data)
	*pg = page{data: pg.data[:0], firsts: pg.firsts[:0]}
	return pg
}

// take appends the unwritten records to dst. They stay valid until release.
func (t *tail) take(dst []record) []record {
	t.closeRecord()
	dst = append(dst, t.unwritten...)
	clear(t.unwritten)
	t.unwritten = t.unwritten[:0]
	t.taken++
	return dst
}

// release notes that the taken records are written, and sets a new size limit.
func (t *tail) release(limit int) {
	t.written, t.limit = t.taken, limit
	for t.evict(limit) != nil {
	}
}

// find returns the record that contains q. It is valid while the mutex is held.
func (t *tail) find(q moldcast.Seq) (found record, ok bool) {
	found = t.open
	if !found.seqs().Contains(q) && t.closed != nil {
		t.closed.DescendLessOrEqual(record{timedRange: timedRange{First: q}}, func(r record) bool {
			found = r
			return false
		})
	}
	return found, found.seqs().Contains(q)
}
