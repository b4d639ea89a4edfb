package book_test

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
)

// TestBooksFollowTheScripts runs testdata/script. The commands itch, deep and tops begin a new
// feed. Each line of their input is a message, which is printed with its effect. The
// books and the checks follow at the end. Symbols have one letter.
//
//	all   system CODE | status SYMBOL STATE | operational SYMBOL STATE [MARKET] | hole | hex BYTES
//	itch  directory SYMBOL [LOCATE] | add SYMBOL ORDER SIDE SHARES PRICE | delete SYMBOL ORDER
//	      cancel SYMBOL ORDER SHARES | replace SYMBOL ORDER NEW SHARES PRICE
//	      execute SYMBOL ORDER SHARES ID [PRICE PRINTABLE]
//	      trade SYMBOL SHARES PRICE ID | cross SYMBOL SHARES PRICE ID | break SYMBOL ID | breaker LEVEL
//	deep  bid SYMBOL SHARES PRICE [more] | ask SYMBOL SHARES PRICE [more]
//	      trade, cross or break SYMBOL SHARES PRICE ID
//	tops  quote SYMBOL SHARES BID ASK SHARES [halted]; trades as in deep
func TestBooksFollowTheScripts(t *testing.T) {
	datadriven.Walk(t, "testdata/script", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			lines := strings.Split(d.Input, "\n")
			s := encodeAll(map[string]book.Protocol{"itch": book.ITCH, "deep": book.DEEP, "tops": book.TOPS}[d.Cmd], lines)
			checkInvariants(t, s, len(lines)/2)
			var out strings.Builder
			books := book.New(s.config(nil))
			for i, line := range lines {
				fmt.Fprintln(&out, strings.TrimSpace(fmt.Sprintf("%-30s %s", line, describeEvent(s.apply(books, i)))))
			}
			for _, b := range books.All() {
				fmt.Fprintln(&out, strings.TrimSpace(fmt.Sprintf("= %s %s bids %v asks %v %s",
					b.Symbol, b.Status(), b.Top(book.Bid, 0), b.Top(book.Ask, 0), b.Fault)))
			}
			fmt.Fprintf(&out, "= %+v\n", books.Checks)
			return out.String()
		})
	})
}

func describeEvent(e *book.Event) string {
	var parts []string
	if e.All {
		parts = append(parts, "all books")
	}
	for _, c := range e.Changes {
		parts = append(parts, fmt.Sprint([]string{"bid ", "ask "}[c.Side], c.Level))
	}
	if t := e.Trade; t != nil {
		parts = append(parts, fmt.Sprintf("%s trade %d of %s: %d at %v", t.Kind, t.ID, t.Symbol, t.Size, t.Price))
	}
	if e.Quote {
		parts = append(parts, "quote "+string(e.Book.Status()))
	}
	return strings.Join(parts, ", ")
}

// A stream is the messages of a feed, from sequence 1 on. Nil stands for a lost message.
type stream struct {
	protocol book.Protocol
	messages [][]byte
}

func (s stream) config(keep func(string) bool) book.Config {
	cfg := book.Config{Protocol: s.protocol, Keep: keep, Workers: 2}
	cfg.Calendar.Learn(0, 1_800_000_000e9)
	return cfg
}

var protocols = []book.Protocol{book.ITCH, book.DEEP, book.TOPS}

func decode(books *book.Books, seq moldcast.Seq, data []byte) *book.Message {
	m := new(book.Message)
	books.Decode(m, data, seq, &moldcast.Piece{})
	return m
}

func (s stream) apply(books *book.Books, i int) *book.Event {
	seq := moldcast.Seq(i + 1)
	if s.messages[i] == nil {
		return books.Lose(moldcast.Hole{Range: moldcast.Range{First: seq, Next: seq + 1}, Reason: moldcast.NotCaptured})
	}
	return books.Apply(decode(books, seq, s.messages[i]))
}

