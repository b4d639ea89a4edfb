package book

import (
	"cmp"
	"fmt"
)

// This file applies one message to one book, after Books has found that book. The rule r of the message's type says where
// its fields are, and m.op what it means, so the code is the same for all stock exchanges. It runs in a lane, which owns a
// subset of the books, perhaps beside other lanes on other cores. So it changes nothing but b and the lane, and describes
// the effect in l.event.

// These tables replace branches, because the processor cannot predict the type or the side of a message.
var (
	sides = [256]Side{'B': Bid, 'S': Ask, '8': Bid, '5': Ask} // IEX uses 8 and 5.

	changesOrder = [ops]bool{
		opAdd: true, opModify: true, opReplace: true, opReduce: true, opDelete: true,
		opExecute: true, opExecuteAndResize: true, opExecuteInCross: true,
	}
	tradeKindOf = [ops]TradeKind{
		opExecute: Regular, opExecuteAndResize: Regular,
		opTrade: Regular, opHiddenTrade: Hidden, opCross: Auction, opBreak: Broken, opCorrect: Corrected,
	}
)

// change applies m to b. A message that contradicts the book degrades it, which marks it as possibly different from the
// venue's.
func (l *lane) change(b *Book, r *rule, m *Message) {
	b.number = max(b.number, uint32(r.number.of(m)))       // NYSE numbers the messages of each symbol.
	if describesSymbol := r.notice >= 0; describesSymbol { // Snapshots repeat the newest such message.
		b.notices[r.notice] = append(b.notices[r.notice][:0], r.knownBytes(m)...)
	}
	switch m.op {
	case opName: // It only describes the symbol.
		return
	case opScale:
		b.unit = units[byte(r.decimals.of(m))]
		return
	case opLevel:
		l.applyLevel(b, r, m)
		return
	}
	l.touch(b) // notes the state before the change
	// In a refresh, NYSE clears a book and repeats its orders. The book has this fault until the last of them, so the
	// fault is set again below if the refresh continues after m.
	if b.Fault == refreshFault {
		b.Fault = ""
	}
	if l.books.venue.hasScales && b.unit == 0 { // Prices have the decimals of their symbol, and no opScale has given usable ones.
		b.degrade("is about a symbol whose decimals are unknown or more than 6")
	}
	switch m.op {
	case opAdd:
		l.add(b, &newOrder{r.order.of(m), sides[m.data[r.sideAt]], r.level(b, m), r.origin(m), r.firm.bytes(m)})
	case opModify, opReplace:
		l.modify(b, r, m)
	case opDelete:
		l.resize(b, r, m, Delete)
	case opReduce:
		l.resize(b, r, m, Modify)
		l.event.Order.Size = l.event.Order.Remaining
	case opExecute, opExecuteAndResize, opExecuteInCross:
		l.execute(b, r, m)
	case opTrade, opHiddenTrade, opCross, opBreak, opCorrect:
		l.report(b, r, m)
	case opQuote:
		l.applyQuote(b, r, m)
	case opClear:
		l.clear(b)
		b.number = max(uint32(r.nextNumber.of(m)), 1) - 1 // NYSE states the number of the symbol's next message.
	case opClose:
		l.clear(b)
	default: // All other ops begin or end a halt.
		l.event.Order.Action = SetStatus
		b.changeHalts(haltChanges[m.op])
	}
	if m.marks&refreshContinues != 0 {
		b.Fault = cmp.Or(b.Fault, refreshFault)
	}
}

// level returns the price and the size in a message. The price is 0 if its scale is unknown.
func (r *rule) level(b *Book, m *Message) Level {
	return Level{Price: Price(r.price.of(m)) * cmp.Or(r.unit, b.unit), Size: r.size.of(m)}
}

