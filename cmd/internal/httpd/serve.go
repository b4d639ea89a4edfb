package httpd

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"
)

const (
	maxHeader    = 8 << 10
	readTimeout  = 5 * time.Second
	writeTimeout = 20 * time.Second
	idleTimeout  = time.Minute
	stopTimeout  = 500 * time.Millisecond
)

// A Port is the socket of --http with the rules for its clients.
type Port struct {
	Listener net.Listener // of TCP
	Security Security
	Allow    []netip.Prefix // nil means admit.DefaultAllow
	Hosts    []string       // the DNS names of the node; a port is ignored
	Clients  int            // This many more connections are accepted, so that all book clients can log in at once.
	Log      *slog.Logger

	refused, replaced atomic.Uint64
}

// Serve serves h with bounded connections, headers, times and CPU time. When ctx is
// done, it waits up to half a second for running requests and returns nil.
func (p *Port) Serve(ctx context.Context, h http.Handler) error {
	conns := &listener{
		Listener: p.Listener, limit: connLimit(p.Clients), accepts: newBudget(), reads: newBudget(),
		replaced: &p.replaced, groups: map[group][]*conn{}, counts: map[bool]int{},
	}
	// The pages of other sites must change nothing. Package live checks the Origin of its clients.
	h = http.NewCrossOriginProtection().Handler(h)
	s := &http.Server{
		Handler:   &guard{Port: p, conns: conns, requests: newBudget(), hashes: newBudget(), next: h},
		ConnState: conns.track,
		ConnContext: func(_ context.Context, c net.Conn) context.Context {
			return context.WithValue(connOf(c).open, connKey{}, connOf(c))
		},
		ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeader,
		ErrorLog: slog.NewLogLogger(p.Log.Handler(), slog.LevelDebug), DisableGeneralOptionsHandler: true,
	}
	defer s.Close()
	failed := make(chan error, 1)
	go func() { failed <- s.Serve(p.withTLS(conns)) }()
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

// withTLS does not offer HTTP/2, because the limits count on one request for each connection.
func (p *Port) withTLS(l net.Listener) net.Listener {
	if !p.Security.HasTLS() {
		return l
	}
	handshakes := newBudget()
	config := p.Security.tls.Clone()
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c := connOf(hello.Conn)
		if err := handshakes.pay(c.open, c.client, p.Security.handshakeCost); err != nil {
			return nil, err
		}
		return nil, c.SetDeadline(time.Now().Add(readTimeout)) // The wait was not the client's fault.
	}
	return tls.NewListener(l, config)
}

// WriteJSON answers with v as one line.
func WriteJSON(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // It fails if the client has left.
}
