package retransmit

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/venue/soup"
)

const (
	lingerTime  = 2 * time.Second // A client has this long to read the last frames.
	unsentBytes = 128 << 10       // bounds the kernel's memory for a client that does not read

	// A client that reads nothing for StreamConfig.Stall is disconnected. That time is measured as four shorter timeouts in
	// a row. If this machine pauses, only one of them expires, and the client is not blamed for the pause.
	stallSlices = 4
)

// A link is the SoupBinTCP connection of one client of a StreamServer. It handles the socket, while the type reader decides
// what is sent.
//
// Several goroutines use a link: one sends messages, one sends heartbeats, and one receives. Any of them may find a reason
// to end it, such as missing messages, a timeout or a logout. It passes that reason to end as an ending, which may have a
// last frame for the client. The first ending becomes the cause of ctx, and later writes do nothing. The method close then
// sends the last frame, and gives the client time to read it.
type link struct {
	ctx      context.Context
	end      func(*ending)
	stopping <-chan struct{} // closed when the server begins to stop
	socket   *pacedConn
	conn     net.Conn // socket, or TLS over it
	tasks    sync.WaitGroup
	closed   chan struct{} // closed when the method close has waited for the tasks
	idle     *time.Timer   // fires when a heartbeat is due

	writing chan struct{} // holds a token during a write, so that frames are not mixed
	unsent  []byte        // the rest of a failed write, which close sends so that the last frame begins at a boundary
}

func newLink(s *StreamServer, conn net.Conn, stopping <-chan struct{}) *link {
	ctx, cancel := context.WithCancelCause(context.Background())
	socket := newPacedConn(conn, s.turns, s.cfg.Stall)
	l := &link{
		ctx: ctx, end: func(e *ending) { cancel(e) }, stopping: stopping, socket: socket, conn: socket,
		closed: make(chan struct{}), idle: time.NewTimer(soup.Beat), writing: make(chan struct{}, 1),
	}
	if s.cfg.TLS != nil {
		l.conn = tls.Server(socket, s.cfg.TLS)
	}
	return l
}

// start begins to read from the client, and returns the channel on which its login arrives. A call of close must follow.
func (l *link) start() <-chan *soup.Login {
	logins := make(chan *soup.Login, 1)
	context.AfterFunc(l.ctx, l.linger)
	l.tasks.Go(func() {
		l.end(l.receive(logins))
		// A socket that is closed with unread input is reset, and the client
		// would lose the last frames.
		_ = l.socket.SetReadDeadline(time.Time{})
		_, _ = io.Copy(io.Discard, l.socket)
	})
	return logins
}

// linger closes the socket of an ended link if the client does not. That also
// ends every read and write that is still blocked.
func (l *link) linger() {
	if why := l.ending().why; why == StreamComplete || why == StreamHole {
		// The stream has sent all that it can. A slow client may still have much of it to read, and so gets more time.
		select {
		case <-time.After(l.socket.stall):
		case <-l.stopping:
		case <-l.closed:
			return
		}
	}
	socket := l.socket // The timer must not keep the rest of the link in memory.
	time.AfterFunc(lingerTime, func() { socket.Close() })
}

// receive reads the login and then the client's heartbeats, until the client leaves, falls silent or breaks the protocol.
func (l *link) receive(logins chan<- *soup.Login) *ending {
	const beforeLogin, afterLogin = false, true
	var err error
	_ = l.conn.SetReadDeadline(time.Now().Add(soup.LoginTimeout)) // It includes the TLS handshake.
	timeoutEnding, logout := endNoLogin, false
	var login *soup.Login
	for err == nil && !logout && login == nil {
		login, logout, err = soup.ReadFrame(l.conn, beforeLogin)
	}
	if login != nil {
		logins <- login
		timeoutEnding = endSilent
	}
	for err == nil && !logout {
		_ = l.conn.SetReadDeadline(time.Now().Add(login.Silence()))
		_, logout, err = soup.ReadFrame(l.conn, afterLogin)
	}
	switch {
	case logout:
		return &ending{why: StreamLogout}
	case errors.Is(err, os.ErrDeadlineExceeded):
		return timeoutEnding
	case errors.Is(err, soup.ErrProtocol), errors.As(err, new(tls.RecordHeaderError)):
		return explainedEnding(StreamProtocol, slog.LevelWarn, err.Error())
	}
	return &ending{why: StreamLost, detail: err.Error()}
}

