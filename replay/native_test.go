package replay

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/store"
)

var cboe = moldcast.Feed{Name: "cboe-pitch", Unit: 1}

// pitch returns a Cboe datagram of unit 1. Each letter of text is a message.
func pitch(seq uint32, text string) []byte {
	b := binary.LittleEndian.AppendUint32([]byte{byte(8 + 2*len(text)), 0, byte(len(text)), 1}, seq)
	for _, c := range []byte(text) {
		b = append(b, 2, c)
	}
	return b
}

// An arrival is a datagram with its time in ms after day0.
type arrival struct {
	ms   int64
	line uint8
	data []byte
}

func newArchive(t *testing.T) *store.Archive {
	a, err := store.OpenWriter(t.TempDir(), store.Options{Batch: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close() })
	return a
}

// recordFeed stores a new take, and returns the stream of all of it.
func recordFeed(t *testing.T, a *store.Archive, channel string, f moldcast.Feed, arrivals ...arrival) Stream {
	t.Helper()
	w, err := a.RecordNew(channel, name("20160913"))
	if err != nil {
		t.Fatal(err)
	}
	w.SetFeed(f)
	framing, _ := feed.ByName(f.Name)
	var p feed.Packet
	var next moldcast.Seq
	for i, d := range arrivals {
		if err := framing.Parse(d.data, &p); err != nil {
			t.Fatal(err)
		}
		if f.Name == "raw" {
			p.First = moldcast.Seq(i + 1)
		}
		at := moldcast.Stamp(day0 + d.ms*ms)
		if p.First != 0 {
			next = p.Range().Next
		}
		if p.Kind != moldcast.Data {
			w.AddControl(moldcast.ControlPacket{Kind: p.Kind, Next: next, Stamp: at, Line: d.line, Datagram: p.Datagram})
		} else if _, err := w.Append(moldcast.Piece{First: p.First, Msgs: p.Msgs, Time: at, Arrival: at, Header: p.Header}); err != nil {
			t.Fatal(err)
		}
		if p.Last {
			w.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: next, Stamp: at})
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return Stream{Session: w.Ref().Session, View: w.View(), Range: w.View().Extent()}
}

// tap is a Sender that lists "MS:DATAGRAM". It shows a Cboe datagram as its sequence and letters.
type tap struct {
	since time.Time
	out   *[]string
	line  string
}

func (w tap) Send(batch [][]byte) (int, error) {
	for _, b := range batch {
		text := string(b)
		if p, err := moldcast.Parse(b); err == nil {
			text = fmt.Sprint(p.Kind, p.First)
		} else if len(b) >= 8 && int(b[0]) == len(b) {
			text = fmt.Sprint(b[4], strings.ReplaceAll(string(b[8:]), "\x02", ""))
		}
		*w.out = append(*w.out, fmt.Sprintf("%d:%s%s", time.Since(w.since).Milliseconds(), w.line, text))
	}
	return len(batch), nil
}

// tapped plays c in virtual time, and returns what was sent. A stream's port names its line.
func tapped(t *testing.T, c Config) (sent string, rep Report) {
	bubble(t, func(t *testing.T) {
		var out []string
		for i := range c.Streams {
			w := tap{since: time.Now(), out: &out}
			if lines := c.Streams[i].Lines; lines != nil {
				w.line = moldcast.LineName(int(lines[0].Port()))
			}
			c.Streams[i].Sender = w
		}
		rep = play(t, c)
		sent = strings.Join(out, " ")
	})
	return sent, rep
}

func cboeDay(t *testing.T) Stream {
	return recordFeed(t, newArchive(t), "cboe.1", cboe,
		arrival{0, 0, pitch(0, "u")}, arrival{1, 1, pitch(0, "u")}, arrival{1000, 0, pitch(1, "")},
		arrival{2000, 0, pitch(1, "ab")}, arrival{2000, 0, pitch(3, "")}, arrival{2002, 1, pitch(3, "")},
		arrival{6000, 1, pitch(3, "")}, arrival{7000, 0, pitch(3, "c")}, arrival{7000, 0, pitch(0, "v")},
		arrival{7000, 0, pitch(4, "d")}, arrival{8000, 0, pitch(5, "")})
}

