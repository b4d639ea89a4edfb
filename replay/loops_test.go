package replay

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/replay/pace"
)

// keeper is a Sender that keeps each datagram.
type keeper struct{ sent *[][]byte }

func (k keeper) Send(batch [][]byte) (int, error) {
	for _, b := range batch {
		*k.sent = append(*k.sent, bytes.Clone(b))
	}
	return len(batch), nil
}

// pillar returns a datagram of NYSE with a message of each type. Without types, it is a heartbeat.
func pillar(seq uint32, types ...byte) []byte {
	flag := byte(11)
	if len(types) == 0 {
		flag = 1
	} else if types[0] == 1 {
		flag = 12
	}
	b := binary.LittleEndian.AppendUint32([]byte{byte(16 + 14*len(types)), 0, flag, byte(len(types))}, seq)
	b = append(b, 1, 0, 0, 0, 0, 0, 0, 0)
	for _, kind := range types {
		b = append(b, 14, 0, kind, 0, 1, 0, 0, 0, 0, 0, 0, 0, 11, 7)
	}
	return b
}

func iexSegment(seq moldcast.Seq, text string) []byte {
	p := feed.Packet{Session: name("4e1d0000"), Unit: 1, First: seq, Header: moldcast.Header{Flags: 0x800400}}
	var framed []byte
	for _, c := range []byte(text) {
		framed = moldcast.AppendMessage(framed, []byte{c})
	}
	p.Msgs = moldcast.MessagesOf(framed, len(text))
	return feed.IEX{}.Append(nil, &p)
}

func cmePacket(seq uint32, template byte) []byte {
	return append(binary.LittleEndian.AppendUint32(nil, seq), 1, 2, 3, 4, 5, 6, 7, 8, 10, 0, 0, 0, template, 0, 1, 0, 9, 0)
}

