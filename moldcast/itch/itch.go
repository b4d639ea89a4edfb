// Package itch generates synthetic Nasdaq TotalView-ITCH 5.0 messages for tests and
// demonstrations, and reads the timestamps of real ones. It decodes no other field.
//
// Every ITCH 5.0 message begins with this header. Integers are big-endian.
//
//	0  type u8
//	1  stock locate u16
//	3  tracking number u16
//	5  timestamp u48, in nanoseconds since midnight at the venue
package itch

import (
	"encoding/binary"
	"io"
	"math/rand/v2"
	"time"
	_ "time/tzdata" // A minimal host or container has no time zone files.
)

const headerSize = 11

// Timestamp returns the time of day of a message. It returns false if the message
// is too short, or if the time is 24 hours or more.
func Timestamp(msg []byte) (time.Duration, bool) {
	if len(msg) < headerSize {
		return 0, false
	}
	d := time.Duration(uint64(binary.BigEndian.Uint16(msg[5:]))<<32 | uint64(binary.BigEndian.Uint32(msg[7:])))
	return d, d < 24*time.Hour
}

// Zone returns the time zone of the timestamps.
func Zone() *time.Location {
	zone, _ := time.LoadLocation("America/New_York") // It cannot fail, because time/tzdata is linked.
	return zone
}

// Midnight returns the instant from which timestamps count on the date of day.
//
// Counting back from noon keeps 09:30 at 09:30 on the two days when the clocks
// change at 02:00. It also keeps the order and the intervals of the messages.
func Midnight(day time.Time) time.Time {
	return time.Date(day.Year(), day.Month(), day.Day(), 12, 0, 0, 0, Zone()).Add(-12 * time.Hour)
}

// PutTimestamp sets the time of day of a message, which must have at least 11 bytes.
func PutTimestamp(msg []byte, d time.Duration) {
	binary.BigEndian.PutUint16(msg[5:], uint16(d>>32))
	binary.BigEndian.PutUint32(msg[7:], uint32(d))
}

// kind is a message type with its share of a busy minute of trading.
type kind struct {
	code  byte
	size  int
	share int // of 1000
}

// kinds are the message types of an order book. The sizes are those of the
// specification, and the shares resemble the open of a real day.
var kinds = [...]kind{
	{'A', 36, 370}, // add order
	{'D', 19, 280}, // delete
	{'U', 35, 180}, // replace
	{'E', 31, 80},  // executed
	{'F', 40, 40},  // add order with attribution
	{'X', 23, 30},  // cancelled in part
	{'P', 44, 15},  // trade
	{'C', 36, 5},   // executed at another price
}

const (
	symbols    = 200
	maxLive    = 4096 // orders open at a time
	marketOpen = 9*time.Hour + 30*time.Minute
)

// order is an open order.
type order struct {
	ref    uint64
	locate uint16
	shares uint32
	price  uint32 // 1/10000 dollar
}

// A Generator produces messages. It uses only integer arithmetic, so a seed gives
// the same messages on every machine. It is not safe for concurrent use.
type Generator struct {
	rng    *rand.Rand
	left   int
	ref    uint64
	match  uint64
	now    time.Duration
	prices [symbols]uint32
	live   []order
	buf    [64]byte
}

// NewGenerator returns a Generator of n messages.
func NewGenerator(n int, seed uint64) *Generator {
	g := &Generator{rng: rand.New(rand.NewPCG(seed, 0x49544348)), left: n, now: marketOpen}
	for i := range g.prices {
		g.prices[i] = uint32(5_0000 + g.rng.IntN(500_0000))
	}
	return g
}

// Next returns a message of 19 to 44 bytes, which is valid until the next call.
// It returns false after the last message.
func (g *Generator) Next() ([]byte, bool) {
	if g.left <= 0 {
		return nil, false
	}
	g.left--
	g.tick()
	k := g.pick()
	m := g.buf[:k.size]
	clear(m)
	m[0] = k.code
	PutTimestamp(m, g.now)
	switch k.code {
	case 'A', 'F':
		g.add(m)
	default:
		g.change(m)
	}
	return m, true
}

// A Source is a Generator with the method of publisher.Source.
type Source struct{ generator *Generator }

// NewSource returns a Source with the messages of NewGenerator.
func NewSource(n int, seed uint64) Source { return Source{NewGenerator(n, seed)} }

