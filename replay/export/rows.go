package export

import (
	"math"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
)

// This file has the columns of the tables that come from order books, and turns the events of the books into the rows of
// Trades, Quotes and Book.
//
// The number in each column is the index of its cell in row.numbers, or in row.texts for a text. So the literals in the
// write functions must keep that order.
//
// A tableExporter writes one table (x.What) of one recording. Its reader applies the messages to the books, and the callbacks
// of this file add rows to x.table, and count them in x.report. The exporter itself calls x.onAll after a message or hole that
// concerns all books, and x.sampler if the rows are samples at intervals.

var (
	seqColumn    = required("seq", unsigned, 0)
	timeColumn   = required("time", instant, 1)
	symbolColumn = required("symbol", text, 0)
	sidesColumns = []column{
		priceColumn("bid_price", 3), required("bid_size", signed, 4),
		priceColumn("ask_price", 5), required("ask_size", signed, 6), required("status", word, 1),
	}
)

// columnsOf has the columns of each table. A missing ID is 0 instead of null, because pandas reads a column with nulls as
// doubles, which would round the IDs.
var columnsOf = map[What][]column{
	Trades: {
		seqColumn, timeColumn, required("arrival", instant, 2), symbolColumn,
		priceColumn("price", 3), required("size", signed, 4), required("id", unsigned, 5),
		required("kind", word, 1), optional("aggressor", word, 2), optional("conditions", text, 3), required("status", word, 4),
	},
	Quotes: slices.Concat([]column{seqColumn, timeColumn, optional("arrival", instant, 2), symbolColumn}, sidesColumns),
	Book:   slices.Concat([]column{seqColumn, timeColumn, symbolColumn, required("level", signed, 2)}, sidesColumns),
	Orders: {
		seqColumn, timeColumn, optional("arrival", instant, 2), symbolColumn,
		required("event", word, 1), optional("side", word, 2), optional("price", double, 3), optional("size", signed, 4),
		{name: "remaining", cell: signed, index: 5, optional: true, presence: 9}, // 0 is valid, so number 9 marks a null
		required("order", unsigned, 6), required("new_order", unsigned, 7), required("trade_id", unsigned, 8),
		required("status", word, 3),
	},
	Bars: {
		required("time", instant, 0), symbolColumn,
		required("open", double, 1), required("high", double, 2), required("low", double, 3), required("close", double, 4),
		required("volume", signed, 5), required("vwap", double, 6), required("count", signed, 7), required("status", word, 1),
	},
}

// priceColumn returns a column in which book.NoPrice is null, and 0 is a price.
func priceColumn(name string, index int) column {
	c := optional(name, double, index)
	c.null = priceCell(book.NoPrice)
	return c
}

// statusOf returns the status of a trade or a bar, which only says whether its book may be wrong.
func statusOf(fault string) string {
	if fault != "" {
		return string(book.Degraded)
	}
	return string(book.OK)
}

func priceCell(p book.Price) int64 { return doubleCell(p.Dollars()) }
func sizeCell(size uint64) int64   { return int64(min(size, math.MaxInt64)) }

// write adds a row to the table. fault says why the row's book may be wrong at that moment, such as after missing messages,
// or is "". The report counts such rows as degraded.
func (x *tableExporter) write(r row, fault string) {
	x.table.add(r)
	x.report.Rows++
	x.countFault(fault)
}

func (x *tableExporter) countFault(fault string) {
	if fault != "" {
		x.report.Degraded++
		if x.report.Fault == "" {
			x.report.Fault = fault
		}
	}
}

// watchBooks installs the callbacks through which the following messages write the rows of the chosen table.
func (x *tableExporter) watchBooks() {
	switch {
	case x.What == Trades:
		x.watchTrades(x.writeTrade)
	case x.What == Bars:
		x.watchTrades(x.onTrade)
	case x.What == Orders:
		x.watchOrders()
	case x.What == Book:
		x.sampler = x.newSampler(x.writeLevels)
	case x.Every > 0: // The table is Quotes, sampled at intervals.
		x.sampler = x.newSampler(func(b *book.Book, at moldcast.Stamp) {
			x.writeQuote(new(quoteOf(b, books.Message{Seq: b.Seq, Venue: at})))
		})
	default: // The table is Quotes, with every change.
		x.watchQuotes()
	}
}

// A resequencer restores the order of rows. The books apply a batch of messages on all cores at once, and so report their
// events in any order. Each message of the batch has its own slot, which needs no lock. After the batch, the filled slots
// are passed on in order.
type resequencer[T any] struct {
	has    []bool
	values []T
}

// newResequencer returns a resequencer that passes its values to use whenever bs has finished a batch.
func newResequencer[T any](bs *book.Books, use func(*T)) *resequencer[T] {
	m := &resequencer[T]{make([]bool, 1), make([]T, 1)} // A message that is applied at once has the position 0.
	bs.Flushing = func(messages int) {
		if messages > len(m.has) {
			size := min(2*messages, book.MaxQueued)
			*m = resequencer[T]{make([]bool, size), make([]T, size)}
		}
	}
	bs.Flushed = func(messages int) {
		for i, has := range m.has[:messages] {
			if has {
				use(&m.values[i])
			}
		}
		clear(m.has[:messages])
	}
	return m
}

