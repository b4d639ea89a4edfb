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
	reopenAfter = time.Second   // from the failure of a feeder to the next attempt
	retryIn     = "; retry in " // in a close message, separates the reason from the time to wait
)

// A feeder reports what is new to a hub, without waiting for more. It reads the archive (follower) or another node (relay).
// An error means that the stream cannot continue without a loss.
type feeder func(*hub) error

// An opener prepares a feeder, which may take minutes. The feeder ends with ctx.
type opener func(ctx context.Context) (feeder, error)

// A hub serves the live order books of one channel to its WebSocket clients. It is one goroutine, which works in ticks:
//
//	feeder ──▶ one topic for each symbol ──encoded once──▶ the queue of each client
//
// It never waits for a client. If the feeder fails, the hub closes all clients, because they would miss changes; they
// reconnect, and get new snapshots. Other goroutines may only send on joins.
type hub struct {
	server *Server
	joins  chan *client

	header  Header
	topics  map[string]*topic // by symbol; a topic has a symbol's book, and its changes in this tick
	listed  []*topic          // all topics that the feeder has ever reported, in that order
	touched []*topic          // the topics that the feeder has reported in this tick
	clients []*client
}

// run serves one feeder after another. Building books is costly, so it opens a feeder only when a client joins. It then
// keeps the feeder even without clients, so that those that reconnect find the books ready.
func (h *hub) run(ctx context.Context, open opener) {
	for {
		h.reset()
		select {
		case c := <-h.joins:
			h.join(c)
		case <-ctx.Done():
			return
		}
		h.closeAll(ctx, h.serve(ctx, open))
		_ = mcast.Sleep(ctx, reopenAfter) // If ctx is done, the select above returns.
	}
}

// reset forgets all books, so that the next feeder begins from nothing.
func (h *hub) reset() {
	h.header = Header{State: Loading}
	h.topics = map[string]*topic{}
	h.listed = nil
	h.touched = nil
}

// serve ticks until the feeder fails or ctx is done. The feeder is opened in the background, and meanwhile the clients get
// frames with the state Loading.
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
	poll := func(*hub) error { return nil } // It stands in until the feeder is open.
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

// join subscribes a client to the symbols that it has named. One that wants all symbols is subscribed in publish.
func (h *hub) join(c *client) {
	for _, symbol := range c.symbols {
		t := h.topic(symbol)
		t.users++
		c.subscribe(t)
	}
	c.lastReady = time.Now()
	h.clients = append(h.clients, c)
}

// leave forgets the symbols that only this client has named.
func (h *hub) leave(c *client) {
	for _, symbol := range c.symbols {
		t := h.topics[symbol]
		t.users--
		if t.users == 0 && !t.listed {
			delete(h.topics, symbol)
		}
	}
	c.subscriptions, c.trades = nil, nil
}

// publish ends a tick. It encodes what the feeder has reported, passes it to the clients, and removes those that have left.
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
	header := withoutBrackets(encode(h.header), "{}")
	h.clients = slices.DeleteFunc(h.clients, func(c *client) bool {
		if c.wantsAll() {
			// Such a client has subscribed in the order of h.listed, so the rest of that list is new to it.
			for _, t := range h.listed[len(c.subscriptions):] {
				c.subscribe(t)
			}
		}
		ended := c.disconnected.Load() || !c.tick(now, h.header.State, header)
		if ended {
			h.leave(c)
		}
		return ended
	})
	for _, t := range h.touched {
		t.endTick()
	}
	h.touched = h.touched[:0]
}

// closeAll disconnects all clients. It tells each one a different time to reconnect, so that together they keep to the
// permitted rate of logins.
func (h *hub) closeAll(ctx context.Context, cause error) {
	code := websocket.CloseServiceRestart
	switch {
	case ctx.Err() != nil:
		cause = errStopping
	case errors.Is(cause, books.ErrNoBooks):
		code = websocket.CloseUnsupportedData // The feed has no books, so reconnecting would not help.
	}
	if cause != errStopping {
		h.server.restarts.Add(1)
		h.server.noteFailure(cause)
		h.server.Log.Warn("all book clients of a channel are disconnected", "clients", len(h.clients), "reason", cause)
	}
	header := withoutBrackets(encode(h.header), "{}")
	for i, c := range h.clients {
		advice := ""
		if code == websocket.CloseServiceRestart {
			wait := reopenAfter + time.Duration(i)*h.server.loginInterval()
			advice = fmt.Sprintf("%s%d ms", retryIn, wait.Milliseconds())
		}
		c.send(h.header.State, header) // A slow client gets its last trades too.
		c.close(code, cause.Error(), advice)
		h.leave(c)
	}
	h.clients = nil
}
