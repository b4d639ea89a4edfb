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

// These tables replace branches, because the processor cannot predict the type or the side of a message.
var (
	itchIsOfOneBook = [256]bool{'A': true, 'F': true, 'E': true, 'C': true, 'X': true, 'D': true, 'U': true, 'P': true, 'Q': true, 'B': true}
	itchNeedsSide   = [256]uint8{'A': 1, 'F': 1}
	itchIsSide      = [256]uint8{'B': 1, 'S': 1}
	itchSides       = [256]Side{'B': Bid, 'S': Ask}
)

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
	m := msg.data[:]
	if lacksSide(m) {
		bs.malformed()
		return nil
	}
	if itchIsOfOneBook[m[0]] {
		return bs.locate(m)
	}
	switch m[0] {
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
	}
	return nil
}

// routeLocal is route for the messages for which that only looks up the book.
func (bs *Books) routeLocal(msg *Message) (_ *Book, isLocal bool) {
	m := msg.data[:]
	if bs.cfg.Protocol != ITCH || msg.Time == 0 || !itchIsOfOneBook[m[0]] || lacksSide(m) {
		return nil, false
	}
	l := bs.listing(be.Uint16(m[1:]))
	if l.stock == (stock{}) || l.differsFrom(m) {
		return nil, false
	}
	return l.book, true
}

func lacksSide(m []byte) bool { return itchNeedsSide[m[0]] > itchIsSide[m[19]] }

// differsFrom reports whether a message names another symbol. It has no branch on the type.
func (l *listing) differsFrom(m []byte) bool {
	at := itchStockAt[m[0]]
	difference := le.Uint64(m[at:]) ^ le.Uint64(l.stock[:])
	return min(uint64(at), difference) > 0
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
	if l.differsFrom(m) {
		if l.stock != (stock{}) {
			bs.degradeAll("message %d gives stock locate %d a second symbol", bs.seq, locate)
		}
		l.stock = stock(m[itchStockAt[m[0]]:])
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

// itchNewOrder returns the new reference in an Order Replace.
func itchNewOrder(m []byte) uint64 { return be.Uint64(m[19:]) }

func (l *lane) changeITCH(b *Book, m []byte) {
	l.touch(b)
	ref := itchOrder(m)
	switch m[0] {
	case 'H': // Stock Trading Action
		b.setHalt(tradingHalt, m[19] != 'T')
	case 'h': // Operational Halt
		b.setHalt(operationalHalt, m[20] != 'T')
	case 'A', 'F': // Add Order
		l.add(b, ref, itchSides[m[19]], Level{Price(be.Uint32(m[32:])), uint64(be.Uint32(m[20:]))})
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
			l.add(b, itchNewOrder(m), old.side(), Level{Price(be.Uint32(m[31:])), uint64(be.Uint32(m[27:]))})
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

func (l *lane) add(b *Book, ref uint64, side Side, offer Level) {
	o := newOrder(ref, side, uint32(offer.Price), uint32(offer.Size))
	switch slot := b.orders.find(o.ref); {
	case b.orders.slots[slot].shares() > 0:
		l.badOrder(b, "adds an order that is open already")
	case offer.Size == 0:
		l.badOrder(b, "adds an order without shares")
	case offer.Size > maxShares:
		b.degrade("exceeds the limit of shares in an order")
	case l.isFull():
		b.degrade("exceeds the limit of open orders")
	case l.addToLevel(b, o, int64(offer.Size)):
		b.orders.insert(slot, o)
		l.orders++
	}
}

const allShares = -1

// reduce takes some or allShares from an order, and returns the order as it was.
func (l *lane) reduce(b *Book, ref uint64, shares int64) (o order, known bool) {
	slot := b.orders.find(ref)
	o = b.orders.slots[slot]
	open := int64(o.shares())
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
		b.orders.slots[slot] = newOrder(ref, o.side(), o.price, uint32(open-shares))
	}
	l.addToLevel(b, o, -shares)
	return o, true
}

// addToLevel reports whether the book had room for the level of an order.
func (l *lane) addToLevel(b *Book, o order, shares int64) bool {
	at := b.find(o.side(), Price(o.price))
	return l.setLevel(b, at, Change{o.side(), Level{Price(o.price), at.size + uint64(shares)}})
}

func (l *lane) badOrder(b *Book, problem string) {
	l.checks.BadOrders++
	b.degrade(problem)
}
