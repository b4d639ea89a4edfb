package venue_test

import (
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/retransmit/venue"
)

// serveDiscontinuities serves the messages from 1 on, with the possible restarts 4..5 and 10..13.
func serveDiscontinuities(t *testing.T, name string, isReplayed bool) (world, take) {
	a, k := newArchive(t), madeTake(t, name, 1, 1, 20)
	recording := k.record(t, a)
	recording.AddDoubt(moldcast.Doubt{Reason: moldcast.Skipped, Range: moldcast.Range{First: 4, Next: 6}})
	recording.AddDoubt(moldcast.Doubt{Reason: moldcast.Skipped, Range: moldcast.Range{First: 10, Next: 14}})
	must(t, recording.Close())
	recordings := recordingsOf(a, name, "")()
	recordings[0].IsReplayed = isReplayed
	return run(t, venue.Config{Feed: name, Recordings: func() []venue.Recording { return recordings }}), k
}

func TestCboeRefusesARangeAcrossADiscontinuity(t *testing.T) {
	w, k := serveDiscontinuities(t, cboe, false)
	c := w.dial("tcp").cboeLogIn(cboeLogin, 'A')
	c.cboeRequest(1, 1, 5, 'O')
	c.cboeRequest(1, 11, 2, 'O')
	c.cboeRequest(1, 5, 6, 'A')
	wantPackets(t, w.group.take(t, 3), k.datagrams[2:5])
	c.cboeRequest(1, 11, 1, 'A')
	w.group.take(t, 1)
}

func TestNYSERefusesARangeAcrossADiscontinuity(t *testing.T) {
	w, k := serveDiscontinuities(t, nyse, false)
	c := w.dial("tcp")
	c.nyseRequest(nyseRange(4, 5), '6')
	c.nyseRequest(nyseRange(5, 10), '0')
	w.wantResent(k.datagrams[2:5])
}

func TestCMERefusesARangeAcrossADiscontinuity(t *testing.T) {
	w, k := serveDiscontinuities(t, cme, false)
	if got, reason := w.dial("tcp").cmeReplay(408, 1, 4, 5); len(got) > 0 || !strings.Contains(reason, "possible restart") {
		t.Errorf("%d packets, and the reason %q", len(got), reason)
	}
	got, _ := w.dial("tcp").cmeReplay(408, 1, 5, 10)
	wantPackets(t, got, k.datagrams[4:10])
}

func TestIEXEndsAtADiscontinuityOnUDPAndRefusesItOnTCP(t *testing.T) {
	w, k := serveDiscontinuities(t, iex, false)
	c := w.dial("udp") // A further segment would be taken for the next answer.
	wantPackets(t, c.iexDatagrams(k.iexRequest(1, 20), 2), k.datagrams[:2])
	wantPackets(t, c.iexDatagrams(k.iexRequest(1, 4, 5, 20), 2), k.datagrams[:2])
	c.want(c.iexDatagrams(k.iexRequest(11, 20), 1)[0][14:16], packFields(uint16(1)))
	wantPackets(t, c.iexDatagrams(k.iexRequest(5, 20), 3), k.datagrams[2:5])
	wantPackets(t, w.dial("tcp").iexStream(k.iexRequest(1, 6)), nil)
	wantPackets(t, w.dial("tcp").iexStream(k.iexRequest(5, 10)), k.datagrams[2:5])
}

func TestAHandlerRecoversAllThatAReplayHasSentAcrossADiscontinuity(t *testing.T) {
	w, k := serveDiscontinuities(t, cboe, true)
	w.dial("tcp").cboeLogIn(cboeLogin, 'A').cboeRequest(1, 1, 40, 'A')
	wantPackets(t, w.group.take(t, 20), k.datagrams)
}
