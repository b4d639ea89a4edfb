package fields

import (
	"regexp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Pillar is the Integrated Feed of NYSE's equities exchanges. See: NYSE Pillar Integrated
// Feed Client Specification 2.5, and the Common Client Specification for the types below 100.
var Pillar = newNYSE("NYSE Pillar Integrated", condition1, field{"condition_2", 1, text}, field{"condition_3", 1, text}, field{"condition_4", 1, text})

// XDP is that feed in the versions 2.1 to 2.3, whose trades have an ID in place of their conditions.
var XDP = newNYSE("NYSE XDP Integrated", field{"db_exec_id", 4, unsigned})

// xdpUntil is the beginning of 2022. Version 2.4 came in its first quarter, and no message says which version it has.
const xdpUntil = 1_640_995_200 * moldcast.Stamp(time.Second)

func newNYSE(name string, endOfTrade ...field) *Protocol {
	p := nyse
	p.Name = name
	table := slices.Clone(pillarMessages)
	for i, m := range table {
		if slices.Contains(m.fields, printable) {
			table[i].fields = slices.Concat(m.fields, endOfTrade)
		}
	}
	return newProtocol(p, nil, table)
}

var nyse = Protocol{
	padding: "\x00 ", typeAt: 2, typeSize: 2, typeBase: 10,
	// Most messages name their symbol only by an index. Each symbol has its own decimals for prices of the kind scaled.
	symbolSize: 11, KeyName: "symbol index", keys: []string{"symbol_index"}, hasScales: true,
	// A message may end before these fields. Only the first packet of a symbol's refresh (snapshot) has them.
	since: map[field]uint64{lastSeq: 1, lastSymbolSeq: 1},
	// A value beyond these limits shows a message of another layout, which must not be decoded with this table.
	possible: map[field]limit{
		nanoseconds: belowSecond, printable: {most: 1}, pillarDecimals: {most: 9},
		// Older versions of the feed have binary numbers where these characters are.
		side: {pattern: regexp.MustCompile(`\A[BS]?\z`)}, condition1: {pattern: regexp.MustCompile(`\A[!-~]?\z`)},
	},
}

var (
	pillarDecimals = field{"price_decimals", 1, unsigned}
	condition1     = field{"condition_1", 1, text}
	seconds        = field{"seconds", 4, unsigned} // since 1970
	symbolIndex    = field{"symbol_index", 4, indexed}
	symbolSeq      = field{"symbol_seq", 4, unsigned}
	lastSeq        = field{"last_seq", 4, unsigned}
	lastSymbolSeq  = field{"last_symbol_seq", 4, unsigned}
	pillarPrice    = field{"price", 4, scaled}
	pillarTrade    = field{"trade_id", 4, unsigned}
	printable      = field{"printable", 1, unsigned}
	firm           = field{"firm", 5, text}
	reserved       = field{"reserved", 1, unsigned}
)

// pillarMessages has a row for each type of message: its code, its name, and its fields after the size and the type. A
// field has a name, a size and a kind. They follow each other without padding, so newProtocol computes their offsets.
// newNYSE adds the last fields of the two types that have the field printable.
var pillarMessages = []message{
	{1, "sequence_reset", []field{seconds, nanoseconds, {"product", 1, unsigned}, {"channel", 1, unsigned}}},
	{2, "time", []field{{"system", 4, unsigned}, symbolSeq, seconds}},
	{3, "symbol_mapping", []field{
		{"symbol_index", 4, unsigned}, {"symbol", 11, text}, reserved, {"market", 2, unsigned}, {"system", 1, unsigned},
		{"exchange", 1, text}, pillarDecimals, {"security_type", 1, text}, {"lot_size", 2, unsigned},
		{"previous_close", 4, scaled}, {"previous_volume", 4, unsigned}, {"price_resolution", 1, unsigned},
		{"round_lot", 1, text}, {"minimum_variation", 2, unsigned}, {"unit_of_trade", 2, unsigned},
		{"late_close", 1, unsigned}, {"extended_hours", 1, unsigned},
	}},
	{32, "symbol_clear", []field{seconds, nanoseconds, symbolIndex, {"next_symbol_seq", 4, unsigned}}},
	{34, "security_status", []field{
		seconds, nanoseconds, symbolIndex, symbolSeq, {"status", 1, text}, {"halt_condition", 1, text},
		{"reserved", 4, unsigned}, {"price_1", 4, scaled}, {"price_2", 4, scaled}, {"ssr_exchange", 1, text},
		{"ssr_volume", 4, unsigned}, {"ssr_time", 4, unsigned}, {"ssr_state", 1, text}, {"market_state", 1, text},
		{"session_state", 1, text},
	}},
	{35, "refresh_header", []field{
		{"packet", 2, unsigned}, {"packets", 2, unsigned}, lastSeq, lastSymbolSeq,
	}},
	{100, "add_order", []field{nanoseconds, symbolIndex, symbolSeq, order, pillarPrice, longSize, side, firm, reserved}},
	{101, "modify_order", []field{
		nanoseconds, symbolIndex, symbolSeq, order, pillarPrice, longSize, {"position_change", 1, unsigned},
		side, reserved,
	}},
	{102, "delete_order", []field{nanoseconds, symbolIndex, symbolSeq, order, reserved}},
	{103, "order_executed", []field{
		nanoseconds, symbolIndex, symbolSeq, order, pillarTrade, pillarPrice, longSize, printable, reserved,
	}},
	{104, "replace_order", []field{
		nanoseconds, symbolIndex, symbolSeq, order, {"new_order", 8, unsigned}, pillarPrice, longSize,
		side, reserved,
	}},
	{105, "imbalance", []field{
		seconds, nanoseconds, symbolIndex, symbolSeq, {"reference_price", 4, scaled}, {"paired_size", 4, unsigned},
		{"imbalance_size", 4, unsigned}, {"market_imbalance_size", 4, unsigned}, {"auction_time", 2, unsigned},
		{"cross_type", 1, text}, {"imbalance_side", 1, text}, {"book_clearing_price", 4, scaled},
		{"auction_clearing_price", 4, scaled}, {"ssr_filing_price", 4, scaled}, {"indicative_price", 4, scaled},
		{"upper_collar", 4, scaled}, {"lower_collar", 4, scaled}, {"auction_status", 1, unsigned},
		{"freeze_status", 1, unsigned}, {"extensions", 1, unsigned}, {"unpaired_size", 4, unsigned},
		{"unpaired_side", 1, text}, reserved,
	}},
	{106, "add_order_refresh", []field{
		seconds, nanoseconds, symbolIndex, symbolSeq, order, pillarPrice, longSize, side, firm, reserved,
	}},
	{110, "hidden_trade", []field{
		nanoseconds, symbolIndex, symbolSeq, pillarTrade, pillarPrice, longSize, printable,
	}},
	{111, "cross_trade", []field{nanoseconds, symbolIndex, symbolSeq, pillarTrade, pillarPrice, longSize, {"cross_type", 1, text}}},
	{112, "trade_cancel", []field{nanoseconds, symbolIndex, symbolSeq, pillarTrade}},
	{113, "cross_correction", []field{nanoseconds, symbolIndex, symbolSeq, pillarTrade, longSize}},
	{114, "retail_price_improvement", []field{nanoseconds, symbolIndex, symbolSeq, {"interest", 1, text}}},
	{223, "stock_summary", []field{
		seconds, nanoseconds, symbolIndex, {"high", 4, scaled}, {"low", 4, scaled}, {"open", 4, scaled},
		{"close", 4, scaled}, {"volume", 4, unsigned},
	}},
}
