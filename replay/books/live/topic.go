package live

import "github.com/moldtape/moldtape/moldcast/venue/book"

// A topic is the stream of one symbol. The hub owns it. Encoded bytes are shared
// between clients, and never change.
type topic struct {
	levels *book.Levels // The feeder changes them, in the goroutine of the hub.
	users  int          // clients that have named the symbol
	listed bool         // The feeder has reported it.

	// These collect what happens in one tick. The other fields of update outlast it.
	update   Update
	trades   []book.Trade
	touched  bool // It is in hub.touched.
	changed  bool // Clients need update.
	replaced bool // Clients need a snapshot.

	encodedUpdate, encodedTrades []byte // of this tick, or nil
	cached                       []byte // the snapshot, or nil if the book has changed since
}

func newTopic(symbol string) *topic {
	return &topic{levels: new(book.Levels), update: Update{Symbol: symbol, Status: book.Unknown}}
}

// describe takes the sequence, time and status from u, and announces a change.
func (t *topic) describe(u Update) {
	t.update.Seq = u.Seq
	t.update.Time = u.Time
	t.update.Status = u.Status
	t.update.Fault = u.Fault
	t.update.AssumedDepth = u.AssumedDepth
	t.update.Bid = t.levels.Best(book.Bid)
	t.update.Ask = t.levels.Best(book.Ask)
	t.changed = true
	t.replaced = t.replaced || u.Snapshot
	t.cached = nil
}

func (t *topic) addChange(side book.Side, c Change) {
	changes := t.update.side(side)
	*changes = append(*changes, c)
}

func (t *topic) encode() {
	if t.changed && !t.replaced {
		t.encodedUpdate = encode(&t.update)
	}
	if len(t.trades) > 0 {
		t.encodedTrades = inner(encode(t.trades), "[]")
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

// snapshot is encoded at most once a tick, however many clients log in.
func (t *topic) snapshot() []byte {
	if t.cached == nil {
		u := t.update
		u.Snapshot = true
		u.Bids, u.Asks = nil, nil
		for _, side := range sides {
			for _, level := range t.levels.Top(side, 0) {
				*u.side(side) = append(*u.side(side), Change{Level: level})
			}
		}
		t.cached = encode(&u)
	}
	return t.cached
}

// snapshotSize estimates the bytes of a snapshot without encoding it.
func (t *topic) snapshotSize() int {
	const head, perLevel = 200, 30
	return head + perLevel*t.levels.Len()
}
