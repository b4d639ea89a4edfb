package feed_test

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// datagram decodes hex digits. Spaces separate the fields.
func datagram(digits string) []byte {
	b, err := hex.DecodeString(strings.ReplaceAll(digits, " ", ""))
	if err != nil {
		panic(err)
	}
	return b
}

// ctaBlock is like datagram, and fills in the checksum.
func ctaBlock(digits string) []byte { return withChecksum(datagram(digits)) }

func withChecksum(block []byte) []byte {
	sum := 0
	block[18], block[19] = 0, 0
	for _, c := range block {
		sum += int(c)
	}
	block[18], block[19] = byte(sum>>8), byte(sum)
	return block
}

// These are runs of header fields that several examples share.
const (
	iexStart = "01 00 0480 01000000 2a000000"
	iexTime  = "0100000000000010"
	memxName = "12 4142434445464748"
	nyseTime = "00000060 05000000"
	cmeTime  = "0100000000000010"
	ctaTime  = "60000000 00000005 0000" // with room for the checksum
)

const heartbeat, unsequenced = moldcast.Heartbeat, moldcast.Unsequenced

// examples are written by hand from the venues' tables. They have each kind of packet,
// also those of which no real sample exists.
var examples = []struct {
	feed, what string
	datagram   []byte
	want       facts
}{
	{"moldudp64", "data", datagram("41202020202020202020 0000000000000007 0002 0001 61 0000"), facts{session: "A", first: 7, count: 2}},
	{"moldudp64", "heartbeat", datagram("41202020202020202020 0000000000000007 0000"), facts{kind: heartbeat, session: "A", first: 7}},
	{"moldudp64", "end", datagram("41202020202020202020 0000000000000007 ffff"), facts{kind: moldcast.End, session: "A", first: 7}},

	{"iex-tp", "data", datagram(iexStart + "0500 0200 6400000000000000 0700000000000000" + iexTime + "0100 61 0000"),
		facts{session: "0000002a", unit: 1, first: 7, count: 2}},
	{"iex-tp", "heartbeat", datagram(iexStart + "0000 0000 6400000000000000 0700000000000000" + iexTime),
		facts{kind: heartbeat, session: "0000002a", unit: 1, first: 7}},
	{"iex-tp", "end of messages", datagram(iexStart + "0c00 0100 6400000000000000 0700000000000000" + iexTime + "0a00 5343" + iexTime),
		facts{session: "0000002a", unit: 1, first: 7, count: 1, last: true}},
	{"iex-tp", "channel 16", datagram("01 ff 0580 10000000 2a000000 0300 0100 0000000000000000 0100000000000000" + iexTime + "0100 61"),
		facts{session: "0000002a10", unit: 16, first: 1, count: 1}},

	{"memx", "data", datagram("02" + memxName + "0000000000000007 0002 0001 61 0000"), facts{session: "ABCDEFGH", first: 7, count: 2}},
	{"memx", "first heartbeat", datagram("00" + memxName + "0000000000000000"), facts{kind: heartbeat, session: "ABCDEFGH", first: 1}},
	{"memx", "shutdown", datagram("01" + memxName + "0000000000000007"), facts{kind: moldcast.End, session: "ABCDEFGH", first: 8}},

	{"cboe-pitch", "data", datagram("0d00 02 11 07000000 032161 0297"), facts{unit: 17, first: 7, count: 2}},
	{"cboe-pitch", "roll-over", datagram("0d00 02 11 ffffffff 032161 0297"), facts{unit: 17, first: feed.Lap, count: 2}},
	{"cboe-pitch", "heartbeat", datagram("0800 00 11 07000000"), facts{kind: heartbeat, unit: 17, first: 7}},
	{"cboe-pitch", "heartbeat at night", datagram("0800 00 11 00000000"), facts{kind: heartbeat, unit: 17}},
	{"cboe-pitch", "unsequenced", datagram("0b00 01 11 00000000 032e61"), facts{kind: unsequenced, unit: 17}},
	{"cboe-pitch", "end of session", datagram("0e00 01 11 07000000 062d00000000"), facts{unit: 17, first: 7, count: 1, last: true}},

	{"nyse-pillar", "data", datagram("1900 0b 02 07000000" + nyseTime + "0500 6400 61 0400 6500"), facts{first: 7, count: 2}},
	{"nyse-pillar", "nanoseconds above a second", datagram("1400 0b 01 07000000 ffffffff ffffffff 0400 6400"), facts{first: 7, count: 1}},
	{"nyse-pillar", "heartbeat", datagram("1000 01 00 07000000" + nyseTime), facts{kind: heartbeat, first: 7}},
	{"nyse-pillar", "reset", datagram("1e00 0c 01 01000000" + nyseTime + "0e00 0100" + nyseTime + "0b01"), facts{first: 1, count: 1, reset: true}},
	{"nyse-pillar", "failover", datagram("1e00 0a 01 01000000" + nyseTime + "0e00 0100" + nyseTime + "0b01"), facts{first: 1, count: 1, reset: true}},
	{"nyse-pillar", "data after a failover", datagram("1400 0a 01 02000000" + nyseTime + "0400 0300"), facts{first: 2, count: 1}},
	{"nyse-pillar", "retransmitted reset", datagram("1e00 0d 01 01000000" + nyseTime + "0e00 0100" + nyseTime + "0b01"), facts{first: 1, count: 1}},
	{"nyse-pillar", "refresh", datagram("1400 11 01 07000000" + nyseTime + "0400 2300"), facts{kind: unsequenced}},

	{"cme-mdp3", "data", datagram("07000000" + cmeTime + "0b00 0100 2e00 0100 0900 61 0a00 0000 2f00 0100 0900"), facts{first: 7, count: 1}},
	{"cme-mdp3", "heartbeat", datagram("07000000" + cmeTime + "0a00 0000 0c00 0100 0900"), facts{first: 7, count: 1}},

	{"cta", "data", ctaBlock("00 001c 54 4f 00000007 02" + ctaTime + "0004 5441 0004 5442"), facts{first: 7, count: 2}},
	{"cta", "padded and retransmitted", ctaBlock("02 001a 51 56 00000007 01" + ctaTime + "0005 5151 61 00"), facts{first: 7, count: 1}},
	{"cta", "start of day", ctaBlock("00 0018 54 4f 00000000 01" + ctaTime + "0004 4341"), facts{kind: heartbeat, first: 1, reset: true}},
	{"cta", "line integrity", ctaBlock("00 0018 54 4f 00000007 01" + ctaTime + "0004 4354"), facts{kind: heartbeat, first: 8}},
	{"cta", "reset", ctaBlock("00 0018 54 4f 00001000 01" + ctaTime + "0004 434c"), facts{first: 4096, count: 1, reset: true}},
	{"cta", "end of day", ctaBlock("00 0018 54 4f 00000007 01" + ctaTime + "0004 435a"), facts{first: 7, count: 1, last: true}},

	{"miax-mach", "data", datagram("0700000000000000 0d00 03 01 61 0800000000000000 0c00 03 01"), facts{session: "1", first: 7, count: 2}},
	{"miax-mach", "heartbeat", datagram("0700000000000000 0c00 00 01"), facts{kind: heartbeat, session: "1", first: 8}},
	{"miax-mach", "start of session", datagram("0000000000000000 0c00 01 02"), facts{kind: heartbeat, session: "2", first: 1, reset: true}},
	{"miax-mach", "end of session", datagram("0700000000000000 0c00 02 01"), facts{kind: heartbeat, session: "1", first: 8, last: true}},
	{"ice-impact", "data", datagram("050b 00000007 0002 000001655bed428e 45 0001 61 54 0000"), facts{session: "1291", first: 7, count: 2}},
	{"ice-impact", "no time", datagram("0000 00000007 0001 0000000000000000 54 0000"), facts{session: "0", first: 7, count: 1}},
	{"ice-impact", "heartbeat", datagram("050b 00000007 0000 000001655bed428e"), facts{kind: heartbeat, session: "1291", first: 7}},
	{"eurex-eobi", "only a header", datagram("2000 ca32 ffffffff 07000000 4d020000 0101000000000000" + cmeTime), facts{first: 7, count: 1}},
	{"opra", "data", datagram("06 001a 4f 20 00 00000007 03" + ctaTime + "4f6b 4f6b 00"), facts{first: 7, count: 3}},
	{"opra", "start of day", datagram("06 0018 4f 20 00 00000000 01" + ctaTime + "4f4843"), facts{kind: heartbeat, first: 1, reset: true}},
	{"opra", "reset", datagram("06 0018 4f 20 00 00001000 01" + ctaTime + "4f484b"), facts{first: 4096, count: 1, reset: true}},
	{"opra", "end of day", datagram("06 0018 4f 20 00 00000007 01" + ctaTime + "4f484a"), facts{first: 7, count: 1, last: true}},
	{"b3-umdf", "data", datagram("32 00 3505 07000000" + cmeTime + "0400 50eb 0400 50eb"), facts{session: "1333", unit: 50, first: 7, count: 1}},
	{"b3-umdf", "heartbeat", datagram("32 00 3505 00000000" + cmeTime + "1000 50eb 0400 0200 0200 0500 08000000"), facts{kind: heartbeat, session: "1333", unit: 50, first: 8}},
	{"coinbase", "data", datagram(cmeTime + "0700000000000000 af04 01 01 f1f2f3f4 0300 61"), facts{unit: 1199, first: 7, count: 1}},
	{"lse-gtp", "data", datagram("0e00 02 41 ffffffff 030061 030062"), facts{unit: 65, first: feed.Lap, count: 2}},
	{"lse-mitch", "unsequenced", datagram("0a00 01 41 00000000 0261"), facts{kind: unsequenced, unit: 65}},
	{"hkex-omd", "heartbeat", datagram("1000 00 20 07000000" + cmeTime), facts{kind: heartbeat, first: 8}},
	{"hkex-omd", "sequence reset", datagram("1800 01 20 07000000" + cmeTime + "0800 6400 01000000"), facts{kind: heartbeat, first: 1, reset: true}},
	{"euronext-optiq", "data", datagram(cmeTime + "07000000 0100 8027 616263"), facts{unit: 10112, first: 7, count: 1}},

	{"raw", "empty", datagram(""), facts{count: 1}},
	{"raw", "largest", make([]byte, moldcast.MaxDatagram), facts{count: 1}},
}

