package flowtest

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"
	_ "time/tzdata" // A test machine may lack the zones.
)

// This file encodes a flow of events as the datagrams of each venue. A call such as m("A", id, size) lists the type of a
// message and then its fields, in the order of the venue's specification. The Go type of each value gives its width.
// Literals fill the fields that no test varies.

// NewYork is the time zone of all four venues.
var NewYork, _ = time.LoadLocation("America/New_York")

// A Datagram is a packet of a venue.
type Datagram struct {
	Time    time.Time // at the venue
	First   uint64    // sequence
	Payload []byte
}

// A Venue encodes one flow.
type Venue interface {
	// opening returns the messages with which a day begins, in packets.
	opening(t time.Time) [][][]byte
	// messages returns the messages of one event, which share a packet.
	messages(e Event) [][]byte
	datagram(t time.Time, first uint64, messages [][]byte) []byte
}

// Venues makes a new Venue for the name of each protocol.
var Venues = map[string]func() Venue{
	"ITCH":   func() Venue { return &itch{replaced: map[uint64]uint64{}, market: MarketOf(nil)} },
	"PITCH":  func() Venue { return new(pitch) },
	"Pillar": func() Venue { return &pillar{sequences: map[string]uint32{}} },
	"DEEP+":  func() Venue { return new(deepPlus) },
}

// Encode returns a day from sequence 1. The last datagrams are those of the events, one for each.
func Encode(v Venue, events []Event) (day []Datagram) {
	next := uint64(1)
	send := func(t time.Time, messages [][]byte) {
		day = append(day, Datagram{t, next, v.datagram(t, next, messages)})
		next += uint64(len(messages))
	}
	start := events[0].Time.Add(-time.Second)
	for _, messages := range v.opening(start) {
		send(start, messages)
	}
	for _, e := range events {
		send(e.Time, v.messages(e))
	}
	return day
}

// pack joins numbers of a fixed size, bytes and strings.
func pack(order binary.ByteOrder, values ...any) (b []byte) {
	for _, v := range values {
		if text, ok := v.(string); ok {
			v = []byte(text)
		}
		var err error
		b, err = binary.Append(b, order, v)
		if err != nil {
			panic(err)
		}
	}
	return b
}

func be(values ...any) []byte { return pack(binary.BigEndian, values...) }
func le(values ...any) []byte { return pack(binary.LittleEndian, values...) }

func padded(text string, width int) string { return fmt.Sprintf("%-*s", width, text) }

// number is the stock locate or the symbol index.
func number(symbol string) int { return slices.Index(Symbols, symbol) + 1 }

func sinceMidnight(t time.Time) time.Duration {
	hour, minute, second := t.In(NewYork).Clock()
	return time.Duration((hour*60+minute)*60+second)*time.Second + time.Duration(t.Nanosecond())
}

// withLengths puts the length before each message.
func withLengths(order binary.ByteOrder, messages [][]byte) (b []byte) {
	for _, m := range messages {
		b = append(b, pack(order, uint16(len(m)), m)...)
	}
	return b
}

func one(message []byte) [][]byte { return [][]byte{message} }

// itch is Nasdaq TotalView-ITCH 5.0 over MoldUDP64. It has no clear, and a modified order gets a new ID.
type itch struct {
	market   *Market
	replaced map[uint64]uint64 // the ID of each order at the venue
}

// message puts the common header before the values: type, stock locate, tracking number, and a time of 6 bytes.
func (*itch) message(code string, t time.Time, symbol string, values ...any) []byte {
	return be(code, uint16(number(symbol)), uint16(0), be(sinceMidnight(t))[2:], be(values...))
}

func (v *itch) opening(t time.Time) [][][]byte {
	messages := one(v.message("S", t, "", "O")) // the start of the day; a stock directory follows
	for _, s := range Symbols {
		messages = append(messages, v.message("R", t, s, padded(s, 8), "QN", uint32(100), "NCZ PNN2N", uint32(0), "N"))
	}
	return [][][]byte{messages}
}

func (v *itch) messages(e Event) (messages [][]byte) {
	defer v.market.Apply(e)
	m := func(code string, values ...any) [][]byte { return one(v.message(code, e.Time, e.Symbol, values...)) }
	id := v.replaced[e.ID]
	symbol := padded(e.Symbol, 8)
	size := uint32(e.Size)
	price := uint32(e.Price)
	switch e.Kind {
	case Add:
		v.replaced[e.ID] = e.ID
		return m("A", e.ID, e.Side, size, symbol, price)
	case Modify:
		v.replaced[e.ID] += 1 << 32 // a new ID that no other order has
		return m("U", id, v.replaced[e.ID], size, price)
	case Cancel:
		return m("X", id, size)
	case Execute:
		return m("E", id, size, e.Trade)
	case ExecuteAt:
		return m("C", id, size, e.Trade, "Y", price)
	case Delete:
		return m("D", id)
	case Hidden:
		return m("P", uint64(0), "B", size, symbol, price, e.Trade)
	case Break:
		return m("B", e.Trade)
	case Halt:
		return m("H", symbol, "H T1  ")
	case Resume:
		return m("H", symbol, "T     ")
	}
	// A Clear becomes a delete of each order. There may be none, so a harmless system event keeps the packet from being empty.
	messages = one(v.message("S", e.Time, "", "Q"))
	for _, id := range slices.Sorted(maps.Keys(v.market.Orders)) {
		messages = append(messages, v.message("D", e.Time, v.market.Orders[id].Symbol, v.replaced[id]))
	}
	return messages
}