// Each word is a packet: its first number, and the types of its messages. A heartbeat has none.
func TestEachLoopBeginsAsTheVenueBeginsAgain(t *testing.T) {
	typeAt := map[string]int{feed.CboeName: 1, feed.NYSEName: 2, feed.CMEName: 16}
	for _, c := range []struct {
		name, feed string
		recorded   [][]byte
		want       string
	}{
		{"Cboe, with its End of Session", feed.CboeName, [][]byte{pitch(1, ""), pitch(1, "\x20\x21"), pitch(3, ""), pitch(3, "\x29\x2d"), pitch(5, "")},
			"1: 1:20,21 3: 3:29 4:97 5:20,21 7: 7:29 8:97 9:20,21 11: 11:29,2d 13:"},
		{"Cboe, joined late", feed.CboeName, [][]byte{pitch(51, "\x21"), pitch(0, "\x2e"), pitch(52, "\x29")},
			"51:21 0: 52:29 53:97 54:21 0: 55:29 56:97 57:21 0: 58:29"},
		{"Cboe, across the roll-over", feed.CboeName, [][]byte{pitch(4294967293, "\x21")}, "4294967293:21 4294967294:97 4294967295:21 1:97 2:21"},
		{"CME", feed.CMEName, [][]byte{cmePacket(51, 0x2e), cmePacket(52, 0x30)}, "51:2e 52:30 53:04 54:2e 55:30 56:04 57:2e 58:30"},
		{"NYSE, from its reset", feed.NYSEName, [][]byte{pillar(1), pillar(1, 1), pillar(2, 3, 0x64), pillar(4)}, "1: 1:01 2:03,64 4: 1:01 2:03,64 4: 1:01 2:03,64 4:"},
		{"NYSE, joined late", feed.NYSEName, [][]byte{pillar(51, 0x64, 0x65), pillar(53), pillar(53, 0x66)}, "51:64,65 53: 53:66 1:01 2:64,65 4: 4:66 1:01 2:64,65 4: 4:66"},
		{"IEX", feed.IEXName, [][]byte{iexSegment(1, ""), iexSegment(1, "ST")},
			"4e1d0000/1: 4e1d0000/1:53,54 4e1d0001/1: 4e1d0001/1:53,54 4e1d0002/1: 4e1d0002/1:53,54"},
	} {
		t.Run(c.name, func(t *testing.T) {
			framing, _ := feed.ByName(c.feed)
			var p feed.Packet
			var arrivals []arrival
			for i, b := range c.recorded {
				arrivals = append(arrivals, arrival{int64(i), 0, b})
			}
			_ = framing.Parse(c.recorded[0], &p) // recordFeed reports an error.
			session := p.Session
			s := recordFeed(t, newArchive(t), "v", moldcast.Feed{Name: c.feed, Unit: p.Unit}, arrivals...)
			s.Session = session
			var sent [][]byte
			s.Sender = keeper{&sent}
			var player *Player
			bubble(t, func(t *testing.T) {
				var result func() (Report, error)
				player, result, _ = start(t, Config{Streams: []Stream{s}, Loop: 3, Pace: pace.Config{Max: true}})
				if _, err := result(); err != nil {
					t.Fatal(err)
				}
			})
			var words []string
			resets := map[string]bool{}
			for i, b := range sent {
				if err := framing.Parse(b, &p); err != nil {
					t.Fatalf("%x: %v", b, err)
				}
				if p.Reset && (resets[string(b)] || c.recorded[1][2] == 12 && !bytes.HasSuffix(b, []byte{11, 7})) {
					t.Errorf("the reset %x repeats an earlier one, or lacks the recorded channel", b)
				}
				resets[string(b)] = true
				var types []string
				for m := p.Msgs; m.Len() > 0; {
					types = append(types, fmt.Sprintf("%02x", m.Next()[typeAt[c.feed]]))
				}
				word := fmt.Sprintf("%d:%s", p.First, strings.Join(types, ","))
				if c.feed == feed.IEXName {
					word = fmt.Sprint(p.Session, "/", word)
				}
				words = append(words, word)
				isServed := player.window(0).numbering.continues || i >= len(sent)*2/3
				if p.Kind == moldcast.Data && isServed && player.Published(0) <= feed.Lap {
					wantResent(t, player.window(0), framing, p, b)
				}
			}
			if got := strings.Join(words, " "); got != c.want {
				t.Errorf("sent %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestALoopOfARangeThatBeginsInAHoleFollowsAtOnce(t *testing.T) {
	s := recordFeed(t, newArchive(t), "cboe.1", cboe, arrival{0, 0, pitch(1, "a")}, arrival{10, 0, pitch(5, "e")}, arrival{20, 0, pitch(6, "f")})
	s.Range.First = 3
	if sent, rep := tapped(t, Config{Streams: []Stream{s}, Loop: 2}); rep.Elapsed > 1 || !strings.HasSuffix(sent, "11f") {
		t.Errorf("sent %q in %v s", sent, rep.Elapsed)
	}
}

// wantResent checks that a request for the messages of a packet gets the datagram that was sent.
func wantResent(t *testing.T, w *RetransmitWindow, framing feed.Framing, p feed.Packet, sent []byte) {
	t.Helper()
	const cold = true
	pieces, err := w.Pieces(p.First, cold)
	if err != nil || w.Clip(p.Range()) != p.Range() {
		t.Fatalf("%v is not served: %v", p.Range(), err)
	}
	p.First = pieces[0].First
	p.Msgs = pieces[0].Msgs
	p.Header = pieces[0].Header
	if got := framing.Append(nil, &p); !bytes.Equal(got, sent) {
		t.Errorf("a request gets %x, but %x was sent", got, sent)
	}
}

func TestARateCountsMessagesPacketsOrBits(t *testing.T) {
	s := recordFeed(t, newArchive(t), "cboe.1", cboe, arrival{0, 0, pitch(1, "abcd")}, arrival{0, 0, pitch(5, "e")}, arrival{0, 0, pitch(6, "f")})
	for want, c := range map[string]pace.Config{
		"0:1abcd 400:5e 500:6f":  {Rate: 10},
		"0:1abcd 100:5e 200:6f":  {Rate: 10, Unit: pace.Packets},
		"0:1abcd 580:5e 1100:6f": {Rate: 800, Unit: pace.Bits}, // The frames have 58 and 52 bytes.
	} {
		if got, _ := tapped(t, Config{Streams: []Stream{s}, Pace: c}); got != want {
			t.Errorf("%+v: sent %s, want %s", c, got, want)
		}
	}
}
