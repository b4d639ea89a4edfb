package book

import "slices"

// The values of hasOrders for iexAdapter.
const showsOrders, showsLevels = true, false

// iexAdapter returns the table that says what the messages of an IEX feed do to a book. Each row maps message types to an
// op, which is their meaning at any venue. If a row names a field in "by", some values of that field select another op: H
// is a halt, unless its status is T. It follows the specifications of IEX DEEP 1.08, TOPS 1.66 and DEEP+ 1.04.
func iexAdapter(own []row, hasOrders bool) adapter {
	return adapter{
		clock:       instant,
		isUnordered: true, // Only the messages of each symbol are in time order.
		hasOrders:   hasOrders,
		firstFault:  noStart,                       // No book can be trusted until the start of the day.
		releases:    tradingHalt | operationalHalt, // IEX ends both halts for each symbol before its system hours.
		rows:        slices.Concat(iexRows, own),
		conditions: []condition{
			// The remarks on a trade: field, mask, value, name, and whether it is of an auction.
			{"flags", 0x80, 0x80, "intermarket_sweep", false},
			{"flags", 0x40, 0x40, "extended_hours", false},
			{"flags", 0x20, 0x20, "odd_lot", false},
			{"flags", 0x10, 0x10, "trade_through_exempt", false},
			{"flags", 0x08, 0x08, "single_price_cross", true},
		},
	}
}

// iexRows are the types that all three feeds share.
var iexRows = []row{
	systemEventRow,
	{types: []byte("H"), op: opHalt, by: "status", except: map[byte]op{'T': opResume}},
	{types: []byte("O"), op: opSuspend, by: "status", except: map[byte]op{'N': opUnsuspend}},
	{types: []byte("B"), op: opBreak},
}

var deepPlusRows = []row{
	{types: []byte("a"), op: opMalformed, by: "side", except: map[byte]op{'8': opAdd, '5': opAdd}}, // 8 buys, and 5 sells.
	{types: []byte("M"), op: opModify, keepsPriority: condition{field: "flags", mask: 1, value: 1}},
	{types: []byte("R"), op: opDelete},
	{types: []byte("L"), op: opExecute},
	{types: []byte("T"), op: opHiddenTrade},
	{types: []byte("C"), op: opClear},
}

var deepRows = []row{
	{types: []byte("85"), op: opLevel}, // 8 is a bid, and 5 an offer.
	{types: []byte("T"), op: opTrade},
}

var topsRows = []row{
	{types: []byte("Q"), op: opQuote},
	{types: []byte("T"), op: opTrade},
}
