package conformance

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// This file generates orders for a conformance test without a recording. An orderFlow decides what happens, and one
// orderEncoder for each of ITCH, PITCH and Pillar writes that in the venue's bytes.

var generatedSymbols = []string{"ZAA", "ZAB", "ZAC", "ZAD", "ZAE", "ZAF", "ZAG", "ZAH"}

// An order is an open order of the generated day.
type order struct {
	id     uint64
	symbol int // an index of generatedSymbols
	side   byte
	size   uint32
	price  uint32 // in 1/10,000 of a dollar
}

// An orderEncoder makes the messages of one feed. ns is the time of a message since generatedOpen. The order is passed with
// the size and the price that it has after the message.
type orderEncoder interface {
	opening() [][]byte // the messages with which a day begins
	add(ns uint32, o order) []byte
	modify(ns uint32, o order) []byte
	execute(ns uint32, o order, shares uint32) []byte
	remove(ns uint32, o order) []byte
}

// An orderFlow is a trading day that lasts one second. Each message after the opening changes a book, and no book is
// crossed.
//
// A test with --book sees only the final books, so every fault must leave a trace in them. Each packet therefore begins
// with a lasting order, which is never removed, and ends with a partial execution of the previous packet's lasting order:
//
//	packet n:     add A   …   …   execute the lasting order of packet n-1
//	packet n+1:   add B   …   …   execute 100 shares of A
//
// So the final book shows if a handler skips or repeats a packet, or is one message off after a snapshot.
type orderFlow struct {
	encoder                  orderEncoder
	opening                  [][]byte
	random                   *rand.Rand
	changing                 []order // the open orders that random messages may change or remove
	previousLasting, lasting order   // of the previous packet and of the present one
}

func newOrderFlow(e orderEncoder, seed uint64) *orderFlow {
	return &orderFlow{encoder: e, opening: e.opening(), random: rand.New(rand.NewPCG(seed, 0))}
}

// message returns the message q. It must be called for each number in turn, from 1 on.
func (f *orderFlow) message(q moldcast.Seq, _ moldcast.Stamp) []byte {
	if int(q) <= len(f.opening) {
		return f.opening[q-1]
	}
	ns := uint32(q-1) * uint32(time.Second/sampleSize) // That spreads sampleSize messages over the second.
	percent := f.random.IntN(100)                      // Of the random messages, 35 % add, 25 % modify, 10 % execute and 30 % remove.
	beginsPacket := q%generatedPacket == 1             // Each packet has generatedPacket messages.
	endsPacket := q%generatedPacket == 0
	switch {
	case beginsPacket:
		f.previousLasting = f.lasting
		f.lasting = f.newOrder(q)
		return f.encoder.add(ns, f.lasting)
	case endsPacket && f.previousLasting.size > 0:
		f.previousLasting.size -= 100
		return f.encoder.execute(ns, f.previousLasting, 100)
	case percent < 35 || len(f.changing) == 0:
		o := f.newOrder(q)
		f.changing = append(f.changing, o)
		return f.encoder.add(ns, o)
	}
	// Only the newest orders change, so that some from every part of the day are still open at the end.
	i := len(f.changing) - 1 - f.random.IntN(min(len(f.changing), 20))
	o := &f.changing[i]
	var message []byte
	switch {
	case percent < 60:
		o.size += 100
		o.price = f.priceOf(*o)
		message = f.encoder.modify(ns, *o)
	case percent < 70:
		o.size -= 100
		message = f.encoder.execute(ns, *o, 100)
	default:
		o.size = 0
		message = f.encoder.remove(ns, *o)
	}
	if o.size == 0 {
		f.changing = slices.Delete(f.changing, i, i+1)
	}
	return message
}

func (f *orderFlow) newOrder(q moldcast.Seq) order {
	o := order{id: uint64(q), symbol: f.random.IntN(len(generatedSymbols)), side: "BS"[f.random.IntN(2)], size: 100 * (2 + f.random.Uint32N(8))}
	o.price = f.priceOf(o)
	return o
}

// priceOf returns a price 1 to 20 cents below the middle price of the order's symbol for a bid, and above it for an offer.
func (f *orderFlow) priceOf(o order) uint32 {
	const cent = 100
	middle := uint32(1+o.symbol) * 2500 * cent
	distance := (1 + f.random.Uint32N(20)) * cent
	if o.side == 'B' {
		return middle - distance
	}
	return middle + distance
}

