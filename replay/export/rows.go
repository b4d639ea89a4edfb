package export

import (
	"cmp"
	"math"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/replay/books"
)

// A row holds the cells of any table.
type row struct {
	numbers [7]int64 // in the order of their columns
	symbol  string
	word    string // the kind of a trade, or the status of a book
}

func tradeRow(b *book.Book, t *book.Trade, arrival moldcast.Stamp) row {
	size := int64(min(t.Size, math.MaxInt64))
	return row{[7]int64{int64(t.Seq), int64(b.Time), int64(arrival), int64(t.Price), size, int64(t.ID)}, b.Symbol, string(t.Kind)}
}

func quoteRow(b *book.Book, m books.Message) row {
	return sidesRow(b, [3]int64{int64(m.Seq), int64(m.Time), int64(m.Arrival)}, b.Best(book.Bid), b.Best(book.Ask))
}

func sidesRow(b *book.Book, first [3]int64, bid, ask book.Level) row {
	numbers := [7]int64{first[0], first[1], first[2], int64(bid.Price), int64(bid.Size), int64(ask.Price), int64(ask.Size)}
	return row{numbers, b.Symbol, string(b.Status())}
}

// sides is the part of a row that describes the book. It is zero for an empty book that is OK.
type sides struct {
	numbers [4]int64
	status  string
}

func (r *row) sides() sides {
	s := sides{numbers: [4]int64(r.numbers[3:])}
	if r.word != string(book.OK) {
		s.status = r.word
	}
	return s
}

// write adds a row to the table. The fault is that of its book at that moment.
func (x *tableExporter) write(r row, fault string) {
	x.table.add(r)
	x.report.Rows++
	if fault != "" {
		x.report.Degraded++
		x.report.Fault = cmp.Or(x.report.Fault, fault)
	}
}

// watchBooks arranges that the following messages write their rows.
func (x *tableExporter) watchBooks() {
	switch {
	case x.What == Trades:
		x.watchTrades()
	case x.What == Book:
		x.sampler = x.newSampler(x.writeLevels)
	case x.Every > 0:
		x.sampler = x.newSampler(func(b *book.Book, at moldcast.Stamp) {
			x.write(quoteRow(b, books.Message{Seq: b.Seq, Time: at}), b.Fault)
		})
	default:
		x.watchQuotes()
	}
}

func (x *tableExporter) watchTrades() {
	rows := x.newMerger()
	x.reader.Books.Watch = func(e *book.Event, position int) {
		if e.Trade != nil {
			rows.add(e.Book, tradeRow(e.Book, e.Trade, e.Message.Arrival), position)
		}
	}
}

func (x *tableExporter) watchQuotes() {
	written := make([]sides, book.MaxBooks) // by Book.Index
	rows := x.newMerger()
	x.reader.Books.Watch = func(e *book.Event, position int) {
		if m := e.Message; e.Quote {
			r := quoteRow(e.Book, books.Message{Seq: m.Seq, Time: m.Time, Arrival: m.Arrival})
			written[e.Book.Index] = r.sides()
			rows.add(e.Book, r, position)
		}
	}
	x.onAll = func(m books.Message) {
		for _, b := range x.reader.Books.All() {
			if r := quoteRow(b, m); r.sides() != written[b.Index] {
				written[b.Index] = r.sides()
				x.write(r, b.Fault)
			}
		}
	}
}

func (x *tableExporter) writeLevels(b *book.Book, at moldcast.Stamp) {
	bids, asks := b.Top(book.Bid, x.Depth), b.Top(book.Ask, x.Depth)
	// An empty book has a row too, so that its previous sample does not look current.
	for i := range max(1, len(bids), len(asks)) {
		x.write(sidesRow(b, [3]int64{int64(b.Seq), int64(at), int64(i + 1)}, levelAt(bids, i), levelAt(asks, i)), b.Fault)
	}
}

func levelAt(levels []book.Level, i int) book.Level {
	if i < len(levels) {
		return levels[i]
	}
	return book.Level{}
}

// A merger takes rows from all cores at once, and writes them in the order of their messages.
type merger struct {
	hasRow [book.MaxQueued]bool
	rows   [book.MaxQueued]struct {
		row   row
		fault string
	}
}

func (x *tableExporter) newMerger() *merger {
	m := new(merger)
	x.reader.Books.Flushed = func(messages int) {
		for i, hasRow := range m.hasRow[:messages] {
			if hasRow {
				x.write(m.rows[i].row, m.rows[i].fault)
			}
		}
		clear(m.hasRow[:messages])
	}
	return m
}

func (m *merger) add(b *book.Book, r row, position int) {
	m.hasRow[position] = true
	m.rows[position].row = r
	m.rows[position].fault = b.Fault
}
