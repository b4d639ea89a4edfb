package fields

import (
	"math"
	"regexp"
)

// PITCH is the depth of book of Cboe's US equities exchanges. See: Cboe US Equities/Options
// Multicast Depth of Book (PITCH) 2.41. The feeds of options and futures use the same
// types with other layouts.
var PITCH = newProtocol(Protocol{
	Name: "Cboe PITCH", padding: " ", typeAt: 1, typeSize: 1, typeBase: 16,
	// Most messages name no symbol, but only one of these ids, which an earlier message has tied to a symbol.
	symbolSize: 8, keys: []string{"order", "trade_id"}, endsKey: "delete_order",
	// Messages of older versions end before these fields.
	since: map[field]uint64{pitchEpoch: 1, pitchCustomer: 1},
	// A value beyond these limits shows a message of another layout, which must not be decoded with this table.
	possible: map[field]limit{
		nanoseconds: belowSecond, side: buyOrSell, pitchSymbol: noInstrumentID, symbol: noInstrumentID,
		pitchSeconds: {most: 2 * 24 * 60 * 60}, longPrice: {most: math.MaxInt64},
	},
}, nil, pitchMessages)

var (
	belowSecond = limit{most: 999_999_999}
	buyOrSell   = limit{pattern: regexp.MustCompile(`\A[BS]\z`)}
	// Options and futures have an id of six letters and digits in place of the symbol. So a text of six characters
	// counts as a symbol only if it has no digit.
	noInstrumentID = limit{pattern: regexp.MustCompile(`\A(.{0,5}|.{7,8}|\D{6})\z`)}
)

var (
	nanoseconds = field{"nanoseconds", 4, unsigned} // since the second of the last time message
	order       = field{"order", 8, unsigned}
	side        = field{"side", 1, text}

	pitchSeconds  = field{"seconds", 4, unsigned} // since midnight at the venue
	pitchEpoch    = field{"epoch_seconds", 4, unsigned}
	pitchCustomer = field{"customer", 1, text}
	pitchSymbol   = field{"symbol", 6, text}
	pitchTrade    = field{"trade_id", 8, unsigned}
	pitchFlags    = field{"flags", 1, flags}
	longSize      = field{"size", 4, unsigned}
	shortSize     = field{"size", 2, unsigned}
	longPrice     = field{"price", 8, price4}
	shortPrice    = field{"price", 2, price2}
)

// pitchMessages has a row for each type of message: its code, its name, and its fields after the length and the type. A
// field has a name, a size and a kind. They follow each other without padding, so newProtocol computes their offsets.
var pitchMessages = []message{
	{0x20, "time", []field{pitchSeconds, pitchEpoch}},
	{0x21, "add_order_long", []field{nanoseconds, order, side, longSize, pitchSymbol, longPrice, pitchFlags}},
	{0x22, "add_order_short", []field{nanoseconds, order, side, shortSize, pitchSymbol, shortPrice, pitchFlags}},
	{0x23, "order_executed", []field{nanoseconds, order, longSize, pitchTrade}},
	{0x24, "order_executed_price", []field{nanoseconds, order, longSize, {"remaining", 4, unsigned}, pitchTrade, longPrice}},
	{0x25, "reduce_size_long", []field{nanoseconds, order, longSize}},
	{0x26, "reduce_size_short", []field{nanoseconds, order, shortSize}},
	{0x27, "modify_order_long", []field{nanoseconds, order, longSize, longPrice, pitchFlags}},
	{0x28, "modify_order_short", []field{nanoseconds, order, shortSize, shortPrice, pitchFlags}},
	{0x29, "delete_order", []field{nanoseconds, order}},
	{0x2A, "trade_long", []field{nanoseconds, order, side, longSize, pitchSymbol, longPrice, pitchTrade}},
	{0x2B, "trade_short", []field{nanoseconds, order, side, shortSize, pitchSymbol, shortPrice, pitchTrade}},
	{0x2C, "trade_break", []field{nanoseconds, pitchTrade}},
	{0x2D, "end_of_session", []field{nanoseconds}},
	{0x2F, "add_order_expanded", []field{
		nanoseconds, order, side, longSize, symbol, longPrice, pitchFlags, {"participant", 4, text}, pitchCustomer,
	}},
	{0x30, "trade_expanded", []field{nanoseconds, order, side, longSize, symbol, longPrice, pitchTrade}},
	{0x31, "trading_status", []field{nanoseconds, symbol, {"status", 1, text}, {"reg_sho", 1, text}, {"reserved", 2, text}}},
	{0x95, "auction_update", []field{
		nanoseconds, symbol, {"cross_type", 1, text}, {"reference_price", 8, price4}, {"buy_size", 4, unsigned},
		{"sell_size", 4, unsigned}, {"indicative_price", 8, price4}, {"auction_only_price", 8, price4},
	}},
	{0x96, "auction_summary", []field{nanoseconds, symbol, {"cross_type", 1, text}, longPrice, longSize}},
	{0x97, "unit_clear", []field{nanoseconds}},
	{0x98, "retail_price_improvement", []field{nanoseconds, symbol, {"interest", 1, text}}},
	{0xB1, "time_reference", []field{
		{"midnight", 4, unsigned}, pitchSeconds, nanoseconds, {"trade_date", 4, unsigned},
	}},
	{0xBC, "transaction_begin", []field{nanoseconds}},
	{0xBD, "transaction_end", []field{nanoseconds}},
}
