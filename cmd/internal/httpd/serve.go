package httpd

import (
	"container/list"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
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

// Options are the settings of Serve.
type Options struct {
	Log      *slog.Logger
	Sessions int // This many more connections are accepted, so that all live sessions can log in at once.
}

// Serve serves h on l with bounded connections, headers and times. When ctx is
// done, it waits up to half a second for running requests and returns nil.
func Serve(ctx context.Context, l net.Listener, h http.Handler, o Options) error {
	conns := &connections{limit: maxConns + o.Sessions, open: map[net.Conn]*list.Element{}}
	s := &http.Server{
		Handler: conns.markBusy(h), ConnState: conns.track,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
		ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeader,
		ErrorLog: slog.NewLogLogger(o.Log.Handler(), slog.LevelDebug),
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

// connections limits the open connections. A new one replaces the one that has
// been idle longest, so silent clients lock nobody out. A live session has left
// the server, and does not count.
type connections struct {
	limit int

	mu   sync.Mutex
	open map[net.Conn]*list.Element // of idle; nil while a request runs
	idle list.List                  // of net.Conn, the oldest first
}

type connKey struct{}

func (cs *connections) track(c net.Conn, state http.ConnState) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	switch state {
	case http.StateNew:
		cs.open[c] = cs.idle.PushBack(c)
		if len(cs.open) > cs.limit {
			oldest := cs.idle.Front().Value.(net.Conn) // If all others are busy, this is the new one.
			oldest.Close()
			cs.forget(oldest)
		}
	case http.StateClosed, http.StateHijacked:
		cs.forget(c)
	}
}

func (cs *connections) forget(c net.Conn) {
	if e := cs.open[c]; e != nil {
		cs.idle.Remove(e)
	}
	delete(cs.open, c)
}

func (cs *connections) setBusy(c net.Conn, busy bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if _, isOpen := cs.open[c]; !isOpen {
		return // It was replaced, or has become a live session.
	}
	cs.forget(c)
	if busy {
		cs.open[c] = nil
	} else {
		cs.open[c] = cs.idle.PushBack(c)
	}
}

// markBusy does not rely on http.StateActive, which includes a client that sends half a header.
func (cs *connections) markBusy(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := r.Context().Value(connKey{}).(net.Conn)
		cs.setBusy(c, true)
		defer cs.setBusy(c, false)
		h.ServeHTTP(w, r)
	})
}

// RefuseOtherSites answers 403 if a web page of another site tries to change something.
// For a live session it checks only the host name, because package live compares the Origin with it.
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
		onlyReads := (r.Method == http.MethodGet || r.Method == http.MethodHead) && r.Header.Get("Upgrade") == ""
		if !trusted && mayBeBrowser && !onlyReads {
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
