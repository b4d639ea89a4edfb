package book

// pitchAdapter says what each message of PITCH does to a book. Each row maps message types to an op, which is their
// meaning at any venue. If a row names a field in "by", some values of that field select another op: an add is malformed,
// unless its side is B or S. It follows Cboe US Equities/Options Multicast Depth of Book (PITCH) 2.41.
//
// The Auction Summary only repeats the sum of the executions of an auction, so it has no row.
var pitchAdapter = adapter{
	clock:       secondOfDay,
	hasOrders:   true,
	needsOwners: true,               // Most messages name only an order or a trade, so its symbol must be remembered.
	notices:     []byte{0x31, 0x98}, // A book keeps the newest message of these types, for snapshots.
	kindOfID:    kindOfExecution,
	rows: []row{
		{types: []byte{0x20}, op: opSecond},                                                                         // Time
		{types: []byte{0x97}, op: opClearAll},                                                                       // Unit Clear
		{types: []byte{0x31}, op: opHalt, by: "status", except: map[byte]op{'T': opResume}},                         // Trading Status
		{types: []byte{0x98}, op: opName},                                                                           // Retail Price Improvement
		{types: []byte{0x21, 0x22, 0x2F}, op: opMalformed, by: "side", except: map[byte]op{'B': opAdd, 'S': opAdd}}, // Add Order
		{types: []byte{0x23}, op: opExecute},                                                                        // Order Executed
		{types: []byte{0x24}, op: opExecuteAndResize},                                                               // Order Executed at Price/Size
		{types: []byte{0x25, 0x26}, op: opReduce},                                                                   // Reduce Size
		// Modify Order. Its flag 2 is Maintain Priority.
		{types: []byte{0x27, 0x28}, op: opModify, keepsPriority: condition{field: "flags", mask: 2, value: 2}},
		{types: []byte{0x29}, op: opDelete},                  // Delete Order
		{types: []byte{0x2A, 0x2B, 0x30}, op: opHiddenTrade}, // Trade, whose side is always B
		{types: []byte{0x2C}, op: opBreak},                   // Trade Break
	},
}

// kindOfExecution reads the first character of an Execution ID, which Cboe shows as nine digits in base 36.
func kindOfExecution(id uint64) TradeKind {
	const firstDigit = 36 * 36 * 36 * 36 * 36 * 36 * 36 * 36
	switch id/firstDigit - 10 + 'A' {
	case 'C', 'M', 'P': // an auction, the Cboe Market Close, and a periodic auction
		return Auction
	case 'R':
		return Routed
	}
	return ""
}
