package fields_test

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// pack joins strings and numbers of a fixed size.
func pack(order binary.ByteOrder, values ...any) (b []byte) {
	for _, v := range values {
		if s, isText := v.(string); isText {
			v = []byte(s)
		}
		var err error
		if b, err = binary.Append(b, order, v); err != nil {
			panic(err)
		}
	}
	return b
}

func le(values ...any) []byte { return pack(binary.LittleEndian, values...) }

type (
	u8  = uint8
	u16 = uint16
	u32 = uint32
	u64 = uint64
)

func pitch(code u8, values ...any) []byte {
	body := le(values...)
	return le(u8(6+len(body)), code, u32(5), body)
}

func pillar(code u16, values ...any) []byte {
	body := le(values...)
	return le(u16(4+len(body)), code, body)
}

func pitchAdd(order u64, symbol string) []byte {
	return pitch(0x22, order, "B", u16(100), fmt.Sprintf("%-6s", symbol), u16(1234), u8(1))
}

func pillarMapping(index u32, symbol string, decimals u8) []byte {
	var name [11]byte
	copy(name[:], symbol)
	return pillar(3, index, name, [4]byte{}, "N", decimals, [19]byte{})
}

func pillarAdd(index u32) []byte {
	return pillar(100, u32(5), index, u32(1), u64(9), u32(123456), u32(100), "S", "     ", u8(0))
}

func detect(feed string, messages [][]byte, schemas ...*fields.Schema) *fields.Protocol {
	var framed []byte
	for _, msg := range messages {
		framed = moldcast.AppendMessage(framed, msg)
	}
	p, _ := fields.Detect(moldcast.Feed{Name: feed}, []moldcast.Piece{{Msgs: moldcast.MessagesOf(framed, len(messages))}}, schemas...)
	return p
}

// A query has the lists of --type and --symbol.
type query struct {
	types, symbols []string
	json           bool
}

func bySymbol(symbols ...string) query { return query{symbols: symbols} }

// lines returns the selected lines without their times. The messages count from 1.
func (q query) lines(t testing.TB, p *fields.Protocol, messages ...[]byte) (lines []string, _ *fields.Selector) {
	t.Helper()
	s, err := fields.NewSelector(p, q.types, q.symbols)
	if err != nil {
		t.Fatal(err)
	}
	printer := fields.Printer{Protocol: p, JSON: q.json, Zone: time.UTC}
	for i, msg := range messages {
		s.Select(&fields.Message{Seq: moldcast.Seq(i + 1), Data: msg}, func(m *fields.Message) {
			line := strings.TrimSuffix(string(printer.Append(nil, m)), "\n")
			lines = append(lines, strings.Replace(line, " 1970-01-01T00:00:00.000000000Z", "", 1))
		})
	}
	return lines, s
}

func (q query) wantSeqs(t *testing.T, want string, p *fields.Protocol, messages ...[]byte) *fields.Selector {
	t.Helper()
	lines, s := q.lines(t, p, messages...)
	var seqs []string
	for _, line := range lines {
		seqs = append(seqs, strings.Fields(line)[0])
	}
	if got := strings.Join(seqs, " "); got != want {
		t.Errorf("%v selects %q, want %q", q, got, want)
	}
	return s
}

func wantLines(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestPITCHFindsTheSymbolOfOrdersAndTrades(t *testing.T) {
	day := [][]byte{
		pitchAdd(1, "AAA"), pitchAdd(2, "BBB"),
		pitch(0x23, u64(1), u32(10), u64(2)), pitch(0x23, u64(2), u32(10), u64(1)),
		pitch(0x29, u64(1)), pitch(0x2C, u64(1)), pitch(0x2C, u64(2)),
		pitchAdd(1, "BBB"), pitch(0x29, u64(1)), pitch(0x29, u64(77)), pitch(0x97),
	}
	if s := bySymbol("aaa").wantSeqs(t, "1 3 5 7", fields.PITCH, day...); s.Undecided != 1 {
		t.Errorf("%d messages are undecided, want the delete of the unknown order", s.Undecided)
	}
	for _, name := range []string{"0x2C", "2c", "trade_break"} {
		query{types: []string{name}, symbols: []string{"BBB"}}.wantSeqs(t, "6", fields.PITCH, day...)
	}
}

func TestPITCHTimeMayLackItsNewField(t *testing.T) {
	lines, _ := query{}.lines(t, fields.PITCH, pitch(0x20), pitch(0x20, u32(9)))
	wantLines(t, lines, "1 0x20 time seconds=5", "2 0x20 time seconds=5 epoch_seconds=9")
}

func TestPillarPricesHaveTheDecimalsOfTheirMapping(t *testing.T) {
	day := [][]byte{pillarAdd(7), pillarMapping(7, "BRK A", 3), pillarAdd(7), pillarMapping(7, "BRK A", 6), pillarAdd(7), pillarAdd(8)}
	const rest = ` size=100 side=S firm="" reserved=0`
	lines, _ := query{types: []string{"100"}}.lines(t, fields.Pillar, day...)
	wantLines(t, lines,
		`1 100 add_order nanoseconds=5 symbol_index=7 symbol_seq=1 order=9 price_unscaled=123456`+rest,
		`3 100 add_order nanoseconds=5 symbol_index=7 symbol=BRK\x20A symbol_seq=1 order=9 price=123.456`+rest,
		`5 100 add_order nanoseconds=5 symbol_index=7 symbol=BRK\x20A symbol_seq=1 order=9 price=0.123456`+rest,
		`6 100 add_order nanoseconds=5 symbol_index=8 symbol_seq=1 order=9 price_unscaled=123456`+rest)
	bySymbol("brk a").wantSeqs(t, "2 3 4 5", fields.Pillar, day...)
}

func TestDialectsAreNotDecoded(t *testing.T) {
	modify := pitch(0x28, u64(1), u16(1), int16(-5), u8(0))
	for name, odd := range map[string][]byte{
		"an instrument id": pitchAdd(1, "T02KHa"),
		"a negative price": pitch(0x21, u64(1), "B", u32(1), "AAA   ", int64(-5), u8(0)),
		"another side":     pitch(0x22, u64(1), "H", u16(1), "AAA   ", u16(5), u8(0)),
		"a shorter add":    pitchAdd(1, "AAA")[:25],
		"another type":     pitch(0x34, u64(1)),
	} {
		decoded := func(day [][]byte) int {
			lines, s := query{}.lines(t, detect("cboe-pitch", day), day...)
			return len(lines) - int(s.Undecoded)
		}
		if n := decoded([][]byte{odd, modify}); n != 1 {
			t.Errorf("%s: one odd message must not hide the others, but %d are decoded", name, n)
		}
		dialect := slices.Repeat([][]byte{odd, modify, modify}, 30)
		if p := detect("cboe-pitch", dialect); p == fields.PITCH || p.Problem == "" || decoded(dialect) > 0 {
			t.Errorf("%s: the dialect is taken for PITCH", name)
		}
	}
}
