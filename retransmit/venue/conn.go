package venue

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

const (
	stepTime   = 5 * time.Second  // A client has this long for a message that is due.
	beatTime   = time.Second      // between the heartbeats of Cboe and of SoupBinTCP
	stallTime  = 15 * time.Second // for one write
	lingerTime = 2 * time.Second  // A client has this long to close after the server.
	sendBuffer = 256 << 10        // bounds the kernel's memory for a client that does not read
)

// A conn is the TCP connection of a client, with what all protocols need: reading frames with a deadline, heartbeats, and
// writes that cannot block for ever. Each protocol is a method of conn, such as serveCboe.
//
// The goroutine of run owns it. A second goroutine reads the socket and passes on whole frames, so that the owner can wait
// for a frame and for the next heartbeat at once. While a snapshot is sent, a third goroutine writes too.
//
// A failure goes to Server.count, which records the outcome of each request. One that concerns the whole connection is counted
// with the empty Request.
type conn struct {
	ctx    context.Context // of the server, because an answer may outlive its connection
	server *Server
	socket net.Conn
	host   netip.Addr
	number int // rises with each connection, so it shows which of two is newer

	frames  chan []byte // from the goroutine that reads the socket
	readErr error       // valid when frames is closed
	beatDue time.Time   // when the next heartbeat must be sent

	life      context.Context // is done when the connection handles no more requests
	sender    sync.WaitGroup  // the goroutine of a snapshot
	isSending atomic.Bool     // a snapshot has begun and not ended
	writing   chan struct{}   // a mutex: it holds a token during a write
}

func (s *Server) serveConn(ctx context.Context, accepted retransmit.Accepted) {
	socket := accepted.Conn
	c := &conn{
		ctx: ctx, server: s, socket: socket, host: retransmit.AddrOf(socket.RemoteAddr()).Addr(), number: accepted.Number,
		frames: make(chan []byte), writing: make(chan struct{}, 1),
	}
	defer context.AfterFunc(accepted.Displaced, func() {
		s.refuseConn(socket, retransmit.Full)
		socket.Close()
	})()
	c.run()
}

func (s *Server) refuseConn(socket net.Conn, why retransmit.Reason) {
	err := errFull
	if why == retransmit.NotAllowed {
		err = errNotAllowed
	}
	s.count(retransmit.AddrOf(socket.RemoteAddr()).Addr(), moldcast.Request{}, err)
}

// tcpSocket is a *net.TCPConn, which may be wrapped.
type tcpSocket interface {
	SetWriteBuffer(bytes int) error
	CloseWrite() error
}

// run serves the connection in the server's protocol, and then closes it.
func (c *conn) run() {
	defer context.AfterFunc(c.ctx, func() { c.socket.Close() })()
	tcp, isTCP := c.socket.(tcpSocket)
	if isTCP {
		_ = tcp.SetWriteBuffer(sendBuffer)
	}
	life, end := context.WithCancel(c.ctx)
	c.life = life
	go c.receive()
	if err := c.server.protocol.serve(c); err != nil && err != io.EOF {
		c.server.count(c.host, moldcast.Request{}, err)
	}
	end()

	// A socket that is closed with unread input is reset, and the client would lose the last frames.
	if isTCP {
		_ = tcp.CloseWrite()
	}
	_ = c.socket.SetReadDeadline(time.Now().Add(lingerTime))
	for range c.frames { // Discard the input until the client closes or the deadline passes.
	}
	_, _ = io.Copy(io.Discard, c.socket) // After a malformed frame, receive has stopped early.
	c.socket.Close()                     // This also ends a snapshot that still waits in a write.
	c.sender.Wait()
}

// receive splits the input into frames, and passes them to read until the connection ends.
func (c *conn) receive() {
	defer close(c.frames)
	scanner := bufio.NewScanner(c.socket)
	scanner.Buffer(nil, recovery.MaxFrame)
	scanner.Split(c.server.protocol.split)
	for scanner.Scan() {
		c.frames <- bytes.Clone(scanner.Bytes())
	}
	c.readErr = io.EOF // Any failure of the socket counts as a client that has left.
	if errors.Is(scanner.Err(), recovery.ErrMalformed) {
		c.readErr = scanner.Err()
	}
	if scanner.Err() == io.ErrUnexpectedEOF {
		c.readErr = fmt.Errorf("%w: the connection ends within a message", recovery.ErrMalformed)
	}
}

// read returns the next frame, errSilent at the deadline, or io.EOF if the client has left.
func (c *conn) read(deadline time.Time) ([]byte, error) {
	select {
	case frame, open := <-c.frames:
		if !open {
			return nil, c.readErr
		}
		return frame, nil
	case <-time.After(time.Until(deadline)):
		return nil, errSilent
	}
}

// converse passes each frame to handle, and calls beat each second. It ends at an error of handle, or
// if the client sends nothing for the time silence.
func (c *conn) converse(silence time.Duration, handle func(frame []byte) error, beat func()) error {
	for received := time.Now(); ; {
		switch frame, err := c.read(c.beatDue); {
		case err == nil:
			if err := handle(frame); err != nil {
				return err
			}
			received = time.Now()
		case err == errSilent && time.Since(received) < silence:
			beat()
			c.postponeBeat()
		default:
			return err
		}
	}
}

func (c *conn) postponeBeat() { c.beatDue = time.Now().Add(beatTime) }

// write sends whole frames. After a failure it closes the connection.
func (c *conn) write(frames []byte) error {
	c.writing <- struct{}{}
	defer func() { <-c.writing }()
	return c.writeWithToken(frames)
}

// writeWithToken is write for a caller that has put the token into c.writing.
func (c *conn) writeWithToken(frames []byte) error {
	_ = c.socket.SetWriteDeadline(time.Now().Add(stallTime))
	_, err := c.socket.Write(frames)
	if err == nil {
		return nil
	}
	c.socket.Close()
	if c.ctx.Err() != nil {
		return errStopped
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return errStalled
	}
	return refuse(retransmit.SendFailed, err.Error())
}

// respond sends a message and ignores a failure. A client need not wait for its responses, so requests that were already
// received are still answered on the multicast group.
func (c *conn) respond(m recovery.Message) { c.send(m.Append(nil)) }

// send is respond for frames that are already encoded.
func (c *conn) send(frames []byte) {
	if err := c.write(frames); err == errStalled {
		c.server.count(c.host, moldcast.Request{}, err)
	}
}

// waitForRate waits until the server's own rate limits permit an answer. It does not refuse the request, because the
// venues' protocols have no status for these limits.
func (c *conn) waitForRate() error {
	if mcast.Sleep(c.ctx, c.server.Pay(c.host)) != nil { // Pay counts the request, and returns how long it must wait.
		return errStopped
	}
	return nil
}
