package book

import (
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
)

// This file decides whether a symbol is halted, and whether its book can be trusted. A book is degraded, and has a Fault,
// if it may differ from the venue's. A missing message may have belonged to any symbol, so it degrades all books.
//
// A book becomes whole (no longer degraded) only when both its orders and its halts are known, because the missing
// message may have changed either:
//
//	messages are missing   degraded
//	the venue clears it    still degraded: the levels are right, but a halt may have been missed
//	its next status        whole
//
// The start of a day makes all books whole at once.
//
// Books holds all books of a feed. bs.seq is the number of the current message, and bs.event describes its effect to the caller
// if it concerns all books. In a Book, Seq is its last message, and tradingSeq and operationalSeq are the last ones that have
// stated each kind of halt.

// halts is a set of reasons why a symbol does not trade. Each has its own messages.
type halts uint8

const (
	tradingHalt     halts = 1 << iota // on all markets; also a pause, or the wait for an auction
	operationalHalt                   // on this market only
	unavailable                       // A quote of TOPS says so, or NYSE has not opened the symbol yet.
)

// day is what the messages so far say about all books, also about those that appear later.
type day struct {
	fault            string       // why a book that appears now is degraded, or ""
	lastLoss         moldcast.Seq // the last message that was missing or not understood
	mayHaveWholeBook bool         // A book may have become whole since degradeAll last visited all.
	hasIgnoredHalt   bool         // an operational halt has named another market
	isCleared        bool         // all books were cleared after the last fault
	isOpen           bool         // The system hours have begun.
	released         halts        // the kinds of halts that the venue has begun to end, symbol by symbol; see startSystemHours
	halts            halts        // those with which a book that appears now begins
	events           [][]byte     // the system events of the day, for an Image
}

// IgnoredHalt reports whether an operational halt has named another market than Config.Market.
func (bs *Books) IgnoredHalt() bool { return bs.day.hasIgnoredHalt }

// A haltChange is the effect of a status message.
type haltChange struct{ begins, ends halts }

var haltChanges = [ops]haltChange{
	opHalt:      {begins: tradingHalt},
	opResume:    {ends: tradingHalt | unavailable},
	opSuspend:   {begins: operationalHalt},
	opUnsuspend: {ends: operationalHalt | unavailable},
	opReopen:    {ends: tradingHalt | operationalHalt | unavailable},
	opPreOpen:   {begins: unavailable},
	opOpen:      {ends: unavailable},
}

// changeHalts applies a status message. It makes a degraded book whole if the venue has cleared it after its fault.
func (b *Book) changeHalts(c haltChange) {
	if b.isCleared && b.Fault != "" {
		b.Fault = ""
		b.halts = 0 // The missing messages may have ended a halt, so only this status counts.
	}
	stated := c.begins | c.ends
	if stated&tradingHalt != 0 {
		b.tradingSeq = b.Seq
	}
	if stated&operationalHalt != 0 {
		b.operationalSeq = b.Seq
	}
	b.halts = b.halts&^c.ends | c.begins
}

// statedAfter returns the halts that a message after q has begun or ended.
func (b *Book) statedAfter(q moldcast.Seq) (stated halts) {
	if b.tradingSeq > q {
		stated |= tradingHalt
	}
	if b.operationalSeq > q {
		stated |= operationalHalt
	}
	return stated
}

// Lose reports messages that are missing.
func (bs *Books) Lose(h moldcast.Hole) *Event {
	bs.event = Event{}
	bs.seq = h.Range.Next - 1
	bs.degradeAll("the messages %v are lost (%s)%s", h.Range, h.Reason, h.Reason.Advice())
	return &bs.event
}

// Cleared reports whether the last message has emptied all books. It is for callers of Queue, who get no Event.
func (bs *Books) Cleared() bool { return bs.event.Order.Action == Clear }

func (bs *Books) changeAll(change func(*Book)) {
	bs.event.All = true
	for _, b := range bs.All() {
		bs.Before(b) // the caller's hook, which sees a book before it changes
		change(b)
	}
}

// degradeAll gives each book a fault, unless it has one. It skips the loop if no book can have become whole since the last
// call, because after a late join nearly every message may call it.
func (bs *Books) degradeAll(format string, args ...any) {
	bs.day.lastLoss = bs.seq
	if bs.cme != nil {
		bs.cme.channel.Lose(fmt.Sprintf(format, args...)) // Package mdp keeps its own account of the unknown levels.
	}
	if areAllDegraded := bs.day.fault != "" && !bs.day.mayHaveWholeBook; areAllDegraded {
		return
	}
	fault := fmt.Sprintf(format, args...)
	bs.changeAll(func(b *Book) {
		if b.Fault == "" {
			b.Fault = fault
		}
		b.isCleared = false
	})
	bs.day.isCleared = false
	if bs.day.fault == "" {
		bs.day.fault = fault
	}
	bs.day.mayHaveWholeBook = false
}

func (bs *Books) startDay(m *Message) {
	bs.changeAll(func(b *Book) { *b = Book{Symbol: b.Symbol, Index: b.Index, Seq: m.Seq, Time: m.Time} })
	clear(bs.listings) // the venue's numbers for the symbols
	bs.orders = 0
	bs.day = day{}
	bs.event.Order.Action = Clear
}

// clearAll deletes all orders. Unlike the start of a day, it keeps the halts and the trades.
func (bs *Books) clearAll(m *Message) {
	bs.changeAll(func(b *Book) {
		b.empty()
		b.Seq = m.Seq
		b.Time = m.Time
	})
	bs.owners.ofOrder = orders{} // the symbol of each order, for feeds whose messages do not name it
	bs.orders = 0
	bs.day.isCleared = true
	bs.day.mayHaveWholeBook = true
	bs.event.Order.Action = Clear
}

// empty deletes all orders. The levels are then the venue's, whatever was lost before. But a halt may be lost too, so a
// degraded book becomes whole only with its next status.
func (b *Book) empty() {
	b.Levels = Levels{}
	b.orders = orders{}
	b.isCleared = true
}

// startSystemHours applies the system event that opens the venue for orders. Before it, Nasdaq and IEX send a status that
// releases each symbol that may trade. So the symbols that they have left out are halted.
//
// The venue has accepted no order yet, so an empty book has the right levels. But a lost
// message may have been a halt. Then the book is whole only if both halts were stated again.
func (bs *Books) startSystemHours() {
	d := &bs.day
	if d.isOpen {
		return
	}
	bs.changeAll(func(b *Book) {
		b.halts |= d.released &^ b.statedAfter(0) // all but the halts that any message has stated for b
		haltsKnown := d.lastLoss == 0 || b.statedAfter(d.lastLoss) == tradingHalt|operationalHalt
		isEmpty := b.orders.count == 0 && (bs.venue.hasOrders || b.Len() == 0)
		if isEmpty && haltsKnown {
			b.Fault = ""
		}
	})
	d.isOpen = true
	d.mayHaveWholeBook = true
	d.halts |= d.released
	if d.lastLoss == 0 {
		d.fault = ""
	}
}

// haltMarket stops every symbol until its own message releases it.
func (bs *Books) haltMarket() {
	bs.changeAll(func(b *Book) { b.halts |= tradingHalt })
	bs.day.halts |= tradingHalt
}
