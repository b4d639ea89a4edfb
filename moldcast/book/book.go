// Package book builds order books from the messages of Nasdaq TotalView-ITCH 5.0,
// IEX DEEP and IEX TOPS, and checks them as they are built.
//
// A book is degraded if it may differ from the venue's. A lost message may have belonged
// to any symbol, and only TOPS repeats its state during the day. So a hole degrades every
// book until the next start of a day. All books begin degraded, until the venue announces
// that start.
//
// A message is applied in two steps. Books finds its book, and does all that concerns
// other books. Then the lane of that book changes it. Lanes can run on several cores.
//
// The package is pure. A Books value has one owner. It may keep only a shard of the symbols.
package book

import (
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/itch"
)

// These limits bound the memory for any input. A real day stays far below them.
// An excess degrades the books that it affects.
const (
	MaxBooks  = 1 << 16
	maxLevels = 1 << 16 // of one side
	maxOrders = 1 << 24 // of all books; in DEEP, levels and pending changes count as orders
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
	TOPS Protocol = "TOPS" // Its books have only the best level.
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

// Book is the order book of one symbol. Only Books changes it.
type Book struct {
	Levels
	Symbol string         // printable ASCII; "#12" for the ITCH stock locate 12 while its symbol is unknown
	Seq    moldcast.Seq   // the last message that changed the book or reported a trade
	Time   moldcast.Stamp // of that message
	Fault  string         // the first reason why the book is degraded, or ""
	Trades []Trade        // the last RecentTrades, oldest first
	Index  int            // counts the books from 0, in the order in which they have appeared

	halts                      halts
	tradingSeq, operationalSeq moldcast.Seq // the last message about each halt
	orders                     orders       // ITCH
	pending                    []Change     // DEEP: the changes of an event that is not complete

	_ [64]byte // as in lane
}

// Status returns the worst status that applies.
func (b *Book) Status() Status {
	switch {
	case b.Fault != "":
		return Degraded
	case b.halts != 0:
		return Halted
	case b.crossed():
		return Crossed
	}
	return OK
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
	Calendar itch.Calendar            // gives dates to the times of ITCH
	Market   itch.Market              // whose operational halts count
	Workers  int                      // the number of cores for Flush and Save
	Keep     func(symbol string) bool // selects the shard; nil keeps all symbols
}

// Books holds the books of one shard.
type Books struct {
	Checks Checks
	Before func(*Book) // is called with each new book, and before a change of a book is applied or queued

	// Flush calls Watch just after a message is applied, for several lanes at once. The position
	// counts the messages of that Flush from 0. At its end, it calls Flushed with their number.
	Watch   func(e *Event, position int)
	Flushed func(messages int)

	cfg      Config
	sizes    *[256]int // of each type of message
	bySymbol map[string]*Book
	all      []*Book
	listings []listing       // ITCH: by stock locate
	byStock  map[stock]*Book // IEX: nil for the symbols of other shards
	day      day
	orders   int

	lanes  [lanes]lane
	queue  []Message
	bookOf []*Book // of the newest messages of the queue, which are in no lane yet
	busy   []*lane // that have tasks

	// These describe the current message.
	seq        moldcast.Seq
	allChanged bool
	event      Event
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

// New returns books that are degraded until a message starts the day.
func New(cfg Config) *Books {
	bs := &Books{
		Before: func(*Book) {}, Watch: func(*Event, int) {}, Flushed: func(int) {},
		cfg: cfg, bySymbol: map[string]*Book{}, byStock: map[stock]*Book{},
		sizes: map[Protocol]*[256]int{ITCH: &itchSizes, DEEP: &deepSizes, TOPS: &topsSizes}[cfg.Protocol],
		day:   day{fault: "the recording does not include the start of the day"},
	}
	for i := range bs.lanes {
		bs.lanes[i].books = bs
	}
	return bs
}

// Book returns the book of a symbol, or nil if no message has named it.
func (bs *Books) Book(symbol string) *Book {
	bs.Flush()
	return bs.bySymbol[symbol]
}

// All returns the books, sorted by symbol.
func (bs *Books) All() []*Book {
	bs.Flush()
	slices.SortFunc(bs.all, func(a, b *Book) int { return strings.Compare(a.Symbol, b.Symbol) })
	return slices.Clone(bs.all)
}

// route applies what a message means for all books. It returns the book that is left to change, or nil.
func (bs *Books) route(m *Message) (b *Book) {
	bs.seq = m.Seq
	bs.allChanged = false
	switch {
	case m.unknown:
		bs.Checks.UnknownTypes++
	case m.Time == 0:
		bs.malformed()
	case bs.cfg.Protocol == ITCH:
		b = bs.routeITCH(m)
	default:
		b = bs.routeIEX(m)
	}
	if b != nil {
		bs.Before(b)
	}
	return b
}

// sharedEvent returns the event of a message without a book, or of a hole.
func (bs *Books) sharedEvent() *Event {
	bs.event = Event{All: bs.allChanged}
	return &bs.event
}

// open returns the book of a symbol, or nil if it is not in this shard.
func (bs *Books) open(symbol string) *Book {
	b := bs.bySymbol[symbol]
	switch {
	case b != nil || bs.cfg.Keep != nil && !bs.cfg.Keep(symbol):
	case len(bs.bySymbol) == MaxBooks:
		bs.degradeAll("the feed has more than %d symbols", MaxBooks)
	default:
		b = &Book{Symbol: symbol, Index: len(bs.all), Fault: bs.day.fault, halts: bs.day.halts}
		bs.all = append(bs.all, b)
		bs.bySymbol[symbol] = b
		bs.Before(b)
	}
	return b
}
