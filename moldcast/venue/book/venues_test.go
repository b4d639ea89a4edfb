package book_test

import (
	"encoding/binary"
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// The encoders in this file follow the venues' specifications, and do not use the tables of package fields.

// pitch uses the short types where the values fit.
func (w words) pitch(nanoseconds uint32) []byte {
	message := func(code byte, values ...any) []byte {
		m := pack(binary.LittleEndian, append([]any{byte(0), code, nanoseconds}, values...)...)
		m[0] = byte(len(m))
		return m
	}
	isShort := func(size, price int) bool {
		return w.u32(size) < 1000 && w.price(price)%100 == 0 && w.price(price)/100 <= math.MaxUint16
	}
	const flags = byte(1)
	switch w[0] {
	case "time":
		return pack(binary.LittleEndian, byte(6), byte(0x20), w.u32(1))
	case "clear":
		return message(0x97)
	case "status":
		return message(0x31, w.stock(), w[2][0], [3]byte{})
	case "add":
		switch {
		case len(w[1]) > 6:
			return message(0x2F, w.u64(2), w[3][0], w.u32(4), w.stock(), w.price(5), flags, [5]byte{})
		case isShort(4, 5):
			return message(0x22, w.u64(2), w[3][0], uint16(w.u32(4)), w.stock()[:6], uint16(w.price(5)/100), flags)
		}
		return message(0x21, w.u64(2), w[3][0], w.u32(4), w.stock()[:6], w.price(5), flags)
	case "modify":
		if isShort(3, 4) {
			return message(0x28, w.u64(2), uint16(w.u32(3)), uint16(w.price(4)/100), flags)
		}
		return message(0x27, w.u64(2), w.u32(3), w.price(4), flags)
	case "cancel":
		if w.u32(3) < 1000 {
			return message(0x26, w.u64(2), uint16(w.u32(3)))
		}
		return message(0x25, w.u64(2), w.u32(3))
	case "delete":
		return message(0x29, w.u64(2))
	case "execute":
		if len(w) > 5 {
			return message(0x24, w.u64(2), w.u32(3), w.u32(6), w.u64(4), w.price(5))
		}
		return message(0x23, w.u64(2), w.u32(3), w.u64(4))
	case "trade":
		switch {
		case len(w[1]) > 6:
			return message(0x30, uint64(0), byte('B'), w.u32(2), w.stock(), w.price(3), w.u64(4))
		case isShort(2, 3):
			return message(0x2B, uint64(0), byte('B'), uint16(w.u32(2)), w.stock()[:6], uint16(w.price(3)/100), w.u64(4))
		}
		return message(0x2A, uint64(0), byte('B'), w.u32(2), w.stock()[:6], w.price(3), w.u64(4))
	case "break":
		return message(0x2C, w.u64(2))
	}
	panic("unknown message " + w[0])
}

// pillar writes prices with 6 decimals. The index of a symbol is large unless it begins with A.
func (w words) pillar(nanoseconds uint32) []byte {
	index := 7 + 100_000*uint32(w[1][0]-'A')
	message := func(code uint16, values ...any) []byte {
		m := pack(binary.LittleEndian, append([]any{uint16(0), code}, values...)...)
		m[0] = byte(len(m))
		return m
	}
	usual := func(code uint16, values ...any) []byte {
		return message(code, append([]any{nanoseconds, index, uint32(0)}, values...)...)
	}
	price := func(i int) uint32 {
		dollars, _ := strconv.ParseFloat(w[i], 64)
		return uint32(math.Round(dollars * 1e6))
	}
	printableAndConditions := func(i int) (printable byte, conditions []byte) {
		rest := strings.ReplaceAll(strings.Join(w[i:], ""), "_", " ")
		if strings.HasPrefix(rest, "Y") {
			printable = 1
		}
		return printable, fmt.Appendf(nil, "%-5s", rest)[1:]
	}
	switch w[0] {
	case "time":
		return message(2, uint64(0), w.u32(1))
	case "directory":
		symbol := strings.ReplaceAll(w[1], "_", " ") + strings.Repeat("\x00", 11)
		return message(3, index, []byte(symbol[:11]), [5]byte{}, byte(w.u32(2)), [19]byte{})
	case "clear":
		return message(32, uint32(0), nanoseconds, index, uint32(0))
	case "status":
		return message(34, uint32(0), nanoseconds, index, uint32(0), w[2][0], [25]byte{})
	case "add":
		return usual(100, w.u64(2), price(5), w.u32(4), w[3][0], [6]byte{})
	case "refresh":
		return message(106, uint32(1), uint32(2), index, uint32(0), w.u64(2), price(5), w.u32(4), w[3][0], [6]byte{})
	case "modify":
		return usual(101, w.u64(2), price(4), w.u32(3), [3]byte{})
	case "delete":
		return usual(102, w.u64(2), byte(0))
	case "execute":
		printable, conditions := printableAndConditions(6)
		return usual(103, w.u64(2), w.u32(4), price(5), w.u32(3), printable, byte(0), conditions)
	case "replace":
		return usual(104, w.u64(2), w.u64(3), price(5), w.u32(4), [2]byte{})
	case "trade":
		printable, conditions := printableAndConditions(5)
		return usual(110, w.u32(4), price(3), w.u32(2), printable, conditions)
	case "cross":
		return usual(111, w.u32(4), price(3), w.u32(2), byte('6'))
	case "break":
		return usual(112, w.u32(2))
	case "correct":
		return usual(113, w.u32(2), w.u32(3))
	}
	panic("unknown message " + w[0])
}

func (w words) deepPlus(at uint64) []byte {
	message := func(code, flags byte, values ...any) []byte {
		return pack(binary.LittleEndian, append([]any{code, flags, at, w.stock()}, values...)...)
	}
	switch w[0] {
	case "add":
		return message('a', map[string]byte{"B": '8', "S": '5'}[w[3]], w.u64(2), w.u32(4), w.price(5))
	case "modify":
		return message('M', 0, w.u64(2), w.u32(3), w.price(4))
	case "delete":
		return message('R', 0, w.u64(2))
	case "execute":
		return message('L', byte(w.u64(6)), w.u64(2), w.u32(3), w.price(5), w.u64(4))
	case "clear":
		return message('C', 0)
	}
	return w.deep(at)
}

// The packets arrive 37 s after the venue's time, as with a card that counts TAI.
func TestMessagesGetTheSecondOfTheirTime(t *testing.T) {
	open := time.Date(2026, 7, 13, 13, 30, 0, 0, time.UTC) // 09:30 in New York
	const ms = time.Millisecond
	type step struct {
		line string // "hole" skips a message
		at   time.Duration
	}
	second := func(n int64) string { return fmt.Sprint("time ", open.Unix()+n) }
	for protocol, steps := range map[*fields.Protocol][]step{
		fields.PITCH: {
			{"time 34200", 0}, {"delete A 1", 200 * ms}, {"delete A 1", 999 * ms}, {"time 34260", time.Minute},
			{"delete A 1", time.Minute + 700*ms}, {"hole", 0}, {"delete A 1", 65*time.Second + 999*ms},
			{"delete A 1", 66*time.Second + 1*ms}, {"time 34267", 67 * time.Second}, {"delete A 1", 67*time.Second + 5*ms},
		},
		fields.Pillar: {
			{"delete A 1", -300 * ms}, {second(0), 0}, {"delete A 1", 900 * ms}, {"refresh A 1 B 1 1", 900 * ms},
			{second(1), 1000 * ms}, {"delete B 1", 999 * ms}, {"delete A 1", 1001 * ms},
			{second(0), 1001 * ms}, {"delete A 1", 1002 * ms}, // Another partition is late.
		},
	} {
		d := book.NewDecoder(book.Config{Protocol: protocol})
		for i, s := range steps {
			if s.line == "hole" {
				continue
			}
			want := moldcast.StampOf(open.Add(s.at))
			p := moldcast.Piece{Time: want + 37e9}
			data := words(strings.Fields(s.line))
			encode := data.pitch
			if protocol == fields.Pillar {
				encode = data.pillar
				p.Header.Sent = want + 2e6
			}
			var m book.Message
			d.Decode(&m, encode(uint32(want%1e9)), moldcast.Seq(i+1), &p)
			if m.Time != want {
				t.Errorf("%s, message %d: %v, want %v", protocol.Name, i+1, m.Time.Time().UTC(), want.Time().UTC())
			}
		}
	}
}

func TestALatePartitionKeepsItsSecond(t *testing.T) {
	const announced = 1_800_000_001
	const want = moldcast.Stamp(announced*1e9 - 1e6)
	for _, delay := range []moldcast.Stamp{2e6, 150e6, 850e6} {
		d := book.NewDecoder(book.Config{Protocol: fields.Pillar})
		p := moldcast.Piece{Header: moldcast.Header{Sent: want + delay}}
		var m book.Message
		d.Decode(&m, words{"time", fmt.Sprint(announced)}.pillar(0), 1, &p)
		d.Decode(&m, words{"delete", "A", "1"}.pillar(uint32(want%1e9)), 2, &p)
		if m.Time != want {
			t.Errorf("a message that is sent %d ns late has the time %d, want %d", delay, m.Time, want)
		}
	}
}
