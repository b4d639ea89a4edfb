package s3

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// This file ends the requests to a store that has stopped answering. A fixed timeout cannot do that, because the upload of a
// large segment over a slow link may rightly take hours. So a request fails only if no byte has moved for stallTimeout.

var (
	errNoProgress = fmt.Errorf("timeout: nothing was sent or received for %v", stallTimeout)
	errNotS3      = errors.New("the answer is not that of an S3 store; check the endpoint and any proxy")
)

// whileProgressing returns a context that ends unless progress is called often enough.
func whileProgressing(parent context.Context) (ctx context.Context, progress, stop func()) {
	ctx, cancel := context.WithCancelCause(parent)
	timer := time.AfterFunc(stallTimeout, func() { cancel(errNoProgress) })
	progress = func() { timer.Reset(stallTimeout) }
	stop = func() {
		timer.Stop()
		cancel(nil)
	}
	return ctx, progress, stop
}

// A progressWriter is a function that is called for each write. It discards the bytes.
type progressWriter func()

func (progress progressWriter) Write(p []byte) (int, error) {
	progress()
	return len(p), nil
}

// A watchedConn fails if no byte moves in either direction. The HTTP client always has a
// Read pending, and closes the connection after its error. So that also ends a Write.
type watchedConn struct {
	net.Conn
	written atomic.Int64
}

// A Dial opens a connection, as net.Dialer.DialContext does.
type Dial func(ctx context.Context, network, address string) (net.Conn, error)

// watched opens a watchedConn. A nil Dial uses the network of this machine.
func (dial Dial) watched(ctx context.Context, network, address string) (net.Conn, error) {
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	conn, err := dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &watchedConn{Conn: conn}, nil
}

func (c *watchedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.written.Add(int64(n))
	return n, err
}

// Read wakes each second to check whether the peer has acknowledged more bytes, which counts as progress too.
func (c *watchedConn) Read(p []byte) (int, error) {
	delivered := c.delivered()
	for movedAt := time.Now(); time.Since(movedAt) < stallTimeout; {
		_ = c.SetReadDeadline(time.Now().Add(time.Second)) // If the connection is closed, the read fails too.
		if n, err := c.Conn.Read(p); !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		if now := c.delivered(); now != delivered {
			delivered = now
			movedAt = time.Now()
		}
	}
	return 0, errNoProgress
}

// delivered counts the bytes that the peer has acknowledged. Over a slow link, the kernel
// still sends for a long time after the last Write.
func (c *watchedConn) delivered() int64 {
	queued := 0 // After an error, only the writes count.
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { queued, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) })
		}
	}
	return c.written.Load() - int64(queued)
}
