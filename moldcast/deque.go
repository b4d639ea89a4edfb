package moldcast

// A deque is a sorted list in one slice. A change moves only the items up to the
// nearer end, because gaps open at the back and close at the front.
type deque[T any] struct {
	buf []T
	lo  int // buf[:lo] is room at the front
}

// items returns the list without a copy. The result is valid until the next change.
func (d *deque[T]) items() []T { return d.buf[d.lo:] }

func (d *deque[T]) len() int { return len(d.buf) - d.lo }

func (d *deque[T]) push(v T) {
	if len(d.buf) == cap(d.buf) && d.lo > len(d.buf)/2 {
		d.buf = d.buf[:copy(d.buf, d.buf[d.lo:])]
		d.lo = 0
	}
	d.buf = append(d.buf, v)
}

// splice replaces items()[i:j] with k items. The caller must set their values.
func (d *deque[T]) splice(i, j, k int) {
	n := d.len()
	by := k - (j - i)
	front := i < n-j
	switch {
	case by == 0:
	case by < 0 && front:
		copy(d.buf[d.lo-by:], d.buf[d.lo:d.lo+i])
		d.lo -= by
	case by < 0:
		copy(d.buf[d.lo+i+k:], d.buf[d.lo+j:])
		d.buf = d.buf[:len(d.buf)+by]
	case front && d.lo < by:
		lo := n/2 + 8
		buf := make([]T, lo+n+by, lo+2*n+by+8)
		copy(buf[lo:], d.buf[d.lo:d.lo+i])
		copy(buf[lo+i+k:], d.buf[d.lo+j:])
		d.buf, d.lo = buf, lo
	case front:
		copy(d.buf[d.lo-by:], d.buf[d.lo:d.lo+i])
		d.lo -= by
	default:
		for range by {
			var zero T
			d.push(zero)
		}
		copy(d.buf[d.lo+i+k:], d.buf[d.lo+j:len(d.buf)-by])
	}
}
