// Package snapshottest has clients of three venues' snapshot services, and a naive book for them.
//
// The package follows the venues' specifications. It uses neither the tables nor the
// encoders of moldtape, so that a test can compare the two.
package snapshottest

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

var (
	be = binary.BigEndian
	le = binary.LittleEndian
)

// An Order has the values of the wire.
type Order struct {
	Symbol      string // with its stock locate; at NYSE only its index
	Side        byte
	Price, Size uint64
	ID          uint64
	Firm        string
	Time        uint64 // of the message that gave it its priority, in nanoseconds; 0 in ITCH, because GLIMPSE does not promise it
	Number      uint32 // NYSE: the symbol's own number in that message

	rank int // rises with the time at which it has joined its price level
}

// A Book has the open orders of all symbols in their time priority.
type Book struct {
	Notices map[string]string // the messages that are no orders, such as a trading status: the newest of each type and symbol
	Second  uint64            // the last second that the feed has announced; Cboe and NYSE count nanoseconds from it

	orders map[uint64]Order
	ranks  int // the highest Order.rank so far
	apply  func(*Book, []byte)
}

// NewBook returns an empty book for "ITCH", "PITCH" or "Pillar".
func NewBook(protocol string) *Book {
	apply := map[string]func(*Book, []byte){"ITCH": (*Book).itch, "PITCH": (*Book).pitch, "Pillar": (*Book).pillar}
	return &Book{Notices: map[string]string{}, orders: map[uint64]Order{}, apply: apply[protocol]}
}

// Apply applies messages of the feed or of a snapshot. It ignores those of unknown orders.
func (b *Book) Apply(messages ...[]byte) {
	for _, m := range messages {
		b.apply(b, m)
	}
}

// Orders returns the orders by symbol, side and price, and within a level by priority.
func (b *Book) Orders() []Order {
	orders := slices.SortedFunc(maps.Values(b.orders), func(x, y Order) int {
		return cmp.Or(cmp.Compare(x.Symbol, y.Symbol), cmp.Compare(x.Side, y.Side), cmp.Compare(x.Price, y.Price), cmp.Compare(x.rank, y.rank))
	})
	for i := range orders {
		orders[i].rank = 0
	}
	return orders
}

