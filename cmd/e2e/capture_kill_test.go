package e2e

import (
	"bytes"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// A capture is killed under load. The durable messages survive, and the next capture
// requests the rest.
func TestKilledCaptureResumes(t *testing.T) {
	t.Parallel()
	const n = 12_000
	dir := t.TempDir()
	src := NewSource(t, n, 0)
	start := func() (*Process, *net.UDPConn, string) {
		p := Start(t, dir, "capture", "--line", "127.0.0.1:0", "--request-server", src.Addr(), "--until-end", "--http", "127.0.0.1:0", "--segment-size", "256KiB", "--sync", "5ms", "--gap-timeout", "1h")
		ready := p.Event("ready")
		return p, DialLines(t, ready)[0], ready["http"].(string)
	}
	capture, out, http := start()
	pc := Pacer{Rate: 30_000}
	durable := 0
	for q := moldcast.Seq(1); q <= n; {
		next := min(q+4, n+1)
		src.Published(next)
		_, _ = out.Write(Packet(q, next))
		q = next
		pc.Wait(q)
		if q == 6001 {
			WaitStatus(t, http, func(s map[string]any) bool {
				sessions := s["sessions"].([]any)
				if len(sessions) == 1 {
					durable = Number(t, sessions[0].(map[string]any), "durable_seq")
				}
				return durable > 3000
			})
			capture.Signal(syscall.SIGKILL)
			capture.Exit(-1)
			got := Exported(t, dir, "E2E", "--to-seq", fmt.Sprint(durable-1))
			if !bytes.Equal(got, BinaryFile(1, moldcast.Seq(durable))) {
				t.Fatalf("after the kill, the archive differs from the durable messages up to %d", durable)
			}
			capture, out, http = start()
		}
	}
	capture.Ended(n+1, out)
	capture.Exit(0)
	if !bytes.Equal(Exported(t, dir, "E2E"), BinaryFile(1, n+1)) {
		t.Error("the export differs from what was published")
	}
	Run(t, dir, 0, "verify")
}

// The capture is killed five times at random moments. It receives about 3 MB/s and seals
// segments of 1 MiB. After each kill, every message below the last reported durable
// watermark is intact. In the end, the session is complete.
func TestDurableMessagesSurviveFiveKillsUnderLoad(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const (
		first = moldcast.Seq(484311999)
		rate  = 75_000 // messages of 38 bytes on average
	)
	n := moldcast.Seq(envtest.Size(900_000, 150_000))
	last := first + n
	dir := t.TempDir()
	src := NewSource(t, int(last), 0)
	src.Published(first)
	line := "127.0.0.1:" + envtest.ReservePort(t)
	start := func() (*Process, string) {
		p := Start(t, dir, "capture", "--line", line, "--request-server", src.Addr(), "--start", "live", "--until-end",
			"--http", "127.0.0.1:0", "--segment-size", "1MiB", "--sync", "20ms", "--gap-timeout", "1h", "--log-level", "warn")
		ready := p.Event("ready")
		return p, ready["http"].(string)
	}
	capture, http := start()
	out := Dial(t, line)
	stream := BinaryFile(first, last)

	// The sender continues while no capture runs, which causes a gap. It reserves some
	// messages for each remaining kill, so that the session does not end early on a slow
	// machine.
	var kills atomic.Uint64
	var feed sync.WaitGroup
	stop := make(chan struct{})
	defer feed.Wait()
	defer close(stop)
	sent := make(chan struct{}) // closed when all messages are sent
	feed.Go(func() {
		p := Pacer{Rate: rate}
		end := moldcast.AppendHeader(nil, Session, last, moldcast.EndCount)
		for q := first; q < last; {
			next := min(q+25, last-moldcast.Seq(5-kills.Load())*5000)
			if next == q { // The packet is a heartbeat.
				<-time.After(20 * time.Millisecond)
			}
			b := Packet(q, next)
			src.Published(next)
			_, _ = out.Write(b) // The write fails while no capture runs.
			q = next
			p.Wait(q - first)
			select {
			case <-stop:
				return
			default:
			}
		}
		close(sent)
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for {
			_, _ = out.Write(end)
			select {
			case <-stop:
				return
			case <-tick.C:
			}
		}
	})

	rng := envtest.Rand(1, 1)
	durable := int(first)
	for kill := range 5 {
		moment := time.After(time.Duration(50+rng.IntN(500)) * time.Millisecond)
		before := durable
	wait:
		for { // The capture usually makes progress first, but the moment of the kill is still random.
			select {
			case <-moment:
				if durable > before {
					break wait
				}
				moment = time.After(5 * time.Millisecond)
			case <-time.After(2 * time.Millisecond):
			}
			if d := DurableAt(t, http); d != 0 {
				if d < durable {
					t.Fatalf("kill %d: durable went from %d to %d", kill, durable, d)
				}
				durable = d
			}
		}
		capture.Signal(syscall.SIGKILL)
		capture.Exit(-1)
		got := Exported(t, dir, "E2E", "--to-seq", fmt.Sprint(durable-1), "--allow-holes") // A kill may leave a doubt.
		want := wantFile(stream, first, moldcast.Seq(durable))
		if !bytes.Equal(got, want) {
			t.Fatalf("kill %d: the export differs from the durable messages up to %d: %d bytes, want %d", kill, durable, len(got), len(want))
		}
		capture, http = start()
		kills.Add(1)
	}
	<-sent
	stopped := capture.Event("stopped")
	capture.Exit(0)
	if Number(t, stopped, "holes") != 0 || Number(t, stopped, "durable_seq") != int(last) {
		t.Errorf("stopped: %v", stopped)
	}
	if !bytes.Equal(Exported(t, dir, "E2E"), stream) {
		t.Error("the export differs from what was published")
	}
	Run(t, dir, 0, "verify")
	if segs := len(SegmentFiles(t, dir)); segs < 5 {
		t.Errorf("%d segments: the load was too small", segs)
	}
}

// wantFile returns the messages before next. The stream begins at first.
func wantFile(stream []byte, first, next moldcast.Seq) []byte {
	at := 0
	for range next - first {
		at += 2 + int(stream[at])<<8 + int(stream[at+1])
	}
	return stream[:at]
}

// A session may begin above 1, and may have only heartbeats so far. After a kill, it
// resumes at the right sequence. No earlier message is requested or reported as missing.
func TestKilledSessionsResumeAtTheirSequence(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for _, c := range []struct {
		name     string
		messages moldcast.Seq // before the kill
	}{{"messages", 200}, {"heartbeats", 0}} {
		t.Run(c.name, func(t *testing.T) {
			const first = moldcast.Seq(484311999)
			dir := t.TempDir()
			src := NewSource(t, 1<<30, 0)
			line := "127.0.0.1:" + envtest.ReservePort(t)
			start := func() (*Process, string) {
				p := Start(t, dir, "capture", "--line", line, "--request-server", src.Addr(), "--start", "live", "--until-end",
					"--http", "127.0.0.1:0", "--sync", "5ms", "--gap-timeout", "1h")
				ready := p.Event("ready")
				return p, ready["http"].(string)
			}
			capture, http := start()
			out := Dial(t, line)
			send := func(b []byte) { _, _ = out.Write(b) }
			q := first
			for q < first+c.messages {
				src.Published(q + 10)
				send(Packet(q, q+10))
				q += 10
			}
			src.Published(q)
			envtest.Eventually(t, "the journal has the session", func() bool {
				send(moldcast.AppendHeader(nil, Session, q, 0))
				return DurableAt(t, http) == int(q) && strings.Contains(Run(t, dir, 0, "sessions", "--json"), fmt.Sprintf(`"durable_seq":%d,`, q))
			})
			capture.Signal(syscall.SIGKILL)
			capture.Exit(-1)

			capture, _ = start()
			q += 40 // The messages sent during the restart form a gap.
			for range 20 {
				src.Published(q + 10)
				send(Packet(q, q+10))
				q += 10
			}
			stopped := capture.Ended(q, out)
			capture.Exit(0)
			if Number(t, stopped, "holes") != 0 || Number(t, stopped, "next_seq") != int(q) {
				t.Errorf("stopped: %v", stopped)
			}
			if !bytes.Equal(Exported(t, dir, "E2E"), BinaryFile(first, q)) {
				t.Error("the export differs from what was published")
			}
			Run(t, dir, 0, "verify")
		})
	}
}
