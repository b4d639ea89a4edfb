package e2e

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// A node records 64 channels of two lines, at 150,000 messages/s in all, in less
// than 600 MB. With CAP_NET_RAW, "auto" uses receive rings.
func Test64ChannelsStayWithinTheMemoryBudget(t *testing.T) {
	envtest.LongOnly(t)
	checkMemory(t, "auto")
}

func TestSoak64ChannelsWithoutRingsStayWithinTheMemoryBudget(t *testing.T) {
	soakOnly(t)
	checkMemory(t, "udp")
}

func checkMemory(t *testing.T, rx string) {
	peak := recordChannels(t, rx)
	t.Logf("peak resident memory: %d MB", peak/1e6)
	if peak >= 600e6 {
		t.Error("want less than 600 MB")
	}
}

// recordChannels returns the peak memory of the capture, in bytes.
func recordChannels(t *testing.T, rx string) int {
	const channels, rate, perPacket = 64, 150_000, 4
	each := moldcast.Seq(envtest.Size(72_000, 12_000))
	dir, port, server := t.TempDir(), envtest.ReservePort(t), NewSource(t, int(each), 0)
	server.Published(each + 1)
	config := fmt.Sprintf("archive: a\nrx: %s\nhttp: 127.0.0.1:0\nretransmit_listen: 127.0.0.1:0\n"+
		"defaults:\n  interface: lo\n  gap_timeout: 1h\n  request_server: [%s]\nchannels:\n", rx, server.Addr())
	var lines []*mcast.Conn
	for i := range channels {
		a, b := fmt.Sprintf("239.255.64.%d:%s", i+1, port), fmt.Sprintf("239.255.65.%d:%s", i+1, port)
		config += fmt.Sprintf("  - {name: c%02d, lines: ['%s', '%s']}\n", i, a, b)
		for _, group := range []string{a, b} {
			line, err := mcast.Dial(mcast.SendConfig{Addr: netip.MustParseAddrPort(group), Interface: "lo"})
			if err != nil {
				t.Fatal(err)
			}
			defer line.Close()
			lines = append(lines, line)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "node.yaml"), []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	p := Start(t, dir, "capture", "--config", "node.yaml", "--log-level", "error")
	http := p.Event("ready")["http"].(string)
	send := func(packet []byte) {
		for _, line := range lines {
			if _, err := line.Send([][]byte{packet}); err != nil {
				t.Fatal(err)
			}
		}
	}
	pace, start := Pacer{Rate: rate}, time.Now()
	for q := moldcast.Seq(1); q <= each; q += perPacket {
		send(Packet(q, q+perPacket))
		pace.Wait(q * channels)
	}
	t.Logf("sent %.0f messages/s", channels*float64(each)/time.Since(start).Seconds())
	envtest.Eventually(t, "every message is received", func() bool {
		send(moldcast.AppendHeader(nil, Session, each+1, 0))
		received := 0
		for _, c := range Status(t, http)["channels"].([]any) {
			received += Number(t, c.(map[string]any), "messages")
		}
		return received == channels*int(each)
	})
	defer p.Exit(0)
	defer p.Signal(syscall.SIGTERM)
	return peakMemory(t, p.Cmd.Process.Pid)
}

func peakMemory(t *testing.T, pid int) (bytes int) {
	status, readErr := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	var kib int
	if _, err := fmt.Sscan(peak, &kib); err != nil {
		t.Fatal(errors.Join(readErr, err))
	}
	return kib << 10
}