// itchEncoder follows Nasdaq TotalView-ITCH 5.0.
type itchEncoder struct {
	replaced map[uint64]uint64 // the newest reference of a modified order
}

var be = binary.BigEndian

// itchMessage begins with the type, the stock locate, the tracking number and the time.
func itchMessage(code byte, locate int, ns uint32) []byte {
	b := append(be.AppendUint16([]byte{code}, uint16(locate)), make([]byte, 2+6)...)
	fields.PutITCHTime(b, openOfDay()+time.Duration(ns))
	return b
}

// openOfDay returns generatedOpen as a time of day in New York.
func openOfDay() time.Duration {
	open := generatedOpen.Time()
	return open.Sub(fields.ITCHMidnight(open.In(fields.NewYork())))
}

// opening has the start of messages, the directory and trading action of each symbol, and the start of the market.
func (itchEncoder) opening() [][]byte {
	messages := [][]byte{append(itchMessage('S', 0, 0), 'O')}
	for i, symbol := range generatedSymbols {
		directory := fmt.Appendf(itchMessage('R', 1+i, 0), "%-8sQN\x00\x00\x00\x64NCZ PNN1N\x00\x00\x00\x00N", symbol) // a common stock in lots of 100
		messages = append(messages, directory, fmt.Appendf(itchMessage('H', 1+i, 0), "%-8sT     ", symbol))
	}
	return append(messages, append(itchMessage('S', 0, 0), 'S'), append(itchMessage('S', 0, 0), 'Q'))
}

func (e itchEncoder) ofOrder(code byte, ns uint32, o order) []byte {
	return be.AppendUint64(itchMessage(code, 1+o.symbol, ns), cmp.Or(e.replaced[o.id], o.id))
}

func (e itchEncoder) add(ns uint32, o order) []byte {
	b := be.AppendUint32(append(e.ofOrder('A', ns, o), o.side), o.size)
	return be.AppendUint32(fmt.Appendf(b, "%-8s", generatedSymbols[o.symbol]), o.price)
}

func (e itchEncoder) modify(ns uint32, o order) []byte {
	b := e.ofOrder('U', ns, o)
	e.replaced[o.id] = uint64(ns) // The time is unique, and above all other references.
	b = be.AppendUint64(b, uint64(ns))
	return be.AppendUint32(be.AppendUint32(b, o.size), o.price)
}

func (e itchEncoder) execute(ns uint32, o order, shares uint32) []byte {
	return be.AppendUint64(be.AppendUint32(e.ofOrder('E', ns, o), shares), uint64(ns))
}

func (e itchEncoder) remove(ns uint32, o order) []byte { return e.ofOrder('D', ns, o) }

// pitchEncoder follows Cboe Multicast Depth of Book 2.41 for US equities. It uses the long messages.
type pitchEncoder struct{}

const pitchDisplayed = 1

// pitchMessage begins with the length, the type and the time.
func pitchMessage(code byte, time uint32, body []byte) []byte {
	return append(le.AppendUint32([]byte{byte(6 + len(body)), code}, time), body...)
}

// opening has Time, Unit Clear, and the Trading Status of each symbol.
func (pitchEncoder) opening() [][]byte {
	second := openOfDay() / time.Second
	messages := [][]byte{pitchMessage(0x20, uint32(second), nil), pitchMessage(0x97, 0, nil)}
	for _, symbol := range generatedSymbols {
		messages = append(messages, pitchMessage(0x31, 0, fmt.Appendf(nil, "%-8sT0  ", symbol)))
	}
	return messages
}

func (pitchEncoder) add(ns uint32, o order) []byte {
	b := append(le.AppendUint64(nil, o.id), o.side)
	b = le.AppendUint32(b, o.size)
	b = fmt.Appendf(b, "%-6s", generatedSymbols[o.symbol])
	b = le.AppendUint64(b, uint64(o.price))
	return pitchMessage(0x21, ns, append(b, pitchDisplayed))
}

