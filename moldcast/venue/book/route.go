package book

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/moldtape/moldtape/moldcast/support/escape"
)

// A listing is what a key stands for. A key is the venue's number for a symbol, or else the symbol itself.
// Each key has a slot in Books.listings. The slot 0 is for unknown orders and trades, and for keys beyond the limit.
type listing struct {
	stock  uint64 // the first bytes of the symbol; 0 until a message names it
	target        // has no book for the symbols of other shards
}

// route applies what a message means for all books. It returns the book that is left to change, or nil.
func (bs *Books) route(m *Message) *Book {
	bs.seq = m.Seq
	bs.event = Event{}
	if !m.op.hasBook() {
		bs.applyToAll(m)
		return nil
	}
	r := bs.venue.ruleOf(m)
	if market, isKnown := itchMarkets[byte(r.market.of(m))]; isKnown && market != bs.cfg.Market {
		bs.day.otherHalt = true
		m.op = opName // It stays a notice.
	}
	bs.day.released |= haltChanges[m.op].ends & bs.venue.releases
	slot := bs.slotOf(m, r)
	b := bs.define(&bs.listings[slot], m, r)
	bs.day.someOK = bs.day.someOK || restatesBook[m.op]
	bs.followOwners(slot, m, r)
	if b == nil {
		return nil
	}
	bs.Before(b)
	return b
}

// restatesBook has the ops after which a degraded book may become whole.
var restatesBook = [ops]bool{opQuote: true, opClear: true}

// routeLocal is route for the messages for which that only looks up the book.
func (bs *Books) routeLocal(m *Message) (_ target, isLocal bool) {
	if !m.op.isLocal() {
		return target{}, false
	}
	r := bs.venue.ruleOf(m)
	slot := bs.slotOf(m, r)
	l := &bs.listings[slot]
	if l.stock == 0 || l.differsFrom(m, r) {
		return target{}, false
	}
	bs.followOwners(slot, m, r)
	return l.target, true
}

func (bs *Books) applyToAll(m *Message) {
	switch m.op {
	case opUnknown:
		bs.Checks.UnknownTypes++
	case opMalformed: // No field of the message can be trusted.
		bs.Checks.Malformed++
		bs.degradeAll("message %d is not valid %s", m.Seq, bs.cfg.Protocol.Name)
	case opStartDay:
		bs.startDay(m)
	case opStartSystemHours:
		bs.startSystemHours()
	case opHaltAll:
		bs.haltMarket()
	case opClearAll:
		bs.clearAll(m)
	}
	if isEvent[m.op] && len(bs.day.events) < maxEvents {
		bs.day.events = append(bs.day.events, bytes.Clone(bs.venue.ruleOf(m).whole(m)))
	}
}

var isEvent = [ops]bool{opEvent: true, opStartDay: true, opStartSystemHours: true}

// differsFrom reports whether a message names another symbol. It has no branch on the type.
func (l *listing) differsFrom(m *Message, r *rule) bool {
	stock := r.symbol.of(m)
	return min(stock, stock^l.stock) > 0
}

// slotOfKey returns 0 if there are too many keys.
func (bs *Books) slotOfKey(key uint64) int {
	if bs.venue.keyIsSlot {
		return bs.grow(int(uint16(key)))
	}
	slot, isKnown := bs.slots[key]
	if !isKnown && len(bs.keys) < MaxBooks {
		bs.keys = append(bs.keys, key)
		slot = bs.grow(len(bs.keys))
		bs.slots[key] = slot
	}
	return slot
}

// grow makes room for a slot, and returns it. A full table would take most of the time of a short look.
func (bs *Books) grow(slot int) int {
	for slot >= len(bs.listings) {
		bs.listings = append(bs.listings, listing{})
	}
	return slot
}

// OfStream returns the book whose messages have this Stream, or nil.
func (bs *Books) OfStream(stream uint64) *Book {
	slot := bs.slotOfKey(stream)
	return bs.listings[slot].book
}

