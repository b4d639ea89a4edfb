package live

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/gorilla/websocket"

	"github.com/moldtape/moldtape/moldcast/venue/book"
)

// This file lets a node serve live books without an archive. As a relay, it is one WebSocket client of another node, the
// upstream, and passes the books on to its own clients. So many clients cost the upstream only one connection.

const (
	upstreamTimeout  = 10 * time.Second // A node sends a frame every second.
	maxUpstreamFrame = 256 << 20        // bytes; the first frame holds all books

	maxBooksSize = 64 << 20 // bytes of all books; it bounds the memory that an upstream can claim
	topicSize    = 256      // the bytes that a book without levels counts for
)

var dialTCP = new(net.Dialer).DialContext // Tests replace it.

// Upstream is the address of the /live endpoint of another node, and what is needed to log in there.
type Upstream struct {
	URL    *url.URL    // from ParseUpstream, without a login
	Header http.Header // has the login, if any
	TLS    *tls.Config // nil trusts the certificates of the system
}

// ParseUpstream checks that address can be the /live of another node. Its error does not repeat a password.
func ParseUpstream(address string) (*url.URL, error) {
	u, err := url.Parse(address)
	isWebSocket := err == nil && (u.Scheme == "ws" || u.Scheme == "wss")
	if !isWebSocket || u.Host == "" || u.Path == "" || u.Query().Has("symbols") {
		return nil, errors.New("want ws://HOST:PORT/live or wss://HOST:PORT/live, then [?channel=NAME]")
	}
	// A password with /, ? or # ends the host early, which moves the @ behind it. A part of the password would then be shown
	// as the host.
	if strings.Contains(u.Path+u.RawQuery+u.Fragment, "@") {
		return nil, errors.New("the password has a character that a URL cannot hold; put it into the file http_login")
	}
	return u, nil
}

func (u *Upstream) channel() string { return u.URL.Query().Get("channel") }

// String leaves out all parameters but the channel, because one may be the token of a proxy.
func (u *Upstream) String() string {
	shown := url.URL{Scheme: u.URL.Scheme, Host: u.URL.Host, Path: u.URL.Path}
	if u.channel() != "" {
		shown.RawQuery = url.Values{"channel": {u.channel()}}.Encode()
	}
	return shown.String()
}

// dial logs in for all symbols.
func (u *Upstream) dial(ctx context.Context) (*websocket.Conn, *http.Response, error) {
	address := *u.URL
	address.RawQuery = strings.TrimPrefix(address.RawQuery+"&symbols=*", "&")
	dialer := websocket.Dialer{HandshakeTimeout: upstreamTimeout, TLSClientConfig: u.TLS, NetDialContext: dialTCP}
	return dialer.DialContext(ctx, address.String(), u.Header)
}

// A relay is the connection to the upstream, for all symbols. Its goroutine reads frames, and the hub, which is the
// goroutine that serves this node's clients, applies them in poll. The hub keeps the book of each symbol in a topic.
type relay struct {
	frames chan *Frame
	err    error // why frames is closed

	levelsSize int // of all books, in bytes; the hub owns it
}

// TryUpstream logs in once, so that a relay shows a wrong address or password before its first client.
func (s *Server) TryUpstream(ctx context.Context) {
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	if _, err := openUpstream(s.Upstream)(ctx); err != nil && ctx.Err() == nil {
		s.Log.Warn("the relay cannot log in; it tries again for its first client", "upstream", s.Upstream.String(), "reason", err)
		s.noteFailure(err)
	}
}

// openUpstream returns the function with which the hub connects a relay.
func openUpstream(upstream *Upstream) opener {
	return func(ctx context.Context) (feeder, error) {
		conn, answer, err := upstream.dial(ctx)
		if errors.Is(err, websocket.ErrBadHandshake) {
			text, _ := io.ReadAll(answer.Body) // The library has read it into memory.
			err = fmt.Errorf("%s: %s", answer.Status, strings.TrimSpace(string(text)))
		}
		if err != nil {
			return nil, fmt.Errorf("upstream: %.300v", err)
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		r := &relay{frames: make(chan *Frame, maxUnanswered)} // as many frames as a node sends beyond the last pong
		go func() {
			r.err = fmt.Errorf("upstream: %.300v", r.read(ctx, conn)) // An error of JSON can repeat a huge value.
			close(r.frames)
		}()
		return r.poll, nil
	}
}

// read passes the upstream's frames to the hub. It blocks while the hub is busy. The upstream then treats it like any slow
// client, and replaces queued updates by snapshots.
func (r *relay) read(ctx context.Context, conn *websocket.Conn) error {
	conn.SetReadLimit(maxUpstreamFrame)
	for {
		_ = conn.SetReadDeadline(time.Now().Add(upstreamTimeout)) // If it fails, the read fails too.
		f := new(Frame)
		err := conn.ReadJSON(f)
		if closed, ok := errors.AsType[*websocket.CloseError](err); ok {
			reason, _, _ := strings.Cut(closed.Text, retryIn) // The upstream's time to retry is cut off, because the hub adds its own.
			return errors.New(reason)
		} else if err != nil {
			return err
		}
		select {
		case r.frames <- f:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// poll is called by the hub at each tick. It applies the frames that have arrived, but at most as many as r.frames holds.
func (r *relay) poll(h *hub) error {
	for range maxUnanswered {
		select {
		case f, open := <-r.frames:
			if !open {
				return r.err
			}
			if err := r.apply(h, f); err != nil {
				h.header.State = Loading // The frame is only partly applied. In this state, the clients get no books.
				return err
			}
		default:
			return nil
		}
	}
	return nil
}

// apply enters the books and trades of a frame into the hub. h.touch returns the topic of a symbol, and marks it for the clients
// in this tick. h.listed has all topics so far.
func (r *relay) apply(h *hub, f *Frame) error {
	for _, u := range f.Books {
		t := h.touch(u.Symbol)
		r.levelsSize -= t.levels.Bytes()
		t.apply(u)
		r.levelsSize += t.levels.Bytes()
	}
	for _, trade := range f.Trades {
		t := h.touch(trade.Symbol)
		t.trades = append(t.trades, trade)
	}
	if r.levelsSize+len(h.listed)*topicSize > maxBooksSize {
		return fmt.Errorf("upstream: the books need more than %d MiB", maxBooksSize>>20)
	}
	h.header = f.Header
	return nil
}

// apply changes the book of a topic by an update from the upstream.
func (t *topic) apply(u Update) {
	if u.Snapshot {
		t.levels = new(book.Levels)
	}
	for _, side := range sides {
		for _, c := range *u.side(side) {
			t.levels.Set(side, c.Level) // The other node has the same limit of levels.
			if !u.Snapshot {            // Clients get a snapshot, and need no changes.
				t.addChange(side, c)
			}
		}
	}
	t.setStatus(u)
}
