package venue_test

import (
	"bytes"
	"math"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
	"github.com/moldtape/moldtape/store"
)

var noRates = admit.Config{Loopback: admit.Unlimited, Total: admit.Unlimited}

func TestCboeResendsTheCorpus(t *testing.T) {
	k := realTake(t, cboe, "real/cboe-edgx-ab.pcap.zst")
	w := serve(t, venue.Config{}, k)
	wantPackets(t, [][]byte{<-w.group.beats}, [][]byte{{8, 0, 0, 8, 0, 0, 0, 0}}) // One client connects only now.
	c := w.dial("tcp").cboeLogIn(cboeLogin, 'A')
	k.inRanges(100, func(first, last uint64, want [][]byte) {
		c.cboeRequest(8, uint32(first), uint16(last-first+1), 'A')
		wantPackets(t, w.group.take(t, len(want)), want)
	})
}

func TestNYSEResendsTheCorpusAfterTheClientHasLeft(t *testing.T) {
	k := realTake(t, nyse, "real/nyse-arca-ab.pcap.zst")
	w := serve(t, venue.Config{}, k)
	wantPackets(t, [][]byte{(<-w.group.beats)[:4]}, [][]byte{{16, 0, 1, 0}})
	k.inRanges(1000, func(first, last uint64, want [][]byte) {
		c := w.dial("tcp")
		c.send(nysePacket(11, 1, 10, nyseRange(uint32(first), uint32(last))))
		c.Close()
		w.wantResent(want)
	})
}

func TestCMEResendsTheCorpusInBothSchemas(t *testing.T) {
	k := realTake(t, cme, "real/cme-ab.pcap.zst")
	for logon, schema := range map[uint16]recovery.CMESchema{15: "core", 408: ""} {
		w := serve(t, venue.Config{Options: recovery.Options{Schema: schema}}, k)
		k.inRanges(2000, func(first, last uint64, want [][]byte) {
			got, _ := w.dial("tcp").cmeReplay(logon, 310, first, last)
			wantPackets(t, got, want)
		})
	}
}

func TestIEXResendsTheCorpus(t *testing.T) {
	k := realTake(t, iex, "iex-2026/deep.pcap.zst")
	w := serve(t, venue.Config{Admit: noRates}, k)
	wantPackets(t, w.dial("tcp").iexStream(k.iexRequest(1, math.MaxInt64)), k.datagrams)
	c := w.dial("udp")
	k.inRanges(100, func(first, last uint64, want [][]byte) {
		wantPackets(t, c.iexDatagrams(k.iexRequest(first, last), len(want)), want)
	})
}

func TestCboeServesAllUnitsOnOneConnection(t *testing.T) {
	one, two := madeTake(t, cboe, 1, 11, 10).without(2, 4), madeTake(t, cboe, 2, lap-2, 4)
	own := newGroup()
	w := serve(t, venue.Config{Sockets: venue.Sockets{Groups: []venue.Group{{Unit: 2, Socket: own}}}}, one, two)
	c := w.dial("tcp").cboeLogIn(cboeLogin, 'A')
	c.send(cboeBlock(99, []byte("an unknown message")))
	c.cboeRequest(3, 11, 1, 'I')
	c.cboeRequest(1, 11, 101, 'C')
	c.cboeRequest(1, 11, 0, 'C')
	for _, absent := range []uint32{0, 7, 15, 31, lap} {
		c.cboeRequest(1, absent, 4, 'O')
	}
	c.cboeRequest(1, 1, 100, 'A')
	wantPackets(t, w.group.take(t, 8), one.datagrams)
	c.cboeRequest(2, lap-2, 8, 'A')
	wantPackets(t, own.take(t, 4), two.datagrams)
	c.cboeRequest(2, 1, 1, 'A')
	c.want(own.take(t, 1)[0], packFields([]byte{18, 0, 1, 2}, uint32(1), []byte{10, 2}, uint64(lap+1)))
	c.cboeRequest(2, 6, 1, 'O')
	w.awaitRefused(retransmit.BeyondHead, 3)
	if clients, _ := w.Clients(9); len(clients) != 1 || clients[0].Requests != 13 || clients[0].Answered != 3 || w.Stats().Messages != 25 {
		t.Errorf("%+v, %+v", clients, w.Stats())
	}
}