// NoSymbol names the book of the messages that have only the ID of an unknown order or trade.
const NoSymbol = "#?"

// define returns the book of a listing, or nil. It learns the symbol if the message has one.
func (bs *Books) define(l *listing, m *Message, r *rule) *Book {
	key := r.key.of(m)
	if l.differsFrom(m, r) {
		if l.stock != 0 {
			bs.degradeAll("message %d gives %s %d a second symbol", m.Seq, bs.venue.keyName, key)
		}
		l.stock = r.symbol.of(m)
		l.target = bs.open(printable(r.symbol.bytes(m))).target()
	}
	if l.stock != 0 {
		return l.book
	}
	// The books for unknown symbols let their trades be reported.
	if tradeKindOf[m.op] != "" {
		bs.Nameless++
	}
	if bs.venue.keyName == "" {
		bs.degradeAll("message %d refers to an unknown order or trade", m.Seq)
		return bs.open(NoSymbol)
	}
	bs.degradeAll("message %d has %s %d, which no message has defined", m.Seq, bs.venue.keyName, key)
	return bs.open(fmt.Sprint("#", key))
}

// printable removes the padding of a symbol, and replaces the bytes that could harm a terminal.
func printable(symbol []byte) string {
	symbol = bytes.Clone(bytes.TrimRight(symbol, " \x00"))
	for i, c := range symbol {
		if escape.IsUnprintable(c) {
			symbol[i] = '?'
		}
	}
	return string(symbol)
}

// owners remembers the slot of each open order and of each trade, for a feed whose messages lack a key.
// It has those of all shards, because an unknown order degrades all books. The slot is stored as a price.
type owners struct {
	ofOrder, ofTrade orders
}

func (bs *Books) slotOf(m *Message, r *rule) int {
	var owned order
	switch {
	case r.key.exists():
		return bs.slotOfKey(r.key.of(m))
	case m.op == opBreak:
		owned = bs.owners.ofTrade.get(r.tradeID.of(m))
	default:
		owned = bs.owners.ofOrder.get(r.order.of(m))
	}
	return int(uint64(owned.price/step) % uint64(len(bs.listings))) // Saved books may be damaged.
}

// Preload reads the memory that is needed to find the books of some messages, as lane.preload does.
// It has no effect but speed.
func (bs *Books) Preload(messages []Message) {
	switch {
	case bs.venue.keyIsSlot:
		bs.loaded = bs.preloadListings(messages)
	case bs.venue.needsOwners:
		bs.loaded = bs.preloadOwners(messages)
	}
}

func (bs *Books) preloadListings(messages []Message) (sum uint64) {
	last := len(bs.listings) - 1
	for i := range messages {
		locate := binary.BigEndian.Uint16(messages[i].data[1:])
		sum += bs.listings[min(int(locate), last)].stock
	}
	return sum
}

func (bs *Books) preloadOwners(messages []Message) uint64 {
	needed := make([][2]*entry, 0, 4*atOnce)
	for i := range messages {
		if m := &messages[i]; changesOrder[m.op] {
			needed = append(needed, bs.owners.ofOrder.nearHome(bs.venue.ruleOf(m).order.of(m)))
		}
	}
	return load(needed)
}

func (bs *Books) followOwners(slot int, m *Message, r *rule) {
	if bs.venue.needsOwners && slot != 0 {
		bs.owners.follow(Price(slot)*step, m, r)
	}
}

func (o *owners) follow(owner Price, m *Message, r *rule) {
	if r.tradeID.exists() {
		o.ofTrade.put(order{ref: r.tradeID.of(m), price: owner, shares: 1})
	}
	if changesOrder[m.op] {
		ref := r.order.of(m)
		shares := r.sharesAfter(m, o.ofOrder.get(ref))
		o.ofOrder.put(order{ref: ref, price: owner, shares: uint32(max(shares, 0))})
	}
}
