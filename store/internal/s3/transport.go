package s3

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

var (
	errNoProgress = fmt.Errorf("timeout: nothing was sent or received for %v", patience)
	errNotS3      = errors.New("the answer is not that of an S3 store; check the endpoint and any proxy")
)

// whileProgressing returns a context that ends unless progress is called often enough.
func whileProgressing(parent context.Context) (ctx context.Context, progress, stop func()) {
	ctx, cancel := context.WithCancelCause(parent)
	timer := time.AfterFunc(patience, func() { cancel(errNoProgress) })
	progress = func() { timer.Reset(patience) }
	stop = func() {
		timer.Stop()
		cancel(nil)
	}
	return ctx, progress, stop
}

// progressWriter calls itself for each write.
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

func dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: patience}
	conn, err := dialer.DialContext(ctx, network, address)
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

func (c *watchedConn) Read(p []byte) (int, error) {
	delivered := c.delivered()
	for movedAt := time.Now(); time.Since(movedAt) < patience; {
		_ = c.SetReadDeadline(time.Now().Add(time.Second)) // The read reports a closed connection.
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

// checkedListings refuses a page of a proxy in the place of a listing. The client would take
// any XML for an empty bucket.
type checkedListings struct{ http.RoundTripper }

var listingPattern = regexp.MustCompile(`<(\w+:)?List\w+`)

func (t checkedListings) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := t.RoundTripper.RoundTrip(r)
	query := r.URL.Query()
	isListing := query.Has("list-type") || query.Has("versions")
	if err != nil || !isListing || answer.StatusCode != http.StatusOK {
		return answer, err
	}
	body := bufio.NewReader(answer.Body)
	if beginning, err := body.Peek(body.Size()); !listingPattern.Match(beginning) {
		answer.Body.Close()
		if err == nil || err == io.EOF {
			err = errNotS3
		}
		return nil, err
	}
	answer.Body = struct {
		io.Reader
		io.Closer
	}{body, answer.Body}
	return answer, nil
}
