package node

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

func TestWatchdogIsNotFedWhileTheCheckHangs(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	manager, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	t.Setenv("NOTIFY_SOCKET", socket)
	t.Setenv("WATCHDOG_USEC", "4000")
	log := slog.New(slog.DiscardHandler)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	checks := 0
	feedWatchdog(ctx, log, func(ctx context.Context) error {
		if checks++; checks <= 2 {
			return nil
		} else if checks == 6 {
			stop()
		}
		<-ctx.Done()
		return ctx.Err()
	})
	NotifyReady(log) // This marks the end of the notifications.
	for _, want := range []string{"WATCHDOG=1", "WATCHDOG=1", "READY=1"} {
		b := make([]byte, 64)
		if n, _, err := manager.ReadFrom(b); string(b[:n]) != want {
			t.Fatalf("got %q, %v; want %q", b[:n], err, want)
		}
	}
}

func TestLinesThatSurviveAReloadNeedNoFurtherDescriptors(t *testing.T) {
	const lines = 100
	count := func() int {
		open, _ := os.ReadDir("/proc/self/fd")
		return len(open)
	}
	kept := newFDStore(slog.New(slog.DiscardHandler))
	defer kept.Claim(nil)
	channel := slices.Repeat([]mcast.ListenConfig{{Addr: netip.MustParseAddrPort("127.0.0.1:0"), FDStore: kept}}, lines)
	before := count()
	for range 3 {
		inboxes, err := mcast.OpenInboxes([][]mcast.ListenConfig{channel}, mcast.UDPBackend)
		if err != nil {
			t.Fatal(err)
		}
		if used := count() - before; used > lines+10 {
			t.Errorf("%d lines use %d descriptors", lines, used)
		}
		inboxes[0].Close()
	}
}
