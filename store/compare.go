package store

import (
	"bytes"
	"cmp"
	"errors"
	"sync"

	"github.com/moldtape/moldtape/moldcast"
)

// compareBuffers keeps Compare from allocating. An import calls it for each packet.
var compareBuffers = sync.Pool{New: func() any { return new([2048]byte) }}

// Comparison counts the messages that equal, or differ from, stored ones.
type Comparison struct {
	Same, Different int
	At              moldcast.Seq // the first one that differs
}

// Compare compares m with the stored messages from first on. Unless cold is set,
// it returns ErrCold instead of reading the disk.
func (v *View) Compare(first moldcast.Seq, m moldcast.Messages, cold bool) (c Comparison, err error) {
	buf := compareBuffers.Get().(*[2048]byte)
	defer compareBuffers.Put(buf)
	for at := first; m.Len() > 0; {
		framed, n, err := v.Append(buf[:0], at, m.Len(), len(buf), cold)
		if _, hole := errors.AsType[*moldcast.HoleError](err); hole || err == ErrBelow {
			m.Next()
			at++
			continue
		}
		if err == ErrBeyond {
			break
		}
		if err != nil {
			return c, err
		}
		for stored := moldcast.MessagesOf(framed, n); stored.Len() > 0; at++ {
			if bytes.Equal(stored.Next(), m.Next()) {
				c.Same++
			} else {
				c.Different++
				c.At = cmp.Or(c.At, at)
			}
		}
	}
	return c, nil
}

// CompareRecent counts the messages that are in memory with the same bytes, and
// those that are there with other bytes. Only the newest messages of an open
// Recording are in memory. It does not allocate.
func (v *View) CompareRecent(first moldcast.Seq, msgs moldcast.Messages) (same, different int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.holdings.tail.Compare(first, msgs)
}
