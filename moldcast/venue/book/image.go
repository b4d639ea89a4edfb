package book

import (
	"bytes"
	"cmp"
	"runtime/debug"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/mdp"
)

// An Image is a copy of all books between two messages. Package recovery encodes it as the snapshot that a venue gives to a
// handler that joins late, so it has every open order and the messages that describe each symbol. Nobody changes it, so
// several goroutines may read it. On the wire, ITCH and PITCH give its times as the time of day in fields.NewYork.
type Image struct {
	Next  moldcast.Seq   // the first message that it lacks
	Time  moldcast.Stamp // of the venue, in the newest message; 0 if there is none
	Fault string         // why some book may differ from the venue's, or "" if none may

	Events  [][]byte // ITCH: the system events of the day, as they were sent
	Symbols []Symbol // sorted by name
	Orders  []Order  // of all symbols, in time priority, the oldest first

	Instruments []mdp.Snapshot // the books of CME, which has no Events, Symbols or Orders
}

// Symbol describes a symbol of an Image.
type Symbol struct {
	Name   string
	Key    uint32 // the stock locate of ITCH, or the symbol index of NYSE
	Unit   Price  // NYSE: the price of 1 in its messages; never 0
	Number uint32 // NYSE: the symbol's own sequence number in its newest message

	// Notices has the newest message of each type that describes the symbol, sorted by type. ITCH has
	// H, N, R, Y and h. PITCH has 0x31 and 0x98, and NYSE has 3 and 34. A recording may lack any of them.
	// Each ends after the last known field, so its length field may be too high.
	Notices [][]byte
}

// Order is an open order, with its present size and price.
type Order struct {
	ID     uint64
	Price  Price
	Time   moldcast.Stamp // of the message that gave it its priority; in ITCH, that of the Image
	Size   uint32
	Number uint32 // NYSE: the symbol's own sequence number in that message
	Symbol uint32 // an index of Image.Symbols
	Side   Side

	// Firm is zero for an anonymous order. Otherwise it has the bytes of the order's first message:
	// the MPID of ITCH, the participant of PITCH, or the firm of NYSE.
	Firm [5]byte
}

// HasImages reports whether Books.Image suits the snapshot service of the venue. That holds for CME, and for the venues
// whose books keep Symbol.Notices: Nasdaq, Cboe and NYSE.
func (c Config) HasImages() bool { return len(c.venue().notices) > 0 || c.IsCME() }

// Image copies the books, which must have all messages below next, and gives them a time.
// It leaves out the orders whose symbol is unknown. Their books are degraded.
//
// bs.day has what concerns all books: the system events, and a fault that degrades every book. Each Book keeps its open
// orders in a table, whose slots may be unused. A used slot has the order's origin, the message that gave it its priority.
func (bs *Books) Image(next moldcast.Seq, at moldcast.Stamp) *Image {
	if bs.cme != nil {
		return &Image{Next: next, Time: at, Instruments: bs.cme.channel.Snapshots()}
	}
	keys := bs.keysOfBooks()
	all := bs.All()
	image := &Image{Next: next, Time: at, Fault: bs.day.fault, Events: slices.Clone(bs.day.events)}
	var named []*Book
	for _, b := range all {
		if image.Fault == "" {
			image.Fault = b.Fault
		}
		if key, isNamed := keys[b]; isNamed {
			named = append(named, b)
			image.Symbols = append(image.Symbols, Symbol{Name: b.Symbol, Key: uint32(key), Unit: max(b.unit, 1), Number: b.number, Notices: b.copyNotices()})
		}
	}
	image.Orders = image.byPriority(named)
	return image
}

// keysOfBooks returns the key of each book: the number by which the venue's messages refer to its symbol. It has no entry
// for the book of an unknown symbol.
func (bs *Books) keysOfBooks() map[*Book]uint64 {
	keys := map[*Book]uint64{}
	for slot, l := range bs.listings { // At Nasdaq, the index of a listing is its key.
		keys[l.book] = uint64(slot)
	}
	for i, key := range bs.keys { // The other venues list their keys, for the listings from 1 on.
		keys[bs.listings[i+1].book] = key
	}
	return keys
}

func (b *Book) copyNotices() (notices [][]byte) {
	for _, notice := range b.notices {
		if len(notice) > 0 {
			notices = append(notices, bytes.Clone(notice))
		}
	}
	return notices
}

// byPriority returns the orders of some books, the oldest first. It writes each one straight to its place, so that no
// second copy is needed.
func (image *Image) byPriority(books []*Book) []Order {
	places := image.placesOf(books)
	orders := make([]Order, len(places))
	for i, b := range books {
		for slot, e := range b.orders.slots {
			if e.isUsed() {
				o := b.orders.at(slot)
				orders[places[0]] = Order{
					ID: o.ref, Price: o.price, Time: cmp.Or(e.origin.time, image.Time), Size: o.shares,
					Number: e.origin.number, Symbol: uint32(i), Side: o.side, Firm: b.orders.firms[o.ref],
				}
				places = places[1:]
			}
		}
	}
	return orders
}

// placesOf returns for each order, in the sequence in which byPriority visits them, how many orders are older. It sorts
// numbers, which is much faster than sorting orders.
func (image *Image) placesOf(books []*Book) []uint32 {
	count := 0
	for _, b := range books {
		count += b.orders.count
	}
	ranks := make([]uint64, 0, count) // Each has the priority in its high half, and an index of the result in the other.
	for _, b := range books {
		for _, e := range b.orders.slots {
			if e.isUsed() {
				// origin.seq has the low 32 bits of the message that gave the order its priority. That message lies before
				// Next, so the difference wraps around, and the newest order has the highest value.
				priority := e.origin.seq - uint32(image.Next)
				ranks = append(ranks, uint64(priority)<<32|uint64(len(ranks)))
			}
		}
	}
	slices.Sort(ranks)
	places := make([]uint32, len(ranks))
	for place, rank := range ranks {
		places[uint32(rank)] = uint32(place)
	}
	return places
}

// Orders returns the number of open orders in all books.
func (bs *Books) Orders() int { return bs.orders }

// Reclaim returns memory to the operating system after the last use of books or an image with so many orders. Left alone,
// the garbage collector would begin only after the next ones are built, so both would be in memory. Small ones are not
// worth a collection.
func Reclaim(orders int) {
	const many = 500_000
	if orders >= many {
		debug.FreeOSMemory()
	}
}