func (m *resequencer[T]) add(position int, value T) {
	m.has[position] = true
	m.values[position] = value
}

// byBook has a value for each Book.Index.
type byBook[T any] struct {
	values  []T
	initial T
}

func (m *byBook[T]) of(index int) *T {
	for len(m.values) <= index {
		m.values = append(m.values, m.initial)
	}
	return &m.values[index]
}

// A trade is a book.Trade with what a table needs of its message and its book.
type trade struct {
	book.Trade
	arrival moldcast.Stamp
	at      moldcast.Stamp // the venue's time or the arrival, whichever the table goes by
	fault   string         // why its book may be wrong, or ""
}

func (x *tableExporter) watchTrades(use func(*trade)) {
	clock := x.report.Clock
	x.reader.Books.Detail = max(book.OnlyOrders, x.detail)
	// Few messages are trades. Pointers keep the resequencer small, and so it stays in the cache.
	trades := newResequencer(x.reader.Books, func(t **trade) { use(*t) })
	x.reader.Books.Watch = func(e *book.Event, position int) {
		if e.Trade != nil {
			trades.add(position, &trade{*e.Trade, e.Message.Arrival, clock.Of(e.Message), e.Book.Fault})
		}
	}
}

func (x *tableExporter) writeTrade(t *trade) {
	x.write(row{
		[]int64{int64(t.Seq), t.Time.UnixNano(), int64(t.arrival), priceCell(t.Price), sizeCell(t.Size), int64(t.ID)},
		[]string{t.Symbol, string(t.Kind), string(t.Aggressor), string(t.Conditions), statusOf(t.fault)},
	}, t.fault)
}

// A quote is a row of Quotes or Book.
type quote struct {
	leading       [3]int64 // seq, time, and then the arrival for Quotes or the level for Book
	sides         sides
	symbol, fault string
	index         int // of its book
}

// sides has the bid and the ask of one level, and the status of their book.
type sides struct {
	bid, ask book.Level
	status   book.Status
}

func quoteOf(b *book.Book, m books.Message) quote {
	leading := [3]int64{int64(m.Seq), int64(m.Venue), int64(m.Arrival)}
	return quote{leading, sides{b.Best(book.Bid), b.Best(book.Ask), b.Status()}, b.Symbol, b.Fault, b.Index}
}

func (x *tableExporter) writeQuote(q *quote) {
	bid, ask := q.sides.bid, q.sides.ask
	bid.Price = x.reader.Books.PriceOf(bid) // An empty side gets NoPrice, which is written as null.
	ask.Price = x.reader.Books.PriceOf(ask)
	x.write(row{
		[]int64{q.leading[0], q.leading[1], q.leading[2], priceCell(bid.Price), int64(bid.Size), priceCell(ask.Price), int64(ask.Size)},
		[]string{q.symbol, string(q.sides.status)},
	}, q.fault)
}

// watchQuotes writes a row whenever the best prices or the status of a book change.
func (x *tableExporter) watchQuotes() {
	written := byBook[sides]{initial: sides{status: book.OK}} // the last row of each book
	write := func(q *quote) {
		*written.of(q.index) = q.sides
		x.writeQuote(q)
	}
	quotes := newResequencer(x.reader.Books, write)
	x.reader.Books.Watch = func(e *book.Event, position int) {
		if m := e.Message; e.Quote { // The best prices or the status have changed.
			quotes.add(position, quoteOf(e.Book, books.Message{Seq: m.Seq, Venue: m.Time, Arrival: m.Arrival}))
		}
	}
	// Some messages concern all books, and so do missing messages. They give a row for each book that now differs.
	x.onAll = func(m books.Message) {
		for _, b := range x.reader.Books.All() {
			if q := quoteOf(b, m); q.sides != *written.of(b.Index) {
				write(&q)
			}
		}
	}
}

// writeLevels writes one sample of the table Book, with a row for each level.
func (x *tableExporter) writeLevels(b *book.Book, at moldcast.Stamp) {
	bids, asks := b.Ranked(book.Bid, x.Depth), b.Ranked(book.Ask, x.Depth)
	// An empty book has a row too, so that its previous sample does not look current.
	for i := range max(1, len(bids), len(asks)) {
		leading := [3]int64{int64(b.Seq), int64(at), int64(i + 1)}
		x.writeQuote(&quote{leading, sides{levelAt(bids, i), levelAt(asks, i), b.Status()}, b.Symbol, b.Fault, b.Index})
	}
}

func levelAt(levels []book.Level, i int) book.Level {
	if i < len(levels) {
		return levels[i]
	}
	return book.Level{}
}
