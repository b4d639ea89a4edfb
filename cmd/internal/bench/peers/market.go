package main

import (
	"bufio"
	"math"
	"math/rand/v2"
	"os"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	symbols    = 8900
	fleeting   = 20_000    // the number of short-lived orders near the best prices
	maxResting = 5_000_000 // the most long-lived orders deep in the books
)

// A market writes an ITCH 5.0 day that is shaped like Nasdaq's. Its symbols have very unequal
// activity. Nine of ten orders live for a short time, and the others rest deep in the books.
// The generator of package itchgen has shallow books, which would make the jobs look too fast.
type market struct {
	*rand.Rand
	out             *bufio.Writer
	message, framed []byte // the message that is being built, without and with its length
	now, step       int    // the time of day, and the mean time between two messages, in ns
	written         int    // messages
	ref, match      int    // the last order reference, and the last match number
}

// These are the values of the argument isDeep.
const (
	deepInBook = true
	nearBest   = false
)

type order struct {
	ref, symbol, price, size int
	side                     string
}

// writeDay writes about n messages as a BinaryFILE.
func writeDay(path string, n int) {
	f := must(os.Create(path))
	defer f.Close()
	m := market{Rand: rand.New(rand.NewPCG(1, 2)), out: bufio.NewWriter(f), now: int(4 * time.Hour), step: 1 + int(11*time.Hour)/n}
	m.events("O") // start of messages
	for s := 1; s <= symbols; s++ {
		m.begin('R', s).name(s).text("QN").number(100, 4).text("NCZ PNN1N").number(0, 4).text("N").end() // Stock Directory
		m.begin('H', s).name(s).text("T     ").end()                                                     // Stock Trading Action: trading
	}
	m.events("SQ") // start of system hours, and of market hours
	deep := m.addMany(min(n/10, maxResting), deepInBook)
	near := m.addMany(fleeting, nearBest)
	for m.written < n {
		switch {
		case m.IntN(10) == 0:
			m.change(&deep[m.IntN(len(deep))], deepInBook)
		case m.IntN(2) == 0: // A hundredth of the short-lived orders gets half of their changes.
			m.change(&near[m.IntN(fleeting/100)], nearBest)
		default:
			m.change(&near[m.IntN(fleeting)], nearBest)
		}
	}
	m.events("MEC") // end of market hours, of system hours, and of messages
	check(m.out.Flush())
}

func (m *market) events(codes string) {
	for _, code := range codes {
		m.begin('S', 0).text(string(code)).end()
	}
}

func (m *market) addMany(n int, isDeep bool) (orders []order) {
	for range n {
		orders = append(orders, m.add(isDeep))
	}
	return orders
}

func (m *market) add(isDeep bool) order {
	rank := math.Pow(m.Float64(), 3.5) // between 0 and 1, and mostly small, so that the first symbols are the busiest
	if isDeep {
		rank = m.Float64() * m.Float64()
	}
	o := order{symbol: 1 + int(symbols*rank), size: 100 * (1 + m.IntN(3)), side: []string{"B", "S"}[m.IntN(2)]}
	if m.IntN(4) == 0 {
		o.size = 1 + m.IntN(500)
	}
	m.place(&o, isDeep)
	m.begin('A', o.symbol).number(o.ref, 8).text(o.side).number(o.size, 4).name(o.symbol).number(o.price, 4).end()
	return o
}

// place gives an order a new reference and a new price.
func (m *market) place(o *order, isDeep bool) {
	cents := 1 + int(2*m.ExpFloat64())
	if isDeep {
		cents = 1 + int(400*m.Float64()*m.Float64())
	}
	if o.side == "B" {
		cents = -cents
	}
	middle := 500 + o.symbol*7919%20_000 // in cents; a prime scatters the symbols between $5 and $205
	m.ref += 1 + m.IntN(4)
	o.ref = m.ref
	o.price = 100 * (middle + cents) // ITCH has four decimals.
}

// change replaces, reduces, executes or deletes an order. A new one follows an order that has ended.
func (m *market) change(o *order, isDeep bool) {
	switch percent := m.IntN(100); {
	case percent < 14:
		old := o.ref
		m.place(o, isDeep)
		m.begin('U', o.symbol).number(old, 8).number(o.ref, 8).number(o.size, 4).number(o.price, 4).end()
	case percent < 17 && o.size > 1:
		m.begin('X', o.symbol).number(o.ref, 8).number(o.size/2, 4).end()
		o.size -= o.size / 2
	case percent < 23 && !isDeep:
		m.match++
		m.begin('E', o.symbol).number(o.ref, 8).number(o.size, 4).number(m.match, 8).end()
		*o = m.add(isDeep)
	default:
		m.begin('D', o.symbol).number(o.ref, 8).end()
		*o = m.add(isDeep)
	}
}

// begin starts a message with its header: type, stock locate, tracking number and time. The calls that are chained to it
// append the fields in the order of the specification, and end writes the message. Seven of eight messages come in bursts.
func (m *market) begin(kind byte, symbol int) *market {
	longest := int(20 * time.Microsecond)
	if m.IntN(8) == 0 {
		longest = 16 * m.step
	}
	m.now += 1 + m.IntN(longest)
	m.message = append(m.message[:0], kind)
	return m.number(symbol, 2).number(0, 2).number(m.now, 6)
}

// number appends a big-endian integer of size bytes.
func (m *market) number(value, size int) *market {
	for shift := 8 * (size - 1); shift >= 0; shift -= 8 {
		m.message = append(m.message, byte(value>>shift))
	}
	return m
}

func (m *market) text(s string) *market {
	m.message = append(m.message, s...)
	return m
}

// name appends the name of a symbol: three letters, padded to eight bytes.
func (m *market) name(symbol int) *market {
	return m.number('A'+symbol%26, 1).number('A'+symbol/26%26, 1).number('A'+symbol/26/26, 1).text("     ")
}

func (m *market) end() {
	m.framed = moldcast.AppendMessage(m.framed[:0], m.message)
	must(m.out.Write(m.framed))
	m.written++
}
