// Package itchgen generates synthetic Nasdaq TotalView-ITCH 5.0 messages for tests and demonstrations.
package itchgen

import (
	"cmp"
	"encoding/binary"
	"io"
	"math"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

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
	marketOpen = 9*time.Hour + 30*time.Minute
	cent       = 100 // Prices are in 1/10000 dollar.
	depth      = 5   // New orders are less than this many cents from the middle.
)

// Every message begins with its type, the stock locate (the number of its symbol, from 1) at offset 1, and its time at
// offset 5. The fields of its type follow at offset 11.

// order is an open order.
type order struct {
	ref    uint64
	locate uint16
	side   byte
	shares uint32
	price  uint32
}

// market is the state of one symbol.
type market struct {
	middle uint32    // No bid is above it, and every offer is.
	orders [64]int32 // counts the open orders at each price; prices 64 cents apart share an element
}

func (m *market) ordersAt(price uint32) *int32 { return &m.orders[price/cent%uint32(len(m.orders))] }

// Day describes a synthetic trading day. It begins with the System Event "start of
// messages". Every change refers to an open order, and bids and offers never cross.
type Day struct {
	Messages int
	Seed     uint64
	Symbols  int // named ZAA, ZAB and so on; default 200, at most 65,535
	Orders   int // limit of open orders; default 4,096. The book grows by about one order in ten messages.

	// TradesAtBest executes the best order of a side, instead of a random one. Each trade then reads all open orders.
	TradesAtBest bool
}

// A Generator produces messages. It uses only integer arithmetic, so a seed gives
// the same messages on every machine. It is not safe for concurrent use.
type Generator struct {
	day     Day
	rng     *rand.Rand
	done    int    // how many messages were returned
	ref     uint64 // the last order reference
	match   uint64 // the last match number, which identifies a trade
	now     time.Duration
	markets []market // by stock locate - 1
	live    []order  // the open orders, roughly the oldest first
	buf     [64]byte
}

// NewGenerator returns a Generator of n messages, with the defaults of Day.
func NewGenerator(n int, seed uint64) *Generator { return Day{Messages: n, Seed: seed}.Generator() }

// Generator returns a Generator of the day's messages.
func (d Day) Generator() *Generator {
	d.Symbols = min(cmp.Or(d.Symbols, 200), math.MaxUint16)
	d.Orders = cmp.Or(d.Orders, 4096)
	g := &Generator{day: d, rng: rand.New(rand.NewPCG(d.Seed, 0x49544348)), now: marketOpen}
	for range d.Symbols {
		g.markets = append(g.markets, market{middle: uint32(500+g.rng.IntN(50_000)) * cent})
	}
	return g
}

// Next returns a message of 12 to 44 bytes, which is valid until the next call.
// It returns false after the last message.
func (g *Generator) Next() ([]byte, bool) {
	if g.done >= g.day.Messages {
		return nil, false
	}
	g.done++
	g.tick()
	k := g.pick()
	m := g.buf[:k.size]
	clear(m)
	m[0] = k.code
	fields.PutITCHTime(m, g.now)
	switch k.code {
	case 'S':
		m[11] = 'O' // the System Event "start of messages"
	case 'A', 'F':
		g.add(m)
	default:
		g.change(m)
	}
	return m, true
}

// An Input is a Generator with the method of publisher.Input.
type Input struct{ generator *Generator }

// NewInput returns an Input with the messages of NewGenerator.
func NewInput(n int, seed uint64) Input { return Input{NewGenerator(n, seed)} }

// Next returns a message that is valid until the next call, or io.EOF.
func (s Input) Next() ([]byte, error) {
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
	g.now += step
	if g.now >= 24*time.Hour {
		g.now = marketOpen
	}
}

// pick draws a type by its share. An empty book needs an add, and a full one a delete.
func (g *Generator) pick() kind {
	switch {
	case g.done == 1:
		return kind{code: 'S', size: 12}
	case len(g.live) == 0:
		return kinds[0]
	case len(g.live) == g.day.Orders:
		return kinds[1]
	}
	n := g.rng.IntN(1000)
	for _, k := range kinds {
		n -= k.share
		if n < 0 {
			return k
		}
	}
	return kinds[0]
}