// Want fails a test unless b has the orders and the notices of another book.
// A time that the other book does not know may differ.
func (b *Book) Want(t testing.TB, other *Book) {
	t.Helper()
	got, want := b.Orders(), other.Orders()
	for i := range min(len(got), len(want)) {
		if want[i].Time < 1e9 { // The other book has seen no second, so only the nanoseconds are compared.
			got[i].Time %= 1e9
		}
		if got[i] != want[i] {
			t.Fatalf("order %d is\n%+v, want\n%+v", i, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Fatalf("%d orders, want %d", len(got), len(want))
	}
	if !maps.Equal(b.Notices, other.Notices) {
		t.Fatalf("the notices are\n%q, want\n%q", b.Notices, other.Notices)
	}
}

// add puts an order at the end of its level.
func (b *Book) add(o Order) {
	b.ranks++
	o.rank = b.ranks
	b.put(o)
}

func (b *Book) put(o Order) {
	b.orders[o.ID] = o
	if o.Size == 0 {
		delete(b.orders, o.ID)
	}
}

func (b *Book) reduce(id uint64, size uint32) {
	if o, ok := b.orders[id]; ok {
		o.Size -= min(o.Size, uint64(size))
		b.put(o)
	}
}

// modify gives the order id the ID, the price and the size of change. The order keeps its place in the queue only if mayStay
// is set and its price is the same. Otherwise it goes to the end of its level, with the time of change.
func (b *Book) modify(id uint64, change Order, mayStay bool) {
	o, ok := b.orders[id]
	if !ok {
		return
	}
	delete(b.orders, id)
	stays := mayStay && o.Price == change.Price
	o.ID = change.ID
	o.Price = change.Price
	o.Size = change.Size
	if stays {
		b.put(o)
		return
	}
	o.Time = change.Time
	o.Number = change.Number
	b.add(o)
}

func (b *Book) notice(key string, m []byte) { b.Notices[key] = string(m) }

func text(field []byte) string { return strings.TrimRight(string(field), " \x00") }

func u16(b []byte) uint64 { return uint64(le.Uint16(b)) }
func u32(b []byte) uint64 { return uint64(le.Uint32(b)) }

// itch, pitch and pillar apply one message. The types and offsets are those of the venues' specifications.
func (b *Book) itch(m []byte) {
	number := func(at int) uint64 { return uint64(be.Uint32(m[at:])) }
	switch m[0] {
	case 'S': // system event
		b.notice("S"+string(m[11:12]), m)
	case 'R', 'H', 'Y', 'N', 'h': // directory and states of a symbol
		b.notice(string(m[:3]), m)
	case 'A', 'F': // add
		symbol := fmt.Sprint(text(m[24:32]), " ", be.Uint16(m[1:]))
		b.add(Order{Symbol: symbol, ID: be.Uint64(m[11:]), Side: m[19], Size: number(20), Price: number(32), Firm: text(m[36:])})
	case 'E', 'C', 'X': // execute or cancel a part
		b.reduce(be.Uint64(m[11:]), be.Uint32(m[19:]))
	case 'D': // delete
		delete(b.orders, be.Uint64(m[11:]))
	case 'U': // replace
		b.modify(be.Uint64(m[11:]), Order{ID: be.Uint64(m[19:]), Size: number(27), Price: number(31)}, false)
	}
}

func (b *Book) pitch(m []byte) {
	const maintainsPriority = 2
	switch m[1] {
	case 0x20: // time
		b.Second = u32(m[2:])
	case 0x97: // unit clear
		clear(b.orders)
	case 0x31, 0x98: // trading status, retail price improvement
		b.notice(string(m[1:2])+text(m[6:14]), m)
	}
	if len(m) < 14 { // It is too short for an order ID.
		return
	}
	id, time := le.Uint64(m[6:]), b.Second*1e9+u32(m[2:])
	switch m[1] {
	case 0x21: // add, long
		b.add(Order{ID: id, Time: time, Side: m[14], Size: u32(m[15:]), Symbol: text(m[19:25]), Price: le.Uint64(m[25:])})
	case 0x22: // add, short
		b.add(Order{ID: id, Time: time, Side: m[14], Size: u16(m[15:]), Symbol: text(m[17:23]), Price: 100 * u16(m[23:])})
	case 0x2F: // add, expanded
		b.add(Order{ID: id, Time: time, Side: m[14], Size: u32(m[15:]), Symbol: text(m[19:27]), Price: le.Uint64(m[27:]), Firm: text(m[36:40])})
	case 0x23, 0x25: // execute; reduce, long
		b.reduce(id, le.Uint32(m[14:]))
	case 0x26: // reduce, short
		b.reduce(id, uint32(u16(m[14:])))
	case 0x24: // execute at a price and size
		old, remaining := b.orders[id], u32(m[18:])
		b.modify(id, Order{ID: id, Time: time, Size: remaining, Price: old.Price}, u32(m[14:])+remaining == old.Size)
	case 0x27: // modify, long
		b.modify(id, Order{ID: id, Time: time, Size: u32(m[14:]), Price: le.Uint64(m[18:])}, m[26]&maintainsPriority != 0)
	case 0x28: // modify, short
		b.modify(id, Order{ID: id, Time: time, Size: u16(m[14:]), Price: 100 * u16(m[16:])}, m[18]&maintainsPriority != 0)
	case 0x29: // delete
		delete(b.orders, id)
	}
}

// pillarOrder reads the fields with which the types 100, 101 and 104 begin.
func pillarOrder(m []byte, second uint64) Order {
	return Order{Time: second*1e9 + u32(m[4:]), Symbol: fmt.Sprint(u32(m[8:])), Number: le.Uint32(m[12:]), ID: le.Uint64(m[16:])}
}

func (b *Book) addPillar(m []byte, second uint64) {
	o := pillarOrder(m, second)
	o.Price = u32(m[24:])
	o.Size = u32(m[28:])
	o.Side = m[32]
	o.Firm = text(m[33:38])
	b.add(o)
}

func (b *Book) pillar(m []byte) {
	switch u16(m[2:]) {
	case 2: // time reference
		b.Second = u32(m[12:])
	case 3:
		b.notice(fmt.Sprint("mapping ", u32(m[4:])), m)
	case 34:
		b.notice(fmt.Sprint("status ", u32(m[12:])), m)
	case 32: // symbol clear
		maps.DeleteFunc(b.orders, func(_ uint64, o Order) bool { return o.Symbol == fmt.Sprint(u32(m[12:])) })
	case 100: // add
		b.addPillar(m, b.Second)
	case 106: // add in a refresh, which is type 100 with the seconds in front
		b.addPillar(m[4:], u32(m[4:]))
	case 101: // modify
		o := pillarOrder(m, b.Second)
		o.Price = u32(m[24:])
		o.Size = u32(m[28:])
		b.modify(o.ID, o, m[32] == 0)
	case 102: // delete
		delete(b.orders, le.Uint64(m[16:]))
	case 103: // execute
		b.reduce(le.Uint64(m[16:]), le.Uint32(m[32:]))
	case 104: // replace
		o := pillarOrder(m, b.Second)
		o.ID = le.Uint64(m[24:])
		o.Price = u32(m[32:])
		o.Size = u32(m[36:])
		b.modify(le.Uint64(m[16:]), o, false)
	}
}
