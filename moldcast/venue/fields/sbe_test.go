package fields_test

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// contents returns the lines from their SBE header on.
func contents(t *testing.T, p *fields.Protocol, stored ...[]byte) []string {
	t.Helper()
	lines, _ := query{}.lines(t, p, stored...)
	for i, line := range lines {
		_, lines[i], _ = strings.Cut(line, " schema=")
	}
	return lines
}

// An envelope is a random way to put messages into datagrams.
type envelope struct {
	*rand.Rand
	order                                string
	header, lengthWidth, omitted, filler int
}

func (e envelope) noise(n int) (b []byte) {
	for range n {
		b = append(b, byte(e.IntN(2)*e.IntN(256)))
	}
	return b
}

func (e envelope) datagram(messages [][]byte) []byte {
	b := le(u32(1), u8(len(messages)), e.noise(e.header-5))
	for _, msg := range messages {
		length := le(u32(e.lengthWidth - e.omitted + e.filler + len(msg)))[:e.lengthWidth]
		if e.order == "big" {
			slices.Reverse(length)
		}
		b = slices.Concat(b, length, e.noise(e.filler), msg)
	}
	return b
}

// framings returns the ways in which a user may record the datagrams.
func (e envelope) framings() []feed.Framing {
	with := func(keys string) feed.Framing {
		return feed.MustFramingSpec("acme", fmt.Sprintf("order=%s header=%d sequence=0:4 %s", e.order, e.header, keys))
	}
	all := []feed.Framing{feed.Raw{}, with("numbers=packets"), with("count=4:1"), with("numbers=packets header=4")}
	if length := fmt.Sprintf("length=0:%d+%d count=4:1", e.lengthWidth, e.omitted); e.lengthWidth > 0 {
		all = append(all, with(length), with(length+" numbers=packets"))
	}
	return all
}

func TestSBEIsTheSameBehindAnyFraming(t *testing.T) {
	schema := shop(t)
	for seed := range uint64(envtest.Size(300, 20)) {
		r := rand.New(rand.NewPCG(seed, 0))
		e := envelope{Rand: r, order: []string{"big", "little"}[r.IntN(2)], header: 6 + r.IntN(7), lengthWidth: []int{0, 1, 2, 4}[r.IntN(4)], filler: r.IntN(4)}
		e.omitted = e.lengthWidth * r.IntN(2)
		var sent, datagrams [][]byte
		for range 1 + r.IntN(20) {
			first := len(sent)
			for range 1 + r.IntN(3) {
				sent = append(sent, [][]byte{definition, book, values}[r.IntN(3)])
			}
			datagrams = append(datagrams, e.datagram(sent[first:]))
		}
		want := contents(t, detect("raw", nil, schema), sent...)
		for _, f := range e.framings() {
			var sample []moldcast.Piece
			var stored [][]byte
			for _, b := range datagrams {
				var packet feed.Packet
				if err := f.Parse(b, &packet); err != nil {
					t.Fatal(err)
				}
				sample = append(sample, moldcast.Piece{Msgs: packet.Msgs})
				for packet.Msgs.Len() > 0 {
					stored = append(stored, packet.Msgs.Next())
				}
			}
			p, _ := fields.Detect(f.Properties().Feed(0), sample, schema)
			if got := contents(t, p, stored...); !slices.Equal(got, want) || p.Problem != "" {
				t.Errorf("seed %d, %+v, %q: %d lines differ from the %d sent: %s", seed, e, f.Properties().Spec, len(got), len(want), p.Problem)
			}
		}
	}
}

func TestSBEBehindTheFramingsOfOtherProtocols(t *testing.T) {
	for name, prefix := range map[string]string{"moldudp64": "", "iex-tp": "", "cboe-pitch": "\x14\xee", "nyse-pillar": "\x16\x00\xee\x00", "cta": "\x00\x16QL"} {
		day := slices.Repeat([][]byte{append([]byte(prefix), definition...)}, 4)
		bySymbol("ESZ6").wantSeqs(t, "1 2 3 4", detect(name, day, shop(t)), day...)
	}
}

func TestCompressedPacketsOfOptiqAreNamed(t *testing.T) {
	packet := func(flags u16) []byte {
		return le(u64(0), u32(1), flags, u16(9), u16(20), definition, u16(20), definition)
	}
	day := [][]byte{packet(2), packet(2)[:16], packet(3)}
	p := detect("euronext-optiq", day, shop(t))
	bySymbol("11").wantSeqs(t, "1 1", p, day...)
	lines, _ := query{}.lines(t, p, day...)
	if len(lines) != 3 || !strings.HasPrefix(lines[2], `3 "" compressed `) || !strings.Contains(p.Problem, "LZ4") {
		t.Error(lines, p.Problem)
	}
}

func oneMessage(types, body string) string {
	return schemaOf(`version="1"`, types, `<message name="M" id="1">`+body+`</message>`)
}

func withBlock(values ...any) []byte { return le(header(u16(len(le(values...))), 1, 1), le(values...)) }

