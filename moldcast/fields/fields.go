// Package fields names and prints the fields of Nasdaq ITCH 5.0, IEX DEEP and IEX TOPS.
// Each protocol is one table. Any bytes are safe to pass as a message.
package fields

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/itch"
)

// A Protocol describes the messages of a feed. The first byte of each is its type.
type Protocol struct {
	Name      string
	bigEndian bool
	layouts   [256]*layout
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
		l := &layout{message: m, size: 1}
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
	if len(msg) == 0 {
		return nil
	}
	return p.layouts[msg[0]]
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

// Time returns the venue's time in a message. ITCH has no date, so it gets the one that is
// closest to near.
func (p *Protocol) Time(msg []byte, near moldcast.Stamp) (moldcast.Stamp, bool) {
	if !p.Readable(msg) {
		return 0, false
	}
	if p != ITCH {
		t := moldcast.Stamp(binary.LittleEndian.Uint64(msg[iexTimeAt:]))
		return t, t > 0
	}
	sinceMidnight, ok := itch.Timestamp(msg)
	noon := near.Time().Add(12*time.Hour - sinceMidnight).In(itch.Zone())
	return moldcast.StampOf(itch.Midnight(noon).Add(sinceMidnight)), ok
}

// SampleSize is the number of messages that AreITCH needs for a safe answer.
const SampleSize = 100

// AreITCH reports whether most messages of a sample have a type, its exact size and a possible
// time of ITCH 5.0. Neither MoldUDP64 nor BinaryFILE says what it carries.
func AreITCH(sample [][]byte) bool {
	fitting := 0
	for _, msg := range sample {
		_, hasTime := itch.Timestamp(msg)
		if l := ITCH.layoutOf(msg); l != nil && len(msg) == l.size && hasTime {
			fitting++
		}
	}
	return fitting > len(sample)/2
}
