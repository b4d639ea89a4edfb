package s3test

import (
	"context"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
)

// Request is a request that the proxy has received.
type Request struct {
	Method, Host, Path string
	Query              url.Values
	Header             http.Header
	Bytes              int64 // the length of the answer's body; 0 until the server answers
}

// Is reports whether the request has this method and a path with this suffix.
func (r Request) Is(method, suffix string) bool {
	return r.Method == method && strings.HasSuffix(r.Path, suffix)
}

// Fate is what the proxy does with a request.
type Fate int

// The fates. A stalled request is cut when its client disconnects, or by the next Intercept.
const (
	Pass        Fate = iota
	Cut              // The proxy closes the connection, and the server receives nothing.
	Forbid           // The server receives no credentials, so it denies access.
	Stall            // The server receives half of the body, or nothing if there is no body.
	StallAnswer      // The server executes the request, but the client receives no answer.
)

// Proxy stands between the clients and the S3 server of a test. It records each request, so that the test can count them, and
// it can disturb requests and answers as a network or a bucket would.
type Proxy struct {
	URL       string
	transport http.RoundTripper

	mu       sync.Mutex
	requests []*Request
	stalled  int
	rule     func(Request) Fate
	alter    func(Request, *http.Response)
	replaced chan struct{} // closed when the rule is replaced
}

var silent = log.New(io.Discard, "", 0)

func newProxy(t testing.TB, transport http.RoundTripper) *Proxy {
	p := &Proxy{transport: transport, replaced: make(chan struct{})}
	front := p.newFront(t)
	front.Start()
	p.URL = front.URL
	return p
}

// newFront returns an HTTP server for the clients, which passes each request to RoundTrip. The caller starts it.
// After an error of RoundTrip, it closes the client's connection without an answer.
func (p *Proxy) newFront(t testing.TB) *httptest.Server {
	front := httptest.NewUnstartedServer(&httputil.ReverseProxy{
		// The Host header stays, because it is signed.
		Rewrite:      func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", "server" },
		Transport:    p,
		ErrorLog:     silent,
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	})
	front.Config.ErrorLog = silent
	t.Cleanup(func() {
		p.Intercept(nil) // This ends the stalled requests, for which Close would wait.
		front.Close()
	})
	return front
}

// Intercept lets rule decide the fate of each further request. A rule is called
// concurrently, and it may sleep to add latency. With nil, all requests pass.
func (p *Proxy) Intercept(rule func(Request) Fate) {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.replaced)
	p.rule = rule
	p.replaced = make(chan struct{})
	p.stalled = 0
}

// Alter lets a function change each further answer. It is called concurrently. Nil ends that.
func (p *Proxy) Alter(alter func(Request, *http.Response)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.alter = alter
}

// Stalled returns the number of requests that the current rule has stalled.
func (p *Proxy) Stalled() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stalled
}

// Requests returns the requests since its last call, in order of arrival.
func (p *Proxy) Requests() (requests []Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.requests {
		requests = append(requests, *r)
	}
	p.requests = nil
	return requests
}

// RoundTrip records a request and applies the rule to it.
func (p *Proxy) RoundTrip(r *http.Request) (*http.Response, error) {
	record := &Request{Method: r.Method, Host: r.Host, Path: r.URL.Path, Query: r.URL.Query(), Header: r.Header.Clone()}
	p.mu.Lock()
	p.requests = append(p.requests, record)
	rule, replaced := p.rule, p.replaced
	alter := p.alter
	p.mu.Unlock()
	fate := Pass
	if rule != nil {
		fate = rule(*record)
	}
	stall := stallReader{p, r.Context(), r.Body, replaced}
	switch {
	case fate == Cut:
		return nil, io.ErrUnexpectedEOF
	case fate == Forbid:
		r.Header.Del("Authorization")
	case fate == Stall && r.Body == nil:
		return nil, stall.wait()
	case fate == Stall:
		r.Body = io.NopCloser(io.MultiReader(io.LimitReader(r.Body, r.ContentLength/2), stall))
	}
	answer, err := p.transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if alter != nil {
		alter(*record, answer)
	}
	if fate == StallAnswer {
		answer.Body.Close()
		return nil, stall.wait()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	record.Bytes = max(answer.ContentLength, 0)
	return answer, nil
}

// stallReader is the half of a body that never reaches the server.
type stallReader struct {
	proxy    *Proxy
	client   context.Context
	rest     io.Reader
	replaced chan struct{}
}

func (s stallReader) Read([]byte) (int, error) {
	// net/http notices a disconnect only after it has read the whole body.
	_, _ = io.Copy(io.Discard, s.rest)
	return 0, s.wait()
}

// wait counts the request as stalled, and blocks until its client disconnects or the rule is replaced.
func (s stallReader) wait() error {
	s.proxy.mu.Lock()
	if s.proxy.replaced == s.replaced { // The rule that has stalled the request is still the current one.
		s.proxy.stalled++
	}
	s.proxy.mu.Unlock()
	select {
	case <-s.client.Done():
	case <-s.replaced:
	}
	return io.ErrUnexpectedEOF
}
