package book

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// A Filter reduces the feed of a stock exchange to some symbols. It selects their messages, and those that name no symbol, such
// as system events and times. A message of an unknown type may be either, so it is selected too.
//
// The reduced feed may begin in the middle of the day. The caller then passes the earlier messages to Skip, and sends the
// Opening in their place:
//
//	the day    directory, halt, add 1, add 2, resume, delete 1, execute a part of 2 │ …
//	opening    directory, halt, resume, add what is left of 2                       │ …
//
// The Filter builds the books of its symbols, because many messages name only an order, and the Opening needs those that are open.
type Filter struct {
	Named map[string]bool // the selected symbols that a message has named

	books   *Books
	decoder *Decoder
	message Message
	latest  moldcast.Stamp // the venue's highest time so far
	fault   string

	statements map[subject]*statement // what the skipped messages have left in effect
	second     *statement             // the last skipped message that has announced a second, or nil
	omitted    map[string]uint32      // NYSE: how many of each symbol's own sequence numbers the Opening has left out
	trades     map[uint64]bool        // Cboe: the IDs of the skipped trades
	edited     []byte
}

// A subject is what a message makes a statement about. A later message with the same subject replaces it.
type subject struct {
	symbol string
	kind   byte // the type of the message
	op     op
	detail uint64 // the price of a level, the kind of a system event, the partition of a second, or a market maker
}

// A statement is a skipped message that a handler still needs.
type statement struct {
	seq    moldcast.Seq
	symbol string
	data   []byte
	second *statement // gives the time in data its second, or is nil
}

// NewFilter returns a Filter before message 1. Builds must be true for cfg.Protocol.
func NewFilter(cfg Config, symbols []string) *Filter {
	cfg.Keep = func(symbol string) bool { return slices.Contains(symbols, symbol) }
	return &Filter{
		Named: map[string]bool{}, books: New(cfg), decoder: NewDecoder(cfg),
		statements: map[subject]*statement{}, omitted: map[string]uint32{}, trades: map[uint64]bool{},
	}
}

// Fault returns the first reason why a selected book may have differed from the venue's, or "". The reduced feed has no gaps,
// so it cannot show that itself. What was degraded only before the Opening does not count.
func (f *Filter) Fault() string { return f.fault }

// Lose reports messages that are missing. They were skipped unless isSent is set.
func (f *Filter) Lose(h moldcast.Hole, isSent bool) {
	f.books.Lose(h)
	if isSent {
		f.fault = cmp.Or(f.fault, f.books.day.fault)
	}
}

// Select takes the next message, which is a part of the stored packet p. It returns what the reduced feed has in its place,
// or nil. The result is valid until the next call.
func (f *Filter) Select(data []byte, seq moldcast.Seq, p *moldcast.Piece) []byte {
	symbol, b, isSelected := f.apply(data, seq, p)
	m := &f.message
	if hasDegradedAll := f.books.day.lastLoss == seq; hasDegradedAll { // It is malformed, or its symbol is unknown.
		f.fault = cmp.Or(f.fault, f.books.day.fault)
	}
	if !isSelected {
		return nil
	}
	if b == nil {
		return data
	}
	f.fault = cmp.Or(f.fault, b.Fault)
	r := f.books.venue.ruleOf(m)
	if m.op == opBreak && f.trades[r.tradeID.of(m)] {
		return nil // It names only a trade, which the handler does not know.
	}
	if r.nextNumber.exists() { // The venue states the symbol's next number, which needs no correction.
		delete(f.omitted, symbol)
	}
	if omitted := f.omitted[symbol]; omitted > 0 && r.number.exists() {
		f.edited = append(f.edited[:0], data...)
		binary.LittleEndian.PutUint32(f.edited[r.number.at:], uint32(r.number.of(m))-omitted)
		return f.edited
	}
	return data
}