// sharesAfter returns what a message leaves of an order. That is negative if it takes too many.
func (r *rule) sharesAfter(m *Message, o order) int64 {
	switch m.op {
	case opDelete, opReplace:
		return 0
	case opAdd, opModify:
		return int64(r.size.of(m))
	case opExecuteAndResize:
		return int64(r.remaining.of(m))
	}
	return int64(o.shares) - int64(r.size.of(m))
}

// origin returns what decides the time priority of an order that m enters or changes.
func (r *rule) origin(m *Message) origin {
	from := origin{seq: uint32(m.Seq), number: uint32(r.number.of(m))}
	// ITCH orders keep no time. Nasdaq's snapshots do not need it, and a checkpoint would grow by half.
	// Only Cboe and NYSE have this field.
	if r.nanoseconds.exists() {
		from.time = m.Time
	}
	return from
}

// A newOrder is an order that enters a book.
type newOrder struct {
	ref   uint64
	side  Side
	offer Level
	from  origin
	firm  []byte
}

func (l *lane) add(b *Book, n *newOrder) {
	l.event.Order.set(Add, directions[n.side], n.ref, n.offer)
	o := order{ref: n.ref, price: n.offer.Price, shares: uint32(n.offer.Size), side: n.side}
	switch slot := b.orders.find(n.ref); {
	case b.orders.slots[slot].isUsed():
		l.badOrder(b, "adds an order that is open already")
	case n.offer.Size == 0:
		l.badOrder(b, "adds an order without shares")
	case l.isFull():
		b.degrade("exceeds the limit of open orders")
	case l.addToLevel(b, o, int64(n.offer.Size)):
		b.orders.setOriginAndFirm(slot, n.ref, n.from, n.firm)
		b.orders.insert(slot, o)
		l.orders++
	}
}

// modify deletes an order and adds it again. Only the old order has the side and the firm.
func (l *lane) modify(b *Book, r *rule, m *Message) {
	ref := r.order.of(m)
	newRef := r.newOrder.of(m)
	offer := r.level(b, m)
	slot, old := l.find(b, ref)
	firm := b.orders.firms[ref]
	modified := newOrder{newRef, old.side, offer, r.origin(m), firm[:]}
	keepsPriority := m.op == opModify && offer.Price == old.price && r.keepsPriority.holds(m)
	if keepsPriority {
		modified.from = b.orders.slots[slot].origin
	}
	if isKnown := old.shares > 0; isKnown {
		l.setShares(b, slot, old, 0)
		if offer.Size > 0 || m.op == opReplace { // A modify to no shares deletes the order. For a replace, add counts it as bad.
			l.add(b, &modified)
		}
	}
	l.event.Order.set(Modify, old.direction(), ref, offer)
	if m.op == opReplace {
		l.event.Order.NewID = newRef
	}
}

// resize changes only the shares of an order, and returns the order as it was.
func (l *lane) resize(b *Book, r *rule, m *Message, action Action) order {
	ref := r.order.of(m)
	slot, o := l.find(b, ref)
	l.event.Order.set(action, o.direction(), ref, Level{o.price, uint64(o.shares)})
	if isUnknown := o.shares == 0; isUnknown {
		return o
	}
	shares := r.sharesAfter(m, o)
	if shares < 0 {
		l.badOrder(b, "takes more shares than its order has")
		shares = 0
	}
	// Cboe's Order Executed at Price/Size can also change the size. The order then loses its time priority.
	if m.op == opExecuteAndResize && uint64(shares)+r.size.of(m) != uint64(o.shares) {
		b.orders.slots[slot].origin = r.origin(m)
	}
	l.setShares(b, slot, o, uint32(shares))
	l.event.Order.Remaining = uint64(shares)
	return o
}

func (l *lane) execute(b *Book, r *rule, m *Message) {
	o := l.resize(b, r, m, Execute)
	traded := r.level(b, m)
	if !r.price.exists() {
		traded.Price = o.price
	}
	l.event.Order.Price = traded.Price
	l.event.Order.Size = traded.Size
	if m.op != opExecuteInCross { // The shares of an auction are reported together, by a later opCross.
		l.trade(b, r, m, Trade{Price: traded.Price, Size: traded.Size, Aggressor: opposites[o.direction()]})
	}
}

