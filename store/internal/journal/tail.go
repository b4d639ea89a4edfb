package journal

import (
	"sync"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// A Tail holds the newest packets of a recording in memory. It serves two purposes with one copy: readers get recent messages
// from it without touching the disk, and it is the write buffer of the journal.
//
// Add stores a packet in a ring of pages, in the encoding of a record's body. The writer calls Take, writes those records
// straight from the pages, and calls Release. Until then the pages are pinned, so the ring grows instead of overwriting them.
// A record lies within one page, so a damaged record costs at most 16 KiB or one packet.
//
// A Tail has no lock. The zero value is empty, and accepts no packets.
type Tail struct {
	ring      *moldcast.Ring  // nil unless the recording is open for writing
	open      record.Record   // the record to which Add appends
	unwritten []record.Record // closed, and not yet taken by the writer
	taken     uint64          // the position of the ring at the last Take
}

// sparePages is shared by all tails. A tail grows during each slow sync. New memory would
// then cost CPU time just when the writer has to catch up.
var sparePages sync.Pool

// NewTail returns a tail that accepts packets.
func NewTail() Tail {
	const limit = 0 // The ring keeps only pinned pages until Release sets its size.
	ring := moldcast.NewRing(limit)
	ring.Pin(ring.Position(), limit, &sparePages) // Nothing that is stored from here on is overwritten before the next Pin.
	return Tail{ring: ring}
}

// Add copies a packet and returns the bytes that it adds to the journal.
func (t *Tail) Add(p *moldcast.Piece) (size int64) {
	page, offset := t.ring.Store(p)            // The page ends with the encoded packet, which begins at offset.
	if offset == 0 || t.open.Next != p.First { // A record has consecutive messages within one page.
		t.closeRecord()
		size = record.HeaderSize
	}
	t.open.Kind = record.KindPackets
	t.open.Body = page[offset-len(t.open.Body):] // The body grows in place, to the end of the packet.
	t.open.Raw += uint32(len(p.Msgs.Framed()))
	t.open.Include(ledger.TimedRangeOf(p))
	isRepaired := p.Flags&moldcast.Repaired != 0
	if !p.IsExact && !isRepaired { // Neither a network card nor a switch has stamped this captured packet.
		t.open.Inexact++
	}
	return size + int64(len(page)-offset)
}

func (t *Tail) closeRecord() {
	if len(t.open.Body) > 0 {
		t.unwritten = append(t.unwritten, t.open)
		t.open = record.Record{}
	}
}

// Take appends the unwritten records to dst. They stay valid until Release.
func (t *Tail) Take(dst []record.Record) []record.Record {
	if t.ring == nil {
		return dst
	}
	t.closeRecord()
	dst = append(dst, t.unwritten...)
	clear(t.unwritten)
	t.unwritten = t.unwritten[:0]
	t.taken = t.ring.Position()
	return dst
}

// Release notes that the taken records are written, so that their pages may be reused. It also sets the size limit of the
// ring.
func (t *Tail) Release(limit int) {
	if t.ring != nil {
		t.ring.Pin(t.taken, limit, &sparePages)
	}
}

// Find returns consecutive packets from the one that contains q, for
// Record.Packets. They are valid until the tail changes.
func (t *Tail) Find(q moldcast.Seq) (found record.Record, ok bool) {
	found.Body, found.First = t.ring.Find(q)
	return found, found.Body != nil
}

// Compare counts the messages that are in memory with the same bytes, and those that
// are there with other bytes.
func (t *Tail) Compare(first moldcast.Seq, msgs moldcast.Messages) (same, different int) {
	return t.ring.Compare(first, msgs)
}