// add opens an order. Layout: order reference u64, side, shares u32, stock[8],
// price u32, and for F the attribution[4].
func (g *Generator) add(m []byte) {
	// The lower of two draws makes the first symbols the busiest.
	locate := 1 + min(g.rng.IntN(len(g.markets)), g.rng.IntN(len(g.markets)))
	g.ref += 1 + uint64(g.rng.IntN(8))
	o := order{ref: g.ref, locate: uint16(locate), side: "BS"[g.rng.IntN(2)], shares: uint32(1+g.rng.IntN(10)) * 100}
	g.place(&o)
	g.live = append(g.live, o)
	binary.BigEndian.PutUint16(m[1:], o.locate)
	binary.BigEndian.PutUint64(m[11:], o.ref)
	m[19] = o.side
	binary.BigEndian.PutUint32(m[20:], o.shares)
	putStock(m[24:32], o.locate)
	binary.BigEndian.PutUint32(m[32:], o.price)
	if len(m) == 40 { // the type F
		copy(m[36:], "TAPE")
	}
}

// place gives an order a price on its side of the middle. First the middle may move
// by a cent, but never past an open order, because then the book would cross.
func (g *Generator) place(o *order) {
	m := &g.markets[o.locate-1]
	switch up := g.rng.IntN(2) == 0; {
	case up && *m.ordersAt(m.middle + cent) == 0:
		m.middle += cent
	case !up && *m.ordersAt(m.middle) == 0 && m.middle > depth*cent:
		m.middle -= cent
	}
	distance := uint32(min(g.rng.IntN(depth), g.rng.IntN(depth))) * cent
	if o.side == 'S' {
		o.price = m.middle + cent + distance
	} else {
		o.price = m.middle - distance
	}
	*m.ordersAt(o.price)++
}

// withdraw undoes place.
func (g *Generator) withdraw(o *order) { *g.markets[o.locate-1].ordersAt(o.price)-- }

// change fills in a message that changes an open order.
func (g *Generator) change(m []byte) {
	// The higher of two draws favours young orders, which change most.
	i := max(g.rng.IntN(len(g.live)), g.rng.IntN(len(g.live)))
	o := &g.live[i]
	if g.day.TradesAtBest && strings.IndexByte("ECP", m[0]) >= 0 {
		o = g.bestBeside(o)
	}
	binary.BigEndian.PutUint16(m[1:], o.locate)
	binary.BigEndian.PutUint64(m[11:], o.ref)
	part := min(o.shares, uint32(1+g.rng.IntN(4))*100)
	closed := false
	switch m[0] {
	case 'D':
		closed = true
	case 'U': // original and new reference, shares, price
		g.ref += 1 + uint64(g.rng.IntN(8))
		o.ref = g.ref
		g.withdraw(o)
		g.place(o)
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
		putStock(m[24:32], o.locate)
		binary.BigEndian.PutUint32(m[32:], o.price)
		binary.BigEndian.PutUint64(m[36:], g.match)
	}
	if closed {
		g.withdraw(o)
		last := len(g.live) - 1
		*o, g.live = g.live[last], g.live[:last]
	}
}

// bestBeside returns an order with the best price among those with the same symbol and side as the given one.
func (g *Generator) bestBeside(best *order) *order {
	for i, o := range g.live {
		isBetter := (o.price > best.price) == (o.side == 'B')
		if o.locate == best.locate && o.side == best.side && isBetter {
			best = &g.live[i]
		}
	}
	return best
}

// putStock writes a synthetic symbol, padded with spaces: Z, and the locate in base 26 with at least two letters.
func putStock(dst []byte, locate uint16) {
	copy(dst, "ZAA     ")
	n, last := int(locate-1), 2
	for limit := 26 * 26; n >= limit; limit *= 26 {
		last++
	}
	for i := last; i > 0; i, n = i-1, n/26 {
		dst[i] = byte('A' + n%26)
	}
}
