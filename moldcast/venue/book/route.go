package book

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/moldtape/moldtape/moldcast/support/escape"
)

// This file is the first step for each message: it finds the book that the message belongs to, and applies what concerns
// all books. It runs in sequence order on one goroutine. The change of the book itself follows later (change.go).
//
// Venues name the book in different ways. ITCH and NYSE give a number that an earlier message has tied to a symbol, and IEX
// gives the symbol. Most messages of PITCH give only an order or a trade, whose symbol bs.owners remembers. If the book
// cannot be found, any book may have missed a change, so all are marked as degraded.
//
// Books holds all books of one feed, and bs.day what is known about all of them, including those that appear later. The op of a
// message is its meaning at any venue. The rule of its type says where its fields are: r.key.of(m) reads the key, and a field
// that the type lacks reads as 0.

// A listing is what a key stands for. A key is the venue's number for a symbol, or else the symbol itself.
// Each key has a slot in Books.listings. The slot 0 is for unknown orders and trades, and for keys beyond the limit.
type listing struct {
	symbol uint64 // the first bytes of the symbol; 0 until a message names it
	target        // its book; nil for a symbol that Config.Keep excludes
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
	// An operational halt of ITCH names its market. That of another market halts nothing here.
	if market, isKnown := itchMarkets[byte(r.market.of(m))]; isKnown && market != bs.cfg.Market {
		bs.day.hasIgnoredHalt = true
		m.op = opName // The book still keeps the message for snapshots.
	}
	// Once the venue has released one symbol from a halt, startSystemHours halts those that it has left out.
	bs.day.released |= haltChanges[m.op].ends & bs.venue.releases
	slot := bs.slotOf(m, r)
	b := bs.bookOfListing(&bs.listings[slot], m, r)
	bs.day.mayHaveWholeBook = bs.day.mayHaveWholeBook || restatesBook[m.op]
	bs.followOwners(slot, m, r)
	if b == nil {
		return nil
	}
	bs.Before(b) // This callback lets the caller see the book before it changes.
	return b
}

// restatesBook has the ops after which a degraded book may become trusted again. The next loss must then visit all books.
var restatesBook = [ops]bool{opQuote: true, opClear: true, opClose: true}

// routeLocal is the fast path of route. It handles a message that changes only its own book, and whose symbol is already
// known. For any other message it does nothing, and isLocal is false.
func (bs *Books) routeLocal(m *Message) (_ target, isLocal bool) {
	if !m.op.isLocal() {
		return target{}, false
	}
	r := bs.venue.ruleOf(m)
	slot := bs.slotOf(m, r)
	l := &bs.listings[slot]
	if isUnnamed := l.symbol == 0; isUnnamed || l.differsFrom(m, r) {
		return target{}, false
	}
	bs.followOwners(slot, m, r)
	return l.target, true
}

// applyToAll applies a message that names no book. It keeps the system events for snapshots.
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
		bs.day.events = append(bs.day.events, bytes.Clone(bs.venue.ruleOf(m).knownBytes(m)))
	}
}

var isEvent = [ops]bool{opEvent: true, opStartDay: true, opStartSystemHours: true}

// differsFrom reports whether a message names a symbol, and another one than l has. A type without a symbol reads as 0, so
// the minimum tests both conditions without a branch on the type.
func (l *listing) differsFrom(m *Message, r *rule) bool {
	stock := r.symbol.of(m)
	return min(stock, stock^l.symbol) > 0
}

// slotOfKey returns the slot of a key, and assigns one to a new key. It returns 0 if there are too many keys.
func (bs *Books) slotOfKey(key uint64) int {
	if bs.venue.keyIsSlot { // The keys of ITCH have only 16 bits.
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

// grow makes room for a slot, and returns it. The table grows on demand, because allocating all 65,536 slots would take
// most of the time of a short query.
func (bs *Books) grow(slot int) int {
	for slot >= len(bs.listings) {
		bs.listings = append(bs.listings, listing{})
	}
	return slot
}

// OfStream returns the book for whose messages Decoder.Stream returns this number, or nil.
func (bs *Books) OfStream(stream uint64) *Book {
	slot := bs.slotOfKey(stream)
	return bs.listings[slot].book
}

// NoSymbol names the book of the messages that have only the ID of an unknown order or trade.
const NoSymbol = "#?"

// bookOfListing returns the book of a listing, or nil. It learns the symbol if the message has one.
func (bs *Books) bookOfListing(l *listing, m *Message, r *rule) *Book {
	key := r.key.of(m)
	if l.differsFrom(m, r) {
		if l.symbol != 0 {
			bs.degradeAll("message %d gives %s %d a second symbol", m.Seq, bs.venue.keyName, key)
		}
		l.symbol = r.symbol.of(m)
		l.target = bs.open(printable(r.symbol.bytes(m))).target()
	}
	if l.symbol != 0 {
		return l.book
	}
	// The symbol is unknown. The message gets a book with a made-up name, so that its trade can still be reported.
	if isTrade := tradeKindOf[m.op] != ""; isTrade {
		bs.Nameless++
	}
	if hasKeyNumbers := bs.venue.keyName != ""; !hasKeyNumbers {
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

// owners remembers the slot (the symbol) of each open order and of each trade, for a feed whose messages lack a key. It also
// has those of the symbols that Config.Keep excludes. They must not pass for unknown ones, which degrade all books.
//
// It reuses the hash table of orders, and stores the slot in the place of the price.
type owners struct {
	ofOrder, ofTrade orders
}

// slotOf returns the slot in Books.listings that a message belongs to, or 0 if that is unknown.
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
	slot := uint64(owned.price / priceStep)
	return int(slot % uint64(len(bs.listings))) // The remainder keeps a slot from a damaged checkpoint in range.
}

// Preload reads the memory that is needed to find the books of some messages, so that it is in the processor's cache by then.
// It has no effect but speed. The sum is stored only to keep the compiler from dropping the reads.
func (bs *Books) Preload(messages []Message) {
	switch {
	case bs.venue.keyIsSlot:
		bs.preloadSum = bs.preloadListings(messages)
	case bs.venue.needsOwners:
		bs.preloadSum = bs.preloadOwners(messages)
	}
}

func (bs *Books) preloadListings(messages []Message) (sum uint64) {
	last := len(bs.listings) - 1
	for i := range messages {
		locate := binary.BigEndian.Uint16(messages[i].data[1:]) // ITCH's key
		sum += bs.listings[min(int(locate), last)].symbol
	}
	return sum
}

func (bs *Books) preloadOwners(messages []Message) uint64 {
	needed := make([][2]*entry, 0, 4*preloadBatch)
	for i := range messages {
		if m := &messages[i]; changesOrder[m.op] {
			needed = append(needed, bs.owners.ofOrder.nearHome(bs.venue.ruleOf(m).order.of(m)))
		}
	}
	return load(needed)
}

func (bs *Books) followOwners(slot int, m *Message, r *rule) {
	if bs.venue.needsOwners && slot != 0 {
		bs.owners.follow(Price(slot)*priceStep, m, r)
	}
}

// follow notes the trade and the order of a message. It counts the shares, to forget an order when it has none left.
// The owner is the slot of the symbol, in the form of a price.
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