// encodeAll gives the messages the times 1 ns, 2 ns and so on.
func encodeAll(protocol book.Protocol, lines []string) stream {
	s := stream{protocol: protocol}
	for i, line := range lines {
		var m []byte
		switch w := words(strings.Fields(line)); {
		case w[0] == "hole":
		case w[0] == "hex":
			m, _ = hex.DecodeString(strings.Join(w[1:], ""))
		case protocol != book.ITCH:
			m = w.deep(uint64(i + 1))
		default:
			m = w.itch(uint32(i + 1))
		}
		s.messages = append(s.messages, m)
	}
	return s
}

// words is a line of a script.
type words []string

func (w words) u64(i int) uint64 {
	n, _ := strconv.ParseUint(w[i], 10, 64)
	return n
}

func (w words) u32(i int) uint32 { return uint32(w.u64(i)) }

func (w words) price(i int) int64 {
	dollars, _ := strconv.ParseFloat(w[i], 64)
	return int64(math.Round(dollars * 10_000))
}

func (w words) stock() []byte { return fmt.Appendf(nil, "%-8s", w[1]) }

func pack(order binary.ByteOrder, fields ...any) (m []byte) {
	for _, f := range fields {
		m, _ = binary.Append(m, order, f)
	}
	return m
}

func (w words) itch(time uint32) []byte {
	locate := uint16(w[1][0])
	if w[0] == "directory" && len(w) > 2 {
		locate = uint16(w.u32(2))
	}
	message := func(code byte, fields ...any) []byte {
		return pack(binary.BigEndian, append([]any{code, locate, [4]byte{}, time}, fields...)...)
	}
	switch w[0] {
	case "system":
		return message('S', w[1][0])
	case "directory":
		return message('R', w.stock(), [20]byte{})
	case "status":
		return message('H', w.stock(), w[2][0], [5]byte{})
	case "operational":
		return message('h', w.stock(), w[3][0], w[2][0])
	case "breaker":
		return message('W', w[1][0])
	case "add":
		return message('A', w.u64(2), w[3][0], w.u32(4), w.stock(), uint32(w.price(5)))
	case "delete":
		return message('D', w.u64(2))
	case "cancel":
		return message('X', w.u64(2), w.u32(3))
	case "replace":
		return message('U', w.u64(2), w.u64(3), w.u32(4), uint32(w.price(5)))
	case "execute":
		if len(w) > 5 {
			return message('C', w.u64(2), w.u32(3), w.u64(4), w[6][0], uint32(w.price(5)))
		}
		return message('E', w.u64(2), w.u32(3), w.u64(4))
	case "trade":
		return message('P', uint64(0), byte('B'), w.u32(2), w.stock(), uint32(w.price(3)), w.u64(4))
	case "cross":
		return message('Q', w.u64(2), w.stock(), uint32(w.price(3)), w.u64(4), byte('O'))
	case "break":
		return message('B', w.u64(2))
	}
	panic("unknown message " + w[0])
}

func (w words) deep(time uint64) []byte {
	message := func(code, flags byte, fields ...any) []byte {
		return pack(binary.LittleEndian, append([]any{code, flags, time}, fields...)...)
	}
	var complete byte
	if w[len(w)-1] != "more" {
		complete = 1
	}
	switch w[0] {
	case "system":
		return message('S', w[1][0])
	case "status":
		return message('H', w[2][0], w.stock(), [4]byte{})
	case "operational":
		return message('O', w[2][0], w.stock())
	case "quote":
		return message('Q', map[string]byte{"halted": 0x80}[w[len(w)-1]], w.stock(), w.u32(2), w.price(3), w.price(4), w.u32(5))
	case "bid":
		return message('8', complete, w.stock(), w.u32(2), w.price(3))
	case "ask":
		return message('5', complete, w.stock(), w.u32(2), w.price(3))
	case "trade":
		return message('T', 0, w.stock(), w.u32(2), w.price(3), w.u64(4))
	case "cross":
		return message('T', 0x08, w.stock(), w.u32(2), w.price(3), w.u64(4))
	case "break":
		return message('B', 0, w.stock(), w.u32(2), w.price(3), w.u64(4))
	}
	panic("unknown message " + w[0])
}
