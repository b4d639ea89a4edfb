package live

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
	"time"

	"github.com/gorilla/websocket"

	"github.com/moldtape/moldtape/moldcast/book"
)

const (
	upstreamTimeout  = 10 * time.Second // A node sends a frame every second.
	maxUpstreamFrame = 256 << 20        // The first one holds all books.
	maxUpstreamBooks = 1 << 16
)

var (
	dialer  = websocket.Dialer{HandshakeTimeout: upstreamTimeout}
	errZone = errors.New("upstream: a time is not in UTC") // JSON reads zones that it cannot write.
)

// CheckUpstream returns an error unless address can be the /live of another node.
func CheckUpstream(address string) error {
	u, err := url.Parse(address)
	isWebSocket := err == nil && (u.Scheme == "ws" || u.Scheme == "wss")
	if !isWebSocket || u.Host == "" || u.Path == "" || u.Query().Has("symbols") {
		return errors.New("want ws://HOST:PORT/live or ws://HOST:PORT/live?channel=NAME")
	}
	return nil
}

// upstreamChannel needs an address that has passed CheckUpstream.
func upstreamChannel(address string) string {
	u, _ := url.Parse(address)
	return u.Query().Get("channel")
}

// A relay is a session at another node, for all symbols.
type relay struct {
	frames chan Frame
	err    error // why frames is closed
}

func openUpstream(address string) opener {
	return func(ctx context.Context) (feeder, error) {
		separator := "?"
		if strings.Contains(address, "?") {
			separator = "&"
		}
		conn, answer, err := dialer.DialContext(ctx, address+separator+"symbols=*", nil)
		if errors.Is(err, websocket.ErrBadHandshake) {
			text, _ := io.ReadAll(answer.Body) // The library has read it into memory.
			err = fmt.Errorf("%s: %s", answer.Status, strings.TrimSpace(string(text)))
		}
		if err != nil {
			return nil, fmt.Errorf("upstream: %w", err)
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		r := &relay{frames: make(chan Frame, window)}
		go func() {
			r.err = fmt.Errorf("upstream: %w", r.read(ctx, conn))
			close(r.frames)
		}()
		return r.poll, nil
	}
}

// read waits while the hub is busy. The other node then conflates, as for any session.
func (r *relay) read(ctx context.Context, conn *websocket.Conn) error {
	conn.SetReadLimit(maxUpstreamFrame)
	for number := uint64(1); ; number++ {
		var f Frame
		_ = conn.SetReadDeadline(time.Now().Add(upstreamTimeout)) // Then the read fails too.
		err := conn.ReadJSON(&f)
		if closed, ok := errors.AsType[*websocket.CloseError](err); ok {
			reason, _, _ := strings.Cut(closed.Text, retryIn) // The sessions of this node get their own times.
			return errors.New(reason)
		} else if err != nil {
			return err
		}
		if f.Number != number {
			return fmt.Errorf("frame %d arrived instead of %d", f.Number, number)
		}
		select {
		case r.frames <- f:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (r *relay) poll(h *hub) error {
	for range window {
		select {
		case f, open := <-r.frames:
			if !open {
				return r.err
			}
			if err := apply(h, f); err != nil {
				h.header.State = Loading // A part of a frame must not be sent.
				return err
			}
		default:
			return nil
		}
	}
	return nil
}

func apply(h *hub, f Frame) error {
	for _, u := range f.Books {
		if u.Time.Location() != time.UTC {
			return errZone
		}
		t := h.touch(u.Symbol)
		if u.Snapshot {
			t.levels = new(book.Levels)
		}
		for _, side := range sides {
			for _, c := range *u.side(side) {
				if !t.levels.Set(side, c.Level) {
					return fmt.Errorf("upstream: %.8q has too many levels", u.Symbol)
				}
				t.addChange(side, c)
			}
		}
		t.describe(u)
	}
	for _, trade := range f.Trades {
		if trade.Time.Location() != time.UTC {
			return errZone
		}
		t := h.touch(trade.Symbol)
		t.trades = append(t.trades, trade)
	}
	if len(h.listed) > maxUpstreamBooks {
		return errors.New("upstream: the stream has too many symbols")
	}
	h.header = f.Header
	return nil
}
