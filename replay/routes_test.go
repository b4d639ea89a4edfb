package replay

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// A receive ring does not see the packets that leave its interface.
func TestASenderOnThisHostEndsTheSilence(t *testing.T) {
	if !envtest.InNamespace(t) {
		return
	}
	for _, command := range []string{"link add va type veth peer name vb", "address add 10.77.0.1/24 dev va", "link set va up", "link set vb up"} {
		envtest.IP(t, command)
	}
	group := netip.MustParseAddrPort("239.255.0.1:26400")
	sender, err := mcast.Dial(mcast.SendConfig{Addr: group, Interface: "va"})
	if err != nil {
		t.Fatal(err)
	}
	defer sender.Close()
	result := make(chan error, 1)
	go func() {
		result <- CheckSilence(t.Context(), []netip.AddrPort{group}, "va", slog.New(slog.DiscardHandler))
	}()
	envtest.Eventually(t, "the end of the check", func() bool {
		_, _ = sender.Send([][]byte{[]byte("production")}) // It fails until the link is ready.
		return len(result) > 0
	})
	if err := <-result; err == nil || !strings.Contains(err.Error(), "has traffic from 10.77.0.1") {
		t.Errorf("got %v, want an error that names the sender", err)
	}
}
