// Package flowtest generates a flow of orders, and encodes it as the datagrams of four venues.
// A naive Market says which books and trades the flow must give.
//
// The package follows the venues' specifications. It uses neither the tables nor the
// framings of moldtape, so that a test can compare the two.
package flowtest

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Kind says what an Event does.
type Kind int

// The kinds, with the fields of an Event that a Market reads. Hidden is a trade of an order that the feed does not show,
// and Break cancels an earlier trade.
const (
	Add       Kind = iota // ID, Symbol, Side, Price, Size
	Modify                // ID, and the new Price and Size
	Cancel                // ID, and the Size that is removed
	Execute               // ID, Size, Remaining, Trade
	ExecuteAt             // the same, at a Price that is not that of the order
	Delete                // ID
	Hidden                // Symbol, Price, Size, Trade
	Break                 // Symbol, Trade
	Halt                  // Symbol
	Resume                // Symbol
	Clear                 // It removes all orders.
	Refresh               // as Add; only NYSE encodes it, and a Market does not read it
)

// An Event is one change of a market. A generated one has all fields that any venue sends.
type Event struct {
	Kind            Kind
	Time            time.Time
	Symbol          string
	ID, Trade       uint64 // the IDs of the order and of the trade
	Side            byte   // 'B' or 'S'
	Price           uint64 // in 1/10,000 of a dollar
	Size, Remaining uint64
}

// A Level is all orders of one side at one price.
type Level struct {
	Price float64 `json:"price"` // in dollars
	Size  uint64  `json:"size"`
}

// A Trade is a row of the table of trades. That of an unknown order has the symbol "#?" and no price.
type Trade struct {
	Time   time.Time `json:"time"`
	Symbol string    `json:"symbol"`
	Price  float64   `json:"price"`
	Size   uint64    `json:"size"`
	ID     uint64    `json:"id"`
	Kind   string    `json:"kind"`
}

// A Market is the result of some events.
type Market struct {
	Orders map[uint64]Event // the open ones, by their ID
	Halted map[string]bool
	Trades []Trade
}

// MarketOf applies events to an empty market.
func MarketOf(events []Event) *Market {
	m := &Market{Orders: map[uint64]Event{}, Halted: map[string]bool{}}
	for _, e := range events {
		m.Apply(e)
	}
	return m
}

// Apply applies one event. An unknown order stays unknown.
func (m *Market) Apply(e Event) {
	order, isKnown := m.Orders[e.ID]
	switch e.Kind {
	case Add:
		m.Orders[e.ID] = e
	case Modify:
		order.Price = e.Price
		order.Size = e.Size
	case Cancel:
		order.Size -= e.Size
	case Execute:
		m.trade(e, order.Symbol, order.Price, "regular")
		order.Size -= e.Size
	case ExecuteAt:
		m.trade(e, order.Symbol, e.Price, "regular")
		order.Size = e.Remaining
	case Delete:
		order.Size = 0
	case Hidden:
		m.trade(e, e.Symbol, e.Price, "hidden")
	case Break:
		m.Trades = append(m.Trades, Trade{Time: e.Time, Symbol: e.Symbol, ID: e.Trade, Kind: "broken"})
	case Halt, Resume:
		m.Halted[e.Symbol] = e.Kind == Halt
	case Clear:
		clear(m.Orders)
	}
	if isKnown && order.Size == 0 {
		delete(m.Orders, e.ID)
	} else if isKnown {
		m.Orders[e.ID] = order
	}
}

func (m *Market) trade(e Event, symbol string, price uint64, kind string) {
	m.Trades = append(m.Trades, Trade{e.Time, cmp.Or(symbol, "#?"), dollars(price), e.Size, e.Trade, kind})
}

// Levels returns one side of a book, the best price first.
func (m *Market) Levels(symbol string, side byte) (levels []Level) {
	sizes := map[uint64]uint64{}
	for _, order := range m.Orders {
		if order.Symbol == symbol && order.Side == side {
			sizes[order.Price] += order.Size
		}
	}
	for _, price := range slices.Sorted(maps.Keys(sizes)) {
		levels = append(levels, Level{dollars(price), sizes[price]})
	}
	if side == 'B' {
		slices.Reverse(levels)
	}
	return levels
}

func dollars(price uint64) float64 { return float64(price) / 1e4 }
