package book

// pitchAdapter says what each message of PITCH does to a book. Each row maps message types to an op, and its field "by" may
// select an exception: an add with a side other than B or S is malformed. It follows Cboe US Equities/Options Multicast
// Depth of Book (PITCH) 2.41.
//
// The feed does not mark the executions of an auction. Its Auction Summary only repeats their sum, so it has no row.
var pitchAdapter = adapter{
	clock: secondOfDay, hasOrders: true, needsOwners: true, notices: []byte{0x31, 0x98},
	rows: []row{
		{types: []byte{0x20}, op: opSecond},
		{types: []byte{0x97}, op: opClearAll}, // Unit Clear
		{types: []byte{0x31}, op: opHalt, by: "status", except: map[byte]op{'T': opResume}},
		{types: []byte{0x98}, op: opName},
		{types: []byte{0x21, 0x22, 0x2F}, op: opMalformed, by: "side", except: map[byte]op{'B': opAdd, 'S': opAdd}},
		{types: []byte{0x23}, op: opExecute},
		{types: []byte{0x24}, op: opExecuteAndResize},
		{types: []byte{0x25, 0x26}, op: opReduce},
		{types: []byte{0x27, 0x28}, op: opModify, keepsPriority: condition{field: "flags", mask: 2, value: 2}}, // Maintain Priority
		{types: []byte{0x29}, op: opDelete},
		{types: []byte{0x2A, 0x2B, 0x30}, op: opHiddenTrade}, // Its side is always B.
		{types: []byte{0x2C}, op: opBreak},
	},
}