func (*itch) datagram(_ time.Time, first uint64, messages [][]byte) []byte {
	return be("FLOW      ", first, uint16(len(messages)), withLengths(binary.BigEndian, messages))
}

// pitch is Cboe's Multicast PITCH 2.x for equities, in unit 1.
type pitch struct {
	second uint32 // of the last Time message; other messages have only nanoseconds
}

func (*pitch) message(code byte, values ...any) []byte {
	body := le(values...)
	return le(uint8(2+len(body)), code, body)
}

func (*pitch) opening(time.Time) [][][]byte { return nil }

func (v *pitch) messages(e Event) (messages [][]byte) {
	if second := uint32(sinceMidnight(e.Time) / time.Second); second != v.second {
		v.second = second
		messages = one(v.message(0x20, second))
	}
	return append(messages, v.event(e))
}

func (v *pitch) event(e Event) []byte {
	m := func(code byte, values ...any) []byte {
		return v.message(code, uint32(e.Time.Nanosecond()), le(values...))
	}
	size := uint32(e.Size)
	shortSize := uint16(e.Size)
	cents := uint16(e.Price / 100)
	isShort := e.Size == uint64(shortSize) && e.Price == 100*uint64(cents)
	isExpanded := len(e.Symbol) > 6
	const flags = uint8(1) // displayed
	switch {
	case e.Kind == Add && isExpanded:
		return m(0x2F, e.ID, e.Side, size, padded(e.Symbol, 8), e.Price, flags, "MPIDN")
	case e.Kind == Add && isShort:
		return m(0x22, e.ID, e.Side, shortSize, padded(e.Symbol, 6), cents, flags)
	case e.Kind == Add:
		return m(0x21, e.ID, e.Side, size, padded(e.Symbol, 6), e.Price, flags)
	case e.Kind == Modify && isShort:
		return m(0x28, e.ID, shortSize, cents, flags)
	case e.Kind == Modify:
		return m(0x27, e.ID, size, e.Price, flags)
	case e.Kind == Cancel && isShort:
		return m(0x26, e.ID, shortSize)
	case e.Kind == Cancel:
		return m(0x25, e.ID, size)
	case e.Kind == Execute:
		return m(0x23, e.ID, size, e.Trade)
	case e.Kind == ExecuteAt:
		return m(0x24, e.ID, size, uint32(e.Remaining), e.Trade, e.Price)
	case e.Kind == Delete:
		return m(0x29, e.ID)
	case e.Kind == Hidden && isExpanded:
		return m(0x30, e.Trade, "B", size, padded(e.Symbol, 8), e.Price, e.Trade)
	case e.Kind == Hidden && isShort:
		return m(0x2B, e.Trade, "B", shortSize, padded(e.Symbol, 6), cents, e.Trade)
	case e.Kind == Hidden:
		return m(0x2A, e.Trade, "B", size, padded(e.Symbol, 6), e.Price, e.Trade)
	case e.Kind == Break:
		return m(0x2C, e.Trade)
	case e.Kind == Halt:
		return m(0x31, padded(e.Symbol, 8), "H0  ")
	case e.Kind == Resume:
		return m(0x31, padded(e.Symbol, 8), "T0  ")
	}
	return m(0x97) // Clear
}

func (*pitch) datagram(_ time.Time, first uint64, messages [][]byte) []byte {
	body := slices.Concat(messages...)
	return le(uint16(8+len(body)), uint8(len(messages)), uint8(1), uint32(first), body)
}

// pillar is the NYSE Pillar Integrated Feed 2.5, with one matching engine.
type pillar struct {
	second    int64
	sequences map[string]uint32 // of each symbol
}

const pillarEngine = 7

func (*pillar) message(code uint16, values ...any) []byte {
	body := le(values...)
	return le(uint16(4+len(body)), code, body)
}

// pillarScale returns the decimals of a symbol's prices, and the factor for a price with four.
func pillarScale(symbol string) (decimals uint8, factor uint64) {
	if number(symbol)%2 == 0 {
		return 6, 100
	}
	return 4, 1
}

