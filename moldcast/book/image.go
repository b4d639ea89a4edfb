package book

import "github.com/moldtape/moldtape/moldcast"

// Image is a copy of all books between two messages. It has what the snapshot of a venue needs.
// Nobody changes it, so several goroutines may read it. On the wire, ITCH and PITCH give its times as
// the time of day in itch.Zone.
type Image struct {
	Next  moldcast.Seq   // the first message that it lacks
	Time  moldcast.Stamp // of the venue, in the newest message; 0 if there is none
	Fault string         // why a book is degraded, or "" if none is

	Events  [][]byte // ITCH: the system events of the day, as they were sent
	Symbols []Symbol // sorted by name
	Orders  []Order  // of all symbols, in time priority, the oldest first
}

// Symbol describes a symbol of an Image.
type Symbol struct {
	Name   string
	Key    uint32 // the stock locate of ITCH, or the symbol index of NYSE
	Unit   Price  // NYSE: the price of 1 in its messages
	Number uint32 // NYSE: the symbol's own sequence number in its newest message

	// Notices has the newest message of each type that describes the symbol, sorted by type. ITCH has
	// H, N, R, Y and h. PITCH has 0x31 and 0x98, and NYSE has 3 and 34. A recording may lack any of them.
	Notices [][]byte
}

// Order is an open order, with its present size and price.
type Order struct {
	ID     uint64
	Price  Price
	Time   moldcast.Stamp // of the message that gave it its priority
	Size   uint32
	Number uint32 // NYSE: the symbol's own sequence number in that message
	Symbol uint32 // an index of Image.Symbols
	Side   Side

	// Firm is zero for an anonymous order. Otherwise it has the bytes of the order's first message:
	// the MPID of ITCH, the participant and the customer indicator of PITCH, or the firm of NYSE.
	Firm [5]byte
}
