package moldcast

import "slices"

// A deque is the storage of a Set: a list in one slice, with spare room at both ends. A change moves only the items up to
// the nearer end. That keeps the usual case cheap, in which gaps open at the back and close at the front.
type deque[T any] struct {
	buf []T
	lo  int // buf[:lo] is room at the front
}

// items returns the list without a copy. The result is valid until the next change.
func (d *deque[T]) items() []T { return d.buf[d.lo:] }

func (d *deque[T]) len() int { return len(d.buf) - d.lo }

func (d *deque[T]) push(v T) {
	d.reuseFront()
	d.buf = append(d.buf, v)
}

// reuseFront keeps the slice from growing while most of it is room at the front.
func (d *deque[T]) reuseFront() {
	if len(d.buf) == cap(d.buf) && d.lo > len(d.buf)/2 {
		d.buf = d.buf[:copy(d.buf, d.buf[d.lo:])]
		d.lo = 0
	}
}

// replace replaces items()[i:j] with other items. The list may grow by at most one item.
func (d *deque[T]) replace(i, j int, with ...T) {
	if isNearerToBack := i >= d.len()-j; isNearerToBack {
		d.reuseFront()
		d.buf = slices.Replace(d.buf, d.lo+i, d.lo+j, with...)
		return
	}
	// The items before i move: into the room at the front if the list grows, and away from it if the list shrinks.
	growth := len(with) - (j - i)
	if d.lo < growth {
		room := d.len()/2 + 8 // It grows with the list, so that this copy is rare.
		d.buf = slices.Concat(make([]T, room), d.items())
		d.lo = room
	}
	copy(d.buf[d.lo-growth:], d.buf[d.lo:d.lo+i])
	d.lo -= growth
	copy(d.buf[d.lo+i:], with)
}
