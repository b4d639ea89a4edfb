package live

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gorilla/websocket"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/replay/books"
)

const (
	tickEvery   = 50 * time.Millisecond
	reopenAfter = time.Second // from the failure of a feeder to the next attempt
	retryIn     = "; retry in "
)

// A feeder reports what is new to a hub, without waiting for more. An error means
// that the stream cannot continue without a loss.
type feeder func(*hub) error

// An opener prepares a feeder, which may take minutes. The feeder ends with ctx.
type opener func(ctx context.Context) (feeder, error)

// A hub serves the clients of one channel. Only joins is for other goroutines.
type hub struct {
	server *Server
	joins  chan *client

	header  Header
	topics  map[string]*topic
	listed  []*topic // those that the feeder has reported, in that order
	touched []*topic // in this tick
	clients []*client
}

// run serves one feeder after another. It opens one only for a client, and then
// keeps it, so that clients that reconnect find the books ready.
func (h *hub) run(ctx context.Context, open opener) {
	for {
		h.reset()
		select {
		case s := <-h.joins:
			h.join(s)
		case <-ctx.Done():
			return
		}
		h.closeAll(ctx, h.serve(ctx, open))
		_ = mcast.Sleep(ctx, reopenAfter) // The next round notices the end.
	}
}

// reset forgets all books, so that the next feeder begins from nothing.
func (h *hub) reset() {
	h.header = Header{State: Loading}
	h.topics = map[string]*topic{}
	h.listed = nil
	h.touched = nil
}

// serve ticks until the feeder fails or ctx is done.
func (h *hub) serve(ctx context.Context, open opener) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	opened := make(chan feeder, 1)
	h.server.running.Go(func() {
		if poll, err := open(ctx); err != nil {
			fail(err)
		} else {
			opened <- poll
		}
	})
	poll := func(*hub) error { return nil }
	for tick := time.Tick(tickEvery); ; {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case poll = <-opened:
		case <-tick:
			// What the feeder has reported before an error is still valid.
			err := poll(h)
			h.publish(time.Now())
			if err != nil {
				return err
			}
		}
	}
}

// topic returns the topic of a symbol, which need not exist at the venue.
func (h *hub) topic(symbol string) *topic {
	t := h.topics[symbol]
	if t == nil {
		t = newTopic(symbol)
		h.topics[symbol] = t
	}
	return t
}

// touch returns the topic of a symbol for which the feeder has news.
func (h *hub) touch(symbol string) *topic {
	t := h.topic(symbol)
	if !t.listed {
		t.listed = true
		h.listed = append(h.listed, t)
	}
	if !t.touched {
		t.touched = true
		h.touched = append(h.touched, t)
	}
	return t
}

func (h *hub) join(s *client) {
	for _, symbol := range s.symbols {
		t := h.topic(symbol)
		t.users++
		s.subscribe(t)
	}
	s.lastReady = time.Now()
	h.clients = append(h.clients, s)
}

// leave forgets the symbols that only this client has named.
func (h *hub) leave(s *client) {
	for _, symbol := range s.symbols {
		t := h.topics[symbol]
		t.users--
		if t.users == 0 && !t.listed {
			delete(h.topics, symbol)
		}
	}
	s.subscriptions, s.trades = nil, nil
}

// publish ends a tick.
func (h *hub) publish(now time.Time) {
	for range len(h.joins) {
		h.join(<-h.joins)
	}
	allWanted := slices.ContainsFunc(h.clients, (*client).wantsAll)
	for _, t := range h.touched {
		if t.users > 0 || allWanted {
			t.encode()
		}
	}
	header := inner(encode(h.header), "{}")
	h.clients = slices.DeleteFunc(h.clients, func(s *client) bool {
		if s.wantsAll() {
			for _, t := range h.listed[len(s.subscriptions):] {
				s.subscribe(t)
			}
		}
		ended := s.disconnected.Load() || !s.tick(now, h.header.State, header)
		if ended {
			h.leave(s)
		}
		return ended
	})
	for _, t := range h.touched {
		t.endTick()
	}
	h.touched = h.touched[:0]
}

// closeAll gives each client its own time to come back, at the rate of logins.
func (h *hub) closeAll(ctx context.Context, cause error) {
	code := websocket.CloseServiceRestart
	switch {
	case ctx.Err() != nil:
		cause = errStopping
	case errors.Is(cause, books.ErrNoBooks):
		code = websocket.CloseUnsupportedData
	}
	if cause != errStopping {
		h.server.restarts.Add(1)
		h.server.noteFailure(cause)
		h.server.Log.Warn("all book clients of a channel are disconnected", "clients", len(h.clients), "reason", cause)
	}
	header := inner(encode(h.header), "{}")
	for i, s := range h.clients {
		advice := ""
		if code == websocket.CloseServiceRestart {
			wait := reopenAfter + time.Duration(i)*h.server.loginInterval()
			advice = fmt.Sprintf("%s%d ms", retryIn, wait.Milliseconds())
		}
		s.send(h.header.State, header) // A slow client gets its last trades too.
		s.close(code, cause.Error(), advice)
		h.leave(s)
	}
	h.clients = nil
}
