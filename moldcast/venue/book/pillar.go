package book

import "github.com/moldtape/moldtape/moldcast"

const pillarRefresh = 106 // Add Order Refresh

// pillarAdapter says what each message of NYSE does to a book. Each row maps message types to an op, which is their
// meaning at any venue. If a row names a field in "by", some values of that field select another op. opName changes no
// order, and isOldTime marks a type whose time may lie before that of earlier messages. It follows NYSE Pillar Integrated
// Feed 2.5 and the Common Client Specification 2.4.
//
// A channel may carry several partitions of the matching engine, so only the messages of each symbol are in time order.
var pillarAdapter = adapter{
	clock: secondSince1970, isUnordered: true, hasOrders: true,
	hasScales: true, // Each symbol has its own decimals. No other venue has that, so the functions below test it for NYSE.
	keyName:   "symbol index",
	notices:   []byte{3, 34}, // A book keeps the newest Symbol Index Mapping and Security Status, for snapshots.
	rows: []row{
		{types: []byte{2}, op: opSecond},
		{types: []byte{3}, op: opScale},
		{types: []byte{32}, op: opClear},
		{types: []byte{34}, op: opName, by: "status", except: map[byte]op{
			'4': opHalt, '6': opSuspend, '5': opReopen,
			'P': opPreOpen, 'B': opPreOpen, 'E': opOpen, 'O': opOpen, 'L': opOpen,
			'X': opClose, // Integrated Feed 2.5g, section 4
		}},
		{types: []byte{100}, op: opMalformed, by: "side", except: map[byte]op{'B': opAdd, 'S': opAdd}},
		{types: []byte{pillarRefresh}, op: opMalformed, by: "side", except: map[byte]op{'B': opAdd, 'S': opAdd}, isOldTime: true},
		{types: []byte{101}, op: opModify, keepsPriority: condition{field: "position_change", mask: 0xFF, value: 0}},
		{types: []byte{102}, op: opDelete},
		{types: []byte{103}, op: opExecute, by: "printable", except: map[byte]op{0: opExecuteInCross}},
		{types: []byte{104}, op: opReplace},
		// Imbalance and Retail Price Improvement change no book, but advance the symbol's own sequence number. That lies
		// within the first 20 bytes of an Imbalance.
		{types: []byte{105}, op: opName, isOldTime: true, length: 20},
		{types: []byte{114}, op: opName, isOldTime: true},
		{types: []byte{110}, op: opHiddenTrade, by: "printable", except: map[byte]op{0: opName}},
		{types: []byte{111}, op: opCross},
		{types: []byte{112}, op: opBreak},
		{types: []byte{113}, op: opCorrect},
	},
	conditions: []condition{
		// The remarks on a trade: field, mask, value, name, and whether it is of an auction.
		{"cross_type", 0xFF, 'E', "early_opening", true},
		{"cross_type", 0xFF, 'O', "opening", true},
		{"cross_type", 0xFF, '5', "reopening", true},
		{"cross_type", 0xFF, '6', "closing", true},
		{"condition_1", 0xFF, 'C', "cash", false},
		{"condition_2", 0xFF, 'F', "intermarket_sweep", false},
		{"condition_2", 0xFF, 'O', "opening", true},
		{"condition_2", 0xFF, '5', "reopening", true},
		{"condition_2", 0xFF, '6', "closing", true},
		{"condition_2", 0xFF, '7', "qualified_contingent", false},
		{"condition_3", 0xFF, 'T', "extended_hours", false},
		{"condition_3", 0xFF, 'U', "extended_hours out_of_sequence", false},
		{"condition_3", 0xFF, 'Z', "out_of_sequence", false},
		{"condition_4", 0xFF, 'I', "odd_lot", false},
		{"condition_4", 0xFF, 'V', "contingent", false},
	},
}

// In a refresh, NYSE clears a book and then repeats its open orders. Until the last one, the book is incomplete, and has
// this fault.
const refreshFault = "the venue has not sent all orders of its refresh yet"

// IsRefresh reports whether m is an order that NYSE repeats after it has cleared the book. A Decoder may be of any venue, and
// d.venue.hasScales is true only for NYSE.
func (d *Decoder) IsRefresh(m *Message) bool {
	return d.venue.hasScales && m.op == opAdd && m.data[d.venue.typeAt] == pillarRefresh
}

// MayPrecedeRefresh reports whether m begins a refresh of NYSE, or is one of its orders.
func (d *Decoder) MayPrecedeRefresh(m *Message) bool {
	return d.venue.hasScales && m.op == opClear || d.IsRefresh(m)
}

// JoinRefresh takes an order that IsRefresh, and the two messages before it. It marks those that belong to the same
// refresh, so that their book counts as incomplete after them. No message announces the end of a refresh, so only the next order
// shows that it continues. The caller must therefore decode ahead of what it applies.
func (d *Decoder) JoinRefresh(order, previous, beforeThat *Message) {
	keyOf := func(m *Message) uint64 { return d.venue.ruleOf(m).key.of(m) } // the symbol index
	for i, m := range [...]*Message{previous, beforeThat} {
		isAdjacent := m.Seq+moldcast.Seq(i+1) == order.Seq
		if !isAdjacent || !m.op.hasBook() || keyOf(m) != keyOf(order) {
			return
		}
		m.marks |= refreshContinues
		if m.op == opClear {
			return // The refresh begins here.
		}
	}
}
