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
	// Socket buffers would hide a slow reader for minutes. A client answers a ping only after it has read what precedes it,
	// so its pongs show how far it really is.
	pingEvery     = 5  // frames
	maxUnanswered = 10 // frames that may be sent beyond the last pong

	heartbeatEvery = time.Second
	behindAfter    = time.Second      // without room for a frame; then books are conflated
	stoppedAfter   = 30 * time.Second // without room for a frame; then the client is closed

	maxTradeBytes    = 1 << 20  // queued for a slow client, before it is closed
	maxAllTradeBytes = 16 << 20 // the same for a client of all symbols
)

// A client is one WebSocket connection. The hub, which is the goroutine that owns the books, calls tick and never waits for
// the client. The client's own goroutine writes the frames in run.
//
// A slow client must neither delay the others nor use unbounded memory. So when it has no room for a frame:
//
//   - Its updates are queued at first.
//   - After behindAfter, the updates of a book are conflated, which means replaced by one snapshot.
//   - Trades cannot be conflated. If too many are waiting, or after stoppedAfter, the client is closed.
type client struct {
	server  *Server
	conn    *websocket.Conn
	symbols []string // nil means all

	// The hub sends frames, and at the end sets closeMessage and closes the channel. The channel has room for maxUnanswered
	// frames and a last one, so the hub never blocks.
	frames       chan frame
	closeMessage []byte
	answered     atomic.Uint64 // the number of the frame whose ping was answered last
	disconnected atomic.Bool

	// The hub owns the rest.
	subscriptions       []subscription
	trades              [][]byte // encoded, and waiting for the next frame
	tradeBytes          int
	sent                uint64    // frames
	state               string    // the state of the stream, such as Loading or Live, in the last frame
	started             bool      // The first snapshots are sent.
	lastSent, lastReady time.Time // when the last frame was sent, and when there last was room for one
}

// A subscription is the queue of one client for the book of one symbol.
type subscription struct {
	topic         *topic // the symbol's book and its changes in this tick, encoded once for all clients
	needsSnapshot bool   // The next frame has a snapshot of the book instead of updates.
	updates       [][]byte
	bytes         int // of updates
}

// A frame is one WebSocket message. It refers to encoded bytes that all clients share, and only its number is encoded for
// each client.
type frame struct {
	number        uint64
	header        []byte
	books, trades [][]byte
}

func (c *client) wantsAll() bool { return c.symbols == nil }

// subscribe adds a symbol. Before the client's first frame with books, it also schedules a snapshot. A symbol that is added
// later needs none, because it is new at the venue and has had no levels.
func (c *client) subscribe(t *topic) {
	c.subscriptions = append(c.subscriptions, subscription{topic: t, needsSnapshot: !c.started})
}

// tick queues what is new, and sends a frame if there is room. It returns false
// if it has closed the client.
func (c *client) tick(now time.Time, state string, header []byte) bool {
	// A client could answer pings that it has not read, so the queue is checked too.
	ready := c.sent < c.answered.Load()+maxUnanswered && len(c.frames) < maxUnanswered
	if ready {
		c.lastReady = now
	}
	waited := now.Sub(c.lastReady)
	isBehind := waited > behindAfter
	news := c.started && c.queue(isBehind)
	limit := maxTradeBytes
	if c.wantsAll() {
		limit = maxAllTradeBytes
	}
	frameIsDue := news || state != c.state || now.Sub(c.lastSent) >= heartbeatEvery
	switch {
	case ready && frameIsDue:
		c.send(state, header)
		c.lastSent = now
	case isBehind && c.tradeBytes > limit:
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
		if t.encodedUpdate != nil && !sub.needsSnapshot {
			sub.updates = append(sub.updates, t.encodedUpdate)
			sub.bytes += len(t.encodedUpdate)
		}
		// A snapshot replaces the updates only when it is smaller. For a deep book, that takes many updates.
		conflate := behind && sub.bytes > t.snapshotSize()
		if conflate {
			c.server.conflated.Add(1)
		}
		if conflate || t.replaced { // t.replaced means that the whole book has changed.
			*sub = subscription{topic: t, needsSnapshot: true}
		}
		waiting = waiting || sub.needsSnapshot || sub.bytes > 0
	}
	return waiting || len(c.trades) > 0
}

// send hands all that is queued to the writer.
func (c *client) send(state string, header []byte) {
	c.sent++
	f := frame{number: c.sent, header: header}
	c.state = state
	c.started = state != Loading // While the books are loading, a frame has only its header.
	if c.started {
		f.trades = c.trades
		c.trades = nil
		c.tradeBytes = 0
	}
	for i := 0; c.started && i < len(c.subscriptions); i++ {
		sub := &c.subscriptions[i]
		if sub.needsSnapshot {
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

// close ends the connection after the queued frames. The text of a close message is limited, so it shortens the reason if
// necessary, but never the advice that follows it.
func (c *client) close(code int, reason, advice string) {
	const maxReason = 123 // RFC 6455, section 5.5
	reason = strings.ToValidUTF8(reason[:min(len(reason), maxReason-len(advice))], "")
	c.closeMessage = websocket.FormatCloseMessage(code, reason+advice)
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
				_ = c.conn.WriteControl(websocket.CloseMessage, c.closeMessage, deadline) // If it fails, read fails too and ends the wait.
				_ = c.conn.NetConn().SetReadDeadline(deadline)
				<-left
				return
			}
			// The deadline is longer than stoppedAfter, so that the hub closes a stuck client first, and counts and logs
			// that.
			if c.write(f, time.Now().Add(2*stoppedAfter)) != nil {
				return
			}
		}
	}
}

// read handles pongs until the connection ends. It discards any other message.
func (c *client) read() {
	c.conn.SetReadLimit(1 << 10) // A client has nothing large to send.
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

// write sends a frame as JSON. After every pingEvery frames it also sends a ping, whose text is the number of the frame.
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

// writeList writes opening, and then the items with commas between them. It returns the number of bytes.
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
