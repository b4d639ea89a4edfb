package venues

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

const (
	responseTimeout = 3 * time.Second
	maxResponses    = 16 // the most responses that may queue up unread
)

var errSilent = fmt.Errorf("it does not respond within %v", responseTimeout)

// A connection is a TCP connection to a venue's server, without the rules of any one protocol. The venue's logIn function
// sets how frames are split. If the connection serves several requests, it also starts listen, so that heartbeats are read
// between the requests. The first error of any goroutine ends the connection, and is what all later reads report.
type connection struct {
	socket net.Conn
	login  recovery.Login
	frames *bufio.Scanner
	sent   atomic.Uint32 // numbers the frames of the client

	life      context.Context // Its cause says why the connection has ended.
	end       context.CancelCauseFunc
	running   sync.WaitGroup
	responses chan recovery.Message // from listen to await; it is closed when the connection has ended
}

func newConnection(socket net.Conn, login recovery.Login) *connection {
	c := &connection{socket: socket, login: login, frames: bufio.NewScanner(socket), responses: make(chan recovery.Message, maxResponses)}
	c.frames.Buffer(nil, recovery.MaxFrame)
	c.life, c.end = context.WithCancelCause(context.Background())
	return c
}

// fail ends the connection. Only the first error is kept.
func (c *connection) fail(err error) {
	c.end(fmt.Errorf("the connection has ended: %w", err))
	c.socket.Close()
}

func (c *connection) close() {
	c.fail(net.ErrClosed)
	c.running.Wait()
}

// send writes a frame. A failure ends the connection, which the next read reports.
func (c *connection) send(m recovery.Message) {
	_ = c.socket.SetWriteDeadline(time.Now().Add(responseTimeout))
	if _, err := c.socket.Write(m.Append(nil)); err != nil {
		c.fail(err)
	}
}

// read returns the next frame, which is valid until the next call.
func (c *connection) read() ([]byte, error) {
	if c.frames.Scan() {
		return c.frames.Bytes(), nil
	}
	c.fail(cmp.Or(c.frames.Err(), io.EOF))
	return nil, context.Cause(c.life)
}

// listen reads in the background. It queues the messages for which isResponse returns true.
func (c *connection) listen(parse func([]byte) ([]recovery.Message, error), isResponse func(recovery.Message) bool) {
	c.running.Go(func() {
		defer close(c.responses)
		for frame, err := c.read(); err == nil; frame, err = c.read() {
			messages, err := parse(frame)
			if err != nil {
				c.fail(err)
				return
			}
			for _, m := range messages {
				if isResponse(m) {
					c.queue(m)
				}
			}
		}
	})
}

// queue hands a response to await. It never blocks, because listen must keep reading heartbeats.
func (c *connection) queue(response recovery.Message) {
	select {
	case c.responses <- response:
	default:
		c.fail(fmt.Errorf("%d responses belong to no request", maxResponses))
	}
}

// await returns the next response of the type T that matches. It skips the others. Several channels share a connection,
// so it may still hold the response to a request whose channel was closed while it waited.
func await[T recovery.Message](ctx context.Context, c *connection, matches func(T) bool) (none T, err error) {
	timeout := time.After(responseTimeout)
	for {
		select {
		case m, isOpen := <-c.responses:
			if !isOpen {
				return none, context.Cause(c.life)
			}
			if response, ok := m.(T); ok && matches(response) {
				return response, nil
			}
		case <-timeout:
			return none, errSilent
		case <-ctx.Done():
			return none, ctx.Err()
		}
	}
}
