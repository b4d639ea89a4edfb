package feed_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// example returns the first example of a feed, which is a Data packet.
func example(t *testing.T, name string) *feed.Packet {
	for _, e := range examples {
		if e.feed == name {
			return parse(t, name, e.datagram)
		}
	}
	panic("no example of " + name)
}

// part returns the messages of a packet from first to next.
func part(p *feed.Packet, first, next moldcast.Seq) *moldcast.Piece {
	piece := pieceOf(p)
	piece.Cut(int(first - p.First))
	return new(piece.Cut(int(next - first)))
}

func TestPartsOfIEXPacketsHaveTheirOwnStreamOffset(t *testing.T) {
	// The messages 7, 8, 9, 10 and 11 have the offsets 100, 103, 107, 112 and 115.
	a := parse(t, "iex-tp", datagram(iexStart+"0c00 0300 6400000000000000 0700000000000000"+iexTime+"0100 61 0200 6262 0300 636363"))
	b := parse(t, "iex-tp", datagram(iexStart+"0700 0200 7000000000000000 0a00000000000000"+iexTime+"0100 64 0200 6565"))
	repaired := part(b, 10, 11)
	repaired.Header, repaired.Flags = moldcast.Header{}, moldcast.Repaired
	for what, c := range map[string]struct {
		pieces []*moldcast.Piece
		want   []uint64
	}{
		"a range begins in a packet":    {[]*moldcast.Piece{part(a, 8, 10), pieceOf(b)}, []uint64{103, 112}},
		"a range lies in a packet":      {[]*moldcast.Piece{part(a, 8, 9)}, []uint64{103}},
		"a hole begins in a packet":     {[]*moldcast.Piece{part(a, 7, 8), pieceOf(b)}, []uint64{100, 112}},
		"a range ends in a packet":      {[]*moldcast.Piece{pieceOf(a), part(b, 10, 11)}, []uint64{100, 112}},
		"a packet is cut twice":         {[]*moldcast.Piece{pieceOf(a), part(b, 10, 11), part(b, 11, 12)}, []uint64{100, 112, 115}},
		"a hole ends in a packet":       {[]*moldcast.Piece{pieceOf(a), part(b, 11, 12)}, []uint64{100, 115}},
		"a repaired part has no header": {[]*moldcast.Piece{pieceOf(a), repaired, part(b, 11, 12)}, []uint64{100, 112, 115}},
	} {
		e := newEncoder(t, "iex-tp", a)
		var got []uint64
		for _, piece := range c.pieces {
			got = append(got, parse(t, "iex-tp", e.Append(nil, piece)).Header.Offset)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got the offsets %v, want %v", what, got, c.want)
		}
	}
}

// A recovery stream delivers many messages in one piece, and may lack their headers.
func TestRepairedMessagesBecomeValidPacketsThatFitAFrame(t *testing.T) {
	const count, at = 1000, moldcast.Stamp(1_900_000_000_123_456_789)
	for _, name := range []string{"moldudp64", "iex-tp", "memx", "cboe-pitch", "nyse-pillar", "cta"} {
		before := example(t, name)
		e := newEncoder(t, name, before)
		e.Append(nil, pieceOf(before))
		one, _ := before.Msgs.Split(1)
		rest := moldcast.MessagesOf(bytes.Repeat(one.Framed(), count), count)
		for next := before.Range().Next; rest.Len() > 0; {
			piece := &moldcast.Piece{First: next, Msgs: rest, Time: at, Flags: moldcast.Repaired}
			piece.Msgs, rest = rest.Split(e.Fit(piece))
			b := e.Append(nil, piece)
			p := parse(t, name, b)
			if len(b) > 1472 || p.Range() != piece.Range() || !bytes.Equal(p.Msgs.Framed(), piece.Msgs.Framed()) {
				t.Fatalf("%s: %v became %v in %d bytes", name, piece.Range(), p.Range(), len(b))
			}
			if p.Session != before.Session || p.Unit != before.Unit || p.Header.Flags != before.Header.Flags || before.Header.Sent != 0 && p.Header.Sent != at {
				t.Fatalf("%s: %+v follows %+v", name, p.Header, before.Header)
			}
			next = p.Range().Next
		}
	}
}

func TestNumbersAboveARollOverAreSentIn32Bits(t *testing.T) {
	for _, name := range []string{"cboe-pitch", "nyse-pillar", "cta"} {
		p := example(t, name)
		for stored, want := range map[moldcast.Seq]moldcast.Seq{1<<32 - 1: 1<<32 - 1, 1 << 32: 1, 1<<33 - 1: 1} {
			p.First = stored
			if got := parse(t, name, newEncoder(t, name, p).Append(nil, pieceOf(p))).First; got != want {
				t.Errorf("%s: %d is sent as %d, want %d", name, stored, got, want)
			}
		}
	}
}

func TestEveryFeedConvertsToMoldUDP64(t *testing.T) {
	session := moldcast.Session([]byte("20310305  "))
	for _, e := range examples {
		p := parse(t, e.feed, e.datagram)
		encoder, _ := feed.NewEncoder(moldcast.Feed{}, session)
		switch {
		case p.Kind == moldcast.Unsequenced:
			if b := encoder.AppendControl(nil, controlOf(p)); len(b) > 0 {
				t.Errorf("%s, %s: got %x, but MoldUDP64 has no such packet", e.feed, e.what, b)
			}
		case p.First > 0:
			b := encoder.AppendControl(nil, controlOf(p))
			if p.Kind == moldcast.Data {
				b = encoder.Append(nil, pieceOf(p))
			}
			if got := parse(t, "moldudp64", b); got.Session != session || got.Kind != p.Kind || got.First != p.First || !bytes.Equal(got.Msgs.Framed(), p.Msgs.Framed()) {
				t.Errorf("%s, %s: got %x", e.feed, e.what, b)
			}
		}
	}
}

func TestResentPacketsAreSentAsOriginals(t *testing.T) {
	for name, flags := range map[string][]uint32{"nyse-pillar": {13, 15}, "cta": {'V'}} {
		framing, _ := feed.ByName(name)
		for _, flag := range flags {
			p := example(t, name)
			p.Header.Flags = p.Header.Flags&^0xff | flag
			resent := parse(t, name, framing.Append(nil, p))
			got := newEncoder(t, name, p).Append(nil, pieceOf(resent))
			if p.Resent || !resent.Resent || !bytes.Equal(got, p.Datagram) {
				t.Errorf("%s, flag %d: Resent is %v, and it is sent as %x", name, flag, resent.Resent, got)
			}
		}
	}
}

func TestARepairedNYSEResetIsSentAloneWithItsFlag(t *testing.T) {
	p := parse(t, "nyse-pillar", datagram("2200 0d 02 01000000 3339e464 00000000 0e00 0100 a938e464 008e6f2b 0b34 0400 6400"))
	for _, header := range []moldcast.Header{p.Header, {}} {
		e := newEncoder(t, "nyse-pillar", p)
		rest := moldcast.Piece{First: 1, Msgs: p.Msgs, Header: header, Flags: moldcast.Repaired}
		var flags []byte
		for rest.Msgs.Len() > 0 {
			piece := rest.Cut(e.Fit(&rest))
			flags = append(flags, e.Append(nil, &piece)[2])
		}
		if p.Reset || !bytes.Equal(flags, []byte{12, 11}) {
			t.Errorf("with the header %v: got the flags %v", header, flags)
		}
	}
}