// write sends whole frames, and reports whether it succeeded.
func (l *link) write(frames []byte) bool {
	l.writing <- struct{}{}
	defer func() { <-l.writing }()
	if l.ctx.Err() != nil {
		return false
	}
	l.idle.Stop()
	n, err := l.conn.Write(frames)
	l.idle.Reset(soup.Beat)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		l.unsent = slices.Clone(frames[n:])
		l.end(explainedEnding(StreamStalled, slog.LevelWarn, "the client read nothing for "+l.socket.stall.String()))
	} else if err != nil {
		l.end(&ending{why: StreamLost, detail: err.Error()})
	}
	return err == nil
}

// waitIdle waits until a heartbeat is due. It returns false if the link has ended.
func (l *link) waitIdle() bool {
	select {
	case <-l.idle.C:
	case <-l.ctx.Done():
	}
	return l.ctx.Err() == nil
}

// ending returns why the link has ended. It must have ended.
func (l *link) ending() *ending { return context.Cause(l.ctx).(*ending) }

// close sends the last frame of an ended link, and waits for the client to close.
func (l *link) close() *ending {
	l.writing <- struct{}{}
	if last := append(l.unsent, l.ending().frame...); len(last) > 0 {
		_, _ = l.conn.Write(last) // The client may have left already.
	}
	<-l.writing
	// Only the sending direction is closed, so that the client can read the rest. If that is not possible, the whole socket
	// is.
	if half, ok := l.conn.(*tls.Conn); ok {
		_ = half.CloseWrite()
	}
	if tcp, ok := l.socket.Conn.(*net.TCPConn); !ok || tcp.CloseWrite() != nil {
		_ = l.socket.Close()
	}
	l.tasks.Wait()
	close(l.closed)
	_ = l.socket.Close()
	return l.ending()
}

// pacedConn limits how many links copy data to the kernel at one time. It holds a
// turn during each copy, but not while it waits for the client. There are fewer
// turns than processors, so a capture always finds a free processor.
type pacedConn struct {
	net.Conn
	raw   syscall.RawConn // nil unless it is TCP
	turns chan struct{}
	stall time.Duration
}

func newPacedConn(conn net.Conn, turns chan struct{}, stall time.Duration) *pacedConn {
	c := &pacedConn{Conn: conn, turns: turns, stall: stall}
	if tcp, ok := conn.(*net.TCPConn); ok {
		c.raw, _ = tcp.SyscallConn() // It fails only for a nil connection.
		_ = c.raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsentBytes)
		})
	}
	return c
}

// Write fails with os.ErrDeadlineExceeded if it makes no progress for c.stall.
func (c *pacedConn) Write(b []byte) (written int, err error) {
	for timeouts := 0; written < len(b); {
		_ = c.SetWriteDeadline(time.Now().Add(c.stall / stallSlices))
		n, err := c.writeSome(b[written:])
		if n > 0 {
			written += n
			timeouts = 0
			continue
		}
		timeouts++
		if timeouts == stallSlices || !errors.Is(err, os.ErrDeadlineExceeded) {
			return written, err
		}
	}
	return written, nil
}

// writeSome writes as much as the socket accepts. It waits if that is nothing.
func (c *pacedConn) writeSome(b []byte) (n int, err error) {
	if c.raw == nil {
		return c.Conn.Write(b)
	}
	waitErr := c.raw.Write(func(fd uintptr) bool {
		c.turns <- struct{}{}
		n, err = unix.Write(int(fd), b) // The socket does not block, so there is no EINTR.
		<-c.turns
		return err != unix.EAGAIN // With false, Write waits for room and calls again.
	})
	return n, cmp.Or(waitErr, err)
}

// queued returns the written bytes that the client has not acknowledged.
func (c *pacedConn) queued() (n int) {
	if c.raw != nil {
		_ = c.raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) })
	}
	return n
}
