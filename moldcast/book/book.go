// Package book builds order books from the messages of Nasdaq TotalView-ITCH 5.0
// and IEX DEEP, and checks them as they are built.
//
// A book is degraded if it may differ from the venue's. Neither protocol repeats
// its state during the day, and a lost message may have belonged to any symbol.
// So a hole degrades every book until the next start of a day. All books begin
// degraded, until the venue announces that start.
//
// The package is pure. A Books value has one owner. Several owners can share the
// work: each applies all messages to the shard of symbols that it keeps.
package book

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// These limits bound the memory for any input. A real day stays far below them.
// An excess degrades the books that it affects.
const (
	maxBooks  = 1 << 16
	maxLevels = 1 << 16 // of one side
	maxOrders = 1 << 24 // of all books; in DEEP, levels count as orders
	maxEvent  = 1 << 10 // changes in one DEEP event

	maxPrice Price = 1e15 // Dollars is exact up to here.
)

// RecentTrades is the number of trades that a Book remembers.
const RecentTrades = 10

// Protocol names a format of messages.
type Protocol string

// The protocols.
const (
	ITCH Protocol = "ITCH 5.0"
	DEEP Protocol = "DEEP"
)

// Status says whether a book can be trusted.
type Status string

// Only the levels of a degraded book may differ from the venue's.
const (
	OK       Status = "ok"
	Halted   Status = "halted"   // Trading is stopped, or orders wait for an auction. The book may be crossed.
	Crossed  Status = "crossed"  // The best bid is not below the best offer, although the symbol is trading.
	Degraded Status = "degraded" // Book.Fault has the reason.
)

// TradeKind says how a trade came about.
type TradeKind string

// The kinds of trades.
const (
	Regular TradeKind = "regular"
	Hidden  TradeKind = "hidden"  // The order was not displayed. Only ITCH says so.
	Auction TradeKind = "auction" // all shares of a cross
	Broken  TradeKind = "broken"  // It cancels the earlier trade with the same ID. ITCH gives no price and size.
)

// Trade is an execution. Each executed share appears in one Trade.
type Trade struct {
	Symbol string       `json:"symbol"`
	Seq    moldcast.Seq `json:"seq"`
	Time   time.Time    `json:"time"`           // of the venue
	Price  Price        `json:"price,omitzero"` // 0 if the order is unknown, because its message is missing
	Size   uint64       `json:"size"`
	ID     uint64       `json:"id"` // the venue's match number
	Kind   TradeKind    `json:"kind"`
}

// Book is the order book of one symbol. Only Books changes it.
type Book struct {
	Levels
	Symbol string         // printable ASCII; "#12" for the ITCH stock locate 12 while its symbol is unknown
	Seq    moldcast.Seq   // the last message that changed the book or reported a trade
	Time   moldcast.Stamp // of that message
	Fault  string         // the first reason why the book is degraded, or ""
	Trades []Trade        // the last RecentTrades, oldest first

	halted  bool
	orders  map[uint64]order // ITCH
	pending []Change         // DEEP: the changes of an event that is not complete
}

// Status returns the worst status that applies.
func (b *Book) Status() Status {
	switch {
	case b.Fault != "":
		return Degraded
	case b.halted:
		return Halted
	case b.crossed():
		return Crossed
	}
	return OK
}

// Change is the new size of a level. The size 0 removes it.
type Change struct {
	Side Side
	Level
}

// Event is the effect of one message. It is valid until the next call of Apply or Lose.
type Event struct {
	Book    *Book    // that has changed or has a trade; or nil
	Changes []Change // of its levels
	Trade   *Trade   // or nil
	Quote   bool     // Its best bid, best offer or status has changed.
	All     bool     // The levels and status of every book may have changed.
}

// Checks counts what is wrong with the messages of a shard.
type Checks struct {
	BadOrders    uint64 `json:"bad_orders"`    // messages that do not fit the open orders
	Crossed      uint64 `json:"crossed"`       // times that a book became Crossed
	Malformed    uint64 `json:"malformed"`     // messages that are too short or have an impossible field
	UnknownTypes uint64 `json:"unknown_types"` // They are ignored, because a venue may add types.
}

// Config describes a feed and a shard.
type Config struct {
	Protocol Protocol
	Midnight moldcast.Stamp           // ITCH times count from here.
	Keep     func(symbol string) bool // selects the shard; nil keeps all symbols
}

// Books holds the books of one shard.
type Books struct {
	Checks Checks
	Clock  moldcast.Stamp // the latest time of all messages so far
	Before func(*Book)    // is called with each new book, and before a book may change

	cfg      Config
	bySymbol map[string]*Book
	listings []listing       // ITCH: by stock locate
	byStock  map[stock]*Book // DEEP: nil for the symbols of other shards
	fault    string          // of every book, also of those that appear later
	orders   int

	// These describe the current message.
	seq    moldcast.Seq
	time   moldcast.Stamp
	event  Event
	before quote
}

// stock is a symbol as the venues send it, padded with spaces.
type stock [8]byte

// String replaces the bytes that could harm a terminal.
func (s stock) String() string {
	for i, c := range s {
		if c < ' ' || c > '~' {
			s[i] = '?'
		}
	}
	return strings.TrimRight(string(s[:]), " ")
}

type quote struct {
	bid, ask Level
	status   Status
}

func (b *Book) quote() quote { return quote{b.Best(Bid), b.Best(Ask), b.Status()} }

