package e2e

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// The feed loses, repeats and reorders packets, and the request server ignores one request
// in five. The archive still holds every byte.
func TestLossyFeedIsCapturedWhole(t *testing.T) {
	t.Parallel()
	n := moldcast.Seq(envtest.Size(60_000, 12_000))
	dir := t.TempDir()
	src := NewSource(t, int(n), 0.2)
	capture := Start(t, dir, "capture", "--line", "127.0.0.1:0", "--request-server", src.Addr(), "--until-end", "--strict", "--gap-timeout", "1h")
	out := DialLines(t, capture.Event("ready"))[0]

	rng := envtest.Rand(9, 9)
	var late [][]byte
	p := Pacer{Rate: 30_000}
	send := func(b []byte) {
		if _, err := out.Write(b); err != nil {
			t.Fatal(err)
		}
	}
	for q := moldcast.Seq(1); q <= n; {
		next := min(q+1+moldcast.Seq(rng.IntN(6)), n+1)
		b := Packet(q, next)
		q = next
		src.Published(q)
		switch x := rng.Float64(); {
		case x < 0.03:
		case x < 0.05:
			send(b)
			send(b)
		case x < 0.07:
			late = append(late, b)
			continue
		default:
			send(b)
		}
		for _, l := range late {
			send(l)
		}
		late = late[:0]
		p.Wait(q)
	}
	for _, l := range late {
		send(l)
	}
	stopped := capture.Ended(n+1, out)
	capture.Exit(0)
	if Number(t, stopped, "messages_lost") != 0 || Number(t, stopped, "messages") != int(n) || Number(t, stopped, "holes") != 0 {
		t.Errorf("stopped: %v", stopped)
	}
	if Number(t, stopped, "gaps_recovered") == 0 || Number(t, stopped, "duplicates") == 0 || Number(t, stopped, "naks_sent") == 0 {
		t.Errorf("the feed was not impaired: %v", stopped)
	}
	if Number(t, stopped, "durable_seq") != int(n)+1 {
		t.Errorf("durable_seq: %v", stopped["durable_seq"])
	}
	if !bytes.Equal(Exported(t, dir, "E2E"), BinaryFile(1, n+1)) {
		t.Error("the export differs from what was published")
	}
	Run(t, dir, 0, "verify")
}

// Two lines are packed differently, and each loses a different 8 % of its packets. There
// is no request server.
func TestTwoLossyLinesNeedNoRequest(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	n := moldcast.Seq(envtest.Size(60_000, 12_000))
	dir := t.TempDir()
	capture := Start(t, dir, "capture", "--line", "127.0.0.1:0", "--line", "127.0.0.2:0", "--http", "127.0.0.1:0", "--until-end", "--strict", "--gap-timeout", "1h")
	ready := capture.Event("ready")
	lines, http := DialLines(t, ready), ready["http"].(string)
	lost := [2]int{}
	at := [2]moldcast.Seq{1, 1}
	size := [2]moldcast.Seq{7, 11}
	var lostBy1 moldcast.Range // the last range that B lost
	sent := 0
	for at[0] <= n || at[1] <= n {
		l := 1
		if at[0]+20 < at[1] || at[1] > n { // B runs a little ahead
			l = 0
		}
		next := min(at[l]+size[l], n+1)
		r := moldcast.Range{First: at[l], Next: next}
		k := int(at[l]-1) / int(size[l])
		switch {
		case l == 1 && k%12 == 3:
			lost[1]++
			lostBy1 = r
		case l == 0 && k%12 == 5 && r.Intersect(lostBy1).Empty() && next < at[1]:
			lost[0]++
		default:
			if _, err := lines[l].Write(Packet(r.First, r.Next)); err != nil {
				t.Fatal(err)
			}
			if sent++; sent%64 == 0 { // There is no request server, so the packets in flight must fit into the smallest socket buffer.
				WaitStatus(t, http, func(s map[string]any) bool { return Number(t, s, "packets") >= sent })
			}
		}
		at[l] = next
	}
	stopped := capture.Ended(n+1, lines...)
	capture.Exit(0)
	if lost[0]*7 < int(n)*6/100 || lost[1]*11 < int(n)*7/100 {
		t.Fatalf("the lines lost only %v packets", lost)
	}
	if Number(t, stopped, "naks_sent") != 0 || Number(t, stopped, "messages") != int(n) || Number(t, stopped, "messages_lost") != 0 {
		t.Errorf("stopped: %v", stopped)
	}
	if !bytes.Equal(Exported(t, dir, "default/E2E"), BinaryFile(1, n+1)) {
		t.Error("the export differs from what was published")
	}
}

// A stopping capture also stores the datagrams that are still in its socket buffer.
func TestStopReadsOutTheSocket(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	n := envtest.Size(3000, 600) // The sample fits into the smallest socket buffer.
	dir := t.TempDir()
	capture := Start(t, dir, "capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0")
	ready := capture.Event("ready")
	out := DialLines(t, ready)[0]
	send := func(first, next moldcast.Seq) {
		if _, err := out.Write(Packet(first, next)); err != nil {
			t.Fatal(err)
		}
	}
	send(1, 2)
	send(2, 3)
	WaitStatus(t, ready["http"].(string), func(s map[string]any) bool { return Number(t, s, "messages") == 2 })
	capture.Signal(syscall.SIGSTOP)
	for q := moldcast.Seq(3); int(q) <= n; q += 2 {
		send(q, q+2)
	}
	capture.Signal(syscall.SIGTERM)
	capture.Signal(syscall.SIGCONT)
	stopped := capture.Event("stopped")
	capture.Exit(0)
	if Number(t, stopped, "messages") != n || Number(t, stopped, "kernel_dropped") != 0 {
		t.Errorf("stopped: %v", stopped)
	}
}

// No later packet shows what the kernel has dropped, and the capture must not call that complete.
func TestDropsAtTheCloseFailAStrictCapture(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	c := StartRecorder(t, dir, "--strict")
	c.Store(1, 101)
	c.Signal(syscall.SIGSTOP)
	envtest.Eventually(t, "the process is paused", func() bool {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", c.Cmd.Process.Pid))
		return bytes.Contains(stat, []byte(") T "))
	})
	for range 1000 { // This is three times as much as the socket buffer holds.
		_, _ = c.Line.Write(make([]byte, 60_000))
	}
	SendAll(c.Line, Packet, 101, 1000)
	c.Signal(syscall.SIGTERM)
	c.Signal(syscall.SIGCONT)
	c.Exit(1)
	if out := Run(t, dir, 1, "verify"); !strings.Contains(out, "\nincomplete: ") || !strings.Contains(out, "loss of unknown size") {
		t.Errorf("verify: %s", out)
	}
}
