package book

import (
	"encoding/binary"
	"strconv"

	"github.com/moldtape/moldtape/moldcast/fields"
	"github.com/moldtape/moldtape/moldcast/itch"
)

// The sizes and offsets in this file are from the Nasdaq TotalView-ITCH 5.0
// specification, section 1. Package itch describes the header of a message.
var itchSizes = fields.ITCH.Sizes()

// itchStockAt is the offset of the symbol in the messages that name one for a book.
var itchStockAt = [256]int{'R': 11, 'H': 11, 'h': 11, 'A': 24, 'F': 24, 'P': 24, 'Q': 19}

var itchMarkets = map[byte]itch.Market{'Q': itch.Nasdaq, 'B': itch.BX, 'X': itch.PSX}

var be = binary.BigEndian

// listing is what a stock locate stands for. It is zero until a message names the symbol.
type listing struct {
	stock stock
	book  *Book // nil for the symbols of other shards
}

// routeITCH ignores the types that neither change an order nor stop trading: Y, L, V, I, N and O.
// K and J describe an auction, whose halt has its own message H.
func (bs *Books) routeITCH(msg *Message) *Book {
	switch m := msg.data[:]; m[0] {
	case 'S':
		bs.systemEvent(msg, m[11])
	case 'W': // A market-wide circuit breaker is breached.
		bs.haltMarket()
	case 'R': // Stock Directory
		bs.locate(m)
	case 'H':
		if m[19] == 'T' {
			bs.day.released |= tradingHalt
		}
		return bs.locate(m)
	case 'h':
		if market, isKnown := itchMarkets[m[19]]; market == bs.cfg.Market || !isKnown {
			return bs.locate(m)
		}
		bs.day.otherHalt = true
	case 'A', 'F':
		if m[19] == 'B' || m[19] == 'S' {
			return bs.locate(m)
		}
		bs.malformed()
	case 'E', 'C', 'X', 'D', 'U', 'P', 'Q', 'B':
		return bs.locate(m)
	}
	return nil
}

// listing grows the table on demand. A full one would take most of the time of a short look.
func (bs *Books) listing(locate uint16) *listing {
	if missing := int(locate) + 1 - len(bs.listings); missing > 0 {
		bs.listings = append(bs.listings, make([]listing, missing)...)
	}
	return &bs.listings[locate]
}

// locate returns the book of a message, or nil.
func (bs *Books) locate(m []byte) *Book {
	locate := be.Uint16(m[1:])
	l := bs.listing(locate)
	if at := itchStockAt[m[0]]; at > 0 && l.stock != stock(m[at:]) {
		if l.stock != (stock{}) {
			bs.degradeAll("message %d gives stock locate %d a second symbol", bs.seq, locate)
		}
		l.stock = stock(m[at:])
		l.book = bs.open(l.stock.String())
	}
	if l.stock == (stock{}) {
		// The book lets trades be reported, although their symbol is unknown.
		bs.degradeAll("message %d has stock locate %d, which no message has defined", bs.seq, locate)
		return bs.open("#" + strconv.Itoa(int(locate)))
	}
	return l.book
}

// itchOrder returns the reference of the order, in most types.
func itchOrder(m []byte) uint64 { return be.Uint64(m[11:]) }

func (l *lane) changeITCH(b *Book, m []byte) {
	l.touch(b)
	ref := itchOrder(m)
	switch m[0] {
	case 'H': // Stock Trading Action
		b.setHalt(tradingHalt, m[19] != 'T')
	case 'h': // Operational Halt
		b.setHalt(operationalHalt, m[20] != 'T')
	case 'A', 'F': // Add Order
		o := order{ref: ref, price: be.Uint32(m[32:]), shares: be.Uint32(m[20:])}
		if m[19] == 'S' {
			o.side = Ask
		}
		l.add(b, o)
	case 'E', 'C': // Order Executed; C has its own price
		shares := int64(be.Uint32(m[19:]))
		o, _ := l.reduce(b, ref, shares)
		if m[0] == 'C' {
			o.price = be.Uint32(m[32:])
		}
		// The shares of an execution that is not printable are part of a later Cross Trade.
		if m[0] == 'E' || m[31] == 'Y' {
			l.trade(b, Trade{Price: Price(o.price), Size: uint64(shares), ID: be.Uint64(m[23:]), Kind: Regular})
		}
	case 'X': // Order Cancel
		l.reduce(b, ref, int64(be.Uint32(m[19:])))
	case 'D': // Order Delete
		l.reduce(b, ref, allShares)
	case 'U': // Order Replace. Only the old order has the side.
		if old, known := l.reduce(b, ref, allShares); known {
			l.add(b, order{ref: be.Uint64(m[19:]), price: be.Uint32(m[31:]), shares: be.Uint32(m[27:]), side: old.side})
		}
	case 'P': // Trade
		l.trade(b, Trade{Price: Price(be.Uint32(m[32:])), Size: uint64(be.Uint32(m[20:])), ID: be.Uint64(m[36:]), Kind: Hidden})
	case 'Q': // Cross Trade. It has no shares if the auction matched nothing.
		if shares := be.Uint64(m[11:]); shares > 0 {
			l.trade(b, Trade{Price: Price(be.Uint32(m[27:])), Size: shares, ID: be.Uint64(m[31:]), Kind: Auction})
		}
	case 'B': // Broken Trade
		l.trade(b, Trade{ID: be.Uint64(m[11:]), Kind: Broken})
	}
}

func (l *lane) add(b *Book, o order) {
	switch slot := b.orders.find(o.ref); {
	case b.orders.slots[slot].shares > 0:
		l.badOrder(b, "adds an order that is open already")
	case o.shares == 0:
		l.badOrder(b, "adds an order without shares")
	case l.isFull():
		b.degrade("exceeds the limit of open orders")
	case l.addToLevel(b, o, int64(o.shares)):
		b.orders.insert(slot, o)
		l.orders++
	}
}

const allShares = -1

// reduce takes some or allShares from an order, and returns the order as it was.
func (l *lane) reduce(b *Book, ref uint64, shares int64) (o order, known bool) {
	slot := b.orders.find(ref)
	o = b.orders.slots[slot]
	open := int64(o.shares)
	if open == 0 {
		l.badOrder(b, "refers to an unknown order")
		return o, false
	}
	if shares > open {
		l.badOrder(b, "takes more shares than its order has")
	}
	if shares == allShares || shares >= open {
		shares = open
		b.orders.remove(slot)
		l.orders--
	} else {
		b.orders.slots[slot].shares -= uint32(shares)
	}
	l.addToLevel(b, o, -shares)
	return o, true
}

// addToLevel reports whether the book had room for the level of an order.
func (l *lane) addToLevel(b *Book, o order, shares int64) bool {
	at := b.find(o.side, Price(o.price))
	return l.setLevel(b, at, Change{o.side, Level{Price(o.price), at.size + uint64(shares)}})
}

func (l *lane) badOrder(b *Book, problem string) {
	l.checks.BadOrders++
	b.degrade(problem)
}
