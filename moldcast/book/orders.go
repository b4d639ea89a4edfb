package book

import (
	"math/bits"
	"math/rand/v2"
)

// An order is open as long as it has shares.
type order struct {
	ref    uint64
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

// orders is a hash table with linear probing. Unlike a map, it finds an order with one
// cache miss, and returns its memory when the orders are deleted.
type orders struct {
	slots []order // a power of two of them, or none
	count int
}

const minSlots = 8

// hashSeed is secret, so that no feed can choose references that collide.
var hashSeed = rand.Uint64()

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
	for t.slots[i].shares > 0 && t.slots[i].ref != ref {
		i = (i + 1) & (len(t.slots) - 1)
	}
	return i
}

// get returns an order, or else the zero order.
func (t *orders) get(ref uint64) order {
	slot := t.find(ref)
	return t.slots[slot]
}

// put adds or replaces an order, or removes it if it has no shares. A full table takes no new one.
func (t *orders) put(o order) {
	slot := t.find(o.ref)
	switch isOpen := t.slots[slot].shares > 0; {
	case isOpen && o.shares == 0:
		t.remove(slot)
	case isOpen:
		t.slots[slot] = o
	case o.shares > 0 && t.count < maxOrders:
		t.insert(slot, o)
	}
}

// preload reads the slots where find and remove begin.
func (t *orders) preload(ref uint64) uint64 {
	if t.slots == nil {
		return 0
	}
	i := t.home(ref)
	return t.slots[i].ref + t.slots[(i+2)&(len(t.slots)-1)].ref
}

// insert fills the empty slot that find has returned.
func (t *orders) insert(slot int, o order) {
	t.slots[slot] = o
	t.count++
	if t.count > len(t.slots)/8*5 {
		t.resize(2 * len(t.slots))
	}
}

// remove empties a slot. It moves up the orders that find would no longer reach.
func (t *orders) remove(slot int) {
	mask := len(t.slots) - 1
	for i := (slot + 1) & mask; t.slots[i].shares > 0; i = (i + 1) & mask {
		if fromHome := (i - t.home(t.slots[i].ref)) & mask; fromHome >= (i-slot)&mask {
			t.slots[slot] = t.slots[i]
			slot = i
		}
	}
	t.slots[slot] = order{}
	t.count--
	if t.count < len(t.slots)/5 && len(t.slots) > minSlots {
		t.resize(len(t.slots) / 2)
	}
}

func (t *orders) resize(slots int) {
	old := t.slots
	t.slots = make([]order, slots)
	clear(t.slots) // A new page that is read first costs a second fault, which stops all cores.
	for _, o := range old {
		if o.shares > 0 {
			t.slots[t.find(o.ref)] = o
		}
	}
}
