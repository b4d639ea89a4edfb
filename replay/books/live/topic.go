package live

import "github.com/moldtape/moldtape/moldcast/venue/book"

// A topic collects what happens to the order book of one symbol during a tick of the hub. It encodes that as JSON once, and
// all clients of the symbol share the bytes, which therefore never change.
//
// In each tick, the feeder calls addChange and setStatus, and then the hub calls encode, serves the clients, and calls
// endTick. The hub is the goroutine that serves a channel's clients, and the feeder is its source: the archive or another
// node. Only the hub's goroutine uses a topic.
type topic struct {
	levels *book.Levels // The feeder changes them, in the goroutine of the hub.
	users  int          // clients that have named the symbol
	listed bool         // The feeder has reported the symbol, so it is in hub.listed.

	// These collect what happens in one tick. Of update, only Bids and Asks are reset at its end.
	update   Update
	trades   []book.Trade
	touched  bool // It is in hub.touched.
	changed  bool // Clients need the update.
	replaced bool // Clients need a snapshot.

	encodedUpdate, encodedTrades []byte // of this tick, or nil
	encodedSnapshot              []byte // nil if the book has changed since it was encoded
}

func newTopic(symbol string) *topic {
	return &topic{levels: new(book.Levels), update: Update{Symbol: symbol, Status: book.Unknown}}
}

// setStatus copies the sequence, time and status from u, and marks the topic as changed. Call it after the levels have
// changed.
func (t *topic) setStatus(u Update) {
	t.update.Seq = u.Seq
	t.update.Time = u.Time
	t.update.Status = u.Status
	t.update.Fault = u.Fault
	t.update.AssumedDepth = u.AssumedDepth
	t.update.Bid = t.levels.Best(book.Bid)
	t.update.Ask = t.levels.Best(book.Ask)
	t.changed = true
	t.replaced = t.replaced || u.Snapshot
	t.encodedSnapshot = nil
}

func (t *topic) addChange(side book.Side, c Change) {
	changes := t.update.side(side)
	*changes = append(*changes, c)
}

func (t *topic) encode() {
	if t.changed && !t.replaced { // A snapshot makes the update needless.
		t.encodedUpdate = encode(&t.update)
	}
	if len(t.trades) > 0 {
		t.encodedTrades = withoutBrackets(encode(t.trades), "[]") // A frame joins the trades of many symbols into one list.
	}
}

func (t *topic) endTick() {
	t.update.Bids, t.update.Asks = nil, nil
	t.trades = nil
	t.touched = false
	t.changed = false
	t.replaced = false
	t.encodedUpdate, t.encodedTrades = nil, nil
}

// snapshot returns the whole book as JSON. It is encoded at most once a tick, however many clients log in.
func (t *topic) snapshot() []byte {
	if t.encodedSnapshot == nil {
		const allLevels = 0
		u := t.update
		u.Snapshot = true
		u.Bids, u.Asks = nil, nil
		for _, side := range sides {
			for _, level := range t.levels.Top(side, allLevels) {
				*u.side(side) = append(*u.side(side), Change{Level: level})
			}
		}
		t.encodedSnapshot = encode(&u)
	}
	return t.encodedSnapshot
}

// snapshotSize estimates the bytes of a snapshot without encoding it.
func (t *topic) snapshotSize() int {
	const head, perLevel = 200, 30
	return head + perLevel*t.levels.Len()
}
