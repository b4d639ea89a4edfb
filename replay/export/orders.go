package export

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
)

// This file writes the table Orders, which has a row for each event of a single order, such as an add, an execution or a
// cancel. The order books supply what a message leaves out, such as the symbol, the side and the remaining size.
//
// A tableExporter exports one recording. It first builds the books up to the start of the range, and then calls watchOrders.
// The callbacks that watchOrders installs write the rows while the exporter applies the messages of the range.

// An orderEvent is a row of Orders. It copies what it needs of its book, because the book may change before the row is
// written.
type orderEvent struct {
	book.OrderEvent
	seq           moldcast.Seq
	time, arrival moldcast.Stamp
	index         int // of its book
	tradeID       uint64
	status        book.Status // after the event
	symbol, fault string      // fault says why the book may be wrong, or is ""
}

func orderEventOf(b *book.Book, m books.Message, e book.OrderEvent) orderEvent {
	return orderEvent{OrderEvent: e, seq: m.Seq, time: m.Venue, arrival: m.Arrival, index: b.Index, status: b.Status(), symbol: b.Symbol, fault: b.Fault}
}

// writeOrderEvent writes the cells at the indexes that columnsOf[Orders] names.
func (x *tableExporter) writeOrderEvent(e *orderEvent) {
	// The last number of the row is a flag, and no column. If it is 0, the column "remaining" is null, as it must be for an
	// unknown order. Only such an order has an empty side, so the length of the side serves as that flag.
	hasRemaining := int64(len(e.Side))
	x.write(row{
		[]int64{
			int64(e.seq), int64(e.time), int64(e.arrival), priceCell(e.Price), sizeCell(e.Size), sizeCell(e.Remaining),
			int64(e.ID), int64(e.NewID), int64(e.tradeID), hasRemaining,
		},
		[]string{e.symbol, string(e.Action), string(e.Side), string(e.status)},
	}, e.fault)
}

// watchOrders makes the following messages write their rows. The books report events from several cores, so a resequencer
// restores their order.
func (x *tableExporter) watchOrders() {
	bs := x.reader.Books
	statuses := byBook[book.Status]{initial: book.OK} // the last written ones
	for _, b := range bs.All() {
		*statuses.of(b.Index) = b.Status()
	}
	write := func(e *orderEvent) {
		*statuses.of(e.index) = e.status
		x.writeOrderEvent(e)
	}
	events := newResequencer(bs, write)
	// position is the index of the message in the batch that the books are applying.
	bs.Watch = func(e *book.Event, position int) {
		if concernsOrder := e.Order.Action != ""; !concernsOrder {
			return
		}
		m := e.Message
		event := orderEventOf(e.Book, books.Message{Seq: m.Seq, Venue: m.Time, Arrival: m.Arrival}, e.Order)
		if e.Trade != nil {
			event.tradeID = e.Trade.ID
		}
		events.add(position, event)
	}
	// Some messages concern all books, and so do missing messages. They give a row for each book that they have cleared, or
	// whose status they have changed.
	x.onAll = func(m books.Message) {
		action := book.SetStatus
		if bs.Cleared() {
			action = book.Clear
		}
		for _, b := range bs.All() {
			if action == book.Clear || b.Status() != *statuses.of(b.Index) {
				write(new(orderEventOf(b, m, book.OrderEvent{Action: action})))
			}
		}
	}
}
