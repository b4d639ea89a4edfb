package compare

import (
	"bytes"
	"sync"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// buffers keeps Messages from allocating. An import calls it for each packet.
var buffers = sync.Pool{New: func() any { return new([2048]byte) }}

// mayReadDisk is the last argument of Messages for a caller that can wait for I/O.
const mayReadDisk = true

// Comparison counts the messages that equal, or differ from, stored ones.
type Comparison struct {
	Same, Different int
	At              moldcast.Seq // the first one that differs, or 0
}

// Messages compares the messages m, whose first sequence number is first, with those that a recording has stored. A capture, an
// import or a repair uses it to find out whether a packet belongs to that recording. Messages that the recording lacks count
// neither as the same nor as different.
//
// If readsDisk is false, it returns store.ErrCold instead of reading the disk, so that the caller never waits for I/O.
func Messages(v *store.View, first moldcast.Seq, m moldcast.Messages, readsDisk bool) (c Comparison, err error) {
	buf := buffers.Get().(*[2048]byte)
	defer buffers.Put(buf)
	for at := first; m.Len() > 0; {
		framed, n, err := v.Append(buf[:0], at, m.Len(), len(buf), readsDisk)
		if moldcast.IsHole(err) || err == store.ErrBelow { // The recording lacks this message, but may have later ones.
			m.Next()
			at++
			continue
		}
		if err == store.ErrBeyond { // The recording ends before this message.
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
				if c.At == 0 {
					c.At = at
				}
			}
		}
	}
	return c, nil
}
