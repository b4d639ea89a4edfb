// Package live sends live order books and trades to WebSocket clients.
// cmd/manual/09-read-data.md describes the protocol.
//
// One goroutine, the hub, owns the books and all clients of a channel. Every 50 ms
// it reads what is new, encodes the changes of each symbol once, and queues
// references to them for each client. It never waits for a client.
//
// The input is an archive that another process writes, or the stream of another
// node. So no client can delay a capture.
package live

import (
	"bytes"
	"encoding/json"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
)

// The states of a stream. Only in Live do the books show the present.
const (
	Loading = "loading" // The books are being built. The frame has none.
	Live    = "live"    // The books have all that the capture has stored.
	Quiet   = "quiet"   // No message has arrived for 5 s. The feed or the capture may have failed.
	Delayed = "delayed" // The node waits for the repair of a gap or the copy for a snapshot, or works through a backlog.
	Stopped = "stopped" // No capture writes the recording.
	Ended   = "ended"   // The venue has ended the session.
)

// Frame is one WebSocket message, as JSON.
type Frame struct {
	Number uint64 `json:"frame"` // 1, 2, 3 … for each client
	Header
	Books  []Update     `json:"books"`  // in order for each symbol
	Trades []book.Trade `json:"trades"` // in order for each symbol
}

// Header is the part of a frame that is the same for all clients.
type Header struct {
	Recording string       `json:"recording"`
	Seq       moldcast.Seq `json:"seq"`   // After this frame, the client is complete up to and including this message.
	State     string       `json:"state"` // Loading, Live and so on
}

// Update changes or replaces the book of a symbol.
type Update struct {
	Symbol   string       `json:"symbol"`
	Snapshot bool         `json:"snapshot,omitzero"` // Bids and Asks replace all levels, best first.
	Seq      moldcast.Seq `json:"seq"`               // the last message that changed the book
	Time     time.Time    `json:"time,omitzero"`     // of that message, at the venue
	Status   book.Status  `json:"status"`
	Fault    string       `json:"fault,omitzero"` // why the book is degraded
	Bid      book.Level   `json:"bid,omitzero"`   // the best prices after this update
	Ask      book.Level   `json:"ask,omitzero"`
	Bids     []Change     `json:"bids,omitempty"`
	Asks     []Change     `json:"asks,omitempty"`

	AssumedDepth int `json:"assumed_depth,omitzero"` // set if the depth of a CME book is unknown
}

// Change is the size of a level after the message Seq. The size 0 removes the level.
type Change struct {
	Seq moldcast.Seq `json:"seq,omitzero"` // 0 in a snapshot
	book.Level
}

func (u *Update) side(s book.Side) *[]Change {
	if s == book.Bid {
		return &u.Bids
	}
	return &u.Asks
}

var sides = [...]book.Side{book.Bid, book.Ask}

// encode returns v as JSON.
func encode(v any) []byte {
	b, _ := json.Marshal(v) // It fails only for a time that JSON cannot express, and no node sends one.
	return b
}

// withoutBrackets returns the content of an encoded list or object, without its brackets.
func withoutBrackets(encoded []byte, brackets string) []byte {
	encoded = bytes.TrimPrefix(encoded, []byte(brackets[:1]))
	return bytes.TrimSuffix(encoded, []byte(brackets[1:]))
}
