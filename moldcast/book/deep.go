package book

import (
	"encoding/binary"

	"github.com/moldtape/moldtape/moldcast"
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
var deepSizes = [256]int{
	'S': 10, 'D': 31, 'H': 22, 'I': 18, 'O': 18, 'P': 19, 'E': 18,
	'8': 30, '5': 30, 'T': 38, 'X': 26, 'B': 38, 'A': 80,
}

const (
	deepEventComplete = 0x01 // in the flags of a price level update
	deepCross         = 0x08 // in the flags of a trade
)

var le = binary.LittleEndian

func deepTime(msg []byte) (moldcast.Stamp, bool) {
	if len(msg) == 0 || deepSizes[msg[0]] == 0 || len(msg) < deepSizes[msg[0]] {
		return 0, false
	}
	t := moldcast.Stamp(le.Uint64(msg[2:]))
	return t, t > 0
}

func (bs *Books) applyDEEP(m []byte) {
	switch m[0] {
	case 'S':
		bs.systemEvent(m[1])
	case 'H': // Trading Status
		if b := bs.stockBook(stock(m[10:])); b != nil {
			bs.touch(b)
			b.halted = m[1] != 'T'
		}
	case '8', '5', 'T', 'B':
		level := Level{Price: Price(le.Uint64(m[22:])), Size: uint64(le.Uint32(m[18:]))}
		if level.Price < 0 || level.Price > maxPrice {
			bs.malformed()
		} else if b := bs.stockBook(stock(m[10:])); b != nil {
			bs.changeDEEP(b, m, level)
		}
	}
}

func (bs *Books) stockBook(s stock) *Book {
	b, known := bs.byStock[s]
	if !known {
		b = bs.open(s.String())
		if len(bs.byStock) < maxBooks {
			bs.byStock[s] = b
		}
	}
	return b
}

func (bs *Books) changeDEEP(b *Book, m []byte, level Level) {
	switch m[0] {
	case '8':
		bs.update(b, Change{Bid, level}, m[1]&deepEventComplete != 0)
	case '5':
		bs.update(b, Change{Ask, level}, m[1]&deepEventComplete != 0)
	default:
		t := Trade{Price: level.Price, Size: level.Size, ID: le.Uint64(m[30:]), Kind: Regular}
		if m[0] == 'B' {
			t.Kind = Broken
		} else if m[1]&deepCross != 0 {
			t.Kind = Auction
		}
		bs.touch(b)
		bs.trade(b, t)
	}
}

// update holds the changes of an event back until its last one. The states
// between them have never existed at the venue.
func (bs *Books) update(b *Book, c Change, complete bool) {
	b.pending = append(b.pending, c)
	if !complete && len(b.pending) < maxEvent {
		return
	}
	bs.touch(b)
	if !complete {
		bs.degrade(b, "exceeds the limit of changes in one event")
	}
	for _, c := range b.pending {
		if bs.orders >= maxOrders && c.Size > 0 {
			bs.degrade(b, "exceeds the limit of price levels")
			continue
		}
		before := b.Len()
		bs.setLevel(b, c)
		bs.orders += b.Len() - before
	}
	b.pending = b.pending[:0]
}