func TestCboeHasAWindowUnlessItIsLifted(t *testing.T) {
	k := madeTake(t, cboe, 1, 1, 2)
	k.pieces = append(k.pieces, madeTake(t, cboe, 1, 1_000_001, 1).pieces...)
	w := serve(t, venue.Config{}, k)
	c := w.dial("tcp").cboeLogIn(cboeLogin, 'A')
	c.cboeRequest(1, 2, 1, 'O')
	c.cboeRequest(1, 3, 2, 'A')
	wantPackets(t, w.group.take(t, 1), k.datagrams[1:])

	w = serve(t, venue.Config{NoLimits: true, Clock: new(clock)}, k)
	w.dial("tcp").cboeLogIn(cboeLogin, 'A')
	c = w.dial("tcp").cboeLogIn(cboeLogin, 'A')
	for range 321 {
		c.cboeRequest(1, 1, 4, 'A')
		wantPackets(t, w.group.take(t, 2), k.datagrams)
	}
}

func TestNYSEResendsOrDeclinesEachNumber(t *testing.T) {
	k := madeTake(t, nyse, 0, 1, 10).without(2, 4)
	w := serve(t, venue.Config{Users: retransmit.NewUsers(recovery.Login{User: "FIRM"})}, k)
	c := w.dial("tcp")
	request := func(id string, product, channel byte) []byte {
		return packFields([]uint32{1, 2}, sourceID(id), product, channel)
	}
	c.nyseRequest(request("OTHER", 11, 52), '1')
	c.nyseRequest(request("FIRM\x00x", 11, 52), '1')
	c.nyseRequest(request("FIRM", 11, 53), '7')
	c.nyseRequest(request("FIRM", 12, 52), '8')
	c.nyseRequest(nyseRange(0, 1), '3')
	c.nyseRequest(nyseRange(1, 1001), '3')
	c.nyseRequest(nyseRange(5, 4), '3')
	c.send(nysePacket(11, 1, 10, append(nyseRange(1, 2), 0)))
	c.want(c.frame()[44:], []byte("9"))
	c.send(nysePacket(11, 1, 10, request("FIRM      ", 11, 52)))
	c.want(c.frame()[44:], []byte("0"))
	w.wantResent(k.datagrams[:1])

	wantUnavailable := func(first, last uint32) {
		d := w.group.take(t, 1)[0]
		c.want(packFields(d[:8], d[16:]), packFields([]byte{30, 0, 21, 1}, first, []uint16{14, 31}, first, last, []byte{11, 52}))
	}
	c.nyseRequest(nyseRange(1, 1000), '0')
	w.wantResent(k.datagrams)
	wantUnavailable(5, 8)
	wantUnavailable(21, 1000)
	c.nyseRequest(nyseRange(6, 7), '0')
	wantUnavailable(6, 7)

	// The answer begins exactly at the first number, and the new connection ends the old one.
	w.dial("tcp").nyseRequest(nyseRange(4, 4), '0')
	c.want(w.group.take(t, 1)[0], packFields([]byte{28, 0, 13, 1}, uint32(4), k.datagrams[1][8:16], k.datagrams[1][30:]))
	c.want(c.rest(), nil)
}

