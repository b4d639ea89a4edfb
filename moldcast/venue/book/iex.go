package book

import "slices"

// iexAdapter returns the table that says what the messages of an IEX feed do to a book. Each row maps message types to an
// op, and its field "by" may select an exception. It follows the specifications of IEX DEEP 1.08, TOPS 1.66 and DEEP+ 1.04.
func iexAdapter(own []row, hasOrders bool) adapter {
	return adapter{
		clock: instant, isUnordered: true, hasOrders: hasOrders,
		firstFault: noStart, releases: tradingHalt | operationalHalt,
		rows: slices.Concat(iexRows, own),
		conditions: []condition{
			{"flags", 0x80, 0x80, "intermarket_sweep", false},
			{"flags", 0x40, 0x40, "extended_hours", false},
			{"flags", 0x20, 0x20, "odd_lot", false},
			{"flags", 0x10, 0x10, "trade_through_exempt", false},
			{"flags", 0x08, 0x08, "single_price_cross", true},
		},
	}
}

var iexRows = []row{
	systemEventRow,
	{types: []byte("H"), op: opHalt, by: "status", except: map[byte]op{'T': opResume}},
	{types: []byte("O"), op: opSuspend, by: "status", except: map[byte]op{'N': opUnsuspend}},
	{types: []byte("B"), op: opBreak},
}

var deepPlusRows = []row{
	{types: []byte("a"), op: opMalformed, by: "side", except: map[byte]op{'8': opAdd, '5': opAdd}},
	{types: []byte("M"), op: opModify},
	{types: []byte("R"), op: opDelete},
	{types: []byte("L"), op: opExecute},
	{types: []byte("T"), op: opHiddenTrade},
	{types: []byte("C"), op: opClear},
}

var deepRows = []row{
	{types: []byte("85"), op: opLevel},
	{types: []byte("T"), op: opTrade},
}

var topsRows = []row{
	{types: []byte("Q"), op: opQuote},
	{types: []byte("T"), op: opTrade},
}
