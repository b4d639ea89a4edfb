package fields

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"time"
	"unicode/utf16"

	"github.com/moldtape/moldtape/moldcast"
)

// A Message is a stored message on its way to a Printer or a Table. Arrival is when it was received. Time is its place on the
// timeline of the recording, which can be earlier for a message that was Repaired (fetched after a loss).
type Message struct {
	Seq           moldcast.Seq
	Time, Arrival moldcast.Stamp
	Repaired      bool
	Data          []byte
	Packet        []byte // set by a Selector: the header of the stored packet that has this SBE message

	meaning *meaning // set by a Selector: the symbol that the id in the message stands for, and the decimals of its prices
}

// A Printer turns messages into lines of printable ASCII. A line accounts for every byte
// of its message, except for what a venue wraps around SBE (Simple Binary Encoding).
// A Printer belongs to one goroutine.
type Printer struct {
	Protocol *Protocol // nil prints hex
	JSON     bool
	Zone     *time.Location
	Channel  string // begins each line, unless it is empty

	ourSecond, venueSecond cachedSecond // for our own times, and for those in the message
	decoded                decoded      // reused for each message
	value                  Value        // reused for each field
}

// Append appends the line of a message.
func (p *Printer) Append(b []byte, m *Message) []byte {
	b = append(b, p.either("", "{")...)
	if p.Channel != "" {
		b = append(b, p.either("", `"channel":`)...)
		b = append(p.word(b, p.Channel), p.either(" ", ",")...)
	}
	b = append(b, p.either("", `"seq":`)...)
	b = strconv.AppendUint(b, uint64(m.Seq), 10)
	b = p.instant(p.column(b, `,"time":`), &p.ourSecond, m.Time.Time())
	b = p.AppendContent(b, m)
	if m.Repaired {
		b = append(p.key(b, "repaired"), "true"...)
	}
	if m.Arrival != m.Time && m.Arrival != 0 {
		b = p.instant(p.key(b, "arrival"), &p.ourSecond, m.Arrival.Time())
	}
	return append(b, p.either("\n", "}\n")...)
}

// AppendContent appends the part of a line that has the type and the fields.
func (p *Printer) AppendContent(b []byte, m *Message) []byte {
	if p.Protocol == nil {
		return p.undecoded(b, m.Data)
	}
	d := &p.decoded
	p.Protocol.decode(d, m)
	m.meaning = cmp.Or(m.meaning, noMeaning) // It is nil if no Selector has seen the message.
	p.value.Text = p.Protocol.appendCode(p.value.Text[:0], d.code)
	b = p.text(p.column(b, `,"type":`), p.value.Text)
	b = p.word(p.column(b, `,"name":`), cmp.Or(d.problem, d.root.name)) // If decoding failed, the reason replaces the name.
	for i := range d.headers {
		b = p.fields(b, &d.headers[i], m)
	}
	if d.problem != "" {
		return p.undecoded(b, m.Data)
	}
	return p.entry(b, &d.root, m, d.rest)
}

// appendCode appends a type as the venue writes it.
func (p *Protocol) appendCode(b []byte, code uint64) []byte {
	switch {
	case code == noCode: // The message ends before its type.
		return b
	case p.typeBase == 0: // The types are letters.
		return append(b, byte(code))
	case p.typeBase == 16:
		return fmt.Appendf(b, "0x%02X", code)
	}
	return strconv.AppendUint(b, code, 10)
}

// undecoded appends the length and the bytes of a message whose fields cannot be read.
func (p *Printer) undecoded(b, msg []byte) []byte {
	b = strconv.AppendInt(p.key(b, "length"), int64(len(msg)), 10)
	return p.hex(p.key(b, "hex"), msg)
}

// entry appends the fields and the repeating groups of an entry, which is a message or one element of a group. Bytes that no
// field explains are shown as "extra", together with rest, the bytes that follow the entry.
func (p *Printer) entry(b []byte, e *entry, m *Message, rest []byte) []byte {
	b = p.fields(b, e, m)
	for i, c := range e.contents {
		if group := e.parts[i].group; group != nil {
			b = p.group(p.key(b, group.name), c.entries, m)
		}
	}
	extra := e.block[min(e.end, len(e.block)):]                                // what follows the last known field
	isPadding := len(e.block) <= e.size && len(bytes.Trim(extra, "\x00")) == 0 // zeros within the size that the schema gives
	if isPadding {
		extra = nil
	}
	if len(extra)+len(rest) > 0 {
		b = p.hex(p.key(b, "extra"), slices.Concat(extra, rest))
	}
	return b
}

func (p *Printer) group(b []byte, entries []entry, m *Message) []byte {
	groupStart := len(b)
	for i := range entries {
		b = append(b, p.either(" ", ",")...)
		entryStart := len(b)
		b = p.entry(b, &entries[i], m, nil)
		b = enclose(b, entryStart, "{", "}")
	}
	return enclose(b, groupStart, "[", "]")
}

