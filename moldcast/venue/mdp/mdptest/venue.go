// Package mdptest has a simulated channel of CME and a plain feed handler. They share no code with package mdp.
package mdptest

import (
	_ "embed"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

// Schema describes the messages of a Venue.
//
//go:embed schema.xml
var Schema []byte

var le = binary.LittleEndian

// A Level has its price in billionths, as on the wire.
type Level struct {
	Price int64
	Size  uint32
}

// A Book has the bids, offers, implied bids and implied offers.
type Book [4][]Level

// entryTypes has CME's code for each list of a Book.
const entryTypes = "01EF"

// The templates (types of messages) that a Venue sends; schema.xml has their fields.
const resetTemplate, statusTemplate, volumeTemplate, levelsTemplate, tradesTemplate, definitionTemplate = 4, 30, 37, 46, 48, 54

// The values of MDUpdateAction.
const (
	actionNew = iota
	actionChange
	actionDelete
	actionDeleteThru // empties a list
	actionDeleteFrom // removes a level and all better ones
	actionOverlay
)

// endOfEvent is the flag of the last message of an event, which is one action of the matching engine.
const endOfEvent = 0x80

// An Instrument is quoted at its price on the wire, divided by Divisor.
type Instrument struct {
	ID                    int32
	Symbol, Group         string
	Depth, Lists          int // Lists is 4 with implied levels, and else 2.
	Middle, Tick, Divisor int64
}

// Instruments have several depths, prices of 8 decimals, and prices around 0.
var Instruments = []Instrument{
	{101, "ESH7", "ES", 10, 2, 600000e9, 25e9, 100},
	{102, "ZTH7", "ZT", 5, 4, 103e9, 1e9 / 256, 1},
	{103, "CL:BF H7-J7-K7", "CL", 3, 4, 1e9, 1e9, 100},
	{104, "ESH7 C6000", "EW", 1, 2, 5000e9, 5e9, 100},
}

// An Event has the correct books and trades after its last message.
type Event struct {
	Time   time.Time
	Packet int     // counts from 1
	Books  []Book  // in the order of Instruments
	Trades []Trade // of this event
}

// A Trade names an index of Instruments.
type Trade struct {
	Instrument int
	Level
}

// A Venue generates the packets of a CME channel, together with the books that they must give (Events). It matches no
// orders, but changes deep books at random and sends the updates of their best levels. As at CME, an event may span
// packets.
type Venue struct {
	Packets [][]byte
	Events  []Event
	Now     time.Time
	Step    time.Duration // between two events

	random  *rand.Rand
	books   []Book
	rptSeqs []uint32 // by instrument: the counter of its updates
	tradeID uint32
}

// NewVenue returns a Venue that has sent nothing.
func NewVenue(random *rand.Rand, start time.Time) *Venue {
	n := len(Instruments)
	return &Venue{Now: start, Step: time.Millisecond, random: random, books: make([]Book, n), rptSeqs: make([]uint32, n)}
}

// pack encodes values one after the other, in little-endian order.
func pack(values ...any) (b []byte) {
	for _, v := range values {
		b, _ = binary.Append(b, le, v)
	}
	return b
}

// message puts the header of schema 1, version 13 before the fixed fields and the repeating groups. The header has
// 10 bytes: the size of the message, that of the fixed fields (block), the template, the schema and the version.
//
// The callers build their fields by hand, at the offsets of schema.xml. A group begins with the size of an entry (2 bytes) and the
// number of entries (1 byte). So {32, 0, 0} is an empty group with entries of 32 bytes. [8]byte{24} is an empty group of orders,
// which has a longer header.
func message(template uint16, block, groups []byte) []byte {
	return pack([]uint16{uint16(10 + len(block) + len(groups)), uint16(len(block)), template, 1, 13}, block, groups)
}

// Sent returns the time in the header of a packet.
func Sent(packet []byte) time.Time { return time.Unix(0, int64(le.Uint64(packet[4:]))) }

// send adds a message to the last packet. It begins a new packet at random, or if the last one is full or old.
func (v *Venue) send(m []byte) {
	n := len(v.Packets)
	if n == 0 || v.random.IntN(2) == 0 || len(v.Packets[n-1]) > 1000 || v.Now.Sub(Sent(v.Packets[n-1])) > time.Millisecond {
		n++
		v.Packets = append(v.Packets, pack(uint32(n), int64(0)))
	}
	v.Packets[n-1] = append(v.Packets[n-1], m...)
	le.PutUint64(v.Packets[n-1][4:], uint64(v.Now.UnixNano()))
}

// sendEntry sends an update with one entry, followed by an empty group of orders.
func (v *Venue) sendEntry(template uint16, values ...any) {
	var entry [32]byte
	copy(entry[:], pack(values...))
	v.send(message(template, pack(v.Now.UnixNano(), [3]byte{}), pack(uint16(32), byte(1), entry, [8]byte{24})))
}

func (v *Venue) nextRptSeq(i int) uint32 {
	v.rptSeqs[i]++
	return v.rptSeqs[i]
}

// definition returns the definition of a future. Its groups are the events, the depths (GBX for direct and GBI for implied
// levels), the attributes and the lot types. total is the number of instruments, or null outside of the loop.
func definition(i Instrument, total uint32) []byte {
	block := make([]byte, 224)
	copy(block, pack(byte(endOfEvent), total, byte('A'), int64(0), byte(255)))
	copy(block[23:], i.Group)
	copy(block[35:], i.Symbol)
	le.PutUint32(block[55:], uint32(i.ID))
	le.PutUint64(block[99:], uint64(1e9/i.Divisor))
	return message(definitionTemplate, block, pack([]byte{9, 0, 1}, [9]byte{}, []byte{4, 0, 2, 'G', 'B', 'X', byte(i.Depth), 'G', 'B', 'I', byte(i.Lists - 2), 4, 0, 0, 5, 0, 0}))
}

// Define sends the definitions, as at the start of a week.
func (v *Venue) Define() {
	for _, i := range Instruments {
		v.send(definition(i, math.MaxUint32))
	}
}

// DefinitionLoop returns one round of the group on which CME repeats all definitions.
func DefinitionLoop(at time.Time) (packets [][]byte) {
	for n, i := range Instruments {
		packets = append(packets, pack(uint32(n+1), at.UnixNano(), definition(i, uint32(len(Instruments)))))
	}
	return packets
}

// SetStatus sends the status of a group.
func (v *Venue) SetStatus(group string, status byte) {
	v.Now = v.Now.Add(v.Step)
	var product [12]byte
	copy(product[:], group)
	v.send(message(statusTemplate, pack(v.Now.UnixNano(), product, int32(math.MaxInt32), []byte{0, 0, 0, status, 0, 0}), nil))
}

// Reset empties the channel.
func (v *Venue) Reset() {
	v.Now = v.Now.Add(v.Step)
	v.send(message(resetTemplate, pack(v.Now.UnixNano(), byte(endOfEvent)), []byte{2, 0, 1, 0, 0}))
	clear(v.books)
	clear(v.rptSeqs)
}

// Cancel breaks the last trade, which must be t.
func (v *Venue) Cancel(t Trade) {
	v.Now = v.Now.Add(v.Step)
	v.sendTrade(t, actionDelete)
	v.endEvent(nil)
}

func (v *Venue) sendTrade(t Trade, action byte) {
	id := Instruments[t.Instrument].ID
	v.sendEntry(tradesTemplate, t.Level, id, v.nextRptSeq(t.Instrument), int32(2), []byte{1, action}, v.tradeID)
	v.sendEntry(volumeTemplate, t.Size, id, v.nextRptSeq(t.Instrument))
}

// Run sends random events.
func (v *Venue) Run(events int) {
	for range events {
		v.Now = v.Now.Add(v.Step)
		var trades []Trade
		for range 1 + v.random.IntN(3) {
			i := v.random.IntN(len(Instruments))
			if bids := v.books[i][0]; len(bids) > 0 && v.random.IntN(8) == 0 {
				v.tradeID++
				trades = append(trades, Trade{i, bids[0]})
				v.sendTrade(Trade{i, bids[0]}, actionNew)
			}
			v.change(i, v.random.IntN(Instruments[i].Lists))
		}
		v.endEvent(trades)
	}
}

// endEvent sends an update without entries that ends the event, and notes the visible part of each book.
func (v *Venue) endEvent(trades []Trade) {
	v.send(message(levelsTemplate, pack(v.Now.UnixNano(), [3]byte{endOfEvent}), pack([]byte{32, 0, 0}, [8]byte{24})))
	e := Event{Time: v.Now, Packet: len(v.Packets), Books: slices.Clone(v.books), Trades: trades}
	for i := range e.Books {
		for side, levels := range e.Books[i] {
			e.Books[i][side] = slices.Clone(levels[:min(len(levels), depthOf(Instruments[i].Depth, side))])
		}
	}
	v.Events = append(v.Events, e)
}

func depthOf(direct, side int) int { return [...]int{direct, direct, 2, 2}[side] }

// change makes a random change to one side of a book, and sends its updates. Over time it uses each of the six actions.
func (v *Venue) change(i, side int) {
	instrument, levels := Instruments[i], v.books[i][side]
	depth := depthOf(instrument.Depth, side)
	// show sends an update if its level is visible.
	show := func(action byte, at int, l Level) {
		if at < depth {
			v.sendEntry(levelsTemplate, l, instrument.ID, v.nextRptSeq(i), int32(1), []byte{byte(at + 1), action, entryTypes[side]})
		}
	}
	// remove deletes levels, and sends the deeper ones that become visible.
	remove := func(from, to int) {
		levels = slices.Delete(levels, from, to)
		for at := max(from, depth-(to-from)); at < len(levels); at++ {
			show(actionNew, at, levels[at])
		}
	}
	sign := int64(2*(side%2) - 1) // -1 for bids, 1 for offers
	l := Level{instrument.Middle + sign*instrument.Tick*(1+v.random.Int64N(int64(2*depth))), 1 + v.random.Uint32N(99)}
	at, exists := slices.BinarySearchFunc(levels, l, func(a, b Level) int { return int(sign * (a.Price - b.Price)) })
	switch choice := v.random.IntN(100); {
	case !exists:
		levels = slices.Insert(levels, at, l)
		show(actionNew, at, l)
	case choice == 0:
		levels = nil
		show(actionDeleteThru, 0, Level{math.MaxInt64, math.MaxInt32}) // Price and size are null.
	case choice < 4 && at < depth:
		show(actionDeleteFrom, at, l)
		remove(0, at+1)
	case choice < 50:
		show(actionDelete, at, l)
		remove(at, at+1)
	default:
		levels[at] = l
		show([]byte{actionChange, actionOverlay}[choice%2], at, l)
	}
	v.books[i][side] = levels
}
