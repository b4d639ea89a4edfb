package e2e

import (
	"bytes"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// The sender's ring holds 500 messages. The archive answers for all published messages,
// during the capture and after a restart.
func TestArchiveAnswersBeyondTheRing(t *testing.T) {
	t.Parallel()
	n := moldcast.Seq(envtest.Size(50_000, 15_000))
	requests := envtest.Size(300, 100)
	dir := t.TempDir()
	src := NewSource(t, 500, 0)
	capture := Start(t, dir, "capture", "--line", "127.0.0.1:0", "--request-server", src.Addr(), "--retransmit-listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--segment-size", "256KiB", "--gap-timeout", "1h")
	ready := capture.Event("ready")
	out := DialLines(t, ready)[0]
	for q, i := moldcast.Seq(1), 0; q <= n; i++ {
		next := min(q+5, n+1)
		src.Published(next)
		if i%40 != 7 {
			if _, err := out.Write(Packet(q, next)); err != nil {
				t.Fatal(err)
			}
		}
		q = next
		if i%60 == 59 { // Gaps must stay within the ring.
			WaitStatus(t, ready["http"].(string), func(s map[string]any) bool { return Number(t, s, "messages") == int(q-1) })
		}
	}
	heartbeat := moldcast.AppendHeader(nil, Session, n+1, 0)
	if _, err := out.Write(heartbeat); err != nil {
		t.Fatal(err)
	}
	WaitStatus(t, ready["http"].(string), func(s map[string]any) bool { return Number(t, s, "messages") == int(n) })
	CheckAnswers(t, ready["retransmit"].(string), requests, n+1)

	// Invalid datagrams on the request port or the line do not stop the capture.
	junk := Dial(t, ready["retransmit"].(string))
	for _, b := range [][]byte{{}, {1}, make([]byte, 19), make([]byte, 21), bytes.Repeat([]byte{0xFF}, 1400)} {
		_, _ = junk.Write(b)
		_, _ = out.Write(b)
	}
	CheckAnswers(t, ready["retransmit"].(string), 5, n+1)
	capture.Signal(syscall.SIGTERM)
	stopped := capture.Event("stopped")
	capture.Exit(0)
	if Number(t, stopped, "messages") != int(n) || Number(t, stopped, "malformed") == 0 {
		t.Errorf("stopped: %v", stopped)
	}

	server := Start(t, dir, "retransmit", "--listen", "127.0.0.1:0")
	addr := server.Event("ready")["retransmit"].(string)
	CheckAnswers(t, addr, requests, n+1)
	server.Signal(syscall.SIGTERM)
	server.Event("stopped")
	server.Exit(0)
}
