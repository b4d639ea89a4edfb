package book

import (
	"cmp"
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
)

// halts is a set of reasons why a symbol does not trade. Each has its own messages.
type halts uint8

const (
	tradingHalt     halts = 1 << iota // on all markets; also a pause, or the wait for an auction
	operationalHalt                   // on this market only
	unavailable                       // A quote of TOPS says so, and gives no reason.
)

// day is what the messages so far say about all books, also about those that appear later.
type day struct {
	fault     string
	lastLoss  moldcast.Seq // the last message that was missing or not understood
	someOK    bool         // A book may have become whole since then.
	otherHalt bool         // see Books.IgnoredHalt
	isOpen    bool         // The system hours have begun.
	released  halts        // the halts that a message has ended for any symbol
	halts     halts        // of a symbol that no message has released
}

// IgnoredHalt reports whether an operational halt has named another market than Config.Market.
func (bs *Books) IgnoredHalt() bool { return bs.day.otherHalt }

// setHalt applies a message that begins or ends a tradingHalt or an operationalHalt.
func (b *Book) setHalt(reason halts, halted bool) {
	if reason == tradingHalt {
		b.tradingSeq = b.Seq
	} else {
		b.operationalSeq = b.Seq
	}
	if halted {
		b.halts |= reason
	} else {
		b.halts &^= reason | unavailable
	}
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
	bs.allChanged = false
	bs.seq = h.Range.Next - 1
	bs.degradeAll("the messages %v are missing (%s)%s", h.Range, h.Reason, h.Reason.Advice())
	return bs.sharedEvent()
}

func (bs *Books) changeAll(change func(*Book)) {
	bs.allChanged = true
	for _, b := range bs.All() {
		bs.Before(b)
		change(b)
	}
}

func (bs *Books) degradeAll(format string, args ...any) {
	bs.day.lastLoss = bs.seq
	if bs.day.fault != "" && !bs.day.someOK {
		return
	}
	fault := fmt.Sprintf(format, args...)
	bs.changeAll(func(b *Book) { b.Fault = cmp.Or(b.Fault, fault) })
	bs.day.fault = cmp.Or(bs.day.fault, fault)
	bs.day.someOK = false
}

// malformed degrades all books, because no field of the message can be trusted.
func (bs *Books) malformed() {
	bs.Checks.Malformed++
	bs.degradeAll("message %d is not valid %s", bs.seq, bs.cfg.Protocol)
}

// systemEvent has the same codes in all protocols. The others only name the hours of the day.
func (bs *Books) systemEvent(m *Message, code byte) {
	switch {
	case code == 'O': // the first message of a day
		bs.changeAll(func(b *Book) { *b = Book{Symbol: b.Symbol, Index: b.Index, Seq: m.Seq, Time: m.Time} })
		clear(bs.listings)
		bs.orders = 0
		bs.day = day{}
	case code == 'S' && !bs.day.isOpen:
		bs.startSystemHours()
	}
}

// startSystemHours halts the symbols that the venue has left out when it released the others.
//
// The venue has accepted no order yet, so an empty book has the right levels. But a lost
// message may have been a halt. Then the book is whole only if both halts were stated again.
func (bs *Books) startSystemHours() {
	d := &bs.day
	bs.changeAll(func(b *Book) {
		b.halts |= d.released &^ b.statedAfter(0)
		haltsKnown := d.lastLoss == 0 || b.statedAfter(d.lastLoss) == tradingHalt|operationalHalt
		if b.Len() == 0 && haltsKnown {
			b.Fault = ""
		}
	})
	d.isOpen = true
	d.someOK = true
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
