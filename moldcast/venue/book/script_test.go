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
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// TestBooksFollowTheScripts runs testdata/script. Each command begins a new
// feed. Each line of their input is a message, which is printed with its effect. The
// books and the checks follow at the end. The argument "orders" also prints each OrderEvent.
//
//	all   system CODE | status SYMBOL STATE | operational SYMBOL STATE [MARKET] | hole | hex BYTES
//	itch  directory SYMBOL [LOCATE] | add SYMBOL ORDER SIDE SHARES PRICE | delete SYMBOL ORDER
//	      cancel SYMBOL ORDER SHARES | replace SYMBOL ORDER NEW SHARES PRICE
//	      execute SYMBOL ORDER SHARES ID [PRICE PRINTABLE]
//	      trade SYMBOL SHARES PRICE ID | cross SYMBOL SHARES PRICE ID | break SYMBOL ID | breaker LEVEL
//	deep  bid SYMBOL SHARES PRICE [more] | ask SYMBOL SHARES PRICE [more]
//	      trade, cross or break SYMBOL SHARES PRICE ID
//	tops  quote SYMBOL SHARES BID ASK SHARES [halted]; trades as in deep
//	pitch, pillar and plus have most lines of itch, and also
//	      modify SYMBOL ORDER SHARES PRICE | clear SYMBOL | time SECONDS
//	pitch   execute SYMBOL ORDER SHARES ID [PRICE REMAINING]
//	pillar  directory SYMBOL DECIMALS | refresh as add | correct SYMBOL ID SHARES
//	        execute and trade end with PRINTABLE [CONDITIONS]
//	plus    execute SYMBOL ORDER SHARES ID PRICE FLAGS
func TestBooksFollowTheScripts(t *testing.T) {
	datadriven.Walk(t, "testdata/script", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			lines := strings.Split(d.Input, "\n")
			s := encodeAll(commands[d.Cmd], lines)
			checkInvariants(t, s, len(lines)/2)
			var out strings.Builder
			books := book.New(s.config(nil))
			for i, line := range lines {
				e := s.apply(books, i)
				fmt.Fprintln(&out, strings.TrimSpace(fmt.Sprintf("%-30s %s", line, describeEvent(e))))
				if d.HasArg("orders") {
					out.WriteString(describeOrder(e))
				}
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

var commands = map[string]*fields.Protocol{
	"itch": fields.ITCH, "deep": fields.DEEP, "tops": fields.TOPS, "pitch": fields.PITCH, "pillar": fields.Pillar, "plus": fields.DEEPPlus,
}

func describeOrder(e *book.Event) string {
	o := e.Order
	if o.Action == "" {
		return ""
	}
	text := fmt.Sprintf("%s %s #%d>%d %d at %v, %d left", o.Action, o.Side, o.ID, o.NewID, o.Size, o.Price, o.Remaining)
	if o == (book.OrderEvent{Action: o.Action}) {
		text = string(o.Action)
	}
	if t := e.Trade; t != nil {
		text += fmt.Sprintf(", aggressor %q, conditions %q", t.Aggressor, t.Conditions)
	}
	return "    " + text + "\n"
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
	protocol *fields.Protocol
	messages [][]byte
}

func (s stream) config(keep func(string) bool) book.Config {
	cfg := book.Config{Protocol: s.protocol, Keep: keep, Workers: 2}
	cfg.Calendar.Learn(0, 1_800_000_000e9)
	return cfg
}

var protocols = []*fields.Protocol{fields.ITCH, fields.DEEP, fields.TOPS, fields.PITCH, fields.Pillar, fields.DEEPPlus}

// decode uses a new Decoder, so that the time does not depend on earlier messages.
func (s stream) decode(seq moldcast.Seq, data []byte) *book.Message {
	m := new(book.Message)
	book.NewDecoder(s.config(nil)).Decode(m, data, seq, &moldcast.Piece{Time: 1})
	return m
}

func (s stream) apply(books *book.Books, i int) *book.Event {
	seq := moldcast.Seq(i + 1)
	if s.messages[i] == nil {
		return books.Lose(moldcast.Hole{Range: moldcast.Range{First: seq, Next: seq + 1}, Reason: moldcast.NotCaptured})
	}
	return books.Apply(s.decode(seq, s.messages[i]))
}

// encodeAll gives the messages the times 1 ns, 2 ns and so on.
func encodeAll(protocol *fields.Protocol, lines []string) stream {
	s := stream{protocol: protocol}
	for i, line := range lines {
		var m []byte
		switch w := words(strings.Fields(line)); {
		case w[0] == "hole":
		case w[0] == "hex":
			m, _ = hex.DecodeString(strings.Join(w[1:], ""))
		case protocol == fields.PITCH:
			m = w.pitch(uint32(i + 1))
		case protocol == fields.Pillar:
			m = w.pillar(uint32(i + 1))
		case protocol == fields.DEEPPlus:
			m = w.deepPlus(uint64(i + 1))
		case protocol != fields.ITCH:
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

func pack(order binary.ByteOrder, values ...any) (m []byte) {
	for _, f := range values {
		m, _ = binary.Append(m, order, f)
	}
	return m
}

func (w words) itch(time uint32) []byte {
	locate := uint16(w[1][0])
	if w[0] == "directory" && len(w) > 2 {
		locate = uint16(w.u32(2))
	}
	message := func(code byte, values ...any) []byte {
		return pack(binary.BigEndian, append([]any{code, locate, [4]byte{}, time}, values...)...)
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
	message := func(code, flags byte, values ...any) []byte {
		return pack(binary.LittleEndian, append([]any{code, flags, time}, values...)...)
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
