package fields_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

func schemaOf(attributes, types, messages string) string {
	return `<?xml version="1.0" encoding="ISO-8859-1"?>
<sbe:messageSchema xmlns:sbe="x" id="7" description="caf` + "\xe9" + `" ` + attributes + `><types>
<composite name="messageHeader">
  <type name="blockLength" primitiveType="uint16"/><type name="templateId" primitiveType="uint16"/>
  <type name="schemaId" primitiveType="uint16"/><type name="version" primitiveType="uint16"/>
</composite>
<composite name="groupSizeEncoding"><type name="blockLength" primitiveType="uint16"/><type name="numInGroup" primitiveType="uint32"/></composite>
</types><types>` + types + `</types>` + messages + `</sbe:messageSchema>`
}

const shopTypes = `
<type name="Name" primitiveType="char" length="6"/>
<type name="Count" primitiveType="int32" presence="optional"/>
<type name="Venue" primitiveType="char" length="4" presence="constant">XSHP</type>
<enum name="Side" encodingType="char"><validValue name="Buy">B</validValue><validValue name="Sell">S</validValue></enum>
<set name="Marks" encodingType="uint16"><choice name="Fresh">0</choice><choice name="Cheap">9</choice></set>
<composite name="Price">
  <type name="mantissa" primitiveType="int64" presence="optional" nullValue="-1"/>
  <type name="exponent" primitiveType="int8" presence="constant">-4</type>
</composite>
<composite name="Amount"><type name="exponent" primitiveType="int8"/><type name="mantissa" primitiveType="int16"/></composite>
<composite name="Band"><ref name="low" type="Amount"/><ref name="high" type="Amount" offset="4"/></composite>
<composite name="Millis"><type name="time" primitiveType="uint64"/><type name="unit" primitiveType="uint8" presence="constant">3</type></composite>
<composite name="Note"><type name="length" primitiveType="uint8"/><type name="varData" primitiveType="uint8" length="0"/></composite>`

const shopMessages = `
<sbe:message name="Definition" id="1"><field name="SecurityID" type="int32"/><field name="Symbol" type="Name"/></sbe:message>
<sbe:message name="Values" id="2" blockLength="28">
  <field name="time" type="Millis"/><field name="Day" type="uint16" semanticType="LocalMktDate"/>
  <field name="Venue" type="Venue"/><field name="Side" type="Side" presence="constant" valueRef="Side.Sell"/>
  <field name="Marks" type="Marks"/><field name="Band" type="Band"/><field name="Ratio" type="float"/>
  <field name="Later" type="Count" sinceVersion="2"/>
</sbe:message>
<sbe:message name="Book" id="3">
  <field name="Event" type="uint8"/>
  <group name="Levels">
    <field name="SecurityID" type="int32"/><field name="Price" type="Price"/>
    <group name="Orders"><field name="Side" type="Side"/></group>
  </group>
  <group name="Trades" sinceVersion="2"><field name="Price" type="Price"/></group>
  <data name="Note" type="Note"/>
</sbe:message>
<sbe:message name="Empty" id="4"><group name="Nothing"/></sbe:message>`

