package book

// This file changes the books of IEX's feeds that show no single orders. DEEP sends the new size of a price level, and TOPS
// the best bid and offer. The methods run in a lane, which owns a subset of the books, and r says where the fields of m
// are. A book is degraded, and has a Fault, if it may differ from the venue's.
//
// DEEP groups its updates into events, which take effect as a whole. A flag marks the last update of each.
//
// A Change sets the size of one price level, and the size 0 removes the level. l.setLevel applies it, and adds it to the
// result that the lane reports for the message. b.halts has a bit for each reason why the symbol does not trade.

const (
	deepEventComplete = 0x01 // in the flags of a price level update
	topsUnavailable   = 0x80 // in the flags of a quote: the symbol is not available for trading
)

// applyLevel applies a price level update of DEEP.
func (l *lane) applyLevel(b *Book, r *rule, m *Message) {
	c := Change{sides[m.data[r.sideAt]], r.level(b, m)}
	l.update(b, c, r.flags.of(m)&deepEventComplete != 0)
}

// applyQuote applies a quote of TOPS.
func (l *lane) applyQuote(b *Book, r *rule, m *Message) {
	ask := Level{Price: Price(r.askPrice.of(m)) * r.unit, Size: r.askSize.of(m)}
	l.replaceBest(b, Change{Bid, r.level(b, m)})
	l.replaceBest(b, Change{Ask, ask})
	b.restate(r.flags.of(m)&topsUnavailable != 0)
}

// replaceBest makes c the only level of its side. The size 0 empties the side.
func (l *lane) replaceBest(b *Book, c Change) {
	old := b.Best(c.Side)
	if old.Size > 0 && (old.Price != c.Price || c.Size == 0) {
		l.setLevel(b, b.find(c.Side, old.Price), Change{c.Side, Level{Price: old.Price}})
	}
	if c.Size > 0 && c.Level != old {
		l.setLevel(b, b.find(c.Side, c.Price), c)
	}
}

// restate sets the status of a book after a quote of TOPS. The quote holds the whole book, so that is no longer degraded,
// whatever was lost before.
func (b *Book) restate(halted bool) {
	switch {
	case halted:
		b.halts |= unavailable
	case b.Fault != "": // The lost messages may have ended a halt, so only this quote counts.
		b.halts = 0
	default:
		b.halts &^= unavailable
	}
	b.Fault = ""
}

// update holds the changes of an event back until its last one. The states
// between them have never existed at the venue.
func (l *lane) update(b *Book, c Change, complete bool) {
	const usualEvent = 16 // changes; the buffer of a larger event is not kept
	b.pending = append(b.pending, c)
	l.orders++ // Pending changes and levels count against maxOrders, which bounds the memory.
	if !complete && len(b.pending) < maxEvent && !l.isFull() {
		return
	}
	l.touch(b)     // notes the state before the change
	if !complete { // A limit has forced the changes out before the end of their event.
		b.degrade("exceeds the limit of changes in one event")
	}
	l.orders -= len(b.pending)
	for _, c := range b.pending {
		if l.isFull() && c.Size > 0 {
			b.degrade("exceeds the limit of price levels")
			continue
		}
		before := b.Len()
		l.setLevel(b, b.find(c.Side, c.Price), c)
		l.orders += b.Len() - before
	}
	b.pending = b.pending[:0]
	if cap(b.pending) > usualEvent {
		b.pending = nil
	}
}