func (pitchEncoder) modify(ns uint32, o order) []byte {
	b := le.AppendUint32(le.AppendUint64(nil, o.id), o.size)
	b = le.AppendUint64(b, uint64(o.price))
	return pitchMessage(0x27, ns, append(b, pitchDisplayed))
}

func (pitchEncoder) execute(ns uint32, o order, shares uint32) []byte {
	b := le.AppendUint32(le.AppendUint64(nil, o.id), shares)
	return pitchMessage(0x23, ns, le.AppendUint64(b, uint64(ns))) // The time is unique, so it is the ID of the trade.
}

func (pitchEncoder) remove(ns uint32, o order) []byte {
	return pitchMessage(0x29, ns, le.AppendUint64(nil, o.id))
}

// pillarEncoder follows NYSE Pillar Integrated Feed 2.5 and the Common Client Specification 2.4.
type pillarEncoder struct {
	numbers map[int]uint32 // of the newest message of each symbol
}

const pillarProduct, pillarChannel, pillarEngine = 11, 1, 1

// pillarMessage begins with the size and the type.
func pillarMessage(code uint16, body []byte) []byte {
	return append(le.AppendUint16(le.AppendUint16(nil, uint16(4+len(body))), code), body...)
}

// appendSymbolHeader appends the nanoseconds, the symbol index, and the symbol's next number.
func (e pillarEncoder) appendSymbolHeader(b []byte, ns uint32, symbol int) []byte {
	e.numbers[symbol]++
	b = le.AppendUint32(b, ns)
	b = le.AppendUint32(b, uint32(1+symbol))
	return le.AppendUint32(b, e.numbers[symbol])
}

// opening has the Sequence Number Reset, the Source Time Reference, and the mapping and status of each symbol.
func (e pillarEncoder) opening() [][]byte {
	second := le.AppendUint32(nil, uint32(generatedOpen.Time().Unix()))
	messages := [][]byte{
		pillarMessage(1, slices.Concat(second, []byte{0, 0, 0, 0, pillarProduct, pillarChannel})),
		pillarMessage(2, slices.Concat([]byte{pillarEngine, 0, 0, 0, 0, 0, 0, 0}, second)),
	}
	for i, symbol := range generatedSymbols {
		mapping := make([]byte, 40)
		le.PutUint32(mapping, uint32(1+i))
		copy(mapping[4:], symbol)
		copy(mapping[16:], []byte{1, 0, pillarEngine, 'N', 4, 'C', 100, 0}) // market, engine, exchange, decimals, common stock, lot
		copy(mapping[33:], []byte{'Y', 1, 0, 100, 0})                       // round lots, tick, unit of trade

		status := append(e.appendSymbolHeader(slices.Clone(second), 0, i), "O~"...) // the core session, and no halt
		status = append(status, make([]byte, 12)...)
		status = append(status, " \x00\x00\x00\x00\x00\x00\x00\x00~O\x00"...) // no short sale restriction
		messages = append(messages, pillarMessage(3, mapping), pillarMessage(34, status))
	}
	return messages
}

func (e pillarEncoder) ofOrder(ns uint32, o order) []byte {
	return le.AppendUint64(e.appendSymbolHeader(nil, ns, o.symbol), o.id)
}

func (e pillarEncoder) add(ns uint32, o order) []byte {
	b := le.AppendUint32(le.AppendUint32(e.ofOrder(ns, o), o.price), o.size)
	return pillarMessage(100, append(append(b, o.side), "     \x00"...)) // no firm
}

func (e pillarEncoder) modify(ns uint32, o order) []byte {
	const losesPosition = 1
	b := le.AppendUint32(le.AppendUint32(e.ofOrder(ns, o), o.price), o.size)
	return pillarMessage(101, append(b, losesPosition, o.side, 0))
}

func (e pillarEncoder) execute(ns uint32, o order, shares uint32) []byte {
	b := le.AppendUint32(e.ofOrder(ns, o), ns) // The time is unique, so it is the ID of the trade.
	b = le.AppendUint32(le.AppendUint32(b, o.price), shares)
	return pillarMessage(103, append(b, "\x01\x00@   "...)) // printable, and a regular sale
}

func (e pillarEncoder) remove(ns uint32, o order) []byte {
	return pillarMessage(102, append(e.ofOrder(ns, o), 0))
}