func (v *pillar) opening(t time.Time) [][][]byte {
	var mappings [][]byte
	for _, s := range Symbols {
		decimals, _ := pillarScale(s)
		name := append([]byte(s), make([]byte, 12-len(s))...) // with a reserved byte
		mappings = append(mappings, v.message(3, uint32(number(s)), name, uint16(1), uint8(pillarEngine), "N", decimals, "C",
			uint16(100), uint64(0), uint8(0), "Y", uint16(1), uint16(100), uint16(0)))
	}
	reset := v.message(1, uint32(t.Unix()), uint32(t.Nanosecond()), uint8(11), uint8(1))
	return [][][]byte{one(reset), mappings}
}

// about returns the nanoseconds, the symbol index and the next symbol sequence.
func (v *pillar) about(t time.Time, symbol string) []byte {
	v.sequences[symbol]++
	return le(uint32(t.Nanosecond()), uint32(number(symbol)), v.sequences[symbol])
}

func (v *pillar) messages(e Event) (messages [][]byte) {
	if e.Time.Unix() != v.second {
		v.second = e.Time.Unix()
		messages = one(v.message(2, uint32(pillarEngine), uint32(0), uint32(v.second))) // announces the second
	}
	if e.Kind != Clear {
		return append(messages, v.event(e))
	}
	for _, s := range Symbols {
		messages = append(messages, v.message(32, uint32(v.second), v.about(e.Time, s)))
		v.sequences[s]-- // A clear has the number of the next message.
	}
	return messages
}

func (v *pillar) event(e Event) []byte {
	m := func(code uint16, values ...any) []byte {
		return v.message(code, v.about(e.Time, e.Symbol), le(values...))
	}
	status := func(codes string) []byte {
		return v.message(34, uint32(v.second), v.about(e.Time, e.Symbol), codes, make([]byte, 12), " ", uint64(0), "~O", uint8(0))
	}
	_, factor := pillarScale(e.Symbol)
	price := uint32(e.Price * factor)
	size := uint32(e.Size)
	trade := uint32(e.Trade)
	const printable, reserved = uint8(1), uint8(0)
	switch e.Kind {
	case Add:
		return m(100, e.ID, price, size, e.Side, "     ", reserved)
	case Refresh:
		return v.message(106, uint32(v.second), v.about(e.Time, e.Symbol), e.ID, price, size, e.Side, "     ", reserved)
	case Modify:
		return m(101, e.ID, price, size, uint8(1), e.Side, reserved)
	case Cancel:
		return m(101, e.ID, price, uint32(e.Remaining), uint8(0), e.Side, reserved)
	case Execute, ExecuteAt:
		return m(103, e.ID, trade, price, size, printable, reserved, "@   ")
	case Delete:
		return m(102, e.ID, reserved)
	case Hidden:
		return m(110, trade, price, size, printable, "@   ")
	case Break:
		return m(112, trade)
	case Halt:
		return status("4D")
	}
	return status("5~") // Resume
}

func (*pillar) datagram(t time.Time, first uint64, messages [][]byte) []byte {
	flag := uint8(11) // an original packet
	if first == 1 {
		flag = 12 // a reset
	}
	body := slices.Concat(messages...)
	return le(uint16(16+len(body)), flag, uint8(len(messages)), uint32(first), uint32(t.Unix()), uint32(t.Nanosecond()), body)
}

// deepPlus is IEX DEEP+ 1.0.
type deepPlus struct{ offset uint64 }

func (*deepPlus) opening(t time.Time) [][][]byte { return [][][]byte{one(le("SO", t.UnixNano()))} }

func (*deepPlus) messages(e Event) (messages [][]byte) {
	m := func(code string, values ...any) [][]byte {
		return one(le(code, e.Time.UnixNano(), padded(e.Symbol, 8), le(values...)))
	}
	size := uint32(e.Size)
	switch e.Kind {
	case Add:
		return m(map[byte]string{'B': "a8", 'S': "a5"}[e.Side], e.ID, size, e.Price)
	case Modify:
		return m("M\x00", e.ID, size, e.Price)
	case Cancel:
		return m("M\x01", e.ID, uint32(e.Remaining), e.Price)
	case Execute, ExecuteAt:
		return m("L\x00", e.ID, size, e.Price, e.Trade)
	case Delete:
		return m("R\x00", e.ID)
	case Hidden:
		return m("T\x00", size, e.Price, e.Trade)
	case Break:
		return m("B\x00", size, e.Price, e.Trade)
	case Halt:
		return m("HH", "T1  ")
	case Resume:
		return m("HT", "    ")
	}
	for _, e.Symbol = range Symbols { // A Clear needs one message for each symbol. m reads e.Symbol.
		messages = append(messages, m("C\x00")...)
	}
	return messages
}

func (v *deepPlus) datagram(t time.Time, first uint64, messages [][]byte) []byte {
	const version, protocol, channel, session = uint16(1), uint16(0x8005), uint32(1), uint32(0x4e1d0000)
	body, offset := withLengths(binary.LittleEndian, messages), v.offset
	v.offset += uint64(len(body))
	return le(version, protocol, channel, session, uint16(len(body)), uint16(len(messages)), offset, first, t.UnixNano(), body)
}
