package httpd

import (
	"context"
	"encoding/json"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	toolkit "github.com/prometheus/exporter-toolkit/web"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/retransmit"
)

// A flood may slow HTTP, but not the recording. So each kind of work has a rate, per second.
const (
	requestRate   = 2000 // and as many connections without TLS
	handshakeRate = 100
	newLoginRate  = 2 // Each costs a run of bcrypt.
	newLoginBurst = 10
)

const (
	maxConns     = 1024     // without those of Port.Clients
	maxUnsent    = 64 << 10 // bytes in a socket
	maxHeader    = 8 << 10
	readTimeout  = 5 * time.Second
	writeTimeout = 20 * time.Second
	idleTimeout  = time.Minute
	stopTimeout  = 500 * time.Millisecond
)

// A Port is the socket of --http with the rules for its clients. It often belongs to a process that also captures,
// so it bounds everything that a client can cause: connections, handshakes, requests, memory and time.
// Each request first passes a guard, which is the http.Handler that applies these rules.
type Port struct {
	Listener net.Listener // of TCP
	Security Security
	Allow    []netip.Prefix // the networks of the clients at the start; see admit.Networks
	Hosts    []string       // the DNS names of the node; a port is ignored
	Clients  int            // This many more connections are accepted, for the clients of /live.
	Log      *slog.Logger

	// Messages and pcaps are served only if one of these is set.
	SharesMessages bool // Every client that passes the other checks gets them.
	IsLocal        bool // The port is on loopback, and no proxy is known. The users of this host get them.

	refused  atomic.Uint64
	admitted *retransmit.Access
	once     sync.Once
}

// Review replaces the allowed networks while the port serves, and closes the running requests that this excludes.
func (p *Port) Review(allow []netip.Prefix) error {
	return p.access().Review(admit.Networks(allow, p.Security.HasPasswords))
}

// access has the allowed networks, and knows the connections with a running request.
func (p *Port) access() *retransmit.Access {
	p.once.Do(func() { p.admitted = retransmit.NewAccess(admit.Networks(p.Allow, p.Security.HasPasswords), nil) })
	return p.admitted
}

// connKey is a key of the context of a request. Its value is the net.Conn.
type connKey struct{}

// Serve serves h with bounded connections, headers, times and rates. When ctx is
// done, it waits up to half a second for running requests and returns nil.
func (p *Port) Serve(ctx context.Context, h http.Handler) error {
	if warning := p.Security.Warning(); warning != "" {
		p.Log.Warn(warning)
	}
	// The pages of other sites must change nothing. This protection skips GET, so the WebSocket /live checks the Origin itself.
	g := newGuard(p, http.NewCrossOriginProtection().Handler(h))
	s := &http.Server{
		Handler:     http.HandlerFunc(g.serveLoggedIn),
		ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeader,
		ErrorLog: log.New(logWriter(p.Log.Debug), "", 0), DisableGeneralOptionsHandler: true,
		Protocols:   new(http.Protocols),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
	}
	s.Protocols.SetHTTP1(true) // With HTTP/2, the limit of connections would not limit the requests.

	// The toolkit wraps s.Handler in its check of passwords, and then starts s. The guard must
	// come before that check. BaseContext runs at the start, before the first connection.
	s.BaseContext = func(net.Listener) context.Context {
		g.checkPassword = s.Handler
		s.Handler = g
		return context.Background()
	}
	defer s.Close()
	listener := p.limitedListener()
	defer listener.Close()
	failed := make(chan error, 1)
	go func() {
		failed <- toolkit.Serve(listener, s, &toolkit.FlagConfig{WebConfigFile: new(p.Security.path())}, toolkitLog(p.Log))
	}()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	stopping, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	_ = s.Shutdown(stopping) // Close ends the requests that remain.
	<-failed
	return nil
}

// limitedListener limits the rate and the number of connections. Those above the rate wait in the kernel's queue.
func (p *Port) limitedListener() net.Listener {
	accepts := rate.NewLimiter(requestRate, requestRate)
	if p.Security.HasTLS {
		accepts = rate.NewLimiter(handshakeRate, handshakeRate)
	}
	return sharedListener{pacedListener{p.Listener, accepts}, p, retransmit.NewPlaces(connLimit(p.Clients))}
}

// A sharedListener closes and counts each connection that gets no place, or loses it to another host.
type sharedListener struct {
	net.Listener
	port   *Port
	places *retransmit.Places
}

func (l sharedListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		refuse := func() {
			l.port.refused.Add(1)
			c.Close()
		}
		host := retransmit.AddrOf(c.RemoteAddr()).Addr()
		claim := retransmit.Claim{Host: host, IsStranger: !l.port.access().Allows(host), Displace: refuse}
		if release, ok := l.places.Take(claim); ok {
			return &placedConn{c, release}, nil
		}
		refuse()
	}
}

// A placedConn frees its place when it is closed.
type placedConn struct {
	net.Conn
	release func()
}

func (c *placedConn) Close() error {
	c.release()
	return c.Conn.Close()
}

type pacedListener struct {
	net.Listener
	accepts *rate.Limiter
}

func (l pacedListener) Accept() (net.Conn, error) {
	time.Sleep(l.accepts.Reserve().Delay())
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	limitUnsent(c.(*net.TCPConn))
	return c, nil
}

// connLimit leaves half of the file descriptors to the archive.
func connLimit(clients int) int {
	var files unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &files) // It fails only for wrong arguments.
	return int(min(uint64(maxConns+clients), files.Cur/2))
}

// limitUnsent keeps the kernel from queueing megabytes of old events and books for a slow
// client. It ignores errors, because without the option the connection only needs more memory.
func limitUnsent(c *net.TCPConn) {
	socket, err := c.SyscallConn()
	if err != nil {
		return
	}
	_ = socket.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent) })
}

// WriteJSON answers with v as one line.
func WriteJSON(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // It fails if the client has left.
}
