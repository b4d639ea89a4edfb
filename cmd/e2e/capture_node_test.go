package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// One process records 64 channels with two lossy lines each. All recordings are complete,
// and the "stopped" event has their totals. The channels share the port of line B and
// differ in the source address. They also share one request server, which may answer late
// on a busy machine, so the test waits for its answers.
func TestNodeRecords64LossyChannelsCompletely(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const channels = 64
	total := moldcast.Seq(envtest.Size(20_000, 2000))
	dir := t.TempDir()
	src := NewSource(t, int(total), 0)
	src.Published(total + 1)

	port := "127.0.0.1:" + envtest.ReservePort(t)
	var file strings.Builder
	fmt.Fprintf(&file, "archive: a\nhttp: 127.0.0.1:0\nuntil_end: true\nstrict: true\nretransmit_listen: 127.0.0.1:0\ndefaults:\n  gap_timeout: 1h\n  request_server: [%s]\nchannels:\n", src.Addr())
	sender := func(i int) net.IP { return net.IPv4(127, 0, 1, byte(i+1)) }
	for i := range channels { // Line A has an address of its own, so that a late packet reaches no other test.
		fmt.Fprintf(&file, "  - {name: c%02d, lines: ['127.0.0.64:0', '%s,source=%v']}\n", i, port, sender(i))
	}
	if err := os.WriteFile(filepath.Join(dir, "node.yaml"), []byte(file.String()), 0o644); err != nil {
		t.Fatal(err)
	}
	p := Start(t, dir, "capture", "--config", "node.yaml", "--log-level", "warn")
	ready := p.Event("ready")

	done, checked := make(chan struct{}), make(chan struct{})
	var senders sync.WaitGroup
	for i, c := range ready["channels"].([]any) {
		c := c.(map[string]any)
		if name := fmt.Sprintf("c%02d", i); c["channel"] != name {
			t.Fatalf("channel %v, want %s", c["channel"], name)
		}
		var conns []*net.UDPConn
		for _, l := range c["lines"].([]any) {
			to, err := net.ResolveUDPAddr("udp4", l.(string))
			if err != nil {
				t.Fatal(err)
			}
			conn, err := net.DialUDP("udp4", &net.UDPAddr{IP: sender(i)}, to)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { conn.Close() })
			conns = append(conns, conn)
		}
		senders.Go(func() {
			pace := Pacer{Rate: 4000}
			n := 0
			for q := moldcast.Seq(1); q <= total; n++ {
				next := min(q+moldcast.Seq(1+(n+i)%30), total+1)
				b := Packet(q, next)
				for l, conn := range conns {
					if (n+i)%(7+2*l) != 0 { // One packet in 63 is lost on both lines.
						_, _ = conn.Write(b)
					}
				}
				q = next
				pace.Wait(q)
			}
			<-checked
			end := moldcast.AppendHeader(nil, Session, total+1, moldcast.EndCount)
			for {
				for _, conn := range conns {
					if _, err := conn.Write(end); errors.Is(err, syscall.ECONNREFUSED) {
						return // The node seals for long after it has closed its ports.
					}
				}
				select {
				case <-done:
					return
				case <-time.After(200 * time.Millisecond):
				}
			}
		})
	}
	envtest.Eventually(t, "all sessions have messages on disk", func() bool {
		out := Run(t, dir, 0, "sessions", "--archive", "a", "--json")
		return strings.Count(out, `"state":"live"`) == channels && !strings.Contains(out, `"messages":0,`)
	})
	if journals := Glob(t, dir, "a/journal/*"); len(journals) != 1 {
		t.Errorf("the channels write to %v, want one journal", journals)
	}
	close(checked)
	stopped := p.Event("stopped")
	close(done)
	senders.Wait()
	p.Exit(0)

	sums := map[string]float64{}
	list := stopped["channels"].([]any)
	if len(list) != channels {
		t.Fatalf("%d channels", len(list))
	}
	counters := []string{"packets", "messages", "bytes", "duplicates", "gaps_opened", "gaps_recovered", "messages_recovered", "messages_lost", "queue_dropped", "kernel_dropped", "wrong_session", "naks_sent", "conflicts", "malformed"}
	for _, c := range list {
		c := c.(map[string]any)
		for _, k := range counters {
			sums[k] += c[k].(float64)
		}
		s := c["sessions"].([]any)[0].(map[string]any)
		if c["messages"] != float64(total) || s["durable_seq"] != float64(total+1) || s["state"] != "ended" || s["holes"] != 0.0 || c["wrong_session"] != 0.0 {
			t.Errorf("channel %v: %v messages, session %v", c["channel"], c["messages"], s)
		}
	}
	for _, k := range counters {
		if stopped[k] != sums[k] {
			t.Errorf("%s: %v, the sum over the channels is %v", k, stopped[k], sums[k])
		}
	}
	if sums["messages_recovered"] == 0 {
		t.Error("no packet was lost on both lines, so recovery was not tested")
	}
	t.Logf("%v messages, %v recovered, %v requests, at most %d MiB", sums["messages"], sums["messages_recovered"], sums["naks_sent"], p.Cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss>>10)
	if rss := p.Cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss; rss > 2<<20 {
		t.Errorf("the node used %d MiB", rss>>10)
	}

	var sessions []map[string]any
	if err := json.Unmarshal([]byte(Run(t, dir, 0, "sessions", "--archive", "a", "--json")), &sessions); err != nil {
		t.Fatal(err)
	}
	if len(sessions) != channels {
		t.Errorf("%d sessions in the archive", len(sessions))
	}
	want := Message(nil, total)
	for _, i := range []int{0, channels - 1} {
		raw := Run(t, dir, 0, "export", fmt.Sprintf("c%02d/E2E", i), "--archive", "a", "-o", "-", "--format", "raw", "--from-seq", fmt.Sprint(total))
		if strings.TrimSuffix(raw, "\n") != strings.TrimSuffix(string(want), "\n") {
			t.Errorf("channel %d ends with %q, want %q", i, raw, want)
		}
	}
	Run(t, dir, 0, "verify", "--archive", "a")
}

