// Package fields names and prints the fields of Nasdaq ITCH 5.0, IEX DEEP and IEX TOPS.
// Each protocol is one table. Any bytes are safe to pass as a message.
package fields

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/itch"
)

// A Protocol describes the messages of a feed. The first byte of each is its type.
type Protocol struct {
	Name             string
	bigEndian        bool
	typeAt, typeSize int
	layouts          [256]*layout
}

// A message is a row of a table. Its fields follow the type without padding.
type message struct {
	code   byte
	name   string
	fields []field
}

type field struct {
	name string
	size int // in bytes, at most 8
	kind kind
}

type kind uint8

const (
	unsigned  kind = iota
	signed         // of 8 bytes
	flags          // one byte of bits
	text           // ASCII, padded with spaces on the right
	price2         // with 2 decimals
	scaled         // a price with the decimals of its symbol
	price4         // with 4 decimals; signed if it has 8 bytes
	price8         // with 8 decimals
	timeOfDay      // ns since midnight at the venue
	instant        // ns since 1970
)

// A Symbol is padded with spaces, as in the messages.
type Symbol [8]byte

var symbol = field{"symbol", len(Symbol{}), text}

// ParseSymbol pads a name.
func ParseSymbol(name string) (Symbol, error) {
	if len(name) > symbol.size {
		return Symbol{}, fmt.Errorf("%s has more than %d characters", name, symbol.size)
	}
	return Symbol([]byte(name + strings.Repeat(" ", symbol.size))), nil
}

func (s Symbol) String() string { return strings.TrimRight(string(s[:]), " ") }

// A layout is a message with what follows from its fields.
type layout struct {
	message
	size     int
	symbolAt int // 0 if it has no symbol
}

// newProtocol puts the fields of header before those of each message.
func newProtocol(p Protocol, header []field, table []message) *Protocol {
	for _, m := range table {
		l := &layout{message: m, size: p.typeAt + p.typeSize}
		l.fields = slices.Concat(header, m.fields)
		for _, f := range l.fields {
			if f == symbol {
				l.symbolAt = l.size
			}
			l.size += f.size
		}
		p.layouts[m.code] = l
	}
	return &p
}

// layoutOf returns nil for an empty message and for an unknown type.
func (p *Protocol) layoutOf(msg []byte) *layout {
	if len(msg) < p.typeAt+p.typeSize || p.number(msg[p.typeAt:][:p.typeSize]) > 255 {
		return nil
	}
	return p.layouts[msg[p.typeAt]]
}

// A Place says where a field is in its message. Decimals is set only for prices with a fixed scale.
type Place struct{ Offset, Size, Decimals int }

// Place returns the zero Place if the type has no such field.
func (p *Protocol) Place(code byte, field string) Place {
	if p.layouts[code] == nil {
		return Place{}
	}
	offset := p.typeAt + p.typeSize
	for _, f := range p.layouts[code].fields {
		if f.name == field {
			return Place{offset, f.size, map[kind]int{price2: 2, price4: 4, price8: 8}[f.kind]}
		}
		offset += f.size
	}
	return Place{}
}

// Readable reports whether a message has a known type, and all fields of that type.
func (p *Protocol) Readable(msg []byte) bool {
	l := p.layoutOf(msg)
	return l != nil && len(msg) >= l.size
}

// ParseType reads the letter or the name of a message type.
func (p *Protocol) ParseType(name string) (byte, error) {
	var known []string
	for _, l := range p.layouts {
		if l == nil {
			continue
		}
		if name == l.name || name == string(l.code) {
			return l.code, nil
		}
		known = append(known, fmt.Sprintf("%c %s", l.code, l.name))
	}
	return 0, fmt.Errorf("%s has no type %q; want a letter or a name: %s", p.Name, name, strings.Join(known, ", "))
}

// Symbol returns the symbol that a message names.
func (p *Protocol) Symbol(msg []byte) (Symbol, bool) {
	l := p.layoutOf(msg)
	if l == nil || l.symbolAt == 0 || len(msg) < l.symbolAt+symbol.size {
		return Symbol{}, false
	}
	return Symbol(msg[l.symbolAt:]), true
}

// Locate returns the code that stands for a symbol during one day of ITCH. It returns
// false for other protocols, and for messages about the whole market.
func (p *Protocol) Locate(msg []byte) (uint16, bool) {
	if p != ITCH || len(msg) < 3 || isMarketWide(msg[0]) {
		return 0, false
	}
	return binary.BigEndian.Uint16(msg[1:]), true
}

// Sizes returns the size of each type of message in bytes, and 0 for an unknown type.
func (p *Protocol) Sizes() (sizes [256]int) {
	for code, l := range p.layouts {
		if l != nil {
			sizes[code] = l.size
		}
	}
	return sizes
}

// Time returns the venue's time in a message whose packet has the given time. ITCH gets its
// date from the calendar.
func (p *Protocol) Time(msg []byte, packet moldcast.Stamp, calendar *itch.Calendar) (moldcast.Stamp, bool) {
	if !p.Readable(msg) {
		return 0, false
	}
	if p != ITCH {
		t := moldcast.Stamp(binary.LittleEndian.Uint64(msg[iexTimeAt:]))
		return t, t > 0
	}
	sinceMidnight, ok := itch.Timestamp(msg)
	return calendar.At(sinceMidnight, packet), ok
}
