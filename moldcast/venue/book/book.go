// Package book builds order books from the messages of Nasdaq TotalView-ITCH 5.0, Cboe PITCH,
// NYSE Pillar Integrated, IEX DEEP+, DEEP and TOPS, and CME MDP 3.0. It checks them as they are built.
//
// Each stock exchange has an adapter: a table that says what each type of message means. CME's rules are in package mdp.
//
// A book is degraded if it may differ from the venue's. A lost message may have belonged to any symbol. So a hole (a range
// of messages that the recording lacks) degrades every book until the venue starts a day, repeats the book as TOPS does, or
// clears it and then states its status. If the venue announces the start of a day, all books begin degraded.
//
// A [Decoder] turns stored bytes into a [Message], which is then applied in two steps. [Books] finds its book, and does all
// that concerns other books (route.go). Then the lane of that book changes it (change.go). A lane is a fixed subset of the
// books, and lanes can run on several cores.
//
// The package is pure, except for Reclaim. A Books value has one owner. It may keep only some of the symbols, which
// are called its shard.
package book

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/mdp"
)

// These limits bound the memory for any input. A real day stays far below them.
// An excess degrades the books that it affects.
const (
	MaxBooks  = mdp.MaxInstruments
	maxLevels = 1 << 16 // of one side
	maxOrders = 1 << 24 // of all books; in DEEP, levels and pending changes count as orders
	maxEvent  = 1 << 10 // changes in one DEEP event, which is a series of updates that take effect together
	maxEvents = 64      // system events of a day

	maxWirePrice uint64 = 1e13 // a billion dollars, with the 4 decimals that all prices of 8 bytes have
)

// RecentTrades is the number of trades that a Book remembers.
const RecentTrades = 10

// ErrNoSchema means that the books of CME cannot be built, because no schema fits the messages.
var ErrNoSchema = errors.New("the books of CME need its schema")

// Builds reports whether the package has an adapter for a protocol.
func Builds(p *fields.Protocol) bool { return venues[p] != nil }

// HasOrders reports whether the feed shows single orders. DEEP has only levels, and TOPS only the best.
func (c Config) HasOrders() bool { return c.venue().hasOrders }

// IsUnordered reports whether only the messages of each symbol are in the order of their times.
func (c Config) IsUnordered() bool { return c.venue().isUnordered }

// Status says whether a book can be trusted.
type Status string

// Only the levels of a degraded book may differ from the venue's.
const (
	OK       Status = "ok"       // The book has every message since the day began, or since it was cleared. At CME, all its levels are known.
	Halted   Status = "halted"   // Trading is stopped, or orders wait for an auction. The book may be crossed.
	Crossed  Status = "crossed"  // The best bid is not below the best offer, although the symbol is trading.
	Degraded Status = "degraded" // The levels may differ from the venue's.
	Unknown  Status = "unknown"  // No message has named the symbol yet.
)

// Book is the order book of one symbol. Only Books changes it.
type Book struct {
	Levels
	Symbol string         // printable ASCII; while it is unknown, "#12" for the venue's number 12, or "#?"
	Seq    moldcast.Seq   // the last message that changed the book or reported a trade
	Time   moldcast.Stamp // of that message
	Fault  string         // the first reason why the book is degraded, or ""
	Index  int            // counts the books from 0, in the order in which they have appeared

	halts                      halts        // the reasons why the symbol does not trade
	tradingSeq, operationalSeq moldcast.Seq // the last messages about a trading halt, and about an operational one
	orders                     orders
	unit                       Price                // NYSE: the price of 1 in its messages; 0 if it is unknown
	isCleared                  bool                 // The venue has cleared it after its last fault, so only its status may be wrong.
	pending                    []Change             // DEEP: the changes of an event that is not complete
	trades                     *[RecentTrades]Trade // a ring
	tradeCount                 int
	number                     uint32    // NYSE: the symbol's own sequence number in its newest message
	notices                    [5][]byte // the newest message of each type that describes the symbol, for an Image

	Implied Levels    // CME derives them from the orders in related instruments. They are no part of the other levels.
	unknown [2][]byte // CME numbers its levels. For each side, these are the indexes that the feed has not shown, ascending.

	_ [64]byte // Two cores must not write to the same cache line.
}

// Trades returns the last RecentTrades, oldest first.
func (b *Book) Trades() []Trade {
	trades := []Trade{}
	for i := max(0, b.tradeCount-RecentTrades); i < b.tradeCount; i++ {
		trades = append(trades, b.trades[i%RecentTrades])
	}
	return trades
}

func (b *Book) addTrade(t Trade) *Trade {
	if b.trades == nil {
		b.trades = new([RecentTrades]Trade)
	}
	slot := &b.trades[b.tradeCount%RecentTrades]
	*slot = t
	b.tradeCount++
	return slot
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
	BadOrders    uint64 `json:"bad_orders"`    // messages that do not fit the open orders or levels
	Crossed      uint64 `json:"crossed"`       // times that a book became Crossed
	Malformed    uint64 `json:"malformed"`     // messages that are too short or have an impossible field
	UnknownTypes uint64 `json:"unknown_types"` // They are ignored, because a venue may add types.
}

