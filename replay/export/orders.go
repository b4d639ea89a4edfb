package export

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
)

// An orderEvent is a row of Orders.
type orderEvent struct {
	book.OrderEvent
	message       books.Message
	tradeID       uint64
	status        book.Status // after the event
	symbol, fault string
}

func orderEventOf(b *book.Book, m books.Message, e book.OrderEvent) orderEvent {
	return orderEvent{OrderEvent: e, message: m, status: b.Status(), symbol: b.Symbol, fault: b.Fault}
}

func (x *tableExporter) writeOrderEvent(e *orderEvent) {
	m := e.message
	sideLength := int64(len(e.Side)) // Only a known order has a side, and so a known remainder.
	x.write(row{
		[]int64{
			int64(m.Seq), int64(m.Venue), int64(m.Arrival), priceCell(e.Price), sizeCell(e.Size), sizeCell(e.Remaining),
			int64(e.ID), int64(e.NewID), int64(e.tradeID), sideLength,
		},
		[]string{e.symbol, string(e.Action), string(e.Side), string(e.status)},
	}, e.fault)
}

func (x *tableExporter) watchOrders() {
	bs := x.reader.Books
	statuses := slices.Repeat([]book.Status{book.OK}, book.MaxBooks) // by Book.Index
	for _, b := range bs.All() {
		statuses[b.Index] = b.Status()
	}
	events := newMerger(bs, x.writeOrderEvent)
	bs.Watch = func(e *book.Event, position int) {
		if e.Order.Action == "" {
			return
		}
		m := e.Message
		event := orderEventOf(e.Book, books.Message{Seq: m.Seq, Venue: m.Time, Arrival: m.Arrival}, e.Order)
		if e.Trade != nil {
			event.tradeID = e.Trade.ID
		}
		statuses[e.Book.Index] = event.status
		events.add(position, event)
	}
	x.onAll = func(m books.Message) {
		action := book.SetStatus
		if bs.Cleared() {
			action = book.Clear
		}
		for _, b := range bs.All() {
			if action == book.Clear || b.Status() != statuses[b.Index] {
				statuses[b.Index] = b.Status()
				x.writeOrderEvent(new(orderEventOf(b, m, book.OrderEvent{Action: action})))
			}
		}
	}
}
