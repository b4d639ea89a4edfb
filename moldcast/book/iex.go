package book

import (
	"encoding/binary"

	"github.com/moldtape/moldtape/moldcast/fields"
)

// The sizes and offsets in this file are from the IEX DEEP specification, version 1.08.
// A later version may add fields at the end. Integers are little-endian.
//
//	 0  type u8
//	 1  flags or status u8
//	 2  time i64, in nanoseconds since 1970
//	10  symbol[8]
//	18  size u32, in price level updates and trades
//	22  price i64
//	30  trade ID u64
var deepSizes = fields.DEEP.Sizes()

// TOPS 1.6 has quotes instead of price level updates. Their bid lies at 18 and 22.
//
//	30  ask price i64
//	38  ask size u32
var topsSizes = fields.TOPS.Sizes()

const (
	deepEventComplete = 0x01 // in the flags of a price level update
	iexCross          = 0x08 // in the flags of a trade
	topsUnavailable   = 0x80 // in the flags of a quote
)

var le = binary.LittleEndian

// routeIEX ignores the types that neither change a level nor stop trading: D, I, P, E, X and A.
func (bs *Books) routeIEX(msg *Message) *Book {
	m := msg.data[:]
	isPrice := func(at int) bool { return le.Uint64(m[at:]) <= uint64(maxPrice) }
	switch m[0] {
	case 'S':
		bs.systemEvent(msg, m[1])
		return nil
	case 'H', 'O':
		if reason, halted := iexHalt(m); !halted {
			bs.day.released |= reason
		}
	case '8', '5', 'T', 'B', 'Q':
		if !isPrice(22) || m[0] == 'Q' && !isPrice(30) {
			bs.malformed()
			return nil
		}
		bs.day.someOK = bs.day.someOK || m[0] == 'Q'
	default:
		return nil
	}
	return bs.stockBook(stock(m[10:]))
}

// iexHalt reads a Trading Status or an Operational Halt Status.
func iexHalt(m []byte) (reason halts, halted bool) {
	if m[0] == 'H' {
		return tradingHalt, m[1] != 'T'
	}
	return operationalHalt, m[1] != 'N'
}

func (bs *Books) stockBook(s stock) *Book {
	b, known := bs.byStock[s]
	if !known {
		b = bs.open(s.String())
		if len(bs.byStock) < MaxBooks {
			bs.byStock[s] = b
		}
	}
	return b
}

func (l *lane) changeIEX(b *Book, m []byte) {
	level := Level{Price: Price(le.Uint64(m[22:])), Size: uint64(le.Uint32(m[18:]))} // in most types
	switch m[0] {
	case 'H', 'O':
		l.touch(b)
		b.setHalt(iexHalt(m))
	case '8':
		l.update(b, Change{Bid, level}, m[1]&deepEventComplete != 0)
	case '5':
		l.update(b, Change{Ask, level}, m[1]&deepEventComplete != 0)
	case 'Q':
		l.touch(b)
		l.replaceBest(b, Change{Bid, level})
		l.replaceBest(b, Change{Ask, Level{Price: Price(le.Uint64(m[30:])), Size: uint64(le.Uint32(m[38:]))}})
		b.restate(m[1]&topsUnavailable != 0)
	case 'T', 'B':
		t := Trade{Price: level.Price, Size: level.Size, ID: le.Uint64(m[30:]), Kind: Regular}
		if m[0] == 'B' {
			t.Kind = Broken
		} else if m[1]&iexCross != 0 {
			t.Kind = Auction
		}
		l.touch(b)
		l.trade(b, t)
	}
}

func (l *lane) replaceBest(b *Book, c Change) {
	old := b.Best(c.Side)
	if old.Size > 0 && (old.Price != c.Price || c.Size == 0) {
		l.setLevel(b, b.find(c.Side, old.Price), Change{c.Side, Level{Price: old.Price}})
	}
	if c.Size > 0 && c.Level != old {
		l.setLevel(b, b.find(c.Side, c.Price), c)
	}
}

// restate makes a book whole, because a quote of TOPS holds all of it.
func (b *Book) restate(halted bool) {
	switch {
	case halted:
		b.halts |= unavailable
	case b.Fault != "": // The end of a halt may be lost.
		b.halts = 0
	default:
		b.halts &^= unavailable
	}
	b.Fault = ""
}

// update holds the changes of an event back until its last one. The states
// between them have never existed at the venue.
func (l *lane) update(b *Book, c Change, complete bool) {
	const usualEvent = 16
	b.pending = append(b.pending, c)
	l.orders++
	if !complete && len(b.pending) < maxEvent && !l.isFull() {
		return
	}
	l.touch(b)
	if !complete {
		b.degrade("exceeds the limit of changes in one event")
	}
	l.orders -= len(b.pending)
	for _, c := range b.pending {
		if l.isFull() && c.Size > 0 {
			b.degrade("exceeds the limit of price levels")
			continue
		}
		before := b.Len()
		l.setLevel(b, b.find(c.Side, c.Price), c)
		l.orders += b.Len() - before
	}
	b.pending = b.pending[:0]
	if cap(b.pending) > usualEvent {
		b.pending = nil
	}
}
