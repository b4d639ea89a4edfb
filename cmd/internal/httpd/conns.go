package httpd

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	maxConns    = 1024
	normalConns = 8        // of one client; a browser opens six
	maxUnsent   = 64 << 10 // bytes in a socket; the kernel would take megabytes for a client that does not read

	acceptCost = 40 * time.Microsecond
	readCost   = 10 * time.Microsecond
	byteCost   = 50 * time.Nanosecond
)

// A conn is the connection of a client.
type conn struct {
	*net.TCPConn
	addr   netip.Addr
	client string // the IPv4 address, or the IPv6 /64 network
	reads  *budget

	open     context.Context
	cancel   context.CancelFunc
	admitted atomic.Bool // One of its requests has passed the guard.
	lastUsed time.Time   // The listener owns it.
}

func connOf(c net.Conn) *conn {
	if encrypted, ok := c.(*tls.Conn); ok {
		c = encrypted.NetConn()
	}
	return c.(*conn)
}

// Read limits the work of parsing what a stranger sends.
func (c *conn) Read(buf []byte) (int, error) {
	n, err := c.TCPConn.Read(buf)
	if err == nil && !c.admitted.Load() {
		err = c.reads.pay(c.open, c.client, readCost+time.Duration(n)*byteCost)
	}
	return n, err
}

// Close also ends all waiting for this connection.
func (c *conn) Close() error {
	c.cancel()
	return c.TCPConn.Close()
}

// A group has either the admitted connections of a client, or its other ones.
type group struct {
	client   string
	admitted bool
}

// A listener limits the open connections. A new one always replaces an old one, so slow
// clients lock nobody out. A book client has left the server, and does not count.
type listener struct {
	net.Listener
	limit          int
	accepts, reads *budget
	replaced       *atomic.Uint64

	mu     sync.Mutex
	groups map[group][]*conn // the least recently used first
	counts map[bool]int      // by group.admitted
}

// connLimit leaves half of the file descriptors to the archive.
func connLimit(clients int) int {
	var files unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &files) != nil {
		return maxConns + clients
	}
	return int(min(uint64(maxConns+clients), files.Cur/2))
}

func (l *listener) Accept() (net.Conn, error) {
	_ = l.accepts.pay(context.Background(), "", acceptCost) // This context never ends.
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &conn{TCPConn: accepted.(*net.TCPConn), reads: l.reads}
	c.open, c.cancel = context.WithCancel(context.Background())
	c.addr = c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
	c.client = netip.PrefixFrom(c.addr, min(c.addr.BitLen(), 64)).Masked().String()
	if socket, err := c.SyscallConn(); err == nil {
		// Without the option, the connection only needs more memory.
		_ = socket.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent) })
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.counts[true]+l.counts[false] >= l.limit {
		old := l.leastDeserving()
		l.remove(old)
		_ = old.SetLinger(0) // The kernel drops what the client has not read.
		old.Close()
		l.replaced.Add(1)
	}
	l.add(c)
	return c, nil
}

// leastDeserving returns the oldest connection of the client that has the most.
// Admitted connections have a right to half of the places, and the others too.
func (l *listener) leastDeserving() (found *conn) {
	admitted := l.counts[true] > l.counts[false]
	most := 0
	for g, conns := range l.groups {
		if g.admitted != admitted {
			continue
		}
		n := max(len(conns), normalConns)
		if n > most || n == most && conns[0].lastUsed.Before(found.lastUsed) {
			found, most = conns[0], n
		}
	}
	return found
}

func (l *listener) add(c *conn) {
	g := group{c.client, c.admitted.Load()}
	c.lastUsed = time.Now()
	l.groups[g] = append(l.groups[g], c)
	l.counts[g.admitted]++
}

// remove returns false if the connection was replaced before.
func (l *listener) remove(c *conn) bool {
	g := group{c.client, c.admitted.Load()}
	i := slices.Index(l.groups[g], c)
	if i < 0 {
		return false
	}
	l.groups[g] = slices.Delete(l.groups[g], i, i+1)
	if len(l.groups[g]) == 0 {
		delete(l.groups, g)
	}
	l.counts[g.admitted]--
	return true
}

func (l *listener) markAdmitted(c *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.remove(c) {
		c.admitted.Store(true)
		l.add(c)
	}
}

func (l *listener) track(c net.Conn, state http.ConnState) {
	if state == http.StateClosed || state == http.StateHijacked {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.remove(connOf(c))
	}
}
