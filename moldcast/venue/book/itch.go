package book

import "github.com/moldtape/moldtape/moldcast/venue/fields"

// itchAdapter says what each message of ITCH does to a book. Each row maps message types to an op, which is their
// meaning at any venue. If a row names a field in "by", some values of that field select another op: H is a halt, unless
// its state is T.
//
// It follows the Nasdaq TotalView-ITCH 5.0 specification, section 1. The types K and J need no row:
// they describe an auction, whose halt has its own message H.
var itchAdapter = adapter{
	clock: timeOfDay, hasOrders: true,
	keyName:    "stock locate",  // This number stands for the symbol in each message.
	keyIsSlot:  true,            // It has 16 bits, so it can index a table.
	firstFault: noStart,         // No book can be trusted until the start of the day.
	releases:   tradingHalt,     // A symbol is halted unless Nasdaq releases it before its system hours.
	notices:    []byte("HNRYh"), // A book keeps the newest message of these types, for snapshots.
	rows: []row{
		systemEventRow,
		{types: []byte("W"), op: opHaltAll}, // A market-wide circuit breaker is breached.
		{types: []byte("RYN"), op: opName},  // These describe a symbol, and change no order.
		{types: []byte("H"), op: opHalt, by: "state", except: map[byte]op{'T': opResume}},
		{types: []byte("h"), op: opSuspend, by: "action", except: map[byte]op{'T': opUnsuspend}},
		{types: []byte("AF"), op: opMalformed, by: "side", except: map[byte]op{'B': opAdd, 'S': opAdd}},
		{types: []byte("E"), op: opExecute},
		{types: []byte("C"), op: opExecuteInCross, by: "printable", except: map[byte]op{'Y': opExecute}}, // A later Q reports the others.
		{types: []byte("X"), op: opReduce},
		{types: []byte("D"), op: opDelete},
		{types: []byte("U"), op: opReplace},
		{types: []byte("P"), op: opHiddenTrade}, // Since 2014 its side is always B.
		{types: []byte("Q"), op: opCross},
		{types: []byte("B"), op: opBreak},
	},
	conditions: []condition{
		// The remarks on a trade: field, mask, value, name, and whether it is of an auction.
		{"cross_type", 0xFF, 'O', "opening", true},
		{"cross_type", 0xFF, 'C', "closing", true},
		{"cross_type", 0xFF, 'H', "reopening", true},
		{"cross_type", 0xFF, 'I', "intraday_cross", true},
	},
}

// systemEventRow is the same at Nasdaq and IEX. The other events only mark the phases of the day.
var systemEventRow = row{types: []byte("S"), op: opEvent, by: "event", except: map[byte]op{'O': opStartDay, 'S': opStartSystemHours}}

// itchMarkets has the codes with which an operational halt names its market.
var itchMarkets = map[byte]fields.Market{'Q': fields.Nasdaq, 'B': fields.BX, 'X': fields.PSX}
