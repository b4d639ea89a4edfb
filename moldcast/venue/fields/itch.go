package fields

// ITCH is Nasdaq TotalView-ITCH 5.0. BX and PSX send a subset.
var ITCH = newProtocol(Protocol{
	Name: "ITCH 5.0", Timed: true, bigEndian: true, padding: " ", typeSize: 1,
	symbolSize: 8, KeyName: "locate code", keys: []string{"locate"},
}, itchHeader, itchMessages)

var itchHeader = []field{{"locate", 2, unsigned}, {"tracking", 2, unsigned}, {"timestamp", 6, timeOfDay}}

// itchMessages has a row for each type of message: its code, its name, and the name, size and kind of each field after
// itchHeader. The fields follow each other without padding, so newProtocol computes their offsets.
var itchMessages = []message{
	{'S', "system_event", []field{{"event", 1, text}}},
	{'R', "stock_directory", []field{
		symbol, {"market_category", 1, text}, {"financial_status", 1, text}, {"round_lot_size", 4, unsigned},
		{"round_lots_only", 1, text}, {"issue_classification", 1, text}, {"issue_subtype", 2, text},
		{"authenticity", 1, text}, {"short_sale_threshold", 1, text}, {"ipo", 1, text}, {"luld_tier", 1, text},
		{"etp", 1, text}, {"etp_leverage", 4, unsigned}, {"inverse", 1, text},
	}},
	{'H', "trading_action", []field{symbol, {"state", 1, text}, {"reserved", 1, text}, {"reason", 4, text}}},
	{'Y', "reg_sho", []field{symbol, {"action", 1, text}}},
	{'L', "participant_position", []field{
		{"mpid", 4, text}, symbol, {"primary", 1, text}, {"mode", 1, text}, {"state", 1, text},
	}},
	{'V', "mwcb_levels", []field{{"level_1", 8, price8}, {"level_2", 8, price8}, {"level_3", 8, price8}}},
	{'W', "mwcb_status", []field{{"breached_level", 1, text}}},
	{'K', "ipo_quoting_period", []field{
		symbol, {"release_time", 4, unsigned}, {"qualifier", 1, text}, {"price", 4, price4},
	}},
	{'J', "luld_auction_collar", []field{
		symbol, {"reference_price", 4, price4}, {"upper_collar", 4, price4}, {"lower_collar", 4, price4},
		{"extension", 4, unsigned},
	}},
	{'h', "operational_halt", []field{symbol, {"market", 1, text}, {"action", 1, text}}},
	{'A', "add_order", []field{
		{"order", 8, unsigned}, {"side", 1, text}, {"shares", 4, unsigned}, symbol, {"price", 4, price4},
	}},
	{'F', "add_order_mpid", []field{
		{"order", 8, unsigned}, {"side", 1, text}, {"shares", 4, unsigned}, symbol, {"price", 4, price4},
		{"mpid", 4, text},
	}},
	{'E', "order_executed", []field{{"order", 8, unsigned}, {"shares", 4, unsigned}, {"match", 8, unsigned}}},
	{'C', "order_executed_price", []field{
		{"order", 8, unsigned}, {"shares", 4, unsigned}, {"match", 8, unsigned}, {"printable", 1, text},
		{"price", 4, price4},
	}},
	{'X', "order_cancel", []field{{"order", 8, unsigned}, {"shares", 4, unsigned}}},
	{'D', "order_delete", []field{{"order", 8, unsigned}}},
	{'U', "order_replace", []field{
		{"order", 8, unsigned}, {"new_order", 8, unsigned}, {"shares", 4, unsigned}, {"price", 4, price4},
	}},
	{'P', "hidden_trade", []field{
		{"order", 8, unsigned}, {"side", 1, text}, {"shares", 4, unsigned}, symbol, {"price", 4, price4},
		{"match", 8, unsigned},
	}},
	{'Q', "cross_trade", []field{
		{"shares", 8, unsigned}, symbol, {"price", 4, price4}, {"match", 8, unsigned}, {"cross_type", 1, text},
	}},
	{'B', "broken_trade", []field{{"match", 8, unsigned}}},
	{'I', "imbalance", []field{
		{"paired_shares", 8, unsigned}, {"imbalance_shares", 8, unsigned}, {"direction", 1, text}, symbol,
		{"far_price", 4, price4}, {"near_price", 4, price4}, {"reference_price", 4, price4}, {"cross_type", 1, text},
		{"price_variation", 1, text},
	}},
	{'N', "retail_interest", []field{symbol, {"interest", 1, text}}},
	{'O', "direct_listing", []field{
		symbol, {"eligible", 1, text}, {"minimum_price", 4, price4}, {"maximum_price", 4, price4},
		{"near_price", 4, price4}, {"near_time", 8, unsigned}, {"lower_collar", 4, price4},
		{"upper_collar", 4, price4},
	}},
}
