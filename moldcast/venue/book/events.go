package book

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// An Event is the effect of one message on the books, in terms that are the same for all venues. Tables and live views are
// built from events. It is valid until the next message is applied, or the next loss is reported.
type Event struct {
	Message *Message   // is set if Book is set
	Book    *Book      // the book that has changed or has a trade; or nil
	Order   OrderEvent // what the message has done
	Changes []Change   // of the levels of Book
	Trade   *Trade     // or nil
	Quote   bool       // The best bid, best offer or status of Book has changed.
	All     bool       // The levels and status of every book may have changed. With the action Clear, all are empty.
}

// Change is the new size of a level. The size 0 removes it.
type Change struct {
	Side Side
	Level
}

// Action names an event of an order-level feed. All venues have the same ones.
type Action string

// The actions. A message that is none of these has the empty one.
const (
	Add       Action = "add"
	Modify    Action = "modify"  // The order has a new size, price or ID.
	Execute   Action = "execute" // Some or all shares of the order have traded.
	Delete    Action = "delete"
	Report    Action = "trade"  // a Trade without a displayed order, also a broken or corrected one
	SetStatus Action = "status" // A halt begins or ends.
	Clear     Action = "clear"  // All orders are deleted.
)

// OrderEvent describes an order in full, also if its message has only the ID. If the order is unknown,
// because its message is missing, the fields that only that message had are zero.
type OrderEvent struct {
	Action    Action
	Side      Direction // of the order
	Price     Price     // of the order after the event; for Execute and Report, that of the trade
	Size      uint64    // of the order after Add and Modify; otherwise the shares that are traded or deleted
	Remaining uint64    // the open shares after the event
	ID        uint64
	NewID     uint64 // set if Modify gives the order another ID
}

// set fills the fields one by one, which is faster than assigning a new OrderEvent.
func (e *OrderEvent) set(action Action, side Direction, id uint64, offer Level) {
	e.Action = action
	e.Side = side
	e.ID = id
	e.Price = offer.Price
	e.Size = offer.Size
	e.Remaining = offer.Size
}

// Direction is the side of an order. It is empty if the feed does not show it.
type Direction string

// The directions.
const (
	Buy  Direction = "buy"
	Sell Direction = "sell"
)

var (
	directions = [...]Direction{Bid: Buy, Ask: Sell}
	opposites  = map[Direction]Direction{Buy: Sell, Sell: Buy}
)

// TradeKind says how a trade came about.
type TradeKind string

// The kinds of trades.
const (
	Regular   TradeKind = "regular"
	Hidden    TradeKind = "hidden"    // The order was not displayed. DEEP and TOPS do not say so.
	Auction   TradeKind = "auction"   // all shares of a cross (an auction) as one trade; at Cboe, one of its executions
	Routed    TradeKind = "routed"    // Cboe has sent the order to another venue, where it has traded.
	Broken    TradeKind = "broken"    // It cancels the earlier trade with the same ID. Only IEX and CME give price and size.
	Corrected TradeKind = "corrected" // The earlier cross with the same ID has this size instead. Only NYSE sends it.
)

// Trade is an execution. Each executed share appears in one Trade.
type Trade struct {
	Symbol     string       `json:"symbol"`
	Seq        moldcast.Seq `json:"seq"`
	Time       time.Time    `json:"time"`           // of the venue
	Price      Price        `json:"price,omitzero"` // absent if it is unknown, because a message is missing
	Size       uint64       `json:"size"`
	ID         uint64       `json:"id"` // the venue's match number; unique within a symbol
	Kind       TradeKind    `json:"kind"`
	Aggressor  Direction    `json:"aggressor,omitzero"` // the side of the order that arrived and took the displayed one
	Conditions Conditions   `json:"conditions,omitzero"`
}

// UnmarshalJSON implements json.Unmarshaler. An absent price becomes NoPrice, because 0 is a valid price at CME.
func (t *Trade) UnmarshalJSON(text []byte) error {
	type plain Trade // lacks this method, so json.Unmarshal does not call it again
	t.Price = NoPrice
	return json.Unmarshal(text, (*plain)(t))
}

// IsAmendment reports whether t breaks or corrects an earlier trade.
func (t *Trade) IsAmendment() bool { return t.Kind == Broken || t.Kind == Corrected }

// Conditions are the venue's remarks on a trade: words that are separated by spaces, such as "extended_hours odd_lot".
type Conditions string

func (c Conditions) with(more Conditions) Conditions {
	return Conditions(strings.TrimSpace(string(c + " " + more)))
}