func TestNYSEDividesALongPieceAcrossTheRollOver(t *testing.T) {
	k := madeTake(t, nyse, 0, lap-299, 300)
	var framed, want, got []byte
	for i, p := range k.pieces {
		framed = append(framed, p.Msgs.Framed()...)
		want = append(want, k.datagrams[i][16:]...)
	}
	k.pieces = []moldcast.Piece{{First: lap - 299, Msgs: moldcast.MessagesOf(framed, 600), Time: 1e18, Flags: moldcast.Repaired}}
	w := serve(t, venue.Config{}, k)
	w.dial("tcp").nyseRequest(nyseRange(lap-299, 300), '0')
	for next := uint64(lap - 299); next <= lap+300; {
		d := w.group.take(t, 1)[0]
		if len(d) > 1400 || d[2] != 15 || le.Uint32(d[4:]) != onWire(next) {
			t.Fatalf("at %d, the header is %x", next, d[:16])
		}
		next += uint64(d[3])
		got = append(got, d[16:]...)
	}
	wantPackets(t, [][]byte{got}, [][]byte{want})
}

func TestNYSEPacesTheAnswerToAThousandMessages(t *testing.T) {
	k := madeTake(t, nyse, 0, 1, 500)
	recordings, _ := replayed(t, k)
	synctest.Test(t, func(t *testing.T) {
		p := pipes{t, make(chan net.Conn), new(sync.Once)}
		w := run(t, venue.Config{Feed: nyse, Recordings: recordings, Sockets: venue.Sockets{TCP: p}})
		p.dial(1).nyseRequest(nyseRange(1, 1000), '0')
		began := time.Now()
		for packets, messages := 0, 0; messages < 1000; packets++ {
			messages += int(w.group.take(t, 1)[0][3])
			if got, want := time.Since(began), time.Duration(packets/2)*time.Millisecond; got != want {
				t.Errorf("packet %d came after %v, want %v", packets, got, want)
			}
		}
	})
}

func TestCMEGivesItsReasonInTheLogout(t *testing.T) {
	k := madeTake(t, cme, 0, lap-4, 10).without(7, 8)
	k.pieces[0].Time -= moldcast.Stamp(24 * time.Hour)
	w := serve(t, venue.Config{Options: recovery.Options{Channel: new(uint32(310))}, Users: retransmit.NewUsers(recovery.Login{User: "firm", Password: "secret"})}, k)
	for _, c := range []struct {
		world       world
		channel     int
		first, last uint64
		want        [][]byte
		reason      string
	}{
		{w, 310, lap - 3, 2, k.datagrams[1:7], "complete"},
		{w, 310, 2, 2001, k.datagrams[6:], "not available; the first is 3"},
		{w, 310, 1, 2001, nil, "longer"},
		{w, 310, lap - 4, 2, nil, "older"},
		{w, 310, 3, 3, nil, "lacks the range"},
		{w, 310, 6, 6, nil, "newest"},
		{w, 310, 1, lap + 1, nil, "malformed"},
		{w, 311, 1, 1, nil, "channel"},
		{serve(t, venue.Config{NoLimits: true}, k), 1, lap - 4, 2, k.datagrams[:7], "complete"},
		{serve(t, venue.Config{Users: retransmit.NewUsers(recovery.Login{User: "firm", Password: "other"})}, k), 1, 1, 1, nil, "login"},
	} {
		got, reason := c.world.dial("tcp").cmeReplay(408, c.channel, c.first, c.last)
		wantPackets(t, got, c.want)
		if !strings.Contains(reason, c.reason) {
			t.Errorf("%d..%d: %q, want %q", c.first, c.last, reason, c.reason)
		}
	}
}

func TestIEXAnswersOnlyValidRequests(t *testing.T) {
	k := madeTake(t, iex, 1, 1, 600).without(10, 490)
	w := serve(t, venue.Config{}, k)
	c := w.dial("udp")
	invalid := [][]byte{k.iexRequest(0, 1), k.iexRequest(2, 1), k.iexRequest(1, 2, 2, 3), k.iexRequest(1, math.MaxUint64)}
	for _, field := range []int{0, 1, 2, 4, 8, 15} {
		request := k.iexRequest(1, uint64(2+field))
		request[field]++
		invalid = append(invalid, request)
	}
	for _, request := range invalid {
		c.send(request)
		wantPackets(t, w.dial("tcp").iexStream(request), nil)
	}
	w.awaitRefused(retransmit.Malformed, 14)
	w.awaitRefused(retransmit.UnknownSession, 6)
	wantPackets(t, c.iexDatagrams(k.iexRequest(1, 2, 5, 1100, 1101, 1200), 20), k.without(1, 2).datagrams[:20])
	c.want(c.iexDatagrams(k.iexRequest(), 1)[0][:32], packFields(k.datagrams[0][:12], uint32(0), []uint64{9600, 1201}))
	wantPackets(t, w.dial("tcp").iexStream(k.iexRequest(1, 4), k.iexRequest(3, 6)), k.datagrams[:2])
}