func framing(t testing.TB, name string) feed.Framing {
	t.Helper()
	f, err := feed.ByName(name)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func parse(t testing.TB, name string, b []byte) *feed.Packet {
	t.Helper()
	p := new(feed.Packet)
	if err := framing(t, name).Parse(b, p); err != nil {
		t.Fatalf("%s refuses %x: %v", name, b, err)
	}
	return p
}

func newEncoder(t testing.TB, name string, p *feed.Packet) *feed.Encoder {
	t.Helper()
	e, err := feed.NewEncoder(moldcast.Feed{Name: name, Unit: p.Unit}, p.Session)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// pieceOf returns what a recording stores of a Data packet.
func pieceOf(p *feed.Packet) *moldcast.Piece {
	return &moldcast.Piece{First: p.First, Msgs: p.Msgs, Header: p.Header}
}

func controlOf(p *feed.Packet) moldcast.ControlPacket {
	return moldcast.ControlPacket{Kind: p.Kind, Next: p.First, Datagram: p.Datagram}
}

// wantWrittenAgain checks that the framing and an Encoder both append b again. The
// datagram of a Data packet must follow from the parsed fields alone. An Encoder changes a resent one.
func wantWrittenAgain(t *testing.T, name string, b []byte) {
	t.Helper()
	const before = "odd"
	p, want := parse(t, name, b), append([]byte(before), b...)
	e := newEncoder(t, name, p)
	var encoded []byte
	if p.Kind == moldcast.Data {
		if n := e.Fit(pieceOf(p)); n != p.Msgs.Len() && !p.Resent {
			t.Errorf("%s: only %d messages of %x fit", name, n, b)
		}
		p.Datagram, encoded = nil, e.Append([]byte(before), pieceOf(p))
	} else {
		encoded = e.AppendControl([]byte(before), controlOf(p))
	}
	got := append([]byte(before), p.Datagram...)
	if p.Datagram == nil {
		got = framing(t, name).Append(got, p)
	}
	if !bytes.Equal(got, want) || !p.Resent && !bytes.Equal(encoded, want) {
		t.Errorf("%s:\nparsed  %x\nwritten %x\nencoded %x", name, want, got, encoded)
	}
}

func TestExamplesAreParsedAndWrittenAgain(t *testing.T) {
	p := new(feed.Packet) // No field may survive from the previous packet.
	for _, e := range examples {
		if err := framing(t, e.feed).Parse(e.datagram, p); err != nil || factsOf(p) != e.want {
			t.Errorf("%s, %s: got %+v and %v, want %+v", e.feed, e.what, factsOf(p), err, e.want)
		}
		wantWrittenAgain(t, e.feed, e.datagram)
	}
}

func TestMalformedPacketsAreRefusedWithTheirReason(t *testing.T) {
	for _, c := range []struct {
		feed     string
		datagram []byte
		reason   string
	}{
		{"iex-tp", datagram("02 00 0480 01000000 2a000000 0000 0000 0000000000000000 0100000000000000" + iexTime), "version"},
		{"iex-tp", datagram(iexStart + "0100 0000 0000000000000000 0100000000000000" + iexTime), "size in the header"},
		{"iex-tp", datagram(iexStart + "0000 0000 0000000000000000 0000000000000000" + iexTime), "sequence 0"},
		{"iex-tp", datagram(iexStart + "0200 0100 0000000000000000 ffffffffffffffff" + iexTime + "0000"), "exceeds"},
		{"iex-tp", datagram(iexStart + "0300 0100 0000000000000000 0100000000000000" + iexTime + "0200 61"), "ends before"},
		{"iex-tp", datagram(iexStart + "0300 0100 0000000000000000 0100000000000000" + iexTime + "0000 61"), "bytes after"},
		{"memx", datagram("00 13 4142434445464748 0000000000000000"), "header length"},
		{"memx", datagram("03" + memxName + "0000000000000000"), "packet type"},
		{"memx", datagram("02" + memxName + "0000000000000001 0000"), "no messages"},
		{"memx", datagram("00" + memxName + "0000000000000001 0000"), "bytes after"},
		{"memx", datagram("00" + memxName + "ffffffffffffffff"), "exceeds"},
		{"cboe-pitch", datagram("0900 00 01 07000000"), "size in the header"},
		{"cboe-pitch", datagram("0a00 01 01 07000000 0021"), "its own header"},
		{"cboe-pitch", datagram("0a00 02 01 07000000 0221"), "ends before"},
		{"cboe-pitch", datagram("0a00 00 01 07000000 0221"), "bytes after"},
		{"nyse-pillar", datagram("1000 02 00 07000000" + nyseTime), "delivery flag"},
		{"nyse-pillar", datagram("1400 0b 01 07000000" + nyseTime + "0500 6400"), "ends before"},
		{"nyse-pillar", datagram("1400 0b 00 07000000" + nyseTime + "0400 6400"), "bytes after"},
		{"cme-mdp3", datagram("07000000" + cmeTime + "0a00 0100 2e00 0100 0900"), "block of a message"},
		{"cme-mdp3", datagram("07000000" + cmeTime + "0a00 0000 2e00 0100 0900 00"), "ends before"},
		{"cta", datagram("00 0018 54 4f 00000007 01" + ctaTime + "0004 5441"), "checksum"},
		{"cta", ctaBlock("00 0018 4f 20 00000007 01" + ctaTime + "0004 5441"), "not T or Q"},
		{"cta", ctaBlock("00 0014 54 4f 00000007 00" + ctaTime), "no messages"},
		{"cta", ctaBlock("00 0019 54 4f 00000007 01" + ctaTime + "0005 5441 61"), "padded"},
		{"cta", ctaBlock("00 001a 54 4f 00000007 01" + ctaTime + "0005 5441 61 01"), "padded"},
		{"miax-mach", datagram("0700000000000000 0c00 03 01 0700000000000000 0c00 00 01"), "`sequence` does not rise"},
		{"miax-mach", datagram("ffffffffffffffff 0c00 03 01"), "exceeds"},
		{"ice-impact", datagram("050b 00000007 0002 000001655bed428e 54 0000"), "`count`"},
		{"ice-impact", datagram("050b 00000007 0001 000001655bed428e 54 0001"), "`length`"},
		{"ice-impact", datagram("050b 00000007 0001 ff0001655bed428e 54 0000"), "`time`"},
		{"lse-mitch", datagram("0b00 01 41 07000000 0261"), "`size`"},
		{"raw", make([]byte, 1<<16), "longer than"},
	} {
		if err := framing(t, c.feed).Parse(c.datagram, new(feed.Packet)); err == nil || !strings.Contains(err.Error(), c.reason) {
			t.Errorf("%s, %.60x: got %v, want %q", c.feed, c.datagram, err, c.reason)
		}
	}
}

func TestPacketsNeedNoAllocation(t *testing.T) {
	for _, e := range examples {
		f, p, dst := framing(t, e.feed), parse(t, e.feed, e.datagram), make([]byte, 0, len(e.datagram))
		encoder, piece, refused := newEncoder(t, e.feed, p), pieceOf(p), new(feed.Packet)
		if n := testing.AllocsPerRun(10, func() {
			_ = f.Parse(e.datagram[:len(e.datagram)/2], refused)
			_ = f.Parse(e.datagram, p)
			if p.Kind != moldcast.Data {
				encoder.AppendControl(dst, controlOf(p))
			} else if encoder.Fit(piece) > 0 {
				f.Append(dst, p)
				encoder.Append(dst, piece)
			}
		}); n != 0 {
			t.Errorf("%s, %s: %v allocations", e.feed, e.what, n)
		}
	}
}

// fuzz checks that a framing writes again whatever it accepts. Random changes rarely keep
// a size or a checksum right, so each input is also tried after repair has corrected them.
func fuzz(f *testing.F, name string, repair func(b []byte)) {
	for _, e := range examples {
		if e.feed == name && len(e.datagram) < 1500 {
			f.Add(e.datagram)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		repaired := bytes.Clone(b)
		if repair != nil && len(b) >= 20 {
			repair(repaired)
		}
		for _, b := range [][]byte{b, repaired} {
			if len(b) <= moldcast.MaxDatagram && framing(t, name).Parse(b, new(feed.Packet)) == nil {
				wantWrittenAgain(t, name, b)
			}
		}
	})
}

func sizeFirst(b []byte) { le.PutUint16(b, uint16(len(b))) }

func FuzzMoldUDP64(f *testing.F) { fuzz(f, "moldudp64", nil) }
func FuzzMEMX(f *testing.F)      { fuzz(f, "memx", nil) }
func FuzzCboe(f *testing.F)      { fuzz(f, "cboe-pitch", sizeFirst) }
func FuzzNYSE(f *testing.F)      { fuzz(f, "nyse-pillar", sizeFirst) }
func FuzzCME(f *testing.F)       { fuzz(f, "cme-mdp3", nil) }
func FuzzRaw(f *testing.F)       { fuzz(f, "raw", nil) }

func FuzzIEX(f *testing.F) {
	fuzz(f, "iex-tp", func(b []byte) { le.PutUint16(b[12:], uint16(len(b)-40)) })
}

func FuzzCTA(f *testing.F) {
	fuzz(f, "cta", func(b []byte) {
		be.PutUint16(b[1:], uint16(len(b)))
		withChecksum(b)
	})
}

var le, be = binary.LittleEndian, binary.BigEndian

func TestUnknownFeedIsRefusedWithTheKnownNames(t *testing.T) {
	const want = `the feed "acme" is unknown; want one of moldudp64, iex-tp, memx, cboe-pitch, nyse-pillar, cme-mdp3, cta, ` +
		"miax-mach, ice-impact, eurex-eobi, opra, b3-umdf, coinbase, lse-gtp, lse-mitch, hkex-omd, euronext-optiq, raw"
	if _, err := feed.NewEncoder(moldcast.Feed{Name: "acme"}, moldcast.Session{}); err == nil || err.Error() != want {
		t.Errorf("got %v", err)
	}
}

func TestNamesHaveTheUTCDateAndTheUnit(t *testing.T) {
	began := moldcast.StampOf(time.Date(2031, 3, 4, 20, 0, 0, 0, time.FixedZone("New York", -5*3600)))
	for _, c := range []struct {
		feed             string
		unit             uint32
		channel, session string // The session is empty if the venue names it.
	}{
		{"moldudp64", 0, "x", ""},
		{"memx", 0, "x", ""},
		{"iex-tp", 1, "x", ""},
		{"iex-tp", 16, "x.16", ""},
		{"cboe-pitch", 0, "x.0", "310305.0  "},
		{"cboe-pitch", 255, "x.255", "310305.255"},
		{"nyse-pillar", 0, "x", "20310305  "},
		{"cme-mdp3", 0, "x", "20310305  "},
		{"cta", 0, "x", "20310305  "},
		{"euronext-optiq", 10112, "x.10112", "20310305  "},
		{"raw", 0, "x", "20310305  "},
		{"raw", 2, "x.B", "20310305.B"},
	} {
		p, session := framing(t, c.feed).Properties(), ""
		if name := p.DateName(c.unit, began); p.Dated() {
			session = string(name[:])
			if !feed.MayBeDateName(name) {
				t.Errorf("%+v: %v is not recognized as the name of a date", c, name)
			}
		}
		if channel := p.Channel("x", c.unit); channel != c.channel || session != c.session {
			t.Errorf("%+v: got %q and %q", c, channel, session)
		}
	}
}
