package book

import (
	"math/bits"
	"math/rand/v2"
)

// maxShares bounds the size of an order. No venue accepts one that comes near it.
const maxShares = 1<<31 - 1

// An order is open as long as it has shares. Four of them fill a cache line.
type order struct {
	ref   uint64
	price uint32
	size  uint32 // 2·shares + side
}

func newOrder(ref uint64, side Side, price, shares uint32) order {
	return order{ref: ref, price: price, size: shares<<1 | uint32(side)}
}

func (o order) shares() uint32 { return o.size >> 1 }
func (o order) side() Side     { return Side(o.size & 1) }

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
	for t.slots[i].shares() > 0 && t.slots[i].ref != ref {
		i = (i + 1) & (len(t.slots) - 1)
	}
	return i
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
	for i := (slot + 1) & mask; t.slots[i].shares() > 0; i = (i + 1) & mask {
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
		if o.shares() > 0 {
			t.slots[t.find(o.ref)] = o
		}
	}
}
