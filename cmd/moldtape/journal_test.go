package main

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
)

func glob(t *testing.T, dir, pattern string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func journalFiles(t *testing.T, dir string) []string { return glob(t, dir, "archive/journal/*") }
func segmentFiles(t *testing.T, dir string) []string {
	return glob(t, dir, "archive/recordings/*/*/*.sst")
}

func storageState(channel map[string]any) any { return channel["storage"].(map[string]any)["state"] }

// recorder is a capture of one line without a request server.
type recorder struct {
	*proc
	dir, http string
	ready     map[string]any
	line      *net.UDPConn
	stored    int
}

func startRecorder(t *testing.T, dir string, more ...string) *recorder {
	t.Helper()
	p := moldtape(t, dir, append([]string{"capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--nak-budget", "1h"}, more...)...)
	ready := p.event("ready")
	return &recorder{proc: p, dir: dir, http: ready["http"].(string), ready: ready, line: lineAddrs(t, ready)[0]}
}

// store sends [first, next) and waits until it is stored. Up to 1,000 messages
// fit into the smallest socket buffer.
func (c *recorder) store(first, next moldcast.Seq) {
	c.t.Helper()
	for q := first; q < next; q += 20 {
		if _, err := c.line.Write(packet(q, min(q+20, next))); err != nil {
			c.t.Fatal(err)
		}
	}
	c.stored += int(next - first)
	waitStatus(c.t, c.http, func(s map[string]any) bool { return num(c.t, s, "messages") == c.stored })
}

// wantComplete checks that the archive holds exactly [1, next).
func wantComplete(t *testing.T, dir string, next moldcast.Seq) {
	t.Helper()
	if !bytes.Equal(exported(t, dir, "E2E"), binaryFile(1, next)) {
		t.Error("the export differs from what was published")
	}
	run(t, dir, 0, "verify")
}

func wantFiles(t *testing.T, dir string, journals, segments int) {
	t.Helper()
	if j, s := journalFiles(t, dir), segmentFiles(t, dir); len(j) != journals || len(s) != segments {
		t.Errorf("journals %v, segments %v; want %d and %d", j, s, journals, segments)
	}
}

func TestOtherProcessesSeeARunningSession(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := startRecorder(t, dir)
	server := moldtape(t, dir, "retransmit", "--listen", "127.0.0.1:0").event("ready")["retransmit"].(string)
	visible := func(text string) {
		testenv.Eventually(t, "sessions shows "+text, func() bool { return strings.Contains(run(t, dir, 0, "sessions", "--json"), text) })
	}
	c.store(1, 101)
	c.store(121, 201)
	visible(`"state":"live","first_seq":1,"next_seq":101,"durable_seq":101,"head_seq":201,"messages":180,"missing":20`)
	if out := run(t, dir, 0, "show", "E2E", "--json"); !strings.Contains(out, `"hole_list":[{"first_seq":101,"last_seq":120,`) {
		t.Errorf("show: %s", out)
	}
	if !bytes.Equal(exported(t, dir, "E2E", "--allow-holes"), append(binaryFile(1, 101), binaryFile(121, 201)...)) {
		t.Error("the export differs from what was published")
	}
	if out := run(t, dir, 1, "verify"); !strings.Contains(out, "101..120") {
		t.Errorf("verify: %s", out)
	}
	if r := (moldcast.Request{Session: session, First: 191, Count: 10}); !bytes.Equal(newAsker(t, server).ask(r, r), packet(191, 201)) {
		t.Error("the answer after the gap is wrong")
	}
	replica := startRecorder(t, t.TempDir())
	run(t, dir, 0, "replay", "E2E", "--group", replica.line.RemoteAddr().String(), "--speed", "max", "--on-hole", "skip", "--linger", "0s")
	waitStatus(t, replica.http, func(s map[string]any) bool { return num(t, s, "messages") == 180 })

	c.store(101, 121)
	visible(`"messages":200,"missing":0`)
	wantComplete(t, dir, 201)
	wantFiles(t, dir, 1, 0)
}

func TestSIGTERMLeavesAJournalAndCtrlCSeals(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := startRecorder(t, dir, "--sync", "1h")
	c.store(1, 501)
	c.signal(syscall.SIGTERM)
	if stopped := c.event("stopped"); num(t, stopped, "durable_seq") != 501 {
		t.Errorf("stopped: %v", stopped)
	}
	c.exit(0)
	wantComplete(t, dir, 501)
	wantFiles(t, dir, 1, 0)

	left := journalFiles(t, dir)[0]
	c = startRecorder(t, dir, "--sync", "0", "--set", "segment_time=0", "--retransmit-listen", "127.0.0.1:0")
	r := moldcast.Request{Session: session, First: 1, Count: 10}
	if !bytes.Equal(newAsker(t, c.ready["retransmit"].(string)).ask(r, r), packet(1, 11)) {
		t.Error("the answer from the old journal is wrong")
	}
	if refused := fmt.Sprint(httpStatus(t, c.http)["requests"].(map[string]any)["refused"]); strings.Contains(refused, "unknown_session:1") {
		t.Errorf("the first request did not wait for the old journal: %s", refused)
	}
	testenv.Eventually(t, "the old journal is sealed", func() bool { _, err := os.Stat(left); return err != nil })
	c.store(501, 1001)
	c.signal(syscall.SIGINT)
	c.exit(0)
	wantComplete(t, dir, 1001)
	wantFiles(t, dir, 0, 2)
}

func TestSIGTERMOnALineThatNeverFallsSilent(t *testing.T) {
	t.Parallel()
	c := startRecorder(t, t.TempDir(), "--segment-size", "256KiB")
	var sender sync.WaitGroup
	t.Cleanup(sender.Wait)
	sender.Go(func() {
		pace := pacer{rate: 20_000}
		for q := moldcast.Seq(1); t.Context().Err() == nil; q += 10 {
			_, _ = c.line.Write(packet(q, q+10))
			pace.wait(q)
		}
	})
	waitStatus(t, c.http, func(s map[string]any) bool { return num(t, s, "messages") > 10_000 })
	c.signal(syscall.SIGTERM)
	stopped := c.event("stopped")
	c.exit(0)
	want := fmt.Sprintf(`"messages":%d,`, num(t, stopped, "messages"))
	if out := run(t, c.dir, 0, "sessions", "--json"); !strings.Contains(out, want) || stopped["durable_seq"] != stopped["next_seq"] {
		t.Errorf("sessions: %s\nstopped: %v", out, stopped)
	}
}

func TestFailingSealLosesNothing(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := startRecorder(t, dir, "--segment-size", "16KiB", "--until-end")
	c.store(1, 101)
	obstacle := filepath.Join(dir, "archive/recordings/default/E2E@1/000001.sst.tmp")
	if err := os.MkdirAll(filepath.Join(obstacle, "in the way"), 0o755); err != nil {
		t.Fatal(err)
	}
	c.store(101, 1001)
	waitStatus(t, c.http, func(s map[string]any) bool { return storageState(s) == "degraded" })
	if out := run(t, dir, 1, "status", c.http); !strings.Contains(out, "000001.sst") {
		t.Errorf("status: %s", out)
	}
	if code, m := httpGet(t, c.http, "/readyz"); code != 200 {
		t.Errorf("readyz: %d %v", code, m)
	}
	c.store(1001, 2001)
	testenv.Eventually(t, "the later messages are durable", func() bool { return durableAt(t, c.http) == 2001 })
	c.ended(2001, c.line)
	c.exit(1)
	if err := os.RemoveAll(obstacle); err != nil {
		t.Fatal(err)
	}
	wantComplete(t, dir, 2001)

	c = startRecorder(t, dir)
	c.signal(syscall.SIGINT)
	c.exit(0)
	wantComplete(t, dir, 2001)
	if left := journalFiles(t, dir); len(left) != 0 {
		t.Errorf("%v were not sealed", left)
	}
}