func TestVenueGetsItsOwnDatagramsAndNoOthers(t *testing.T) {
	day := cboeDay(t)
	for _, c := range []struct {
		name   string
		pace   pace.Config
		change func(*Stream)
		want   string
	}{
		{"as recorded", pace.Config{}, nil, "0:0u 1000:1 2000:1ab 2000:3 6000:3 7000:3c 7000:0v 7000:4d 8000:5"},
		{"max", pace.Config{Max: true}, nil, "0:0u 0:1 0:1ab 0:3 0:3 0:3c 0:0v 0:4d 0:5"},
		{"rate", pace.Config{Rate: 10}, nil, "0:0u 100:1 100:1ab 300:3 300:3 300:3c 400:0v 500:4d 600:5"},
		{"max idle", pace.Config{MaxIdle: 100 * time.Millisecond}, nil, "0:0u 100:1 100:1ab 100:3 200:3 200:3c 200:0v 200:4d 300:5"},
		{"by sequence", pace.Config{}, func(s *Stream) { s.Range = moldcast.Range{First: 2, Next: 4} }, "0:2b 0:3 4000:3 5000:3c"},
		{"by time", pace.Config{}, func(s *Stream) {
			s.Range.First, s.Since, s.Until = 3, moldcast.Stamp(day0+5*s1), moldcast.Stamp(day0+8*s1)
		}, "0:3 1000:3c 1000:0v 1000:4d"},
		{"converted", pace.Config{Max: true}, func(s *Stream) { s.Convert = true }, "0:heartbeat 1 0:data 1 0:data 3 0:data 4 0:end 5"},
	} {
		s := day
		if c.change != nil {
			c.change(&s)
		}
		got, rep := tapped(t, Config{Streams: []Stream{s}, Pace: c.pace})
		if got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
		if c.change == nil && (rep.Packets != 5 || rep.Unsequenced != 2 || rep.Heartbeats != 4 || rep.Bytes != 8) || s.Convert != (rep.Unconverted == 2) {
			t.Errorf("%s: report %+v", c.name, rep)
		}
	}
}

func TestSeekContinuesWithTheControlsAfterItsTime(t *testing.T) {
	s := cboeDay(t)
	bubble(t, func(t *testing.T) {
		var out []string
		s.Sender = tap{since: time.Now(), out: &out}
		p, result, _ := start(t, Config{Streams: []Stream{s}, Linger: time.Hour})
		after(500 * time.Millisecond)
		p.SeekTo(moldcast.Stamp(day0 + 5*s1))
		if _, err := result(); err != nil || time.Since(s.Sender.(tap).since) > time.Minute {
			t.Errorf("the replay has failed or lingered: %v", err)
		}
		equal(t, "sent", out, strings.Fields("0:0u 1500:3 2500:3c 2500:0v 2500:4d 3500:5"))
	})
}

func TestImpairmentLogNamesAVenuesPackets(t *testing.T) {
	s := cboeDay(t)
	var lost []string
	s.Sender = NewImpaired([]Link{line(t, "A", new(drain), impair.Config{Loss: 1})}, func(o Outcome) { lost = append(lost, fmt.Sprint(o.First, o.Messages)) })
	bubble(t, func(t *testing.T) { play(t, Config{Streams: []Stream{s}}) })
	equal(t, "lost", lost, []string{"1 0", "1 2", "3 1", "4 0", "4 1"})
}

func TestRecordingWithOnlyControlsIsReplayed(t *testing.T) {
	s := recordFeed(t, newArchive(t), "cboe.1", cboe, arrival{0, 0, pitch(0, "u")}, arrival{3000, 0, pitch(0, "v")})
	if got, _ := tapped(t, Config{Streams: []Stream{s}}); got != "0:0u 3000:0v" {
		t.Error(got)
	}
}

func TestRawDatagramsOfAnySizeAreSentButNotAllConverted(t *testing.T) {
	longest := strings.Repeat("x", moldcast.MaxDatagram)
	s := recordFeed(t, newArchive(t), "raw", moldcast.Feed{Name: "raw"}, arrival{0, 0, nil}, arrival{1, 0, []byte(longest)})
	if got, _ := tapped(t, Config{Streams: []Stream{s}}); got != "0: 1:"+longest {
		t.Errorf("%d bytes: %.20s", len(got), got)
	}
	s.Convert, s.Sender = true, new(drain)
	bubble(t, func(t *testing.T) {
		_, result, _ := start(t, Config{Streams: []Stream{s}})
		if _, err := result(); err == nil || !strings.Contains(err.Error(), "message 2 does not fit") {
			t.Error(err)
		}
	})
}

