package receiver

import (
	"context"
	"net/netip"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// A forgetfulFDStore holds no socket.
type forgetfulFDStore struct{}

func (forgetfulFDStore) Claim([]string) map[string]int { return nil }
func (forgetfulFDStore) Keep(string, int)              {}

func TestStopReadsTheLinesUntilTheCongestionIsOver(t *testing.T) {
	line := mcast.ListenConfig{Addr: netip.MustParseAddrPort("127.0.0.1:0"), FDStore: forgetfulFDStore{}}
	inbox := must(mcast.OpenInboxes([][]mcast.ListenConfig{{line}}, mcast.UDPBackend))[0]
	defer inbox.Close()
	out := must(mcast.Dial(mcast.SendConfig{Addr: inbox.Line(0).Addr}))
	defer out.Close()

	// Each congested batch takes a millisecond, so the packet arrives long after the lines were quiet.
	calls := 0
	congested := func(moldcast.Instant) bool {
		if calls++; calls == 100 {
			must(out.Send([][]byte{packet('a', 1, 2)}))
		}
		return inbox.Counters().Received == 0
	}
	r := must(New(Config{Lines: 1, Congested: congested}, inbox, new(discarder)))
	stopped, stop := context.WithCancel(t.Context())
	stop()
	if err := r.Run(stopped, nil); err != nil || r.Counters().Messages != 1 {
		t.Errorf("%d messages are stored, want 1: %v", r.Counters().Messages, err)
	}
}
