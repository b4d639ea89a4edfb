package e2e

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// Every server that listens on all addresses answers from the address that a
// request was sent to. The clients use connected sockets, which drop other answers.
func TestAnswersLeaveFromTheRequestedAddress(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for _, command := range []string{
		"capture --archive a --channel other --line 127.0.0.1:0 --retransmit-listen",
		"retransmit --archive a --listen",
		"replay ch/E2E --archive a --group 239.255.77.1:26477 --interface lo --speed max --linger 1h --retransmit-listen",
		"publish --session E2E --input in.bin --group 239.255.77.2:26477 --interface lo --linger 1h --retransmit-listen",
	} {
		args := append(strings.Fields(command), "0.0.0.0:0")
		t.Run(args[0], func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "in.bin"), BinaryFile(1, 10), 0o600); err != nil {
				t.Fatal(err)
			}
			Run(t, dir, 0, "import", "in.bin", "--format", "binaryfile", "--archive", "a", "--channel", "ch", "--session", "E2E")
			port := netip.MustParseAddrPort(Start(t, dir, args...).Event("ready")["retransmit"].(string)).Port()
			if args[0] == "capture" || args[0] == "retransmit" {
				// The first answer needs the disk. A retry would be answered from memory.
				c := Dial(t, fmt.Sprintf("127.0.0.7:%d", port))
				_, _ = c.Write(Request(3, 1))
				_ = c.SetReadDeadline(time.Now().Add(Hang))
				if _, err := c.Read(make([]byte, 1500)); err != nil {
					t.Fatal(err)
				}
			}
			for _, host := range []int{7, 8, 1} {
				r := moldcast.Request{Session: Session, First: 3, Count: 1}
				if got := NewAsker(t, fmt.Sprintf("127.0.0.%d:%d", host, port)).Ask(r, r); !bytes.Equal(got, Packet(3, 4)) {
					t.Errorf("127.0.0.%d answered %x", host, got)
				}
			}
		})
	}
}
