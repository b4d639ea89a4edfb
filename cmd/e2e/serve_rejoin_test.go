package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// A receiver misses the first half of a session. Its line loses one packet in five, and it
// has no request server. A capture's recovery stream supplies the first half and all later
// losses. The output equals the publisher's input, even if the capture is killed and
// replaced during the recovery.
func TestLateListenerRecoversEveryMessage(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for _, kill := range []bool{false, true} {
		t.Run(fmt.Sprintf("kill=%v", kill), func(t *testing.T) {
			total := envtest.Size(150_000, 60_000)
			dir := t.TempDir()
			input, output := filepath.Join(dir, "in.bin"), filepath.Join(dir, "out.bin")
			if err := os.WriteFile(input, BinaryFile(1, moldcast.Seq(total)+1), 0o666); err != nil {
				t.Fatal(err)
			}
			size := func() int {
				st, err := os.Stat(output)
				if err != nil {
					return 0
				}
				return int(st.Size())
			}
			line := "239.255.67.1:" + envtest.ReservePort(t)
			server := newThrottle(t, 1_500_000)
			answers := "127.0.0.1:" + envtest.ReservePort(t)
			capture := func() (*Process, string) {
				p := Start(t, dir, "capture", "--interface", "lo", "--line", line, "--request-server", answers,
					"--recovery-listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--gap-timeout", "1h", "--log-level", "warn")
				ready := p.Event("ready")
				server.set(ready["recovery"].(string))
				return p, ready["http"].(string)
			}
			node, http := capture()
			head := func() int {
				for _, s := range Status(t, http)["channels"].([]any)[0].(map[string]any)["sessions"].([]any) {
					return Number(t, s.(map[string]any), "head_seq")
				}
				return 0
			}
			publisher := Start(t, dir, "publish", "--interface", "lo", "--group", line, "--session", "DAY1", "--input", input,
				"--rate", "15000", "--impair", "loss=0.2", "--packet-messages", "3", "--ring", fmt.Sprint(total),
				"--retransmit-listen", answers, "--linger", "5m", "--log-level", "warn") // The publisher answers requests until the capture is complete.
			publisher.Event("ready")
			envtest.Eventually(t, "half of the session is sent", func() bool { return head() > total/2 })
			if kill {
				server.allow(oneStep) // The recovery must still be running when the capture is killed.
			}
			listen := Start(t, dir, "listen", "--interface", "lo", "--group", line, "--recovery", server.l.Addr().String(),
				"--gap-timeout", "1h", // A busy capture may need longer than the default for its own gaps.
				"--output", output, "--json", "--strict", "--log-level", "warn")
			listen.Event("ready")
			if kill {
				server.advanceUntil("the recovery is under way", func() bool { return size() > oneStep })
				node.Signal(syscall.SIGKILL)
				node.Exit(-1)
				node, _ = capture()
				server.allow(unlimited)
			}
			sum := map[string]any{}
			if err := json.Unmarshal([]byte(<-listen.Lines), &sum); err != nil {
				t.Fatal(err)
			}
			listen.Exit(0)
			publisher.Signal(syscall.SIGTERM)
			publisher.Exit(0)
			node.Signal(syscall.SIGTERM)
			node.Exit(0)
			got, err := os.ReadFile(output)
			if err != nil {
				t.Fatal(err)
			}
			want := BinaryFile(1, moldcast.Seq(total)+1)
			if !bytes.Equal(got, want) {
				t.Fatalf("%d bytes were written, want %d: %v", len(got), len(want), sum)
			}
			if Number(t, sum, "delivered") != total || Number(t, sum, "lost") != 0 || Number(t, sum, "streamed") < total/2 || Number(t, sum, "conflicts") != 0 {
				t.Errorf("%v", sum)
			}
			// On a busy host, a connection may also fail without a kill.
			if kill && Number(t, sum, "reconnects") == 0 {
				t.Errorf("the kill interrupted no recovery: %v", sum)
			}
		})
	}
}
