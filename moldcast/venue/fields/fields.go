// Package fields reads the fields of messages. It prints them as lines, selects them by type
// and symbol, and turns them into the rows of a table. Any bytes are safe to pass as a message.
//
// A protocol is a table in this package, such as itch.go, or the XML schema of a feed in SBE (Simple Binary Encoding). Both
// are compiled into layouts, and all other code knows only those. [Detect] chooses the [Protocol] of a recording. A
// [Selector] then filters its messages, for a [Printer] or a [Table].
package fields

import (
	"encoding/binary"
	"regexp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// A Protocol describes the messages of a feed.
type Protocol struct {
	Name string
	// Timed says that each message has its full time, which [Protocol.Time] returns.
	Timed bool
	// Problem is set by Detect. It says why messages of the sample are not decoded, and what to do.
	Problem string
	// IsMisfit says that the given schemas do not decode most messages of the sample.
	IsMisfit bool
	// KeyName is the venue's term for a number that stands for a symbol all day, if it has one.
	KeyName string

	bigEndian        bool
	padding          string // the bytes that may follow a text
	typeAt, typeSize int    // the place of the type in each message
	typeBase         int    // 10 or 16 if the venue writes types as numbers, and 0 for letters

	symbolSize int      // of the longest symbol
	keys       []string // the names of the fields that stand for a symbol, such as an order id
	endsKey    string   // the type after which its key is no longer used
	hasScales  bool     // prices have the decimals of their symbol

	since     map[field]uint64 // 1 for fields at the end that older messages lack
	possible  map[field]limit  // the values that some fields can have
	isDialect bool             // the recording has the same types with other layouts, so nothing is decoded

	loop *loop // nil except for a group that repeats snapshots, whose stored messages are whole datagrams

	layouts   [256]*layout // of a table, by type; a layout has the offsets of the fields
	undecoded *layout      // the fields that even a message of an unknown type has
	all       []*layout    // of the table, or of all schemas

	framing *framing // nil without SBE
	schemas []*Schema
}

// A message describes one type of message in the table of a protocol, such as itch.go. Its fields follow the type without padding.
type message struct {
	code   byte
	name   string
	fields []field
}

type field struct {
	name string
	size int // in bytes
	kind kind
}

// A limit says which values a field can have. Another value shows that the message is of a
// dialect with another layout.
type limit struct {
	most    uint64         // of a number
	pattern *regexp.Regexp // of a text without its padding
}

type kind uint8

const (
	unsigned kind = iota
	signed
	flags     // one byte of bits
	text      // padded on the right
	price2    // with 2 decimals
	price4    // with 4 decimals; signed if it has 8 bytes
	price8    // with 8 decimals
	scaled    // a price with the decimals of its symbol
	indexed   // a number that stands for a symbol; the output adds that symbol
	timeOfDay // ns since midnight at the venue
	instant   // since 1970; in ns, unless a schema gives another unit

	// The tables do not use the following kinds.
	decimal    // a mantissa with an exponent
	unscaled   // the integer of a scaled price, if the decimals are not known
	nameOfKey  // the symbol that the message's key stands for
	date       // days since 1970
	float      // of 4 or 8 bytes
	enumerated // a number or a character that has a name
	set        // bits that have names
	array      // numbers with commas between them
)

var (
	symbol        = field{"symbol", 8, text}
	priceDecimals = map[kind]int{price2: 2, price4: 4, price8: 8}
)

// newProtocol puts the fields of header before those of each message.
func newProtocol(p Protocol, header []field, table []message) *Protocol {
	p.undecoded = p.compile(message{fields: header})
	for _, m := range table {
		m.fields = slices.Concat(header, m.fields)
		p.layouts[m.code] = p.compile(m)
		p.all = append(p.all, p.layouts[m.code])
	}
	return &p
}

// compile gives each field of a message its offset. The result is a layout, which has a slot for each value that is shown.
func (p *Protocol) compile(m message) *layout {
	l := &layout{name: m.name, code: uint64(m.code), size: p.typeAt + p.typeSize}
	for _, f := range m.fields {
		s := slot{
			name: f.name, kind: f.kind, offset: l.size, size: f.size, bigEndian: p.bigEndian, padding: p.padding,
			limit:    p.possible[f],
			reach:    f.size,
			since:    p.since[f],
			signed:   slices.Contains([]kind{signed, instant}, f.kind) || f.kind == price4 && f.size == 8,
			decimals: priceDecimals[f.kind],
		}
		l.slots = append(l.slots, s)
		switch f.kind {
		case scaled: // A second field at the same place shows the plain integer while the decimals are unknown.
			s.name += "_unscaled"
			s.kind = unscaled
			l.slots = append(l.slots, s)
		case indexed: // A second field, which has no bytes, shows the symbol.
			l.slots = append(l.slots, slot{name: symbol.name, kind: nameOfKey})
		}
		l.size += f.size
	}
	l.index(p.keys)
	return l
}

// layoutOf returns nil for an unknown type.
func (p *Protocol) layoutOf(code uint64) *layout {
	if code < uint64(len(p.layouts)) {
		return p.layouts[code]
	}
	return nil
}

// codeOf returns the type of a message of a table.
func (p *Protocol) codeOf(msg []byte) uint64 {
	if len(msg) < p.typeAt+p.typeSize {
		return noCode
	}
	return number(msg[p.typeAt:][:p.typeSize], p.bigEndian)
}

// readable reports whether a message has a type of the protocol's table, and all fields of that type.
func (p *Protocol) readable(msg []byte) bool {
	l := p.layoutOf(p.codeOf(msg))
	return l != nil && len(msg) >= l.required
}

// A Place says where a field is in its message. Decimals is set only for prices with a fixed scale.
type Place struct{ Offset, Size, Decimals int }

// Place returns the zero Place if the type has no such field. The type must exist.
func (p *Protocol) Place(code byte, field string) Place {
	s := p.layouts[code].slot(field)
	return Place{s.offset, s.size, s.decimals}
}

// Encoding returns the place of the type in each message, and the byte order of the fields.
func (p *Protocol) Encoding() (typeAt, typeSize int, bigEndian bool) {
	return p.typeAt, p.typeSize, p.bigEndian
}

// Sizes returns the least size of each type of message in bytes, and 0 for an unknown type.
func (p *Protocol) Sizes() (sizes [256]int) {
	for _, l := range p.all {
		sizes[byte(l.code)] = l.required
	}
	return sizes
}

// Time returns the venue's time in a message of a Timed protocol, whose packet has the given
// time. ITCH gets its date from the calendar.
func (p *Protocol) Time(msg []byte, packet moldcast.Stamp, calendar *Calendar) (moldcast.Stamp, bool) {
	if !p.readable(msg) {
		return 0, false
	}
	if p != ITCH { // The only other Timed protocols are those of IEX.
		t := moldcast.Stamp(binary.LittleEndian.Uint64(msg[iexTimeAt:]))
		return t, t > 0
	}
	sinceMidnight, ok := ITCHTime(msg)
	return calendar.At(sinceMidnight, packet), ok
}
