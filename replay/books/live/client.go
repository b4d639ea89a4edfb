package live

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"
)

const (
	// Socket buffers would hide a slow reader for minutes. A client answers a ping only
	// after it has read what precedes it, so pongs show how far it really is.
	pingEvery = 5  // frames
	window    = 10 // frames without a pong

	heartbeatEvery = time.Second
	behindAfter    = time.Second      // without room for a frame; then books are conflated
	stoppedAfter   = 30 * time.Second // without room for a frame; then the client is closed

	maxTrades    = 1 << 20 // queued bytes
	maxAllTrades = 16 << 20
)

// A client is one WebSocket connection.
type client struct {
	server  *Server
	conn    *websocket.Conn
	symbols []string // nil means all

	// The hub sends frames, sets farewell, and closes the channel. The channel has
	// room for the window and one last frame.
	frames       chan frame
	farewell     []byte
	answered     atomic.Uint64 // the frame of the last pong
	disconnected atomic.Bool

	// The hub owns the rest.
	subscriptions       []subscription
	trades              [][]byte
	tradeBytes          int
	sent                uint64 // frames
	state               string // in the last frame
	started             bool   // The first snapshots are sent.
	lastSent, lastReady time.Time
}

// A subscription is the queue of one client for the book of one symbol.
type subscription struct {
	topic   *topic
	stale   bool // A snapshot replaces all updates.
	updates [][]byte
	bytes   int
}

// A frame refers to shared bytes. Only its number is encoded for the client.
type frame struct {
	number        uint64
	header        []byte
	books, trades [][]byte
}

func (c *client) wantsAll() bool { return c.symbols == nil }

// subscribe needs no snapshot after the start, because a symbol that is new then has had no levels.
func (c *client) subscribe(t *topic) {
	c.subscriptions = append(c.subscriptions, subscription{topic: t, stale: !c.started})
}

// tick queues what is new, and sends a frame if there is room. It returns false
// if it has closed the client.
func (c *client) tick(now time.Time, state string, header []byte) bool {
	// A client could answer pings that it has not read, so the queue is checked too.
	ready := c.sent < c.answered.Load()+window && len(c.frames) < window
	if ready {
		c.lastReady = now
	}
	waited := now.Sub(c.lastReady)
	news := c.started && c.queue(waited > behindAfter)
	limit := maxTrades
	if c.wantsAll() {
		limit = maxAllTrades
	}
	frameIsDue := news || state != c.state || now.Sub(c.lastSent) >= heartbeatEvery
	switch {
	case ready && frameIsDue:
		c.send(state, header)
		c.lastSent = now
	case waited > behindAfter && c.tradeBytes > limit:
		c.closeSlow(fmt.Sprintf("too slow: more than %d MiB of trades are waiting; read faster, or name fewer symbols", limit>>20))
		return false
	case waited > stoppedAfter:
		c.closeSlow(fmt.Sprintf("too slow: no ping was answered for %v; read the frames without pause", stoppedAfter))
		return false
	}
	return true
}

// queue takes the updates and trades of this tick, and reports whether any are waiting.
func (c *client) queue(behind bool) (waiting bool) {
	for i := range c.subscriptions {
		sub := &c.subscriptions[i]
		t := sub.topic
		if t.encodedTrades != nil {
			c.trades = append(c.trades, t.encodedTrades)
			c.tradeBytes += len(t.encodedTrades)
		}
		if t.encodedUpdate != nil && !sub.stale {
			sub.updates = append(sub.updates, t.encodedUpdate)
			sub.bytes += len(t.encodedUpdate)
		}
		// The updates of a deep book stay while they are the shorter way to its newest state.
		conflate := behind && sub.bytes > t.snapshotSize()
		if conflate {
			c.server.conflated.Add(1)
		}
		if conflate || t.replaced {
			*sub = subscription{topic: t, stale: true}
		}
		waiting = waiting || sub.stale || sub.bytes > 0
	}
	return waiting || len(c.trades) > 0
}

// send hands all that is queued to the writer.
func (c *client) send(state string, header []byte) {
	c.sent++
	f := frame{number: c.sent, header: header}
	c.state = state
	c.started = state != Loading
	if c.started {
		f.trades = c.trades
		c.trades = nil
		c.tradeBytes = 0
	}
	for i := 0; c.started && i < len(c.subscriptions); i++ {
		sub := &c.subscriptions[i]
		if sub.stale {
			f.books = append(f.books, sub.topic.snapshot())
		}
		f.books = append(f.books, sub.updates...)
		clear(sub.updates)
		*sub = subscription{topic: sub.topic, updates: sub.updates[:0]}
	}
	c.frames <- f
}

func (c *client) closeSlow(reason string) {
	c.server.closedSlow.Add(1)
	c.server.Log.Warn("a book client is disconnected", "client", c.conn.RemoteAddr(), "reason", reason)
	c.close(websocket.ClosePolicyViolation, reason, "")
}

// close shortens the reason if necessary, but never the advice.
func (c *client) close(code int, reason, advice string) {
	const maxReason = 123 // RFC 6455, section 5.5
	reason = strings.ToValidUTF8(reason[:min(len(reason), maxReason-len(advice))], "")
	c.farewell = websocket.FormatCloseMessage(code, reason+advice)
	close(c.frames)
}

// run writes frames until the hub or the client ends the connection.
func (c *client) run() {
	defer c.disconnected.Store(true)
	left := make(chan struct{})
	go func() {
		defer close(left)
		c.read()
	}()
	for {
		select {
		case <-left:
			return
		case f, open := <-c.frames:
			if !open {
				deadline := time.Now().Add(stoppedAfter)
				// The client gets time to read the reason. Closing at once would reset the connection.
				_ = c.conn.WriteControl(websocket.CloseMessage, c.farewell, deadline) // Then read fails too.
				_ = c.conn.NetConn().SetReadDeadline(deadline)
				<-left
				return
			}
			// A full socket must outlast the hub's verdict, which is counted and logged.
			if c.write(f, time.Now().Add(2*stoppedAfter)) != nil {
				return
			}
		}
	}
}

// read handles pongs until the connection ends. A client has nothing else to say.
func (c *client) read() {
	c.conn.SetReadLimit(1 << 10)
	c.conn.SetPongHandler(func(text string) error {
		if number, err := strconv.ParseUint(text, 10, 63); err == nil {
			c.answered.Store(number)
		}
		return nil
	})
	for {
		if _, _, err := c.conn.NextReader(); err != nil {
			return
		}
	}
}

func (c *client) write(f frame, deadline time.Time) error {
	_ = c.conn.SetWriteDeadline(deadline) // It always returns nil.
	w, err := c.conn.NextWriter(websocket.TextMessage)
	if err != nil {
		return err
	}
	// The writer keeps its first error for Close.
	size, _ := fmt.Fprintf(w, `{"frame":%d,%s`, f.number, f.header)
	size += writeList(w, `,"books":[`, f.books) + writeList(w, `],"trades":[`, f.trades) + writeList(w, `]}`, nil)
	if err := w.Close(); err != nil {
		return err
	}
	c.server.frames.Add(1)
	c.server.bytes.Add(uint64(size))
	if f.number%pingEvery != 0 {
		return nil
	}
	return c.conn.WriteControl(websocket.PingMessage, strconv.AppendUint(nil, f.number, 10), deadline)
}

func writeList(w io.Writer, opening string, items [][]byte) int {
	size, _ := io.WriteString(w, opening)
	for i, item := range items {
		if i > 0 {
			_, _ = io.WriteString(w, ",")
			size++
		}
		_, _ = w.Write(item)
		size += len(item)
	}
	return size
}
