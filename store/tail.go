package store

import "github.com/moldtape/moldtape/moldcast"

// A tail uses the ring of a recording as the write buffer of the journal. A
// record lies within one page of the ring, so a damaged record costs at most
// 16 KiB or one packet. The mutex of the View guards the tail.
type tail struct {
	ring      *moldcast.Ring // nil unless the recording is open for writing
	open      record         // still grows
	unwritten []record       // closed, and not yet taken by the writer
	taken     uint64         // the position of the ring at the last take
}

func newTail() tail {
	ring := moldcast.NewRing(0)
	ring.Pin(ring.Position(), 0)
	return tail{ring: ring}
}

// add copies a packet and returns the bytes that it adds to the journal.
func (t *tail) add(p moldcast.Piece) (size int64) {
	page, offset := t.ring.Store(&p)
	if offset == 0 || t.open.Next != p.First {
		t.closeRecord()
		size = recordHeader
	}
	t.open.kind = kindPackets
	t.open.body = page[offset-len(t.open.body):]
	t.open.raw += uint32(len(p.Msgs.Framed()))
	t.open.include(timedRangeOf(&p))
	return size + int64(len(page)-offset)
}

func (t *tail) closeRecord() {
	if len(t.open.body) > 0 {
		t.unwritten = append(t.unwritten, t.open)
		t.open = record{}
	}
}

// take appends the unwritten records to dst. They stay valid until release.
func (t *tail) take(dst []record) []record {
	if t.ring == nil {
		return dst
	}
	t.closeRecord()
	dst = append(dst, t.unwritten...)
	clear(t.unwritten)
	t.unwritten, t.taken = t.unwritten[:0], t.ring.Position()
	return dst
}

// release notes that the taken records are written, and sets a new size limit.
func (t *tail) release(limit int) {
	if t.ring != nil {
		t.ring.Pin(t.taken, limit)
	}
}

// find returns consecutive packets from the one that contains q, for
// record.packets. They are valid while the mutex is held.
func (t *tail) find(q moldcast.Seq) (found record, ok bool) {
	found.body, found.First = t.ring.Find(q)
	return found, found.body != nil
}

// CompareRecent counts the messages that are in memory with the same bytes, and
// those that are there with other bytes. Only the newest messages of an open
// Recording are in memory. It does not allocate.
func (v *View) CompareRecent(first moldcast.Seq, msgs moldcast.Messages) (same, different int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.tail.ring.Compare(first, msgs)
}