// apply applies a message, and returns its symbol if that is selected, with its book if the message concerns that.
func (f *Filter) apply(data []byte, seq moldcast.Seq, p *moldcast.Piece) (symbol string, b *Book, isSelected bool) {
	bs, m := f.books, &f.message
	f.decoder.Decode(m, data, seq, p)
	f.latest = max(f.latest, m.Time)
	if to, isLocal := bs.routeLocal(m); isLocal {
		b = to.book
	} else {
		b = bs.route(m)
	}
	switch r := bs.venue.ruleOf(m); {
	case b != nil:
		bs.applyTo(b, m)
		symbol = b.Symbol
	case m.op.hasBook() || m.op == opMalformed:
		return "", nil, false
	case m.op == opIgnore && r.symbol.exists():
		symbol = printable(r.symbol.bytes(m))
	case m.op == opIgnore && r.key.exists():
		if named := bs.OfStream(r.key.of(m)); named != nil {
			symbol = named.Symbol
		}
	default:
		return "", nil, true
	}
	if b == nil && !bs.cfg.Keep(symbol) {
		return "", nil, false
	}
	f.Named[symbol] = true
	return symbol, b, true
}

// Skip is Select for a message before the beginning of the reduced feed.
func (f *Filter) Skip(data []byte, seq moldcast.Seq, p *moldcast.Piece) {
	symbol, _, isSelected := f.apply(data, seq, p)
	m := &f.message
	if !isSelected || m.op == opUnknown {
		return
	}
	r := f.books.venue.ruleOf(m)
	if f.books.venue.needsOwners && r.tradeID.exists() {
		f.trades[r.tradeID.of(m)] = true
	}
	if changesOrder[m.op] || tradeKindOf[m.op] != "" || m.op == opClear {
		return // The books have all that remains of it.
	}
	about := subject{symbol: symbol, kind: m.data[f.books.venue.typeAt], op: m.op}
	s := &statement{seq: seq, symbol: symbol, data: bytes.Clone(data), second: f.second}
	switch m.op {
	case opStartDay:
		clear(f.statements)
	case opIgnore:
		about.detail = r.firm.of(m)
	case opEvent:
		about.detail = uint64(m.data[r.byAt])
	case opSecond:
		about.detail = r.partition.of(m)
		s.second = nil
		f.second = s
	case opLevel:
		about.detail = r.price.of(m)
		s.data[r.flags.at] |= deepEventComplete // The other updates of its event may be replaced.
		if r.size.of(m) == 0 {
			delete(f.statements, about)
			return
		}
	}
	f.statements[about] = s
}

// Opening returns what a handler needs in place of the skipped messages. Those that are still in effect come first, in their
// order. The orders of the image follow, which all have its time. Call it once, before the first Select.
func (f *Filter) Opening(next moldcast.Seq) (messages [][]byte, image *Image) {
	inOrder := map[moldcast.Seq]*statement{}
	for _, s := range f.statements {
		inOrder[s.seq] = s
		if s.second != nil {
			inOrder[s.second.seq] = s.second
		}
	}
	// NYSE numbers the messages of each symbol, and a handler would take the omitted ones for a loss.
	numbers := map[string]uint32{}
	for _, seq := range slices.Sorted(maps.Keys(inOrder)) {
		s := inOrder[seq]
		if r := f.books.venue.rules[s.data[f.books.venue.typeAt]]; s.symbol != "" && r.number.exists() {
			numbers[s.symbol]++
			binary.LittleEndian.PutUint32(s.data[r.number.at:], numbers[s.symbol])
		}
		messages = append(messages, s.data)
	}
	image = f.books.Image(next, f.latest)
	for i := range image.Orders {
		o := &image.Orders[i]
		symbol := image.Symbols[o.Symbol].Name
		numbers[symbol]++
		o.Number = numbers[symbol]
		o.Time = f.latest
	}
	for _, b := range f.books.all {
		f.omitted[b.Symbol] = b.number - min(b.number, numbers[b.Symbol])
		f.fault = cmp.Or(f.fault, b.Fault)
	}
	return messages, image
}