// An offset is known if no hole separates it from a header or from the start of the session.
func TestIEXOffsetsAreRightAfterAnyRepair(t *testing.T) {
	random := envtest.Rand(1, 2)
	for range envtest.Size(30, 2) {
		const packets = 150
		k := madeTake(t, iex, 1, 1, packets)
		var want [][]byte
		var kept []moldcast.Piece
		for from := 0; from < packets; {
			to := min(from+1+random.IntN(12), packets)
			known := from == 0
			for i := from; i < to; i++ {
				p := k.pieces[i]
				if random.IntN(6) == 0 || to >= packets-1 {
					known = true
				} else {
					p.Header, p.Flags = moldcast.Header{}, moldcast.Repaired
				}
				kept = append(kept, p)
			}
			if known {
				want = append(want, k.datagrams[from:to]...)
			}
			from = to + 1
		}
		k.pieces = kept
		w := serve(t, venue.Config{}, k)
		c := w.dial("udp")
		for _, i := range random.Perm(len(want)) {
			d := want[i]
			second := le.Uint64(d[24:]) + 1
			c.want(c.iexDatagrams(k.iexRequest(second, second), 1)[0], packFields(d[:12], []uint16{6, 1}, le.Uint64(d[16:])+10, second, d[32:40], d[50:]))
		}
		wantPackets(t, c.iexDatagrams(k.iexRequest(1, 1000), len(want)), want)
	}
}

func TestAFloodOfIEXRequestsCannotExceedTheRate(t *testing.T) {
	k := madeTake(t, iex, 1, 1, 600)
	w := serve(t, venue.Config{Clock: new(clock), Admit: admit.Config{Loopback: 64}}, k)
	c := w.dial("udp")
	for first := range uint64(64) {
		c.send(k.iexRequest(first+1, math.MaxInt64))
	}
	envtest.Eventually(t, "all requests are counted", func() bool { return w.Stats().Requests == 64 })
	const burst, inProgress = 64 * 1500, 4 * 501 * 56
	if s := w.Stats(); s.Bytes > burst+inProgress || s.Answered == 0 || s.Answered+s.Unanswered[retransmit.ClientRate] != 64 {
		t.Errorf("%+v", s)
	}
}

func TestTheCurrentRecordingAnswersWhileItGrows(t *testing.T) {
	old, current := madeTake(t, cboe, 1, 1, 2), madeTake(t, cboe, 1, 101, 2)
	copy(old.session[:], "261225")
	writer := newArchive(t)
	must(t, old.record(t, writer).Close())
	growing := current.without(1, 2).record(t, writer)
	defer growing.Close()
	must(t, writer.Flush(t.Context()))
	reader, err := store.Open(writer.Dir(), store.Options{})
	must(t, err)
	t.Cleanup(func() { reader.Close() })
	must(t, reader.Resident().Update())
	_, err = growing.Append(current.pieces[1])
	must(t, err)
	must(t, writer.Flush(t.Context()))
	for session, k := range map[string]take{"": current, "261225": old, "261225.1@1": old} {
		w := run(t, venue.Config{Feed: cboe, Recordings: recordingsOf(reader, cboe, session)})
		w.dial("tcp").cboeLogIn(cboeLogin, 'A').cboeRequest(1, uint32(k.pieces[0].First), 4, 'A')
		if got := w.group.take(t, 2); !slices.EqualFunc(got, k.datagrams, bytes.Equal) {
			t.Errorf("session %q: %x", session, got)
		}
	}
}
