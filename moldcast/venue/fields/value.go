package fields

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
	"strconv"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file turns the bytes of one field into a Value, which a Printer or a Table then shows. An entry is a message, or one
// element of a repeating group, together with its slots.

// A slot is a field of a message type: its place in the message, and how its bytes are to be read.
type slot struct {
	name              string
	label, jsonLabel  string // what a line has before the value
	kind              kind
	offset, size      int
	reach             int // the bytes from offset that it accounts for, including an exponent or unit that follows the value
	bigEndian, signed bool
	padding           string // the bytes that may follow a text
	decimals          int    // of a price with a fixed scale
	limit                    // the values that it can have, if they are restricted

	// The rest is for fields from a schema in SBE (Simple Binary Encoding). Only since also occurs in our own tables.
	since      uint64 // the first version that has it
	constant   []byte // set if it is not on the wire
	isVariable bool   // It has a variable length, so its bytes follow the fixed fields.
	part       int    // if isVariable: its index in entry.contents
	nullable   bool
	null       uint64            // if nullable: the number that means "no value"
	scale      *slot             // the exponent of a decimal, or the unit of an instant; its offset counts from ours
	names      map[uint64]string // of the values of an enumeration, or of the bits of a set
	member     string            // its name within the innermost composite type, in lower case and without underscores
	coarseness int               // An instant without a scale counts units of 10^coarseness ns.
	item       *slot             // of an array
	isUTF8     bool
	// namesLength is the length of the text of a set in which all bits are set.
	namesLength int
}

// number reads raw as an integer. A signed one is extended to 64 bits.
func (s *slot) number(raw []byte) uint64 {
	n := number(raw, s.bigEndian)
	if s.signed {
		unused := 64 - 8*min(len(raw), 8)
		return uint64(int64(n<<unused) >> unused)
	}
	return n
}

// number reads at most the first 8 bytes. It loads a whole word and drops the bytes after raw,
// which is much faster than a loop.
func number(raw []byte, bigEndian bool) uint64 {
	var word [8]byte
	if cap(raw) >= len(word) {
		word = [8]byte(raw[:len(word)])
	} else {
		copy(word[:], raw)
	}
	unused := uint(64 - 8*min(len(raw), len(word)))
	if bigEndian {
		return binary.BigEndian.Uint64(word[:]) >> unused
	}
	return binary.LittleEndian.Uint64(word[:]) << unused >> unused
}

// A Type says which members of a Value are set.
type Type uint8

// The types of values.
const (
	Null     Type = iota // The message lacks the field, or it has the schema's null value.
	Unsigned             // Number
	Signed               // Number has the bits of an int64.
	Decimal              // Text has the exact digits, such as -12.50. See [Value.Float].
	Text                 // Text has any bytes. Enumerations, sets (A|B) and dates are texts too.
	Instant              // See [Value.Stamp].
)

var typeOfKind = [...]Type{
	unsigned: Unsigned, flags: Unsigned, indexed: Unsigned, unscaled: Unsigned, signed: Signed, instant: Instant,
	decimal: Decimal, price2: Decimal, price4: Decimal, price8: Decimal, scaled: Decimal, float: Decimal,
	text: Text, timeOfDay: Text, nameOfKey: Text, date: Text, enumerated: Text, set: Text, array: Text,
}

// A Value is the content of a field.
type Value struct {
	Type     Type
	Number   uint64
	Text     []byte
	decimals int   // by which Number is divided in a Decimal, or 0 if only Text has the value
	nanos    int64 // An instant has its seconds in Number, because venues use the year 9999 for never.
}

// Float returns the float64 that is nearest to a Decimal.
func (v *Value) Float() float64 {
	const exactBelow, exactPowers = 1 << 53, 22
	if v.Number < exactBelow && 0 < v.decimals && v.decimals <= exactPowers { // Both numbers are exact, so the quotient is the nearest.
		return float64(v.Number) / math.Pow10(v.decimals)
	}
	f, _ := strconv.ParseFloat(string(v.Text), 64) // The digits are our own.
	return f
}

// Stamp returns an Instant. One after the year 2262 becomes the latest Stamp.
func (v *Value) Stamp() moldcast.Stamp {
	if v.Number < math.MaxInt64/uint64(time.Second) { // This is much faster, and cannot overflow.
		return moldcast.Stamp(int64(v.Number)*int64(time.Second) + v.nanos)
	}
	return moldcast.Stamp(v.time().Sub(time.Unix(0, 0)))
}

func (v *Value) time() time.Time { return time.Unix(int64(v.Number), v.nanos) }

// read sets v to the value of the field s, and reuses the memory of its text. m is what is known about the instrument of the
// message: its symbol, and the decimals of its prices.
func (e *entry) read(v *Value, s *slot, m *meaning) {
	raw := e.raw(s)
	n := s.number(raw)
	v.Type = typeOfKind[s.kind]
	v.Number = n
	v.decimals = 0
	v.Text = v.Text[:0]
	if raw == nil || s.nullable && n == s.null {
		v.Type = Null
		return
	}
	switch s.kind {
	case text:
		v.Text = append(v.Text, bytes.TrimRight(raw, s.padding)...)
	case decimal, price2, price4, price8:
		v.decimals = -e.scaleOf(s, -s.decimals)
		v.Text = appendDecimal(v.Text, n, s.signed, v.decimals)
	case scaled: // a price with the decimals of its symbol
		v.decimals = m.decimals
		v.Text = appendDecimal(v.Text, n, s.signed, v.decimals)
		v.nullUnless(m.hasDecimals)
	case unscaled: // the same price as an integer, which is shown only while those decimals are unknown
		v.nullUnless(!m.hasDecimals)
	case nameOfKey: // not on the wire: the symbol that the message's index stands for
		v.Text = append(v.Text, m.symbol...)
		v.nullUnless(m.symbol != "")
	case timeOfDay:
		v.Text = appendTimeOfDay(v.Text, n)
	case instant:
		v.setInstant(n, s.signed, e.scaleOf(s, 9-s.coarseness))
	case date:
		v.Text = time.Unix(int64(n)*24*60*60, 0).UTC().AppendFormat(v.Text, time.DateOnly)
	case float:
		v.setFloat(n, len(raw))
	case enumerated:
		v.Text = append(v.Text, s.nameOf(n)...)
	case set:
		v.Text = s.appendSet(v.Text, n)
	case array:
		v.Text = s.item.appendItems(v.Text, raw)
	}
}

