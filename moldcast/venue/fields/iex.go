package fields

import "slices"

// The feeds of IEX: DEEP 1.0, DEEP+ 1.0 and TOPS 1.6, after the specifications of these names.
// The trades of TOPS 1.5 end with four more bytes.
var (
	DEEP     = newIEX("IEX DEEP", deepMessages)
	DEEPPlus = newIEX("IEX DEEP+", deepPlusMessages)
	TOPS     = newIEX("IEX TOPS", topsMessages)
)

func newIEX(name string, own []message) *Protocol {
	p := Protocol{Name: name, Timed: true, padding: " ", typeSize: 1, symbolSize: 8}
	return newProtocol(p, nil, slices.Concat(iexMessages, own))
}

// ofIEX returns the protocol that has an ID in the header of IEX-TP, the transport of these feeds, or nil.
func ofIEX(id uint16) *Protocol {
	return map[uint16]*Protocol{0x8002: TOPS, 0x8003: TOPS, 0x8004: DEEP, 0x8005: DEEPPlus}[id]
}

const iexTimeAt = 2 // the offset of the timestamp, which is the same in all types

var iexTime = field{"timestamp", 8, instant}

// iexMessages are the types that all three feeds share. A row has the code of a type, its name, and the name, size and kind
// of each field. The fields follow each other without padding, so newProtocol computes their offsets.
var iexMessages = []message{
	{'S', "system_event", []field{{"event", 1, text}, iexTime}},
	{'D', "security_directory", []field{
		{"flags", 1, flags}, iexTime, symbol, {"round_lot_size", 4, unsigned}, {"adjusted_poc_price", 8, price4},
		{"luld_tier", 1, unsigned},
	}},
	{'H', "trading_status", []field{{"status", 1, text}, iexTime, symbol, {"reason", 4, text}}},
	{'I', "retail_liquidity", []field{{"indicator", 1, text}, iexTime, symbol}},
	{'O', "operational_halt", []field{{"status", 1, text}, iexTime, symbol}},
	{'P', "short_sale_test", []field{{"status", 1, unsigned}, iexTime, symbol, {"detail", 1, text}}},
	{'T', "trade", []field{
		{"flags", 1, flags}, iexTime, symbol, {"size", 4, unsigned}, {"price", 8, price4}, {"trade_id", 8, signed},
	}},
	{'B', "trade_break", []field{
		{"flags", 1, flags}, iexTime, symbol, {"size", 4, unsigned}, {"price", 8, price4}, {"trade_id", 8, signed},
	}},
	{'X', "official_price", []field{{"price_type", 1, text}, iexTime, symbol, {"price", 8, price4}}},
	{'A', "auction", []field{
		{"auction_type", 1, text}, iexTime, symbol, {"paired_shares", 4, unsigned}, {"reference_price", 8, price4},
		{"indicative_price", 8, price4}, {"imbalance_shares", 4, unsigned}, {"imbalance_side", 1, text},
		{"extension", 1, unsigned}, {"scheduled_time", 4, unsigned}, {"book_clearing_price", 8, price4},
		{"collar_reference_price", 8, price4}, {"lower_collar", 8, price4}, {"upper_collar", 8, price4},
	}},
}

var deepMessages = []message{
	{'E', "security_event", []field{{"event", 1, text}, iexTime, symbol}},
	{'8', "buy_level", []field{{"flags", 1, flags}, iexTime, symbol, {"size", 4, unsigned}, {"price", 8, price4}}},
	{'5', "sell_level", []field{{"flags", 1, flags}, iexTime, symbol, {"size", 4, unsigned}, {"price", 8, price4}}},
}

var deepPlusMessages = []message{
	{'E', "security_event", []field{{"event", 1, text}, iexTime, symbol}},
	{'a', "add_order", []field{{"side", 1, text}, iexTime, symbol, order, longSize, longPrice}},
	{'M', "modify_order", []field{{"flags", 1, flags}, iexTime, symbol, order, longSize, longPrice}},
	{'R', "delete_order", []field{{"flags", 1, flags}, iexTime, symbol, order}},
	{'L', "order_executed", []field{{"flags", 1, flags}, iexTime, symbol, order, longSize, longPrice, {"trade_id", 8, signed}}},
	{'C', "clear_book", []field{{"flags", 1, flags}, iexTime, symbol}},
}

var topsMessages = []message{
	{'Q', "quote", []field{
		{"flags", 1, flags}, iexTime, symbol, {"bid_size", 4, unsigned}, {"bid_price", 8, price4},
		{"ask_price", 8, price4}, {"ask_size", 4, unsigned},
	}},
}
