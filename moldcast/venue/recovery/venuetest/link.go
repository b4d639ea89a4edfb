package venuetest

import (
	"bufio"
	"context"
	"io"
	"net"
	"sync"
	"time"
)

// lingerTime is how long a client may take to read the last bytes of a connection.
const lingerTime = 5 * time.Second

// A link is an imitated server's end of a connection. Tests use net.Pipe, which has no buffer, so a write would block until
// the client reads. A link queues its writes instead, as the buffers of TCP do.
type link struct {
	conn  net.Conn
	in    *bufio.Reader
	venue *Venue
	ctx   context.Context // is done when the link closes
	stop  context.CancelFunc
	tasks sync.WaitGroup

	// The lock of the venue guards these.
	written chan struct{} // is closed when the newest write has ended
	wroteAt time.Time
}

// accept logs a connection and returns its link. If the test has set the fault Closes, it closes the connection and returns
// nil.
func (v *Venue) accept(conn net.Conn) *link {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.log(Event{Kind: Connect})
	if v.faults.Closes {
		conn.Close()
		return nil
	}
	l := &link{conn: conn, in: bufio.NewReader(conn), venue: v, written: make(chan struct{})}
	l.ctx, l.stop = context.WithCancel(context.Background())
	close(l.written) // The first write has no earlier one to wait for.
	return l
}

// write queues b. The caller holds the lock of the venue.
func (l *link) write(b []byte) {
	if l.venue.faults.Silent {
		return
	}
	previous, done := l.written, make(chan struct{})
	l.written = done
	l.wroteAt = time.Now()
	l.tasks.Go(func() {
		defer close(done)
		<-previous
		l.conn.Write(b) // The reader notices a failure.
	})
}

// every calls f with the lock of the venue, until the link closes.
func (l *link) every(interval time.Duration, f func()) {
	l.tasks.Go(func() { every(l.ctx, interval, func() { l.venue.locked(f) }) })
}

// close ends the connection after the queued writes.
func (l *link) close() {
	l.stop()
	l.conn.SetDeadline(time.Now().Add(lingerTime))
	var reader sync.WaitGroup
	reader.Go(func() { io.Copy(io.Discard, l.in) }) // The client may write before it reads.
	l.tasks.Wait()
	l.conn.Close()
	reader.Wait()
}

// readBlock reads bytes that begin with their size.
func (l *link) readBlock() ([]byte, error) {
	size, err := l.in.Peek(2)
	if err != nil {
		return nil, err
	}
	block := make([]byte, max(2, size16(size)))
	_, err = io.ReadFull(l.in, block)
	return block, err
}

// split returns the messages after the header of a block. size reads the length of a message. ok is false if a message has
// fewer than minSize bytes, or exceeds the block.
func split(block []byte, header, minSize int, size func([]byte) int) (messages [][]byte, ok bool) {
	if len(block) < header {
		return nil, false
	}
	for b := block[header:]; len(b) > 0; b = b[size(b):] {
		if len(b) < minSize || size(b) < minSize || size(b) > len(b) {
			return nil, false
		}
		messages = append(messages, b[:size(b)])
	}
	return messages, true
}
