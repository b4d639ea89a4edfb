package httpd

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	maxConns     = 64 // The console and the snapshots cannot occupy all, so /metrics and /healthz are answered.
	maxHeader    = 16 << 10
	readTimeout  = 5 * time.Second
	writeTimeout = 20 * time.Second
	idleTimeout  = time.Minute
	stopTimeout  = 500 * time.Millisecond
)

// Serve serves h on l with bounded connections, headers and times. When ctx is
// done, it waits up to half a second for running requests and returns nil.
func Serve(ctx context.Context, l net.Listener, h http.Handler, log *slog.Logger) error {
	conns := &connections{busy: map[net.Conn]bool{}}
	s := &http.Server{
		Handler: conns.markBusy(h), ConnState: conns.track,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
		ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeader,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	defer s.Close()
	failed := make(chan error, 1)
	go func() { failed <- s.Serve(l) }()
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

// connections limits the open connections to maxConns. A new one replaces the
// oldest one without a running request, so silent clients lock nobody out.
type connections struct {
	mu   sync.Mutex
	open []net.Conn // oldest first
	busy map[net.Conn]bool
}

type connKey struct{}

func (cs *connections) track(c net.Conn, state http.ConnState) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	switch state {
	case http.StateNew:
		if cs.open = append(cs.open, c); len(cs.open) > maxConns {
			// If all others are busy, this finds the new connection.
			i := slices.IndexFunc(cs.open, func(c net.Conn) bool { return !cs.busy[c] })
			cs.open[i].Close()
			cs.open = slices.Delete(cs.open, i, i+1)
		}
	case http.StateClosed, http.StateHijacked:
		cs.open = slices.DeleteFunc(cs.open, func(other net.Conn) bool { return other == c })
		delete(cs.busy, c)
	}
}

// markBusy does not rely on http.StateActive, which includes a client that sends half a header.
func (cs *connections) markBusy(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		set := func(busy bool) {
			cs.mu.Lock()
			defer cs.mu.Unlock()
			cs.busy[r.Context().Value(connKey{}).(net.Conn)] = busy
		}
		set(true)
		defer set(false)
		h.ServeHTTP(w, r)
	})
}

// RefuseOtherSites answers 403 if a web page of another site tries to change something.
//
// A site can also make its own name resolve to this host. A browser must therefore
// use an IP address, localhost, or the host in addr. Other clients send no Origin
// and may use any name, except for a POST, which a form can send without an Origin.
func RefuseOtherSites(addr string, h http.Handler) http.Handler {
	hostOf := func(addr string) string {
		return strings.ToLower(strings.TrimSuffix((&url.URL{Host: addr}).Hostname(), "."))
	}
	return http.NewCrossOriginProtection().Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := hostOf(r.Host)
		_, err := netip.ParseAddr(host)
		trusted := err == nil || host == "" || host == "localhost" || host == hostOf(addr)
		mayBeBrowser := r.Header.Get("Origin") != "" || r.Method == http.MethodPost
		if !trusted && mayBeBrowser && r.Method != http.MethodGet && r.Method != http.MethodHead {
			http.Error(w, fmt.Sprintf("the host name %q may belong to another site; use an IP address, localhost or the name in --http", host), http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	}))
}

// WriteJSON answers with v as one line.
func WriteJSON(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // It fails if the client has left.
}