// New returns books that are degraded until a message starts the day.
func New(cfg Config) *Books {
	return &Books{
		cfg: cfg, bySymbol: map[string]*Book{}, byStock: map[stock]*Book{},
		fault: "the recording does not include the start of the day", Before: func(*Book) {},
	}
}

// Book returns the book of a symbol, or nil if no message has named it.
func (bs *Books) Book(symbol string) *Book { return bs.bySymbol[symbol] }

// All returns the books, sorted by symbol.
func (bs *Books) All() []*Book {
	return slices.SortedFunc(maps.Values(bs.bySymbol), func(a, b *Book) int { return strings.Compare(a.Symbol, b.Symbol) })
}

// TimeOf returns the venue's time of a message, or Clock if it has no valid one.
// In DEEP, the times of different symbols can be out of order.
func (bs *Books) TimeOf(msg []byte) moldcast.Stamp {
	if t, ok := bs.timeOf(msg); ok {
		return t
	}
	return bs.Clock
}

func (bs *Books) timeOf(msg []byte) (moldcast.Stamp, bool) {
	if bs.cfg.Protocol == DEEP {
		return deepTime(msg)
	}
	sinceMidnight, ok := itchTime(msg)
	return bs.cfg.Midnight + moldcast.Stamp(sinceMidnight), ok
}

// Apply applies a message. Messages must come in the order of their sequences,
// with a call of Lose for each hole. Any bytes are safe.
func (bs *Books) Apply(seq moldcast.Seq, msg []byte) *Event {
	bs.seq = seq
	bs.event = Event{Changes: bs.event.Changes[:0]}
	sizes, apply := &itchSizes, (*Books).applyITCH
	if bs.cfg.Protocol == DEEP {
		sizes, apply = &deepSizes, (*Books).applyDEEP
	}
	switch t, valid := bs.timeOf(msg); {
	case valid:
		bs.time = t
		bs.Clock = max(bs.Clock, t)
		apply(bs, msg)
	case len(msg) > 0 && sizes[msg[0]] == 0:
		bs.Checks.UnknownTypes++
	default:
		bs.malformed()
	}
	if b := bs.event.Book; b != nil {
		after := b.quote()
		bs.event.Quote = after != bs.before
		if after.status == Crossed && bs.before.status != Crossed {
			bs.Checks.Crossed++
		}
	}
	return &bs.event
}

// Lose reports messages that are missing.
func (bs *Books) Lose(h moldcast.Hole) *Event {
	bs.event = Event{Changes: bs.event.Changes[:0]}
	bs.degradeAll("the messages %v are missing (%s)", h.Range, h.Reason)
	return &bs.event
}

// open returns the book of a symbol, or nil if it is not in this shard.
func (bs *Books) open(symbol string) *Book {
	b := bs.bySymbol[symbol]
	switch {
	case b != nil || bs.cfg.Keep != nil && !bs.cfg.Keep(symbol):
	case len(bs.bySymbol) == maxBooks:
		bs.degradeAll("the feed has more than %d symbols", maxBooks)
	default:
		b = &Book{Symbol: symbol, Fault: bs.fault, orders: map[uint64]order{}}
		bs.bySymbol[symbol] = b
		bs.Before(b)
	}
	return b
}

// touch makes b the book of the current message. It must precede every change of b.
func (bs *Books) touch(b *Book) {
	bs.Before(b)
	bs.event.Book = b
	bs.before = b.quote()
	b.Seq, b.Time = bs.seq, bs.time
}

// setLevel reports whether the book had room for the change.
func (bs *Books) setLevel(b *Book, c Change) bool {
	if !b.Set(c.Side, c.Level) {
		bs.degrade(b, "exceeds the limit of price levels")
		return false
	}
	bs.event.Changes = append(bs.event.Changes, c)
	return true
}

func (bs *Books) trade(b *Book, t Trade) {
	t.Symbol = b.Symbol
	t.Seq = bs.seq
	t.Time = bs.time.Time().UTC()
	if len(b.Trades) == RecentTrades {
		b.Trades = slices.Delete(b.Trades, 0, 1)
	}
	b.Trades = append(b.Trades, t)
	bs.event.Trade = &b.Trades[len(b.Trades)-1]
}

// degrade blames the current message.
func (bs *Books) degrade(b *Book, problem string) {
	if b.Fault == "" {
		b.Fault = fmt.Sprintf("message %d %s", bs.seq, problem)
	}
}

func (bs *Books) degradeAll(format string, args ...any) {
	if bs.fault != "" {
		return
	}
	bs.fault = fmt.Sprintf(format, args...)
	bs.event.All = true
	for _, b := range bs.All() {
		bs.Before(b)
		if b.Fault == "" {
			b.Fault = bs.fault
		}
	}
}

// malformed degrades all books, because no field of the message can be trusted.
func (bs *Books) malformed() {
	bs.Checks.Malformed++
	bs.degradeAll("message %d is not valid %s", bs.seq, bs.cfg.Protocol)
}

// systemEvent makes books whole at the start of a day. Both protocols have the same
// codes: O is the first message, and the venue accepts no order before S.
func (bs *Books) systemEvent(code byte) {
	if code != 'O' && code != 'S' {
		return
	}
	if code == 'O' {
		clear(bs.listings)
		bs.orders = 0
	}
	bs.fault = ""
	bs.event.All = true
	for _, b := range bs.All() {
		bs.Before(b)
		if code == 'O' {
			*b = Book{Symbol: b.Symbol, Seq: bs.seq, Time: bs.time, orders: map[uint64]order{}}
		} else if b.Len() == 0 {
			b.Fault = ""
		}
	}
}
