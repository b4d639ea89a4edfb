package mdptest

import (
	"fmt"
	"slices"
	"strings"
)

// A Handler stands in for a customer's feed handler, so that tests can check the snapshots and updates that moldtape sends.
// It builds price books from CME's protocol MDP 3.0. All template numbers, offsets and field names in this file are those of
// CME's message schema. They are fixed here, so that the Handler reads any version without a schema file.
//
// A Book has four sides: direct bids and offers, which are orders in the instrument itself, and implied ones, which CME derives
// from orders in related instruments. An empty or unknown level is zero.
//
// After a snapshot, an unknown instrument or a gap in RptSeq (the counter of an instrument's updates) sets Err. The
// instrument is then stale until a snapshot replaces its book.
type Handler struct {
	Books     map[int32]*Book
	RptSeqs   map[int32]uint32
	Symbols   map[int32]string
	Stale     map[int32]bool
	Templates map[[2]uint16]int // counts the messages by template and version
	Last      uint32            // the last packet that the snapshot includes
	Total     int               // the number of instruments in one round of the snapshots, which repeat in a loop
	IsInEvent bool              // more updates of the same action of the matching engine follow, so the books are not final
	Err       error

	depths map[int32]int // the number of direct levels, by SecurityID like Books, RptSeqs and Symbols
}

// NewHandler returns a Handler that has read some packets.
func NewHandler(packets ...[]byte) *Handler {
	h := &Handler{
		Books: map[int32]*Book{}, RptSeqs: map[int32]uint32{}, Symbols: map[int32]string{}, Templates: map[[2]uint16]int{}, depths: map[int32]int{},
		Stale: map[int32]bool{},
	}
	h.Read(packets...)
	return h
}

// Read applies valid packets. A packet has a header of 12 bytes. Each message then begins with five u16: its size, the size of
// its block of fixed fields, its template (type), its schema and its version. Repeating groups follow the block.
func (h *Handler) Read(packets ...[]byte) {
	for _, p := range packets {
		for m := p[12:]; len(m) > 0; m = m[le.Uint16(m):] {
			template := le.Uint16(m[4:])
			h.Templates[[2]uint16{template, le.Uint16(m[8:])}]++
			h.read(template, m[10:], m[10+le.Uint16(m[2:]):le.Uint16(m)])
		}
	}
}

// Recover reads a round of snapshots, but takes only those that have the last RptSeq of a stale instrument.
func (h *Handler) Recover(round ...[]byte) {
	offered := NewHandler()
	offered.depths = h.depths
	offered.Read(round...)
	for id := range h.Stale {
		if offered.RptSeqs[id] == h.RptSeqs[id] {
			h.Books[id] = offered.Books[id]
			delete(h.Stale, id)
		}
	}
}

// idAt has the templates with incremental updates: levels (32, 46), trades (42, 48) and statistics (35, 37). For each, it
// gives the offset of SecurityID in an entry. RptSeq follows it.
var idAt = map[uint16]int{32: 12, 46: 12, 42: 12, 48: 12, 35: 8, 37: 4}

// cutGroup splits off a repeating group, which begins with the width of an entry as a u16, and their count as a byte.
func cutGroup(b []byte) (entries [][]byte, rest []byte) {
	width := int(le.Uint16(b))
	end := 3 + width*int(b[2])
	return slices.Collect(slices.Chunk(b[3:end], width)), b[end:]
}

func (h *Handler) read(template uint16, block, groups []byte) {
	switch template {
	case 4: // a reset of the channel
		clear(h.Stale)
		for id := range h.Books {
			h.open(id, 0)
		}
	case 27, 54: // the definition of a future
		id := int32(le.Uint32(block[55:])) // SecurityID
		_, groups = cutGroup(groups)       // Skip the events.
		feeds, _ := cutGroup(groups)
		h.depths[id] = int(feeds[0][3]) // MarketDepth follows a feed type of 3 letters. The first type is for direct levels.
		h.Symbols[id] = strings.TrimRight(string(block[35:55]), "\x00")
	case 38, 52: // a snapshot of a price book; it begins with LastMsgSeqNumProcessed, TotNumReports, SecurityID and RptSeq
		h.Last = le.Uint32(block)
		h.Total = int(le.Uint32(block[4:]))
		b := h.open(int32(le.Uint32(block[8:])), le.Uint32(block[12:]))
		entries, _ := cutGroup(groups)
		for _, e := range entries {
			// These are MDEntryType and MDPriceLevel, which counts from 1. entryTypes has the type of each side, in the order of Book.
			side, number := strings.IndexByte(entryTypes, e[21]), e[16]
			b[side][number-1] = levelOf(template, e)
		}
	}
	if idAt[template] > 0 {
		h.IsInEvent = block[8]&endOfEvent == 0 // MatchEventIndicator
		entries, _ := cutGroup(groups)
		for _, e := range entries {
			h.update(template, e)
		}
	}
}

// levelOf reads MDEntryPx and MDEntrySize, with which an entry begins.
func levelOf(template uint16, entry []byte) Level {
	l := Level{int64(le.Uint64(entry)), le.Uint32(entry[8:])}
	if template < 45 { // The older templates have 7 decimals instead of 9.
		l.Price *= 100
	}
	return l
}

// open gives an instrument an empty book.
func (h *Handler) open(id int32, rptSeq uint32) *Book {
	depth, isDefined := h.depths[id]
	if !isDefined {
		depth = 10
	}
	b := new(Book)
	for side := range b {
		b[side] = make([]Level, depthOf(depth, side)) // An implied side always has 2 levels.
	}
	h.Books[id] = b
	h.RptSeqs[id] = rptSeq
	return b
}

func (h *Handler) update(template uint16, e []byte) {
	id, rptSeq := int32(le.Uint32(e[idAt[template]:])), le.Uint32(e[idAt[template]+4:])
	if h.Books[id] == nil || rptSeq != h.RptSeqs[id]+1 {
		if h.Total > 0 { // A snapshot was read.
			h.Err = fmt.Errorf("the instrument %d has the RptSeq %d after %d", id, rptSeq, h.RptSeqs[id])
			h.Stale[id] = true
		}
		h.open(id, 0)
	}
	h.RptSeqs[id] = rptSeq
	if template != 32 && template != 46 { // Only these change levels.
		return
	}
	// The entry has MDPriceLevel at 24, MDUpdateAction at 25 and MDEntryType at 26.
	levels := h.Books[id][strings.IndexByte(entryTypes, e[26])]
	at, stated := int(e[24])-1, []Level{levelOf(template, e)}
	// The actions: 0 inserts, 1 replaces, 2 removes, 3 empties the side, 4 removes all up to the level, 5 overwrites.
	// The map has the levels after each. It lacks 3, so that action yields nil, and the last line then clears every level.
	after := map[byte][]Level{
		0: slices.Concat(levels[:at], stated, levels[at:]),
		1: slices.Concat(levels[:at], stated, levels[at+1:]),
		2: slices.Concat(levels[:at], levels[at+1:]),
		4: levels[at+1:],
		5: slices.Concat(levels[:at], stated, levels[at+1:]),
	}[e[25]]
	clear(levels[copy(levels, after):])
}
