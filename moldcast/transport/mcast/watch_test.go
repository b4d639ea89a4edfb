package mcast

import (
	"errors"
	"net/netip"
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// bindExclusively binds a port without SO_REUSEADDR.
func bindExclusively(t *testing.T, addr netip.AddrPort) {
	t.Helper()
	s := &Conn{fd: must[int](t)(unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0))}
	t.Cleanup(func() { s.Close() })
	if err := s.bind(addr); err != nil {
		t.Fatal(err)
	}
}

// expectTraffic sends to another port and then to c.Addr. The Watch must report only the latter.
func expectTraffic(t *testing.T, w *Watch, c SendConfig) {
	t.Helper()
	other := c
	other.Addr = netip.AddrPortFrom(c.Addr.Addr(), 9)
	var out *Conn
	for _, c := range []SendConfig{other, c} {
		out = must[*Conn](t)(Dial(c))
		defer out.Close()
		must[int](t)(out.Send([][]byte{make([]byte, 3000)}))
	}
	sender, group, err := w.First(t.Context(), time.Minute)
	if err != nil || sender != out.LocalAddr() || group != c.Addr {
		t.Errorf("traffic from %v to %v (%v), want from %v to %v", sender, group, err, out.LocalAddr(), c.Addr)
	}
}

func TestAWatchLeavesThePortsToHandlers(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	cable(t)
	write(t, "/proc/sys/net/ipv4/conf/vb/accept_local", "0") // Only a packet socket then sees the packets of va.
	write(t, "/proc/sys/net/ipv4/conf/all/accept_local", "0")
	for i, c := range []SendConfig{{Interface: "va"}, {Interface: "vb", TTL: new(0)}} {
		var groups []netip.AddrPort
		for n := range 200 {
			groups = append(groups, netip.AddrPortFrom(netip.AddrFrom4([4]byte{239, 130, byte(i), byte(n)}), 26400))
		}
		c.Addr = groups[199]
		bindExclusively(t, c.Addr)
		w := must[*Watch](t)(OpenWatch("vb", groups))
		bindExclusively(t, groups[0])
		expectTraffic(t, w, c)
		w.Close()
	}
}

func TestAWatchWithoutPrivilegesNeedsPortsOnlyIfTheHostReceivesMulticast(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	cable(t)
	ip(t, "link set lo up")
	runtime.LockOSThread() // Capabilities belong to the thread, which ends with the test.
	var none [2]unix.CapUserData
	if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
		t.Fatal(err)
	}
	groups := []netip.AddrPort{netip.MustParseAddrPort("239.130.1.1:26400"), netip.MustParseAddrPort("239.130.1.2:26400")}
	bindExclusively(t, groups[0])
	watch := func(iface string, d time.Duration) (*Watch, netip.AddrPort, error) {
		w := must[*Watch](t)(OpenWatch(iface, groups))
		defer w.Close()
		_, group, err := w.First(t.Context(), d)
		return w, group, err
	}
	for _, iface := range []string{"vb", "lo"} {
		if w, group, err := watch(iface, 100*time.Millisecond); err != nil || group.IsValid() || len(w.Skipped) > 0 {
			t.Errorf("%s is silent, but has traffic on %v, and skips %v: %v", iface, group, w.Skipped, err)
		}
	}
	for _, iface := range []string{"va", "lo"} {
		out := must[*Conn](t)(Dial(SendConfig{Addr: groups[1], Interface: iface}))
		defer out.Close()
		go func() {
			for Sleep(t.Context(), time.Millisecond) == nil {
				_, _ = out.Send([][]byte{nil}) // It fails after Close.
			}
		}()
	}
	if _, _, err := watch("vb", time.Minute); !errors.Is(err, unix.EADDRINUSE) {
		t.Errorf("got %v for a group that cannot be watched", err)
	}
	if w, group, err := watch("lo", time.Minute); group != groups[1] || !slices.Equal(w.Skipped, groups[:1]) {
		t.Errorf("traffic on %v, skipped %v: %v", group, w.Skipped, err)
	}
}