// The directory of one channel is not writable. The other channels are still recorded, and
// /status names the failing one.
func TestUnwritableChannelDoesNotAffectOthers(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	const file = "archive: a\nhttp: 127.0.0.1:0\ndefaults: {start: beginning}\nchannels:\n  - {name: bad, lines: ['127.0.0.1:0']}\n  - {name: good, lines: ['127.0.0.1:0']}\n"
	if err := os.WriteFile(filepath.Join(dir, "node.yaml"), []byte(file), 0o644); err != nil {
		t.Fatal(err)
	}
	// The test sends no heartbeats. With the default interval, 3 s of silence would degrade the good channel.
	p := Start(t, dir, "capture", "--config", "node.yaml", "--sync", "5ms", "--set", "heartbeat_interval=1m")
	ready := p.Event("ready")
	bad := filepath.Join(dir, "a", "recordings", "bad")
	if err := os.RemoveAll(bad); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(bad, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	for _, c := range ready["channels"].([]any) {
		conn := Dial(t, c.(map[string]any)["lines"].([]any)[0].(string))
		for q := moldcast.Seq(1); q < 100; q++ {
			if _, err := conn.Write(Packet(q, q+1)); err != nil {
				t.Fatal(err)
			}
		}
	}
	get := func(path string) (code int, body string) {
		resp, err := http.Get("http://" + ready["http"].(string) + path)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, string(b)
	}
	var st struct {
		Channels []struct {
			Storage  struct{ State, Error string }
			Sessions []struct {
				Durable moldcast.Seq `json:"durable_seq"`
			}
		}
	}
	for end := time.Now().Add(Hang); ; {
		_, body := get("/status")
		if err := json.Unmarshal([]byte(body), &st); err != nil {
			t.Fatal(err)
		}
		b, g := st.Channels[0], st.Channels[1]
		if b.Storage.State == "failing" && g.Storage.State == "ok" && len(g.Sessions) == 1 && g.Sessions[0].Durable == 100 {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("status %s", body)
		}
		<-time.After(5 * time.Millisecond)
	}
	if code, body := get("/healthz"); code != http.StatusServiceUnavailable || !strings.Contains(body, `"channel":"bad"`) || strings.Contains(body, `"channel":"good"`) {
		t.Errorf("/healthz %d %s", code, body)
	}
	p.Signal(syscall.SIGTERM)
	stopped := p.Event("stopped")
	if m := stopped["channels"].([]any)[1].(map[string]any)["messages"]; m != 99.0 {
		t.Errorf("%v messages of the good channel", m)
	}
	p.Exit(0)
}
