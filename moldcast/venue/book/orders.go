package book

import (
	"bytes"
	"math"
	"math/bits"
	"math/rand/v2"

	"github.com/moldtape/moldtape/moldcast"
)

// This file stores the open orders of one book, by their ID. Nearly every message looks one up, so the table is built for
// speed and little memory.

// An order is open as long as it has shares.
type order struct {
	ref    uint64 // the venue's ID of the order
	price  Price
	shares uint32
	side   Side
}

// direction is empty for the zero order, which stands for an unknown one.
func (o order) direction() Direction {
	if o.shares == 0 {
		return ""
	}
	return directions[o.side]
}

// An origin describes the message that has given an order its time priority. Only an Image (a snapshot) needs it.
// It is no part of order, because that would no longer fit into the processor's registers.
type origin struct {
	time   moldcast.Stamp // 0 at Nasdaq
	seq    uint32         // the low bits of its sequence number, which suffice to compare the open orders
	number uint32         // NYSE: the symbol's own sequence number in that message
}

// An entry is an order in 32 bytes, so that two fill a cache line.
type entry struct {
	ref    uint64
	price  uint32 // in units of priceStep; or isWide
	size   uint32 // 2·shares + side; 0 in an empty slot
	origin origin
}

const (
	priceStep = Dollar / 10_000
	isWide    = math.MaxUint32 // marks an order whose price or shares do not fit into an entry; orders.wide has it
)

func (e *entry) isUsed() bool { return e.size > 0 }

func (e entry) order() order {
	return order{ref: e.ref, price: Price(e.price) * priceStep, shares: e.size >> 1, side: Side(e.size & 1)}
}

// orders is a hash table with linear probing. Unlike a map, it finds an order with one
// cache miss, and returns its memory when the orders are deleted.
type orders struct {
	slots []entry // a power of two of them, or none
	count int
	wide  map[uint64]order   // the few orders that do not fit into an entry
	firms map[uint64][5]byte // of the few orders that are not anonymous
}

const minSlots = 8

// hashSeed is secret, so that no feed can choose references that collide.
var hashSeed = rand.Uint64()

// home returns the slot at which the search for an order begins.
func (t *orders) home(ref uint64) int {
	const odd = 0x9e3779b97f4a7c15
	high, low := bits.Mul64(ref^hashSeed, odd)
	high, low = bits.Mul64(high^low, odd)
	return int(high^low) & (len(t.slots) - 1)
}

// find returns the slot of an order, or else the empty slot for it.
func (t *orders) find(ref uint64) int {
	if t.slots == nil {
		t.resize(minSlots)
	}
	i := t.home(ref)
	for t.slots[i].isUsed() && t.slots[i].ref != ref {
		i = (i + 1) & (len(t.slots) - 1)
	}
	return i
}

// get returns an order, or else the zero order.
func (t *orders) get(ref uint64) order {
	return t.at(t.find(ref))
}

func (t *orders) at(slot int) order {
	e := t.slots[slot]
	if e.price == isWide {
		return t.wide[e.ref]
	}
	return e.order()
}

// set stores an order that has shares in its slot.
func (t *orders) set(slot int, o order) {
	e := entry{ref: o.ref, price: min(uint32(o.price/priceStep), isWide-1), size: o.shares<<1 | uint32(o.side)}
	if fits := e.order() == o; !fits {
		e = entry{ref: o.ref, price: isWide, size: 1} // The size only marks the slot as used.
		if t.wide == nil {
			t.wide = map[uint64]order{}
		}
		t.wide[o.ref] = o
	}
	e.origin = t.slots[slot].origin
	t.slots[slot] = e
}

// setOriginAndFirm stores the origin and the firm of a new order. Call it with the empty slot, before insert.
func (t *orders) setOriginAndFirm(slot int, ref uint64, from origin, firm []byte) {
	t.slots[slot].origin = from
	if isAnonymous := len(bytes.Trim(firm, " \x00")) == 0; isAnonymous {
		return
	}
	if t.firms == nil {
		t.firms = map[uint64][5]byte{}
	}
	var padded [5]byte
	copy(padded[:], firm)
	t.firms[ref] = padded
}

// put adds or replaces an order, or removes it if it has no shares. A full table takes no new one.
func (t *orders) put(o order) {
	slot := t.find(o.ref)
	switch isOpen := t.slots[slot].isUsed(); {
	case isOpen && o.shares == 0:
		t.remove(slot)
	case isOpen:
		t.set(slot, o)
	case o.shares > 0 && t.count < maxOrders:
		t.insert(slot, o)
	}
}

// nearHome returns the entries that find and remove will read first, so that load can fetch them into the cache early.
func (t *orders) nearHome(ref uint64) [2]*entry {
	if t.slots == nil {
		t.resize(minSlots)
	}
	i := t.home(ref)
	return [2]*entry{&t.slots[i], &t.slots[(i+2)&(len(t.slots)-1)]} // in two consecutive cache lines
}

// load reads the results of nearHome. The caller stores the sum, so that the compiler keeps the reads.
func load(needed [][2]*entry) (sum uint64) {
	for _, entries := range needed {
		sum += entries[0].ref + entries[1].ref
	}
	return sum
}

// insert fills the empty slot that find has returned.
func (t *orders) insert(slot int, o order) {
	t.set(slot, o)
	t.count++
	if t.count > len(t.slots)/8*5 { // The table is more than 5/8 full.
		t.resize(2 * len(t.slots))
	}
}

// remove empties a slot. It moves up the orders that find would no longer reach.
func (t *orders) remove(slot int) {
	if len(t.wide) > 0 || len(t.firms) > 0 {
		delete(t.wide, t.slots[slot].ref)
		delete(t.firms, t.slots[slot].ref)
	}
	mask := len(t.slots) - 1
	for i := (slot + 1) & mask; t.slots[i].isUsed(); i = (i + 1) & mask {
		// The order at i moves into the empty slot if that lies on the way from its home to i.
		if fromHome := (i - t.home(t.slots[i].ref)) & mask; fromHome >= (i-slot)&mask {
			t.slots[slot] = t.slots[i]
			slot = i
		}
	}
	t.slots[slot] = entry{}
	t.count--
	if t.count < len(t.slots)/5 && len(t.slots) > minSlots {
		t.resize(len(t.slots) / 2)
	}
}

func (t *orders) resize(slots int) {
	old := t.slots
	t.slots = make([]entry, slots)
	// The memory is zero already, but this writes it before find reads it. A new page that is read first costs a second
	// page fault, which stops all cores.
	clear(t.slots)
	for _, e := range old {
		if e.isUsed() {
			t.slots[t.find(e.ref)] = e
		}
	}
}