func parse(t testing.TB, xml string) *fields.Schema {
	t.Helper()
	s, err := fields.ParseSchema([]byte(xml))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func shop(t testing.TB) *fields.Schema {
	return parse(t, schemaOf(`version="2"`, shopTypes, shopMessages))
}

func header(blockSize, template, version u16) [4]u16 { return [4]u16{blockSize, template, 7, version} }

var (
	definition = le(header(10, 1, 2), int32(11), "ESZ6\x00\x00")
	book       = le(header(1, 3, 2), u8(1),
		u16(12), u32(2),
		int32(11), int64(-12345), u16(1), u32(2), "B", "?",
		int32(22), int64(-1), u16(1), u32(0),
		u16(9), u32(1), int64(5), u8(0xab),
		u8(3), "a b")
)

func TestSBEValuesInBothByteOrders(t *testing.T) {
	const values = `schema=7 version=%d time_2=2001-09-09T01:46:40.001000000Z Day=1970-01-03 Venue=XSHP Side=Sell ` +
		`Marks=Fresh|3|Cheap Band_low=-0.005 Band_high=1200 Ratio=0.1`
	for name, order := range map[string]binary.ByteOrder{"littleEndian": binary.LittleEndian, "bigEndian": binary.BigEndian} {
		p := detect("raw", nil, parse(t, schemaOf(`version="2" byteOrder="`+name+`"`, shopTypes, shopMessages)))
		block := pack(order, u64(1e12+1), u16(2), u16(0x209), int8(-3), int16(-5), u8(0), int8(2), int16(12), float32(0.1))
		lines, _ := query{}.lines(t, p,
			pack(order, header(23, 2, 1), block),
			pack(order, header(28, 2, 2), block, int32(-8), u8(0)),
			pack(order, header(30, 2, 3), block, int32(math.MinInt32), "\x00xy", "z"),
			pack(order, header(22, 2, 1), block[:22]))
		wantLines(t, lines[:3],
			"1 2 Values "+fmt.Sprintf(values, 1),
			"2 2 Values "+fmt.Sprintf(values, 2)+" Later=-8",
			"3 2 Values "+fmt.Sprintf(values, 3)+" extra=0078797a")
		if !strings.HasPrefix(lines[3], "4 2 too_short schema=7 version=1 length=30 hex=") {
			t.Error(lines[3])
		}
	}
}

func TestSBEGroups(t *testing.T) {
	p := detect("raw", nil, shop(t))
	lines, _ := query{}.lines(t, p, book, le(header(1, 3, 1), u8(1), u16(12), u32(0), u8(0)))
	wantLines(t, lines,
		`1 3 Book schema=7 version=2 Event=1 Note=a\x20b Levels=[{SecurityID=11 Price=-1.2345 Orders=[{Side=Buy} {Side=63}]} `+
			`{SecurityID=22 Orders=[]}] Trades=[{Price=0.0005 extra=ab}]`,
		`2 3 Book schema=7 version=1 Event=1 Note="" Levels=[] Trades=[]`)
	lines, _ = query{json: true}.lines(t, p, book)
	wantLines(t, lines, `{"seq":1,"time":"1970-01-01T00:00:00.000000000Z","type":"3","name":"Book","schema":7,"version":2,`+
		`"Event":1,"Note":"a\u0020b","Levels":[{"SecurityID":11,"Price":-1.2345,"Orders":[{"Side":"Buy"},{"Side":"63"}]},`+
		`{"SecurityID":22,"Orders":[]}],"Trades":[{"Price":0.0005,"extra":"ab"}]}`)
}

func cmePacket(messages ...[]byte) []byte {
	packet := le(u32(1), u64(0))
	for _, msg := range messages {
		packet = le(packet, u16(2+len(msg)), msg)
	}
	return packet
}

func TestSBEIsSelectedByNameOrSecurityID(t *testing.T) {
	day := [][]byte{cmePacket(definition), cmePacket(book, definition, book)}
	p := detect("cme-mdp3", day, shop(t))
	bySymbol("esz6").wantSeqs(t, "1 2 2 2", p, day...)
	bySymbol("22").wantSeqs(t, "2 2", p, day...)
	bySymbol("33").wantSeqs(t, "", p, day...)
	query{types: []string{"Definition"}}.wantSeqs(t, "1 2", p, day...)

	p = detect("cme-mdp3", day)
	query{types: []string{"3"}}.wantSeqs(t, "2 2", p, day...)
	if !strings.Contains(p.Problem, "schema 7 version 2 with --schema FILE") {
		t.Error(p.Problem)
	}
}

func TestNearestSchemaIsUsed(t *testing.T) {
	named := func(version int, name string) *fields.Schema {
		return parse(t, schemaOf(fmt.Sprintf(`version="%d"`, version), "", `<message id="1" name="`+name+`"/>`))
	}
	day := [][]byte{le(header(0, 1, 1)), le(header(0, 1, 8)), le(header(0, 1, 20)), le([4]u16{0, 1, 6, 8})}
	p := detect("raw", day, named(13, "New"), named(8, "Old"), named(8, "Copy"))
	lines, _ := query{}.lines(t, p, day...)
	wantLines(t, lines, "1 1 Old schema=7 version=1", "2 1 Old schema=7 version=8", "3 1 New schema=7 version=20",
		"4 1 unknown schema=6 version=8 length=8 hex=0000010006000800")
	if !strings.Contains(p.Problem, "does not fit 1 of 4 sampled messages: pass the XML of schema 6 version 8") {
		t.Error(p.Problem)
	}
}

// rowsOf returns the names of the columns and the rows, with commas between the values.
func rowsOf(p *fields.Protocol, q query, messages ...[]byte) ([]string, error) {
	s, err := fields.NewSelector(p, q.types, q.symbols)
	if err != nil {
		return nil, err
	}
	table, err := fields.NewTable(s)
	if err != nil {
		return nil, err
	}
	rows := []string{""}
	for _, c := range table.Columns[2:] {
		rows[0] += c.Name + ","
	}
	add := func(row []fields.Value) {
		var text strings.Builder
		for i, v := range row[2:] {
			if v.Type != fields.Null && v.Type != table.Columns[i+2].Type {
				panic("a value has another type than its column")
			}
			number := fmt.Sprint(int64(v.Number))
			text.WriteString(map[fields.Type]string{fields.Unsigned: number, fields.Signed: number, fields.Decimal: string(v.Text), fields.Text: string(v.Text)}[v.Type] + ",")
		}
		rows = append(rows, text.String())
	}
	for _, msg := range messages {
		s.Select(&fields.Message{Data: msg}, func(m *fields.Message) { table.Rows(m, add) })
	}
	return rows, nil
}

func TestTableHasARowForEachEntry(t *testing.T) {
	p := detect("raw", nil, shop(t), shop(t))
	const columns = "Event,Note,group,entry,SecurityID,Price,Side,Price_2,"
	rows, _ := rowsOf(p, query{types: []string{"Book"}}, definition, book, book[:20], le(header(1, 3, 1), u8(2), u16(12), u32(0), u8(0)))
	wantLines(t, rows, columns,
		"1,a b,Orders,1,11,-1.2345,Buy,,", "1,a b,Orders,2,11,-1.2345,63,,", "1,a b,Levels,2,22,,,,", "1,a b,Trades,1,,,,0.0005,",
		"2,,,,,,,,")
	rows, _ = rowsOf(p, query{types: []string{"3"}, symbols: []string{"22"}}, book)
	wantLines(t, rows, columns, "1,a b,Levels,2,22,,,,", "1,a b,Trades,1,,,,0.0005,")
	for _, types := range [][]string{nil, {"1", "3"}, {"99"}} {
		if _, err := rowsOf(p, query{types: types}); err == nil {
			t.Errorf("the types %v give a table", types)
		}
	}
}

func hostileSchemas() map[string]string {
	with := func(types string) string {
		return schemaOf("", types, `<message name="M" id="1"><field name="F" type="T0"/></message>`)
	}
	doubling := `<type name="T10" primitiveType="char" presence="constant">x</type>`
	for i := range 10 {
		doubling += fmt.Sprintf(`<composite name="T%d"><ref name="a" type="T%d"/><ref name="b" type="T%[2]d"/></composite>`, i, i+1)
	}
	var many strings.Builder
	for i := range 300 {
		fmt.Fprintf(&many, `<message name="M" id="%d"><field name="F" type="T2"/></message>`, i)
	}
	return map[string]string{
		"messageSchema":        "<html/>",
		"contains itself":      with(`<composite name="T0"><ref name="a" type="T0"/></composite>`),
		"nested too deeply":    schemaOf("", "", `<message name="M" id="1">`+strings.Repeat(`<group name="G">`, 99)+strings.Repeat("</group>", 99)+"</message>"),
		"expands to more":      schemaOf("", doubling, many.String()),
		"1000 fields":          with(doubling),
		"at most 65535 bytes":  with(`<type name="T0" primitiveType="int64" length="60000"/>`),
		"out of range":         with(`<type name="T0" primitiveType="char" length="4000000000"/>`),
		"invalid syntax":       with(`<composite name="T0"><type name="a" primitiveType="char" offset="-1"/></composite>`),
		"want a name":          with(`<enum name="T0" encodingType="char"><validValue name="a&#10;b">A</validValue></enum>`),
		"does not define":      with(""),
		"primitive type":       with(`<composite name="C"/><enum name="T0" encodingType="C"/>`),
		"lacks the member":     schemaOf(`headerType="groupSizeEncoding"`, "", ""),
		"at least one message": schemaOf("", "", ""),
	}
}

var plainLine = regexp.MustCompile(`\A[ -~]+\z`)

func TestHostileSchemasAreRefused(t *testing.T) {
	for want, xml := range hostileSchemas() {
		if _, err := fields.ParseSchema([]byte(xml)); err == nil || !strings.Contains(err.Error(), want) || !plainLine.MatchString(err.Error()) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

var billionsOfEntries = le(header(0, 4, 2), u16(0), u32(math.MaxUint32))

func TestBillionsOfEmptyEntriesAreRefused(t *testing.T) {
	lines, _ := query{}.lines(t, detect("raw", nil, shop(t)), billionsOfEntries)
	wantLines(t, lines, "1 4 too_short schema=7 version=2 length=14 hex=00000400070002000000ffffffff")
}

// hasDuplicateKey reads one value.
func hasDuplicateKey(d *json.Decoder) bool {
	opening, _ := d.Token()
	if _, isNested := opening.(json.Delim); !isNested {
		return false
	}
	seen := map[json.Token]bool{}
	for d.More() {
		if opening == json.Delim('{') {
			key, _ := d.Token()
			if seen[key] {
				return true
			}
			seen[key] = true
		}
		if hasDuplicateKey(d) {
			return true
		}
	}
	_, _ = d.Token()
	return false
}

func checkSBE(t *testing.T, schema *fields.Schema, msg []byte) {
	for feed, stored := range map[string][]byte{"raw": msg, "memx": msg, "cme-mdp3": append(cmePacket(msg), msg...)} {
		p := detect(feed, [][]byte{stored}, schema)
		for _, q := range []query{{}, {json: true}, bySymbol("ESZ6", "22")} {
			lines, _ := q.lines(t, p, stored)
			for _, line := range lines {
				d := json.NewDecoder(strings.NewReader(line))
				d.UseNumber()
				isBadJSON := q.json && (!json.Valid([]byte(line)) || hasDuplicateKey(d))
				if !plainLine.MatchString(line) || isBadJSON || len(line) > 2000*(len(stored)+1) {
					t.Fatalf("%q gives %q", stored, line)
				}
			}
		}
		for _, template := range []string{"2", "3"} {
			_, _ = rowsOf(p, query{types: []string{template}}, stored) // It must not panic.
		}
	}
}

var values = le(header(40, 2, 2), bytes.Repeat([]byte{0x81}, 40))

func FuzzSBEMessage(f *testing.F) {
	for _, msg := range [][]byte{nil, definition, book, values, billionsOfEntries} {
		f.Add(msg)
	}
	schema := shop(f)
	f.Fuzz(func(t *testing.T, msg []byte) { checkSBE(t, schema, msg[:min(len(msg), 30_000)]) })
}

func FuzzSchema(f *testing.F) {
	f.Add(shopTypes, shopMessages, book)
	f.Add(shopTypes, shopMessages, values)
	f.Fuzz(func(t *testing.T, types, messages string, msg []byte) {
		if schema, err := fields.ParseSchema([]byte(schemaOf("", types, messages))); err == nil {
			checkSBE(t, schema, msg[:min(len(msg), 30_000)])
		}
	})
}