// Config describes a feed and a shard.
type Config struct {
	Protocol  *fields.Protocol         // Builds must be true for it, except at CME.
	Calendar  fields.Calendar          // gives dates to the times of ITCH and PITCH
	Skew      moldcast.Stamp           // the venue's time minus that of a packet; a Decoder updates it
	IsRestart bool                     // The sender has begun its numbers again, so message 1 need not start a day.
	Market    fields.Market            // whose operational halts count
	Workers   int                      // the number of cores for Flush and Save
	Keep      func(symbol string) bool // selects the shard; nil keeps all symbols

	// NextSecond may be nil. It returns the first second that Cboe announces after a message, or the latest possible time.
	NextSecond func(moldcast.Seq) moldcast.Stamp

	// Definition must be set for CME, and only there. It finds the definitions that the feed itself lacks.
	Definition func(id int32) (_ mdp.Definition, exists bool)
	Depth      int // the number of levels in a CME book without a definition; 0 selects the usual one
}

// IsCME reports whether the messages are packets of CME.
func (c Config) IsCME() bool { return c.Definition != nil }

func (c Config) venue() *venue { return cmp.Or(venues[c.Protocol], cmeVenue) }

// A Detail says how much of the books is built. A caller that looks only at trades saves time with a lower one.
type Detail uint8

// The details, from the highest to the lowest.
const (
	AllLevels  Detail = iota
	OnlyOrders        // Trades and wrong orders are found, but the levels of a feed with orders are not kept up.
	OnlyTrades        // Queue drops all other changes. A trade has its symbol, time, ID and kind, but may lack its price.
)

// Books holds the order books of one feed, or of the shard of its symbols that Config.Keep selects. The caller passes each
// message in sequence order to Apply or Queue, and each hole to Lose.
type Books struct {
	Checks   Checks
	Nameless uint64      // trades whose symbol is unknown, so that they may be of this shard
	Before   func(*Book) // is called with each new book, and before a change of a book is applied or queued

	Detail Detail // It may be lowered at any time, but not raised again.

	// Flush calls Watch just after it has applied a message that was queued as watched, perhaps on several goroutines at
	// once. The position counts the messages of that Flush from 0. Flush calls Flushing with their number at its
	// beginning, and Flushed at its end.
	Watch             func(e *Event, position int)
	Flushing, Flushed func(messages int)

	cfg        Config
	venue      *venue
	cme        *cmeBooks // nil at the other venues
	bySymbol   map[string]*Book
	all        []*Book
	listings   []listing      // the symbol and book of each key (the venue's number for a symbol); an index is called a slot
	keys       []uint64       // keys[i] is the key of slot i+1; empty if the keys themselves serve as slots
	slots      map[uint64]int // the reverse of keys
	owners     owners         // the symbols of orders and trades, if messages do not name them
	preloadSum uint64         // keeps the compiler from dropping the reads of Preload
	day        day            // what is known about all books, including those that appear later
	orders     int            // the open orders of all books

	lanes         [lanes]lane
	queue         []Message // those that the next Flush applies
	undistributed []target  // the books of the newest messages of the queue, which are in no lane yet
	busy          []*lane   // the lanes that have queued messages

	// These describe the current message.
	seq   moldcast.Seq
	event Event // of a message without a book, or of a hole
}

// New returns the books before message 1.
func New(cfg Config) *Books {
	bs := &Books{
		Before: func(*Book) {}, Watch: func(*Event, int) {}, Flushing: func(int) {}, Flushed: func(int) {},
		cfg: cfg, venue: cfg.venue(), bySymbol: map[string]*Book{}, slots: map[uint64]int{},
		listings: make([]listing, 1), // Slot 0 is for messages whose key is unknown.
		day:      day{fault: cfg.venue().firstFault},
	}
	if cfg.IsRestart && bs.day.fault == "" {
		bs.day.fault = "the recording begins with a restart of the sender"
	}
	for i := range bs.lanes {
		bs.lanes[i].books = bs
	}
	if cfg.IsCME() {
		bs.cme = newCMEBooks(bs)
	}
	return bs
}

// SetWorkers changes Config.Workers.
func (bs *Books) SetWorkers(n int) { bs.cfg.Workers = n }

// Book returns the book of a symbol or of a security id of CME, or nil if no message has named it.
func (bs *Books) Book(symbol string) *Book {
	bs.Flush()
	if i := bs.instrument(symbol); i != nil {
		symbol = i.Name
	}
	return bs.bySymbol[symbol]
}

// All returns the books, sorted by symbol.
func (bs *Books) All() []*Book {
	bs.Flush()
	slices.SortFunc(bs.all, func(a, b *Book) int { return strings.Compare(a.Symbol, b.Symbol) })
	return slices.Clone(bs.all)
}

// open returns the book of a symbol, and creates it if needed. It returns nil for a symbol of another shard, and if there
// are too many books.
func (bs *Books) open(symbol string) *Book {
	b := bs.bySymbol[symbol]
	switch {
	case b != nil:
	case bs.cfg.Keep != nil && !bs.cfg.Keep(symbol): // It is in another shard.
	case len(bs.bySymbol) == MaxBooks:
		bs.degradeAll("the feed has more than %d symbols", MaxBooks)
	default:
		b = &Book{Symbol: symbol, Index: len(bs.all), Fault: bs.day.fault, halts: bs.day.halts, isCleared: bs.day.isCleared}
		bs.all = append(bs.all, b)
		bs.bySymbol[symbol] = b
		bs.Before(b)
	}
	return b
}
