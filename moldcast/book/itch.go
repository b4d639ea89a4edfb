package book

import (
	"encoding/binary"
	"strconv"
	"time"

	"github.com/moldtape/moldtape/moldcast/itch"
)

// The sizes and offsets in this file are from the Nasdaq TotalView-ITCH 5.0
// specification, section 1. Package itch describes the header of a message.
var itchSizes = [256]int{
	'S': 12, 'R': 39, 'H': 25, 'Y': 20, 'L': 26, 'V': 35, 'W': 12, 'K': 28, 'J': 35, 'h': 21,
	'A': 36, 'F': 40, 'E': 31, 'C': 36, 'X': 23, 'D': 19, 'U': 35,
	'P': 44, 'Q': 40, 'B': 19, 'I': 50, 'N': 20, 'O': 48,
}

// itchStockAt is the offset of the symbol in the messages that name one for a book.
var itchStockAt = [256]int{'R': 11, 'H': 11, 'A': 24, 'F': 24, 'P': 24, 'Q': 19}

var be = binary.BigEndian

// IsITCH reports whether a message has the type, exact size and a possible time of ITCH 5.0.
func IsITCH(msg []byte) bool {
	_, ok := itchTime(msg)
	return ok && len(msg) == itchSizes[msg[0]]
}

func itchTime(msg []byte) (time.Duration, bool) {
	t, ok := itch.Timestamp(msg)
	return t, ok && itchSizes[msg[0]] > 0 && len(msg) >= itchSizes[msg[0]]
}

type order struct {
	price, shares uint32
	side          Side
}

// listing is what a stock locate stands for. It is zero until a message names the symbol.
type listing struct {
	stock stock
	book  *Book // nil for the symbols of other shards
}

func (bs *Books) applyITCH(m []byte) {
	switch m[0] {
	case 'S':
		bs.systemEvent(m[11])
	case 'R': // Stock Directory
		bs.locate(m)
	case 'H', 'A', 'F', 'E', 'C', 'X', 'D', 'U', 'P', 'Q', 'B':
		// Every shard must see an invalid side, not only the one that keeps the symbol.
		if (m[0] == 'A' || m[0] == 'F') && m[19] != 'B' && m[19] != 'S' {
			bs.malformed()
		} else if b := bs.locate(m); b != nil {
			bs.touch(b)
			bs.changeITCH(b, m)
		}
	}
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

func (bs *Books) changeITCH(b *Book, m []byte) {
	ref := be.Uint64(m[11:]) // the order, in most types
	switch m[0] {
	case 'H': // Stock Trading Action
		b.halted = m[19] != 'T'
	case 'A', 'F': // Add Order
		o := order{price: be.Uint32(m[32:]), shares: be.Uint32(m[20:])}
		if m[19] == 'S' {
			o.side = Ask
		}
		bs.add(b, ref, o)
	case 'E', 'C': // Order Executed; C has its own price
		shares := be.Uint32(m[19:])
		o, _ := bs.reduce(b, ref, shares)
		if m[0] == 'C' {
			o.price = be.Uint32(m[32:])
		}
		// The shares of an execution that is not printable are part of a later Cross Trade.
		if m[0] == 'E' || m[31] == 'Y' {
			bs.trade(b, Trade{Price: Price(o.price), Size: uint64(shares), ID: be.Uint64(m[23:]), Kind: Regular})
		}
	case 'X': // Order Cancel
		bs.reduce(b, ref, be.Uint32(m[19:]))
	case 'D': // Order Delete
		bs.reduce(b, ref, b.orders[ref].shares)
	case 'U': // Order Replace. Only the old order has the side.
		if old, known := bs.reduce(b, ref, b.orders[ref].shares); known {
			bs.add(b, be.Uint64(m[19:]), order{price: be.Uint32(m[31:]), shares: be.Uint32(m[27:]), side: old.side})
		}
	case 'P': // Trade
		bs.trade(b, Trade{Price: Price(be.Uint32(m[32:])), Size: uint64(be.Uint32(m[20:])), ID: be.Uint64(m[36:]), Kind: Hidden})
	case 'Q': // Cross Trade. It has no shares if the auction matched nothing.
		if shares := be.Uint64(m[11:]); shares > 0 {
			bs.trade(b, Trade{Price: Price(be.Uint32(m[27:])), Size: shares, ID: be.Uint64(m[31:]), Kind: Auction})
		}
	case 'B': // Broken Trade
		bs.trade(b, Trade{ID: be.Uint64(m[11:]), Kind: Broken})
	}
}

func (bs *Books) add(b *Book, ref uint64, o order) {
	price := Price(o.price)
	switch _, open := b.orders[ref]; {
	case open:
		bs.badOrder(b, "adds an order that is open already")
	case o.shares == 0:
		bs.badOrder(b, "adds an order without shares")
	case bs.orders >= maxOrders:
		bs.degrade(b, "exceeds the limit of open orders")
	case bs.setLevel(b, Change{o.side, Level{price, b.size(o.side, price) + uint64(o.shares)}}):
		b.orders[ref] = o
		bs.orders++
	}
}

// reduce takes shares from an order, and returns the rest of it.
func (bs *Books) reduce(b *Book, ref uint64, shares uint32) (o order, known bool) {
	o, known = b.orders[ref]
	if !known {
		bs.badOrder(b, "refers to an unknown order")
		return o, false
	}
	if shares > o.shares {
		bs.badOrder(b, "takes more shares than its order has")
		shares = o.shares
	}
	price := Price(o.price)
	bs.setLevel(b, Change{o.side, Level{price, b.size(o.side, price) - uint64(shares)}})
	o.shares -= shares
	if o.shares > 0 {
		b.orders[ref] = o
	} else {
		delete(b.orders, ref)
		bs.orders--
	}
	return o, true
}

func (bs *Books) badOrder(b *Book, problem string) {
	bs.Checks.BadOrders++
	bs.degrade(b, problem)
}