// Next returns a message that is valid until the next call, or io.EOF.
func (s Source) Next() ([]byte, error) {
	if m, ok := s.generator.Next(); ok {
		return m, nil
	}
	return nil, io.EOF
}

// tick advances the clock in bursts, as trading does. At midnight it returns to the open.
func (g *Generator) tick() {
	step := time.Duration(g.rng.IntN(4_000))
	if g.rng.IntN(20) == 0 {
		step += time.Duration(g.rng.IntN(800_000))
	}
	if g.now += step; g.now >= 24*time.Hour {
		g.now = marketOpen
	}
}

// pick draws a type by its share. An empty book needs an add, and a full one a delete.
func (g *Generator) pick() kind {
	switch {
	case len(g.live) == 0:
		return kinds[0]
	case len(g.live) == maxLive:
		return kinds[1]
	}
	n := g.rng.IntN(1000)
	for _, k := range kinds {
		if n -= k.share; n < 0 {
			return k
		}
	}
	return kinds[0]
}

// add opens an order. Layout: order reference u64, side, shares u32, stock[8],
// price u32, and for F the attribution[4].
func (g *Generator) add(m []byte) {
	// Most messages belong to a few symbols.
	locate := min(g.rng.IntN(symbols), g.rng.IntN(symbols))
	price := g.move(locate)
	g.ref += 1 + uint64(g.rng.IntN(8))
	o := order{ref: g.ref, locate: uint16(locate + 1), shares: uint32(1+g.rng.IntN(10)) * 100, price: price}
	g.live = append(g.live, o)
	binary.BigEndian.PutUint16(m[1:], o.locate)
	binary.BigEndian.PutUint64(m[11:], o.ref)
	m[19] = "BS"[g.rng.IntN(2)]
	binary.BigEndian.PutUint32(m[20:], o.shares)
	putStock(m[24:32], locate)
	binary.BigEndian.PutUint32(m[32:], o.price)
	if len(m) == 40 {
		copy(m[36:], "TAPE")
	}
}

// move changes the price of a symbol by up to three cents.
func (g *Generator) move(locate int) uint32 {
	p := int64(g.prices[locate]) + int64(g.rng.IntN(7)-3)*100
	g.prices[locate] = uint32(max(p, 100))
	return g.prices[locate]
}

// change fills in a message that changes an open order.
func (g *Generator) change(m []byte) {
	// Young orders change most.
	i := max(g.rng.IntN(len(g.live)), g.rng.IntN(len(g.live)))
	o := &g.live[i]
	binary.BigEndian.PutUint16(m[1:], o.locate)
	binary.BigEndian.PutUint64(m[11:], o.ref)
	part := min(o.shares, uint32(1+g.rng.IntN(4))*100)
	closed := false
	switch m[0] {
	case 'D':
		closed = true
	case 'U': // original and new reference, shares, price
		g.ref += 1 + uint64(g.rng.IntN(8))
		o.ref, o.price = g.ref, g.move(int(o.locate)-1)
		binary.BigEndian.PutUint64(m[19:], o.ref)
		binary.BigEndian.PutUint32(m[27:], o.shares)
		binary.BigEndian.PutUint32(m[31:], o.price)
	case 'E', 'C': // shares, match number; C: printable, price
		g.match++
		binary.BigEndian.PutUint32(m[19:], part)
		binary.BigEndian.PutUint64(m[23:], g.match)
		if m[0] == 'C' {
			m[31] = 'Y'
			binary.BigEndian.PutUint32(m[32:], o.price)
		}
		o.shares -= part
		closed = o.shares == 0
	case 'X': // shares
		binary.BigEndian.PutUint32(m[19:], part)
		o.shares -= part
		closed = o.shares == 0
	case 'P': // side, shares, stock, price, match number; the order was hidden
		g.match++
		binary.BigEndian.PutUint64(m[11:], 0)
		m[19] = 'B'
		binary.BigEndian.PutUint32(m[20:], part)
		putStock(m[24:32], int(o.locate)-1)
		binary.BigEndian.PutUint32(m[32:], o.price)
		binary.BigEndian.PutUint64(m[36:], g.match)
	}
	if closed {
		g.live = append(g.live[:i], g.live[i+1:]...)
	}
}

// putStock writes a synthetic symbol, padded with spaces.
func putStock(dst []byte, locate int) {
	for i := range dst {
		dst[i] = ' '
	}
	dst[0] = 'Z'
	dst[1] = byte('A' + locate/26)
	dst[2] = byte('A' + locate%26)
}
