package fields

import (
	"bytes"
	"encoding/hex"
	"strconv"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// A Message is what one line shows. See moldcast.Piece for the times.
type Message struct {
	Seq           moldcast.Seq
	Time, Arrival moldcast.Stamp
	Repaired      bool
	Data          []byte
}

// A Printer turns messages into lines of printable ASCII. A line accounts for every byte
// of its message. A Printer belongs to one goroutine.
type Printer struct {
	Protocol *Protocol // nil prints hex
	JSON     bool
	Zone     *time.Location

	ours, venue second
}

// Append appends the line of a message.
func (p *Printer) Append(b []byte, m *Message) []byte {
	b = append(b, p.either("", `{"seq":`)...)
	b = strconv.AppendUint(b, uint64(m.Seq), 10)
	b = p.instant(p.column(b, "time"), &p.ours, m.Time)
	if p.Protocol == nil {
		b = p.undecoded(b, m.Data)
	} else {
		b = p.decoded(b, m.Data)
	}
	if m.Repaired {
		b = append(p.key(b, "repaired"), "true"...)
	}
	if m.Arrival != m.Time && m.Arrival != 0 {
		b = p.instant(p.key(b, "arrival"), &p.ours, m.Arrival)
	}
	return append(b, p.either("\n", "}\n")...)
}

func (p *Printer) decoded(b, msg []byte) []byte {
	l := p.Protocol.layoutOf(msg)
	b = p.text(p.column(b, "type"), msg[:min(len(msg), 1)])
	b = p.column(b, "name")
	switch {
	case l == nil:
		return p.undecoded(p.word(b, "unknown"), msg)
	case len(msg) < l.size:
		return p.undecoded(p.word(b, "too_short"), msg)
	}
	b = p.word(b, l.name)
	rest := msg[p.Protocol.typeAt+p.Protocol.typeSize:]
	for _, f := range l.fields {
		b = p.value(p.key(b, f.name), f.kind, rest[:f.size])
		rest = rest[f.size:]
	}
	if len(rest) > 0 {
		b = p.hex(p.key(b, "extra"), rest)
	}
	return b
}

func (p *Printer) undecoded(b, msg []byte) []byte {
	b = strconv.AppendInt(p.key(b, "length"), int64(len(msg)), 10)
	return p.hex(p.key(b, "hex"), msg)
}

func (p *Printer) value(b []byte, k kind, raw []byte) []byte {
	if k == text {
		return p.text(b, bytes.TrimRight(raw, " "))
	}
	switch n := p.Protocol.number(raw); {
	case k == signed:
		return strconv.AppendInt(b, int64(n), 10)
	case k == flags && !p.JSON:
		return p.hex(append(b, "0x"...), raw)
	case k == price4 && int64(n) < 0:
		return appendDecimal(append(b, '-'), -n, 1e4)
	case k == price4:
		return appendDecimal(b, n, 1e4)
	case k == price8:
		return appendDecimal(b, n, 1e8)
	case k == timeOfDay:
		return p.quote(appendTimeOfDay(p.quote(b), n))
	case k == instant:
		return p.instant(b, &p.venue, moldcast.Stamp(n))
	default:
		return strconv.AppendUint(b, n, 10)
	}
}

func (p *Protocol) number(raw []byte) (n uint64) {
	for i, c := range raw {
		if p.bigEndian {
			n = n<<8 | uint64(c)
		} else {
			n |= uint64(c) << (8 * i)
		}
	}
	return n
}

func (p *Printer) either(forPeople, forJSON string) string {
	if p.JSON {
		return forJSON
	}
	return forPeople
}

// key begins a field.
func (p *Printer) key(b []byte, name string) []byte {
	if p.JSON {
		b = append(b, `,"`...)
		return append(append(b, name...), `":`...)
	}
	b = append(b, ' ')
	return append(append(b, name...), '=')
}

// column begins a field that has a name only in JSON.
func (p *Printer) column(b []byte, name string) []byte {
	if p.JSON {
		return p.key(b, name)
	}
	return append(b, ' ')
}

func (p *Printer) quote(b []byte) []byte {
	if p.JSON {
		return append(b, '"')
	}
	return b
}

func (p *Printer) word(b []byte, s string) []byte { return p.quote(append(p.quote(b), s...)) }

func (p *Printer) hex(b, raw []byte) []byte { return p.quote(hex.AppendEncode(p.quote(b), raw)) }

// text also escapes spaces, so that a message cannot forge a field.
func (p *Printer) text(b, raw []byte) []byte {
	if len(raw) == 0 {
		return append(b, `""`...)
	}
	b = p.quote(b)
	for i, c := range raw {
		if c > ' ' && c <= '~' && c != '"' && c != '\\' {
			b = append(b, c)
		} else {
			b = append(b, p.either(`\x`, `\u00`)...)
			b = hex.AppendEncode(b, raw[i:i+1])
		}
	}
	return p.quote(b)
}

// A second keeps the text around the fraction of a time. Formatting it is slow.
type second struct {
	unix        int64
	clock, zone string
}

func (p *Printer) instant(b []byte, last *second, at moldcast.Stamp) []byte {
	t := at.Time()
	if last.clock == "" || last.unix != t.Unix() {
		t = t.In(p.Zone)
		*last = second{t.Unix(), t.Format("2006-01-02T15:04:05"), t.Format("Z07:00")}
	}
	b = append(p.quote(b), last.clock...)
	b = appendFraction(b, uint64(t.Nanosecond()), 1e9)
	return p.quote(append(b, last.zone...))
}

// appendTimeOfDay needs two digits for the hours, because 48 bits hold at most 78.
func appendTimeOfDay(b []byte, ns uint64) []byte {
	seconds := ns / 1e9
	b = append(appendTwoDigits(b, seconds/3600), ':')
	b = append(appendTwoDigits(b, seconds/60%60), ':')
	return appendFraction(appendTwoDigits(b, seconds%60), ns%1e9, 1e9)
}

func appendTwoDigits(b []byte, n uint64) []byte { return append(b, byte('0'+n/10), byte('0'+n%10)) }

func appendDecimal(b []byte, n, one uint64) []byte {
	return appendFraction(strconv.AppendUint(b, n/one, 10), n%one, one)
}

// appendFraction appends the point and the decimals of n/one, where one is a power of ten above n.
func appendFraction(b []byte, n, one uint64) []byte {
	point := len(b)
	b = strconv.AppendUint(b, one+n, 10) // The leading 1 keeps the zeros.
	b[point] = '.'
	return b
}