// report applies a trade that changes no order.
func (l *lane) report(b *Book, r *rule, m *Message) {
	traded := r.level(b, m)
	if m.op == opCross && traded.Size == 0 {
		return // The auction has matched nothing.
	}
	l.event.Order = OrderEvent{Action: Report, Price: traded.Price, Size: traded.Size}
	l.trade(b, r, m, Trade{Price: traded.Price, Size: traded.Size})
}

// stamped returns a trade of the book's last message.
func (b *Book) stamped(t Trade) Trade {
	t.Symbol = b.Symbol
	t.Seq = b.Seq
	t.Time = b.Time.Time()
	return t
}

// trade completes t from the message, adds it to the book's recent trades, and puts it into the event.
func (l *lane) trade(b *Book, r *rule, m *Message, t Trade) {
	t.Price = cmp.Or(t.Price, NoPrice)
	t.ID = r.tradeID.of(m)
	t.Kind = tradeKindOf[m.op]
	for i := range r.conditions {
		c := &r.conditions[i]
		if !c.holds(m) {
			continue
		}
		t.Conditions = t.Conditions.with(c.name)
		if c.isAuction && t.Kind != Broken {
			t.Kind = Auction
			t.Aggressor = ""
		}
	}
	if kindOfID := l.books.venue.kindOfID; kindOfID != nil && t.Kind != Broken && kindOfID(t.ID) != "" {
		t.Kind = kindOfID(t.ID)
		t.Aggressor = ""
	}
	l.event.Trade = b.addTrade(b.stamped(t))
}

func (l *lane) clear(b *Book) {
	l.event.Order.Action = Clear
	for side := range Ask + 1 {
		for _, level := range b.Top(side, allLevels) {
			l.event.Changes = append(l.event.Changes, Change{side, Level{Price: level.Price}})
		}
	}
	l.orders -= b.orders.count
	b.empty()
}

// find returns an open order. For an unknown one, it degrades the book and returns no shares.
func (l *lane) find(b *Book, ref uint64) (slot int, o order) {
	slot = b.orders.find(ref)
	o = b.orders.at(slot)
	if o.shares == 0 {
		l.badOrder(b, "refers to an unknown order")
	}
	return slot, o
}

// setShares changes an open order and its level.
func (l *lane) setShares(b *Book, slot int, o order, shares uint32) {
	l.addToLevel(b, o, int64(shares)-int64(o.shares))
	o.shares = shares
	if shares == 0 {
		b.orders.remove(slot)
		l.orders--
	} else {
		b.orders.set(slot, o)
	}
}

// addToLevel adds shares, which may be negative, to the level of an order. It reports whether the book had room for it.
func (l *lane) addToLevel(b *Book, o order, shares int64) bool {
	if l.books.Detail != AllLevels {
		return true
	}
	at := b.find(o.side, o.price)
	return l.setLevel(b, at, Change{o.side, Level{o.price, at.size + uint64(shares)}})
}

// setLevel applies c and adds it to the event. It reports whether the book had room for the change.
func (l *lane) setLevel(b *Book, at place, c Change) bool {
	if !b.sides[c.Side].set(at, c.Level) {
		b.degrade("exceeds the limit of price levels")
		return false
	}
	l.event.Changes = append(l.event.Changes, c)
	return true
}

func (l *lane) badOrder(b *Book, problem string) {
	l.checks.BadOrders++
	b.degrade(problem)
}

// degrade marks the book as possibly wrong, and names its last message as the cause. An earlier cause stays.
func (b *Book) degrade(problem string) {
	b.isCleared = false // The venue must clear the book again before it can recover.
	if b.Fault == "" {
		b.Fault = fmt.Sprintf("message %d %s", b.Seq, problem)
	}
}