func TestSBEFeaturesInJSON(t *testing.T) {
	const picos = `<composite name="T"><type name="time" primitiveType="int64"/><type name="unit" primitiveType="uint8"/></composite>`
	for _, c := range []struct {
		types, attributes string
		value             any
		want              string
	}{
		{`<type name="T" primitiveType="int16" length="3"/>`, "", []int16{-1, 0, 300}, `"-1,0,300"`},
		{`<type name="T" primitiveType="float" length="2"/>`, "", []float32{0.1, -2}, `"0.1,-2"`},
		{`<type name="T" primitiveType="char" length="0"/>`, "", "", `""`},
		{`<type name="T" primitiveType="uint8" length="8" characterEncoding="UTF-8"/>`, "", "a\u00e7\U0001F600\x00", `"a\u00e7\ud83d\ude00"`},
		{`<type name="T" primitiveType="char" presence="optional" nullValue="?"/>`, "", "?", ""},
		{`<type name="T" primitiveType="char" presence="optional" nullValue="0"/>`, "", "0", `"0"`},
		{`<type name="T" primitiveType="float" presence="optional" nullValue="-1"/>`, "", float32(-1), ""},
		{`<type name="T" primitiveType="double"/>`, "", math.Inf(-1), `"-Inf"`},
		{`<type name="T" primitiveType="float" presence="constant">0.1</type>`, "", "", "0.1"},
		{`<type name="T" primitiveType="int16" presence="constant">-3</type>`, `sinceVersion="2"`, "", ""},
		{`<enum name="T" encodingType="int8"><validValue name="A">1</validValue></enum>`, "", int8(-128), `"-128"`},
		{`<set name="T" encodingType="uint8"><choice name="A">0</choice></set>`, `presence="optional"`, u8(255), `"A|1|2|3|4|5|6|7"`},
		{`<type name="T" primitiveType="uint64"/>`, `semanticType="UTCTimestamp" timeUnit="millisecond"`, u64(1001), `"1970-01-01T00:00:01.001000000Z"`},
		{`<type name="T" primitiveType="uint64"/>`, `semanticType="UTCTimestamp"`, u64(1 << 63), `"2262-04-11T23:47:16.854775808Z"`},
		{picos, "", le(int64(-15e11), u8(12)), `"1969-12-31T23:59:58.500000000Z"`},
		{`<composite name="T"><type name="mantissa" primitiveType="int8" presence="constant">5</type><type name="exponent" primitiveType="int8"/></composite>`, "", int8(-1), "0.5"},
	} {
		schema := parse(t, oneMessage(c.types, `<field name="A" type="uint8"/><field name="F" type="T" `+c.attributes+`/><field name="Z" type="uint8"/>`))
		lines, _ := query{json: true}.lines(t, detect("raw", nil, schema), withBlock(u8(1), c.value, u8(2)))
		if want := strings.Replace(`"A":1,"F":`+c.want+`,"Z":2}`, `"F":,`, "", 1); !strings.HasSuffix(lines[0], want) {
			t.Errorf("%s: got %s, want %s", c.types, lines[0], want)
		}
	}
}

func TestUnsupportedFeaturesAreRefusedByName(t *testing.T) {
	field := func(attributes string) string { return oneMessage("", `<field name="F" type="char" `+attributes+`/>`) }
	for want, xml := range map[string]string{
		"include":           schemaOf("", "", `<xi:include href="more.xml"/><message name="M" id="1"/>`),
		"xinclude":          oneMessage(`<xi:include href="more.xml"/>`, ""),
		"byteOrder":         schemaOf(`byteOrder="BIG"`, "", ""),
		"alignment":         field(`alignment="8"`),
		"presence":          field(`presence="Constant"`),
		"characterEncoding": field(`characterEncoding="UTF-16"`),
		"epoch":             field(`epoch="midnight"`),
		"timeUnit":          field(`timeUnit="day"`),
		"valueRef":          field(`presence="constant" valueRef="Side.Up"`),
		"offset of a group": oneMessage("", `<group name="G" offset="8"/>`),
	} {
		if _, err := fields.ParseSchema([]byte(xml)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestGroupOfANewerVersionIsNotTakenForData(t *testing.T) {
	const counts = `<type name="numGroups" primitiveType="uint8"/><type name="numVarDataFields" primitiveType="uint8"/></composite>`
	xml := strings.Replace(oneMessage(shopTypes, `<group name="G"/><data name="D" type="Note"/>`), "</composite>", counts, 2)
	message := func(ofRoot, ofGroup u8) []byte {
		return pack(binary.LittleEndian, header(0, 1, 2), ofRoot, u8(1), u16(0), u32(1), ofGroup, u8(0), "\x01x")
	}
	lines, _ := query{}.lines(t, detect("raw", nil, parse(t, xml)), message(1, 0), message(2, 0), message(1, 1))
	for i, want := range []string{"D=x", "unknown_group", "unknown_group"} {
		if !strings.Contains(lines[i], want) {
			t.Errorf("got %s, want %s", lines[i], want)
		}
	}
}

func TestInstrumentsAreFoundUnderTheNamesOfVenues(t *testing.T) {
	const types = `<composite name="H"><type name="instrumentId" primitiveType="int32"/></composite><type name="Text" primitiveType="char" length="10"/>`
	for _, c := range []struct {
		fields, symbol string
		wanted, other  any
	}{
		{`<field name="header" type="H"/>`, "-44", int32(-44), int32(44)},
		{`<field name="symbol_index" type="uint64"/>`, "9223372036854775808", u64(1 << 63), u64(1)},
		{`<field name="productId" type="uint8"/><field name="SecurityID" type="uint8"/>`, "2", "\x01\x02", "\x02\x01"},
		{`<field name="SecurityID" type="Text"/>`, "de0000001", "DE0000001 ", "DE0000002 "},
		{`<field name="mnemonic" type="Text"/>`, "AIR", "AIR       ", "AIRX      "},
	} {
		p := detect("raw", nil, parse(t, oneMessage(types, c.fields)))
		bySymbol(c.symbol).wantSeqs(t, "2", p, withBlock(c.other), withBlock(c.wanted), withBlock(c.other))
	}
	p := detect("raw", nil, parse(t, oneMessage("", `<field name="thing" type="uint8"/>`)))
	if _, err := fields.NewSelector(p, nil, []string{"1"}); err == nil {
		t.Error("a schema without instruments accepts a symbol")
	}
}
