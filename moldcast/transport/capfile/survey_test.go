package capfile

import (
	"bytes"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

func whole(dst netip.AddrPort, payload []byte) dissect.Packet {
	return dissect.Packet{Stamp: noon, Src: sender, Dst: dst, Payload: payload, Sum: dissect.SumRight}
}

func bad(f dissect.Fault, p dissect.Packet) dissect.Packet {
	p.Fault, p.Sum = f, dissect.SumAbsent
	if f == dissect.BadUDPSum {
		p.Sum = dissect.SumWrong
	}
	return p
}

func iex(session uint32, first uint64, msgs ...string) []byte {
	var body []byte
	for _, m := range msgs {
		body = append(body, byte(len(m)), byte(len(m)>>8))
		body = append(body, m...)
	}
	h := make([]byte, 40)
	h[0], h[3], h[4] = 1, 0x80, 1
	for i := range 4 {
		h[8+i] = byte(session >> (8 * i))
	}
	h[12], h[13] = byte(len(body)), byte(len(body)>>8)
	h[14], h[15] = byte(len(msgs)), byte(len(msgs)>>8)
	for i := range 8 {
		h[24+i] = byte(first >> (8 * i))
	}
	return append(h, body...)
}

func many(n int, f func(i int) dissect.Packet) []dissect.Packet {
	out := make([]dissect.Packet, n)
	for i := range out {
		out[i] = f(i)
	}
	return out
}

func TestSurveyAcceptsStreamsAndExplainsOtherFlows(t *testing.T) {
	nul := mold("x", 1, "one")
	copy(nul, make([]byte, 10))
	binary := bytes.Clone(nul)
	copy(binary, "\x03\x12USE1")
	memx := append([]byte{2}, binary[1:]...)
	cboe := []byte{10, 0, 1, 7, 9, 0, 0, 0, 2, 0x20}
	cboeOrNYSE := []byte{16, 0, 1, 0, 9, 0, 0, 0, 8, 0x20, 0, 0, 0, 0, 0, 0}
	junk := many(100, func(int) dissect.Packet { return whole(groupA, []byte("x")) })
	repeat := func(n int, b []byte) []dissect.Packet {
		return many(n, func(int) dissect.Packet { return whole(groupA, b) })
	}
	little := append(make([]byte, 0, 64), mold("S", 1, "payload")...)
	little[10], little[17] = 1, 0
	little[18], little[19] = 1, 0
	little[20], little[21] = 7, 0
	for _, c := range []struct {
		name  string
		all   []dissect.Packet
		proto feed.Framing
		why   string // a part of the expected reason
	}{
		{"one packet", []dissect.Packet{whole(groupA, mold("S", 1, "one"))}, feed.MoldUDP64{}, ""},
		{"one heartbeat", []dissect.Packet{whole(groupA, mold("S", 1))}, feed.MoldUDP64{}, ""},
		{"ten NULs", []dissect.Packet{whole(groupA, nul)}, feed.MoldUDP64{}, ""},
		{"empty datagram", []dissect.Packet{whole(groupA, nil)}, nil, "shorter"},
		{"binary session", []dissect.Packet{whole(groupA, binary)}, nil, "session 03125553453100000000 is binary"},
		{"little-endian", []dissect.Packet{whole(groupA, little)}, nil, "little-endian"},
		{"request", []dissect.Packet{whole(groupA, moldcast.AppendRequest(nil, moldcast.Request{First: 1, Count: 9}))}, nil, "request"},
		{"trailing", []dissect.Packet{whole(groupA, append(mold("S", 1, "one"), 0))}, nil, "after the last message"},
		{"sequence 0", []dissect.Packet{whole(groupA, mold("S", 0, "one"))}, nil, "sequence 0"},
		{"overflow", []dissect.Packet{whole(groupA, mold("S", ^uint64(0), "one"))}, nil, "2^64-1"},
		{"a tenth otherwise", append(many(9, func(i int) dissect.Packet { return whole(groupA, mold("S", uint64(i+1), "m")) }), whole(groupA, []byte("x"))), feed.MoldUDP64{}, ""},
		{"a fifth otherwise", append(many(4, func(i int) dissect.Packet { return whole(groupA, mold("S", uint64(i+1), "m")) }), whole(groupA, []byte("x"))), nil, "1 of 5"},
		{"a session each", many(40, func(i int) dissect.Packet { return whole(groupA, mold(fmt.Sprint("S", i), 1, "m")) }), nil, "40 session names"},
		{"only cut", []dissect.Packet{bad(dissect.Cut, whole(groupA, mold("S", 1, "one")))}, nil, "no datagram is whole"},
		{"offload: all checksums wrong", many(5, func(i int) dissect.Packet { return bad(dissect.BadUDPSum, whole(groupA, mold("S", uint64(i+1), "m"))) }), feed.MoldUDP64{}, ""},
		{"offload of IP", many(5, func(i int) dissect.Packet { return bad(dissect.BadIPSum, whole(groupA, mold("S", uint64(i+1), "m"))) }), feed.MoldUDP64{}, ""},
		{"memx", repeat(100, memx), feed.MEMX{}, ""},
		{"cboe after junk", append(junk, repeat(1000, cboe)...), feed.Cboe{}, ""},
		{"cboe after a little MoldUDP64", append(repeat(100, nul), repeat(1000, cboe)...), feed.Cboe{}, ""},
		{"two feeds in turn", append(repeat(300, nul), repeat(200, cboe)...), nil, "as moldudp64, 200 of 500"},
		{"broken cboe", repeat(1, []byte{10, 0, 1, 7, 9, 0, 0, 0, 3, 0x20}), nil, "as moldudp64"},
		{"two framings fit", repeat(100, cboeOrNYSE), nil, "cboe-pitch and nyse-pillar, so choose one with --feed"},
		{"iex", []dissect.Packet{whole(groupA, iex(0x43cd0000, 1, "one", "two"))}, feed.IEX{}, ""},
		{"iex heartbeat", []dissect.Packet{whole(groupA, iex(0x43cd0000, 1))}, feed.IEX{}, ""},
		{"iex short", []dissect.Packet{whole(groupA, iex(0x43cd0000, 1, "one")[:42])}, nil, ""},
	} {
		f := surveyOf(c.all, SurveyOptions{}).Flow(groupA)
		if f.Feed != c.proto || !strings.Contains(f.Why, c.why) || (f.Why == "") != (c.proto != nil) {
			t.Errorf("%s: %v, %q; want %v, %q", c.name, f.Feed, f.Why, c.proto, c.why)
		}
	}
	// A selected flow may have any session name, but must have valid packets.
	only := SurveyOptions{Only: []netip.AddrPort{groupA}}
	s := surveyOf([]dissect.Packet{whole(groupA, binary), whole(groupB, mold("S", 1, "one"))}, only)
	if s.Flow(groupA).Feed != (feed.MoldUDP64{}) || s.Flow(groupB) != nil {
		t.Error("binary session with a filter:", s.Flow(groupA), s.Flow(groupB))
	}
	if s := surveyOf([]dissect.Packet{whole(groupA, little)}, only); s.Flow(groupA).Feed != nil {
		t.Error("little-endian with a filter")
	}
	if s := surveyOf([]dissect.Packet{whole(groupA, mold("S", 1, "one"))}, SurveyOptions{Feed: feed.IEX{}}); s.Flow(groupA).Feed != nil {
		t.Error("MoldUDP64 was accepted although IEX-TP was selected")
	}
}

func TestSurveyGroupsLinesIntoChannels(t *testing.T) {
	stream := func(dst netip.AddrPort, session, flavour string, from, n int) []dissect.Packet {
		return many(n, func(i int) dissect.Packet {
			return whole(dst, mold(session, uint64(from+i), fmt.Sprint(flavour, from+i)))
		})
	}
	groupC := netip.MustParseAddrPort("233.1.1.1:1000")
	describe := func(all ...[]dissect.Packet) string {
		var s []string
		var flat []dissect.Packet
		for _, a := range all {
			flat = append(flat, a...)
		}
		for _, g := range surveyOf(flat, SurveyOptions{}).Channels() {
			var l []string
			for _, f := range g {
				l = append(l, f.Dst.String())
			}
			s = append(s, strings.Join(l, "+"))
		}
		return strings.Join(s, " ")
	}
	a, b, c := groupA.String(), groupB.String(), groupC.String()
	for _, x := range []struct{ name, got, want string }{
		{"two lines", describe(stream(groupA, "S", "x", 1, 100), stream(groupB, "S", "x", 50, 100)), a + "+" + b},
		{"lines apart in time", describe(stream(groupA, "S", "x", 1, 10), stream(groupB, "S", "x", 1000, 10)), a + " " + b},
		{"a line begins late", describe(stream(groupA, "S", "x", 1, 100_000), stream(groupB, "S", "x", 99_000, 2000)), a + "+" + b},
		{"only the beginning is equal", describe(stream(groupA, "S", "x", 1, 9000), stream(groupB, "S", "x", 1, 2000), stream(groupB, "S", "y", 2001, 7000)), a + " " + b},
		{"other sessions", describe(stream(groupA, "S", "x", 1, 10), stream(groupB, "T", "x", 1, 10)), a + " " + b},
		{"one name, two sequence spaces", describe(stream(groupA, "S", "x", 1, 100), stream(groupB, "S", "y", 1, 100)), a + " " + b},
		{"one message differs", describe(stream(groupA, "S", "x", 1, 100), append(stream(groupB, "S", "x", 1, 99), stream(groupB, "S", "y", 100, 1)...)), a + "+" + b},
		{"two channels of two lines", describe(stream(groupA, "S", "x", 1, 20), stream(groupC, "S", "y", 1, 20), stream(groupB, "S", "x", 1, 20)), a + "+" + b + " " + c},
		{"packed otherwise", describe(stream(groupA, "S", "x", 1, 12), []dissect.Packet{whole(groupB, mold("S", 1, "x1", "x2", "x3", "x4", "x5")), whole(groupB, mold("S", 6, "x6", "x7", "x8", "x9", "x10", "x11", "x12"))}), a + "+" + b},
		{"beside something else", describe(stream(groupA, "S", "x", 1, 20), []dissect.Packet{whole(groupC, []byte("no stream"))}), a},
	} {
		if x.got != x.want {
			t.Errorf("%s: %s, want %s", x.name, x.got, x.want)
		}
	}
}

func TestDamagedDatagramIsAttributedToItsStream(t *testing.T) {
	good := many(30, func(i int) dissect.Packet { return whole(groupA, mold("S", uint64(i+1), "m")) })
	p := whole(groupA, mold("S", 31, "m"))
	elsewhere := netip.MustParseAddrPort("10.0.0.1:53")
	noPort := netip.AddrPortFrom(groupA.Addr(), 0)
	moved := func(dst netip.AddrPort) dissect.Packet { q := p; q.Dst, q.NoPort = dst, dst.Port() == 0; return q }
	for _, c := range []struct {
		name string
		p    dissect.Packet
		flow bool
		want dissect.Fault
	}{
		{"whole", p, true, dissect.Whole},
		{"checksum", bad(dissect.BadUDPSum, p), true, dissect.BadUDPSum},
		{"cut", bad(dissect.Cut, p), true, dissect.Cut},
		{"cut before the port", bad(dissect.Cut, moved(noPort)), true, dissect.Cut},
		{"cut before the address", bad(dissect.Cut, moved(netip.AddrPort{})), true, dissect.Cut},
		{"cut, of another", bad(dissect.Cut, moved(elsewhere)), false, dissect.Cut},
		{"whole, of another", func() dissect.Packet { q := moved(elsewhere); q.Payload = []byte("query"); return q }(), false, dissect.Whole},
		{"checksum, of another", bad(dissect.BadUDPSum, whole(elsewhere, []byte("query"))), false, dissect.Whole},
	} {
		s := surveyOf(append(append([]dissect.Packet{}, good...), c.p), SurveyOptions{})
		f, fault := s.Judge(&c.p)
		if (f != nil) != c.flow || fault != c.want {
			t.Errorf("%s: %v, %v; want %v, %v", c.name, f != nil, fault, c.flow, c.want)
		}
		if c.want != dissect.Whole && len(s.Channels()) != 1 {
			t.Errorf("%s: it became a stream of its own", c.name)
		}
	}
	all := many(30, func(i int) dissect.Packet { return bad(dissect.BadUDPSum, whole(groupA, mold("S", uint64(i+1), "m"))) })
	if f, fault := surveyOf(all, SurveyOptions{}).Judge(&all[3]); f == nil || fault != dissect.Whole {
		t.Error("a flow with only wrong checksums was reported as faulty")
	}
}

// Any number of flows and sessions takes bounded memory.
func TestSurveyUsesBoundedMemory(t *testing.T) {
	s := NewSurvey(SurveyOptions{})
	pkt := mold("S", 1, "m")
	for i := range maxFlows + 100 {
		p := whole(netip.AddrPortFrom(netip.AddrFrom4([4]byte{239, 1, byte(i >> 8), byte(i)}), uint16(1+i>>16)), pkt)
		s.Add(&p)
	}
	for i := range maxSessions + 100 {
		p := whole(netip.MustParseAddrPort("239.1.0.0:1"), mold(fmt.Sprint(i), 1, "m"))
		s.Add(&p)
	}
	s.Finish()
	if len(s.Flows()) != maxFlows || s.Overflow() != 100 {
		t.Errorf("%d flows, %d over", len(s.Flows()), s.Overflow())
	}
	if n := len(s.Flows()[0].candidates[0].sessions); n > maxSessions {
		t.Errorf("%d sessions", n)
	}
}