// appendItems appends an array of numbers.
func (s *slot) appendItems(b, raw []byte) []byte {
	for item := range slices.Chunk(raw, s.size) {
		if s.kind == float {
			b = strconv.AppendFloat(b, floatOf(s.number(item), s.size), 'g', -1, 8*s.size)
		} else {
			b = appendDecimal(b, s.number(item), s.signed, 0)
		}
		b = append(b, ',')
	}
	return bytes.TrimSuffix(b, []byte(","))
}

// scaleOf returns the exponent or unit that the message gives for a field, or usual if it has none.
func (e *entry) scaleOf(s *slot, usual int) int {
	if s.scale == nil {
		return usual
	}
	scale := *s.scale
	scale.offset += s.offset
	return int(int8(e.number(&scale)))
}

func (v *Value) nullUnless(exists bool) {
	if !exists {
		v.Type = Null
	}
}

// setInstant sets v to the time n, which counts seconds since 1970 with that many decimals.
func (v *Value) setInstant(n uint64, signed bool, decimals int) {
	perSecond := uint64(math.Pow10(min(max(decimals, 0), 18)))
	v.Number = n / perSecond
	if signed {
		v.Number = uint64(int64(n) / int64(perSecond))
	}
	fraction := int64(n - v.Number*perSecond)
	v.nanos = fraction * int64(max(1e9/perSecond, 1)) / int64(max(perSecond/1e9, 1)) // One of the two factors is 1.
}

func (v *Value) setFloat(n uint64, size int) {
	f := floatOf(n, size)
	v.Text = strconv.AppendFloat(v.Text, f, 'g', -1, 8*size)
	v.nullUnless(!math.IsNaN(f)) // It is the usual null of SBE, with any bits.
}

func floatOf(n uint64, size int) float64 {
	if size == 4 {
		return float64(math.Float32frombits(uint32(n)))
	}
	return math.Float64frombits(n)
}

// nameOf returns the name of a value of an enumeration, or of a bit of a set. Without a name, it returns the number.
func (s *slot) nameOf(n uint64) string {
	if name, exists := s.names[n]; exists {
		return name
	}
	return string(appendDecimal(nil, n, s.signed, 0))
}

// appendSet appends the names of the bits that are set in n, as in A|B.
func (s *slot) appendSet(b []byte, n uint64) []byte {
	for ; n != 0; n &= n - 1 {
		b = append(b, s.nameOf(uint64(bits.TrailingZeros64(n)))...)
		b = append(b, '|')
	}
	return bytes.TrimSuffix(b, []byte("|"))
}

// zeros are enough for each exponent of 8 bits.
var zeros = bytes.Repeat([]byte("0"), 130)

// appendDecimal appends n divided by 10^decimals, exactly. 1250 is 12.50 with 2 decimals, and 125000 with -2.
func appendDecimal(b []byte, n uint64, signed bool, decimals int) []byte {
	if signed && int64(n) < 0 {
		b = append(b, '-')
		n = -n
	}
	start := len(b)
	b = strconv.AppendUint(b, n, 10)
	switch digits := len(b) - start; {
	case decimals > 0:
		b = slices.Insert(b, start, zeros[:max(decimals+1-digits, 0)]...)
		point := len(b) - decimals
		b = append(b[:point+1], b[point:]...)
		b[point] = '.'
	case n != 0:
		return append(b, zeros[:-decimals]...)
	}
	return b
}

// appendTimeOfDay appends ns since midnight as HH:MM:SS.NNNNNNNNN. Two digits suffice, because ITCH's 48 bits hold at most 78
// hours.
func appendTimeOfDay(b []byte, ns uint64) []byte {
	seconds := ns / 1e9
	b = append(appendTwoDigits(b, seconds/3600), ':')
	b = append(appendTwoDigits(b, seconds/60%60), ':')
	return appendNanos(appendTwoDigits(b, seconds%60), ns%1e9)
}

func appendTwoDigits(b []byte, n uint64) []byte { return append(b, byte('0'+n/10), byte('0'+n%10)) }

// appendNanos appends a point and nine digits. It is faster than strconv, and most lines have two times.
func appendNanos(b []byte, ns uint64) []byte {
	b = append(b, '.', byte('0'+ns/1e8))
	b = appendFourDigits(b, uint32(ns%1e8)/1e4)
	return appendFourDigits(b, uint32(ns%1e4))
}

func appendFourDigits(b []byte, n uint32) []byte {
	return append(b, byte('0'+n/1000), byte('0'+n/100%10), byte('0'+n/10%10), byte('0'+n%10))
}
