package flowtest

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// Symbols are those of a generated flow.
var Symbols = []string{"PENNY", "ZAA", "ZBIG", "ZLONGER"}

// The orders of each symbol lie some ticks from its middle price, in 1/10,000 of a dollar. The prices and the lengths of
// the symbols are chosen so that Cboe needs its short, long and expanded messages.
var (
	middles = map[string]uint64{"PENNY": 4_321, "ZAA": 125_000, "ZBIG": 29_000_000, "ZLONGER": 500_000}
	ticks   = map[string]uint64{"PENNY": 1, "ZAA": 100, "ZBIG": 100, "ZLONGER": 100}
)

// Generate returns n events that begin at a time, and are about 20 ms apart. No book is ever crossed.
// The first events release all symbols for trading.
func Generate(r *rand.Rand, start time.Time, n int) (events []Event) {
	g := generator{random: r, market: MarketOf(nil)}
	for now := start.UTC(); len(events) < n; {
		e, ok := g.next(len(events), n)
		if ok {
			now = now.Add(time.Duration(2 + r.Int64N(40e6)))
			e.Time = now
			g.market.Apply(e)
			events = append(events, e)
		}
	}
	return events
}

// A generator proposes random events, and keeps a Market so that each one is possible after those before it.
type generator struct {
	random     *rand.Rand
	market     *Market
	lastID     uint64  // of an order or a trade
	breakables []Event // the trades that a later event may break
}

// next proposes event i of n. It is not ok if the market does not allow it.
func (g *generator) next(i, n int) (e Event, ok bool) {
	if i < len(Symbols) {
		return Event{Kind: Resume, Symbol: Symbols[i]}, true
	}
	if i == n/4 { // Each flow has one clear.
		return Event{Kind: Clear}, true
	}
	g.lastID++
	e.Symbol = Symbols[g.random.IntN(len(Symbols))]
	switch percentile := g.random.IntN(100); {
	case percentile < 2 && g.market.Halted[e.Symbol]:
		e.Kind = Resume
	case percentile < 1 && i > n/4: // No halt precedes the clear, because the venues differ in what a clear does to one.
		e.Kind = Halt
	case percentile < 40:
		e = Event{Kind: Add, Symbol: e.Symbol, ID: g.lastID, Side: "BS"[g.random.IntN(2)], Size: g.size()}
		e.Price = g.price(e)
	case percentile < 46:
		e = Event{Kind: Hidden, Symbol: e.Symbol, Trade: g.lastID, Price: middles[e.Symbol], Size: g.size()}
		return g.traded(e)
	case percentile < 48 && len(g.breakables) > 0:
		at := g.random.IntN(len(g.breakables))
		e = g.breakables[at]
		e.Kind = Break
		e.ID = 0
		g.breakables = slices.Delete(g.breakables, at, at+1)
	default:
		return g.change()
	}
	return e, true
}

// change proposes an event for an open order.
func (g *generator) change() (e Event, ok bool) {
	ids := slices.Sorted(maps.Keys(g.market.Orders))
	if len(ids) == 0 {
		return e, false
	}
	e = g.market.Orders[ids[g.random.IntN(len(ids))]]
	e.Kind = []Kind{Modify, Cancel, Execute, Execute, ExecuteAt, Delete}[g.random.IntN(6)]
	part := min(g.size(), e.Size)
	switch e.Kind {
	case Delete:
		return e, true
	case Modify:
		e.Price = g.price(e)
		e.Size = g.size()
		return e, true
	case ExecuteAt:
		e.Price = middles[e.Symbol]
	}
	e.Remaining = e.Size - part
	e.Size = part
	if e.Kind == Cancel {
		return e, e.Remaining > 0 // A cancel is always partial.
	}
	e.Trade = g.lastID
	return g.traded(e)
}

// traded accepts a trade unless its symbol is halted, and remembers it for a later break.
func (g *generator) traded(e Event) (_ Event, ok bool) {
	ok = !g.market.Halted[e.Symbol]
	if ok {
		g.breakables = append(g.breakables, e)
	}
	return e, ok
}

// size returns an odd lot, a round lot, or a size that needs more than 16 bits.
func (g *generator) size() uint64 {
	return []uint64{1, 100, 100, 70_000}[g.random.IntN(4)] * (1 + g.random.Uint64N(9))
}

// price returns a bid below the middle or an offer above it, so the book never crosses.
func (g *generator) price(e Event) uint64 {
	distance := ticks[e.Symbol] * (1 + g.random.Uint64N(12))
	if e.Side == 'B' {
		return middles[e.Symbol] - distance
	}
	return middles[e.Symbol] + distance
}