// enclose puts brackets around the list at b[start:]. Each item begins with a separator, and
// the opening bracket replaces the first one.
func enclose(b []byte, start int, opening, closing string) []byte {
	b = slices.Replace(b, start, min(start+1, len(b)), []byte(opening)...)
	return append(b, closing...)
}

// fields appends the name and the value of each slot (field) of an entry. It leaves out null values.
func (p *Printer) fields(b []byte, e *entry, m *Message) []byte {
	v := &p.value
	for i := range e.slots {
		s := &e.slots[i]
		e.read(v, s, m.meaning)
		switch {
		case v.Type == Null:
		case s.kind == timeOfDay: // a fast path: each line of ITCH has such a time, and it needs no escapes
			b = p.quote(append(p.quote(p.label(b, s)), v.Text...))
		case s.isUTF8 && p.JSON:
			b = appendUnicode(p.label(b, s), string(v.Text))
		case v.Type == Text, bytes.HasSuffix(v.Text, []byte("Inf")): // JSON has no number for infinity.
			b = p.text(p.label(b, s), v.Text)
		case v.Type == Decimal:
			b = append(p.label(b, s), v.Text...)
		case v.Type == Signed:
			b = strconv.AppendInt(p.label(b, s), int64(v.Number), 10)
		case v.Type == Instant:
			b = p.instant(p.label(b, s), &p.venueSecond, v.time())
		case s.kind == flags && !p.JSON:
			b = p.hex(append(p.label(b, s), "0x"...), e.raw(s))
		default:
			b = strconv.AppendUint(p.label(b, s), v.Number, 10)
		}
	}
	return b
}

// either chooses the punctuation for the format. Text and JSON differ in little else, so one code path writes both.
func (p *Printer) either(forPeople, forJSON string) string {
	if p.JSON {
		return forJSON
	}
	return forPeople
}

// key begins a field.
func (p *Printer) key(b []byte, name string) []byte {
	b = append(b, p.either(" ", `,"`)...)
	b = append(b, name...)
	return append(b, p.either("=", `":`)...)
}

// label begins a field as key does, but with the text that the slot has prepared.
func (p *Printer) label(b []byte, s *slot) []byte {
	if p.Channel != "" && s.name == "channel" { // NYSE has such a field, which would collide with our own.
		return p.key(b, "channel_")
	}
	return append(b, p.either(s.label, s.jsonLabel)...)
}

// column begins a field that has a label only in JSON.
func (p *Printer) column(b []byte, jsonLabel string) []byte {
	return append(b, p.either(" ", jsonLabel)...)
}

func (p *Printer) quote(b []byte) []byte {
	if p.JSON {
		return append(b, '"')
	}
	return b
}

// word appends a text of our own, which needs no escapes.
func (p *Printer) word(b []byte, s string) []byte { return p.quote(append(p.quote(b), s...)) }

func (p *Printer) hex(b, raw []byte) []byte { return p.quote(hex.AppendEncode(p.quote(b), raw)) }

// isPlain has the characters that need no escape.
var isPlain = func() (plain [256]bool) {
	for c := '!'; c <= '~'; c++ {
		plain[c] = true
	}
	plain['"'] = false
	plain['\\'] = false
	return plain
}()

// text appends bytes from a message. It also escapes spaces, so that a message cannot forge a field.
func (p *Printer) text(b, raw []byte) []byte {
	if len(raw) == 0 {
		return append(b, `""`...)
	}
	b = p.quote(b)
	for i, c := range raw {
		if isPlain[c] {
			b = append(b, c)
		} else {
			b = append(b, p.either(`\x`, `\u00`)...)
			b = hex.AppendEncode(b, raw[i:i+1])
		}
	}
	return p.quote(b)
}

// appendUnicode appends a string of JSON whose escapes are characters, and not bytes.
func appendUnicode(b []byte, s string) []byte {
	b = append(b, '"')
	for _, c := range utf16.Encode([]rune(s)) {
		if isPlain[min(c, 0xff)] {
			b = append(b, byte(c))
		} else {
			b = fmt.Appendf(b, `\u%04x`, c)
		}
	}
	return append(b, '"')
}

// A cachedSecond keeps the text before and after the fraction of the last time. Formatting that text is slow, and
// consecutive messages mostly share their second.
type cachedSecond struct {
	unix        int64
	clock, zone string
}

// instant appends t in RFC 3339 with nanoseconds.
func (p *Printer) instant(b []byte, last *cachedSecond, t time.Time) []byte {
	if last.clock == "" || last.unix != t.Unix() {
		t = t.In(p.Zone)
		*last = cachedSecond{t.Unix(), t.Format("2006-01-02T15:04:05"), t.Format("Z07:00")}
	}
	b = append(p.quote(b), last.clock...)
	b = appendNanos(b, uint64(t.Nanosecond()))
	return p.quote(append(b, last.zone...))
}