// Line B lags by 30 ms, so it still delivers the first take when the second has begun.
// The capture was restarted in the second take.
func TestLinesAreSentAsReceived(t *testing.T) {
	a := newArchive(t)
	ab, c, x, y, end := pitch(1, "ab"), pitch(3, "c"), pitch(1, "x"), pitch(2, "y"), pitch(3, "")
	first := recordFeed(t, a, "cboe.1", cboe, arrival{0, 0, ab}, arrival{100, 0, c})
	second := recordFeed(t, a, "cboe.1", cboe, arrival{110, 0, x}, arrival{230, 1, y})
	first.Lines = []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:0"), netip.MustParseAddrPort("127.0.0.1:1")}
	second.Lines = first.Lines
	if _, err := AsReceived(a, []Stream{first}); !errors.Is(err, ErrNoCopies) {
		t.Errorf("without copies: %v", err)
	}
	copyA, copyB := moldcast.Feed{Name: "raw", Unit: 1, LineCopy: true}, moldcast.Feed{Name: "raw", Unit: 2, LineCopy: true}
	lineA := recordFeed(t, a, "cboe.A", copyA, arrival{-10, 0, []byte("?")}, arrival{0, 0, ab}, arrival{100, 0, c}, arrival{110, 0, x})
	recordFeed(t, a, "cboe.B", copyB, arrival{30, 0, ab}, arrival{130, 0, c}, arrival{140, 0, x})
	recordFeed(t, a, "cboe.B", copyB, arrival{230, 0, y}, arrival{231, 0, y}, arrival{1230, 0, end}, arrival{999_000, 0, []byte("later")})
	narrowed := first
	narrowed.Range.First, lineA.Lines = 3, first.Lines
	for want, streams := range map[string][]Stream{
		"0:A? 10:A1ab 40:B1ab 110:A3c 140:B3c": {first},
		"0:A1x 30:B1x 120:B2y 121:B2y 1120:B3": {second},
		"0:A3c 30:B3c":                         {narrowed},
		"0:A? 10:A1ab 40:B1ab 110:A3c 120:A1x 140:B3c 150:B1x 240:B2y 241:B2y 1240:B3": {first, second, lineA},
	} {
		lines, err := AsReceived(a, streams)
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := tapped(t, Config{Streams: lines}); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	first.Lines = first.Lines[:1]
	if _, err := AsReceived(a, []Stream{first}); !errors.Is(err, ErrNoAddress) {
		t.Errorf("without line B: %v", err)
	}
}

// Only line A shows the step of 400 ms.
func TestClockStepDoesNotShiftTheLines(t *testing.T) {
	a := newArchive(t)
	at := func(times ...int64) (all []arrival) {
		for _, ms := range times {
			all = append(all, arrival{ms: ms})
		}
		return all
	}
	s := recordFeed(t, a, "raw.A", moldcast.Feed{Name: "raw", Unit: 1}, at(0, 900, 500, 510, 1000)...)
	recordFeed(t, a, "raw.B", moldcast.Feed{Name: "raw", Unit: 2}, at(1, 1001)...)
	s.Lines = []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:0"), netip.MustParseAddrPort("127.0.0.1:1")}
	lines, err := AsReceived(a, []Stream{s})
	if err != nil {
		t.Fatal(err)
	}
	if got, _ := tapped(t, Config{Streams: lines}); got != "0:A 1:B 900:A 900:A 900:A 1000:A 1001:B" {
		t.Error(got)
	}
}

// A snapshot is of the current take of each channel, at its position.
func TestASeekInAPauseMovesTheServersOfAllChannels(t *testing.T) {
	a := newArchive(t)
	take := func(channel string, from int64) Stream {
		return recordFeed(t, a, channel, cboe, arrival{from, 0, pitch(1, "ab")}, arrival{from + 2000, 0, pitch(3, "c")}, arrival{from + 4000, 0, pitch(4, "d")})
	}
	streams := []Stream{take("x", 0), take("x", 10_000), take("y", 500)}
	bubble(t, func(t *testing.T) {
		for i := range streams {
			streams[i].Sender = tap{out: new([]string)}
		}
		p, result, _ := start(t, Config{Streams: streams})
		after(time.Second)
		p.Pause()
		for _, c := range []struct {
			to   int64
			want string
		}{{3000, "x@1:4 y@1:4"}, {11_000, "x@2:3 y@1:5"}, {1000, "x@1:3 y@1:3"}, {7000, "x@2:1 y@1:5"}, {0, "x@1:1 y@1:1"}} {
			p.SeekTo(moldcast.Stamp(day0 + c.to*ms))
			after(time.Second)
			var got []string
			for _, s := range p.Served("").Current() {
				got = append(got, fmt.Sprintf("%s@%d:%d", s.View().Ref().Channel, s.View().Ref().Take, s.Position()))
			}
			equal(t, fmt.Sprint("the positions at ", c.to, " ms"), got, strings.Fields(c.want))
		}
		p.Resume()
		if _, err := result(); err != nil {
			t.Fatal(err)
		}
	})
}
