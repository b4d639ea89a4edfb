package book

import (
	"cmp"
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// The stock exchanges do the same few things to a book, but with different bytes. This file hides those differences, so
// that one engine serves them all:
//
//	adapter  a table, written by hand for each venue (itch.go, pitch.go, ...), that maps message types to ops
//	venue    the adapter, compiled at start-up together with the offsets from package fields
//	rule     the compiled form of one message type: its op, and where its order id, price, size and time are
//
// A rule has every field, and one that the type lacks reads as 0. So the engine reads any message with the same code.

// An op is what a message means for the books, at any venue.
type op uint8

const (
	// These concern no book, or all of them.
	opIgnore op = iota
	opUnknown
	opMalformed
	opSecond // gives the second from which the following messages count
	opEvent  // a system event that only marks a phase of the day
	opStartDay
	opStartSystemHours
	opHaltAll
	opClearAll
	opPart // one of the messages within a packet of CME, but not the last; see Books.ApplyPart
	opLastPart

	// These change one book, and what is known about all.
	opScale // gives the number of decimals of a symbol's prices
	opClear
	opClose // The venue cancels all orders of the symbol, and sends no message for them.
	opQuote
	opHalt
	opResume
	opSuspend // an operational halt
	opUnsuspend
	opReopen // ends both halts
	opPreOpen
	opOpen

	// These change one book, and nothing else.
	opName  // ties a symbol to the venue's number for it, or states a fact that only an Image (a snapshot) keeps
	opLevel // sets the size of a price level
	opAdd
	opModify  // sets size and price
	opReplace // the same, with a new ID
	opReduce
	opDelete
	opExecute
	opExecuteAndResize // states the shares that remain
	opExecuteInCross   // The shares are part of a later opCross.
	opTrade
	opHiddenTrade
	opCross
	opBreak
	opCorrect

	ops // their number
)

// hasBook reports whether o is of the last two groups above, and so names one book.
func (o op) hasBook() bool { return o >= opScale }

// isLocal reports whether o is of the last group above, and so changes nothing but its book.
func (o op) isLocal() bool { return o >= opName }

// An adapter is the table that turns the messages of a venue into ops. It has no offsets,
// because package fields has them. A type without a row is ignored.
type adapter struct {
	clock       clock  // how the messages state their times
	isUnordered bool   // Only the messages of each symbol are in the order of their times.
	hasOrders   bool   // The feed shows single orders. Otherwise it has only levels.
	needsOwners bool   // Most messages name only an order or a trade, and no symbol.
	keyName     string // of the number that stands for a symbol
	keyIsSlot   bool   // That number has only 16 bits, so it can index a table directly.
	hasScales   bool   // Each symbol has its own number of decimals.
	firstFault  string // why no book can be trusted before the first message, or ""
	releases    halts  // the halts that the venue ends for each symbol before its system hours
	notices     []byte // the types that describe a symbol; a book keeps the newest of each for snapshots
	rows        []row
	conditions  []condition
	kindOfID    func(tradeID uint64) TradeKind // returns "" unless the ID shows the kind; may be nil
}

// noStart is the first fault at a venue that announces the start of a day.
// At the others, the day starts with message 1.
const noStart = "the recording does not include the start of the day"

// A row gives the op of some message types. If by names a field, then except maps some of its values to other ops. For
// example, ITCH's type H is opHalt, except that the state T makes it opResume.
type row struct {
	types         []byte
	op            op
	by            string
	except        map[byte]op
	isOldTime     bool      // The time of the message need not be in order with the others.
	length        int       // the least bytes of a message, if fewer suffice than package fields expects
	keepsPriority condition // A modified order loses its priority unless this holds, and its price stays.
}

// A condition applies to a message if the bits of mask have this value in a field of one byte.
// A trade then gets the name as a remark, and with isAuction it counts as part of an auction.
type condition struct {
	field       string
	mask, value byte
	name        Conditions
	isAuction   bool
}

// A venue is an adapter, compiled together with the offsets of its fields.
type venue struct {
	adapter
	typeAt, typeSize int
	bigEndian        bool
	rules            [256]*rule // by type; nil if it is unknown
}

var venues = map[*fields.Protocol]*venue{
	fields.ITCH:     newVenue(fields.ITCH, itchAdapter),
	fields.PITCH:    newVenue(fields.PITCH, pitchAdapter),
	fields.Pillar:   newVenue(fields.Pillar, pillarAdapter),
	fields.XDP:      newVenue(fields.XDP, pillarAdapter),
	fields.DEEPPlus: newVenue(fields.DEEPPlus, iexAdapter(deepPlusRows, showsOrders)),
	fields.DEEP:     newVenue(fields.DEEP, iexAdapter(deepRows, showsLevels)),
	fields.TOPS:     newVenue(fields.TOPS, iexAdapter(topsRows, showsLevels)),
}

// A rule says how to read one type of message. A field that the type lacks is always 0.
type rule struct {
	length       int // the least one, in bytes
	ops          [256]op
	byAt, sideAt int // offsets; the byte at byAt selects one of ops

	key, symbol                     field // key is the venue's number for the symbol, or else the symbol itself
	order, newOrder                 field
	size, remaining, price, tradeID field
	timestamp, seconds, nanoseconds field
	askSize, askPrice, flags        field
	market, decimals                field
	stream, firm                    field // Messages with the same value of stream are in the order of their times.
	number, nextNumber              field // NYSE numbers the messages of each symbol.
	partition                       field // of NYSE's matching engine; each announces its own seconds

	hasLongPrice  bool  // The price has 8 bytes. Only such a price can be too high.
	unit          Price // the price of 1 in the message; 0 if that depends on the symbol
	notice        int   // its index in Book.notices, or -1
	keepsPriority placedCondition
	conditions    []placedCondition
}

type placedCondition struct {
	condition
	at int
}

func (c *placedCondition) holds(m *Message) bool { return m.data[c.at]&c.mask == c.value }

// units has the price of 1 for each number of decimals that a stock exchange uses.
var units = [256]Price{1e9, 1e8, 1e7, 1e6, 1e5, 1e4, 1e3}

func newVenue(p *fields.Protocol, a adapter) *venue {
	v := &venue{adapter: a}
	v.typeAt, v.typeSize, v.bigEndian = p.Encoding()
	sizes := p.Sizes()
	for code, size := range sizes {
		if size > 0 {
			v.rules[code] = v.ignoringRule(p, byte(code))
		}
	}
	for _, row := range a.rows {
		for _, code := range row.types {
			v.rules[code] = v.newRule(p, code, row)
			v.rules[code].length = cmp.Or(row.length, sizes[code])
		}
	}
	return v
}

// ignoringRule returns the rule of a type that changes no book. It reads only the time and the symbol, which put the
// message in order with the others, and let a Filter select it.
func (v *venue) ignoringRule(p *fields.Protocol, code byte) *rule {
	timestamp := p.Place(code, "timestamp")
	r := &rule{
		length: timestamp.Offset + timestamp.Size, timestamp: v.field(timestamp),
		symbol: v.symbolField(p.Place(code, "symbol")), key: v.field(p.Place(code, "symbol_index")),
		firm: v.field(p.Place(code, "mpid")),
	}
	if r.timestamp.exists() {
		r.stream = r.symbol
	}
	return r
}

func (v *venue) newRule(p *fields.Protocol, code byte, row row) *rule {
	// The venues have different names for the same field.
	place := func(names ...string) fields.Place {
		for _, name := range names {
			if found := p.Place(code, name); found != (fields.Place{}) {
				return found
			}
		}
		return fields.Place{}
	}
	named := func(names ...string) field { return v.field(place(names...)) }
	price := place("price", "bid_price")
	symbol := v.symbolField(place("symbol"))
	r := &rule{
		byAt:          place(row.by).Offset,
		key:           cmp.Or(named("locate", "symbol_index"), symbol),
		symbol:        symbol,
		order:         named("order"),
		newOrder:      named("new_order", "order"),
		sideAt:        place("side").Offset, // In DEEP, the type is the side.
		size:          named("size", "shares", "bid_size"),
		remaining:     named("remaining"),
		price:         v.field(price),
		tradeID:       named("trade_id", "match"),
		timestamp:     named("timestamp"),
		askSize:       named("ask_size"),
		askPrice:      named("ask_price"),
		flags:         named("flags"),
		market:        named("market"),
		decimals:      named("price_decimals"),
		firm:          named("mpid", "participant", "firm"),
		number:        named("symbol_seq"),
		nextNumber:    named("next_symbol_seq"),
		partition:     named("system"),
		notice:        slices.Index(v.notices, code),
		keepsPriority: placedCondition{row.keepsPriority, place(row.keepsPriority.field).Offset},
	}
	r.hasLongPrice = price.Size == 8
	if !row.isOldTime {
		r.stream = r.key
		r.seconds = named("seconds")
		r.nanoseconds = named("nanoseconds")
	}
	if price.Decimals > 0 {
		r.unit = units[price.Decimals]
	}
	for value := range r.ops {
		r.ops[value] = cmp.Or(row.except[byte(value)], row.op)
	}
	for _, c := range v.conditions {
		if p := place(c.field); p.Size > 0 {
			r.conditions = append(r.conditions, placedCondition{c, p.Offset})
		}
	}
	return r
}

func (v *venue) ruleOf(m *Message) *rule { return v.rules[m.data[v.typeAt]] }

// knownBytes returns the message without the bytes that a newer version may have appended.
func (r *rule) knownBytes(m *Message) []byte { return m.data[:r.length] }

// A field reads an integer of up to 8 bytes. It has no branch on the size, because the
// processor cannot predict the type of a message. It always loads 8 bytes, and drops the excess.
type field struct {
	at, size  uint8
	shift     uint8 // 64 minus the bits of the field
	bigEndian bool
	mask      uint64 // 0 if the field does not exist
	padding   uint64 // spaces that fill a short symbol up to 8 bytes
}

func (v *venue) field(p fields.Place) field {
	if p.Size == 0 {
		return field{}
	}
	shift := 64 - 8*min(p.Size, 8)
	return field{at: uint8(p.Offset), size: uint8(p.Size), shift: uint8(shift), bigEndian: v.bigEndian, mask: ^uint64(0) >> shift}
}

// symbolField reads the first 8 characters. A shorter field is padded with spaces, so that
// the short and the long types of PITCH give the same number.
func (v *venue) symbolField(p fields.Place) field {
	const spaces = 0x2020202020202020
	f := v.field(p)
	if f.exists() {
		f.padding = spaces &^ f.mask
	}
	return f
}

func (f *field) exists() bool { return f.mask != 0 }

// of returns the value of the field in m, or 0 if the type has no such field.
func (f *field) of(m *Message) uint64 {
	n := binary.LittleEndian.Uint64(m.data[f.at:])
	if f.bigEndian {
		n = bits.ReverseBytes64(n) >> (f.shift % 64) // The remainder spares the compiler a check.
	}
	return n&f.mask | f.padding
}

func (f *field) bytes(m *Message) []byte { return m.data[f.at : f.at+f.size] }
