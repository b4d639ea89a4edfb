package e2e

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func journalFiles(t *testing.T, dir string) []string { return Glob(t, dir, "archive/journal/*") }

func storageState(channel map[string]any) any { return channel["storage"].(map[string]any)["state"] }

func wantFiles(t *testing.T, dir string, journals, segments int) {
	t.Helper()
	if j, s := journalFiles(t, dir), SegmentFiles(t, dir); len(j) != journals || len(s) != segments {
		t.Errorf("journals %v, segments %v; want %d and %d", j, s, journals, segments)
	}
}

func TestOtherProcessesSeeARunningSession(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	c := StartRecorder(t, dir)
	server := Start(t, dir, "retransmit", "--listen", "127.0.0.1:0").Event("ready")["retransmit"].(string)
	visible := func(text string) {
		envtest.Eventually(t, "sessions shows "+text, func() bool { return strings.Contains(Run(t, dir, 0, "sessions", "--json"), text) })
	}
	c.Store(1, 101)
	c.Store(121, 201)
	visible(`"state":"live","first_seq":1,"next_seq":101,"durable_seq":101,"head_seq":201,"messages":180,"missing":20`)
	if out := Run(t, dir, 0, "show", "E2E", "--json"); !strings.Contains(out, `"hole_list":[{"first_seq":101,"last_seq":120,`) {
		t.Errorf("show: %s", out)
	}
	// Both states are fine, because the clock of this machine may have either.
	if out := Run(t, dir, 0, "show", "E2E"); strings.Count(out, "synchronized") != 2 {
		t.Errorf("show lacks the clock of the recording and of its journal: %s", out)
	}
	if !bytes.Equal(Exported(t, dir, "E2E", "--allow-holes"), append(BinaryFile(1, 101), BinaryFile(121, 201)...)) {
		t.Error("the export differs from what was published")
	}
	// The capture still requests the gap, so it is no alarm and no proof.
	if out := Run(t, dir, 0, "verify"); !strings.HasPrefix(out, "intact: ") || !strings.Contains(out, "20 messages still requested") {
		t.Errorf("verify: %s", out)
	}
	Run(t, dir, 1, "verify", "--strict")
	if r := (moldcast.Request{Session: Session, First: 191, Count: 10}); !bytes.Equal(NewAsker(t, server).Ask(r, r), Packet(191, 201)) {
		t.Error("the answer after the gap is wrong")
	}
	replica := StartRecorder(t, t.TempDir())
	Run(t, dir, 0, "replay", "E2E", "--group", replica.Line.RemoteAddr().String(), "--speed", "max", "--on-hole", "skip", "--linger", "0s")
	WaitStatus(t, replica.HTTP, func(s map[string]any) bool { return Number(t, s, "messages") == 180 })

	// A late fill needs a proof, so the line also repeats the packet behind the hole.
	SendAll(c.Line, Packet, 101, 140)
	visible(`"messages":200,"missing":0`)
	WantComplete(t, dir, 201)
	wantFiles(t, dir, 1, 0)
}

func TestSIGTERMLeavesAJournalAndCtrlCSeals(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	c := StartRecorder(t, dir, "--sync", "1h")
	c.Store(1, 501)
	c.Signal(syscall.SIGTERM)
	if stopped := c.Event("stopped"); Number(t, stopped, "durable_seq") != 501 {
		t.Errorf("stopped: %v", stopped)
	}
	c.Exit(0)
	WantComplete(t, dir, 501)
	wantFiles(t, dir, 1, 0)

	left := journalFiles(t, dir)[0]
	c = StartRecorder(t, dir, "--sync", "0", "--set", "segment_time=0", "--retransmit-listen", "127.0.0.1:0")
	r := moldcast.Request{Session: Session, First: 1, Count: 10}
	if !bytes.Equal(NewAsker(t, c.Ready["retransmit"].(string)).Ask(r, r), Packet(1, 11)) {
		t.Error("the answer from the old journal is wrong")
	}
	if refused := fmt.Sprint(Status(t, c.HTTP)["requests"].(map[string]any)["refused"]); strings.Contains(refused, "unknown_session:1") {
		t.Errorf("the first request did not wait for the old journal: %s", refused)
	}
	envtest.Eventually(t, "the old journal is sealed", func() bool { _, err := os.Stat(left); return err != nil })
	c.Store(501, 1001)
	c.Signal(syscall.SIGINT)
	c.Exit(0)
	WantComplete(t, dir, 1001)
	wantFiles(t, dir, 0, 2)
}

func TestSIGTERMOnALineThatNeverFallsSilent(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	c := StartRecorder(t, t.TempDir(), "--segment-size", "256KiB")
	var sender sync.WaitGroup
	t.Cleanup(sender.Wait)
	sender.Go(func() {
		pace := Pacer{Rate: 20_000}
		for q := moldcast.Seq(1); t.Context().Err() == nil; q += 10 {
			_, _ = c.Line.Write(Packet(q, q+10))
			pace.Wait(q)
		}
	})
	WaitStatus(t, c.HTTP, func(s map[string]any) bool { return Number(t, s, "messages") > 10_000 })
	c.Signal(syscall.SIGTERM)
	stopped := c.Event("stopped")
	c.Exit(0)
	want := fmt.Sprintf(`"messages":%d,`, Number(t, stopped, "messages"))
	if out := Run(t, c.Dir, 0, "sessions", "--json"); !strings.Contains(out, want) || stopped["durable_seq"] != stopped["next_seq"] {
		t.Errorf("sessions: %s\nstopped: %v", out, stopped)
	}
}

func TestFailingSealLosesNothing(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	c := StartRecorder(t, dir, "--segment-size", "16KiB", "--until-end")
	c.Store(1, 101)
	obstacle := filepath.Join(dir, "archive/recordings/default/E2E@1/000001.sst.tmp")
	if err := os.MkdirAll(filepath.Join(obstacle, "in the way"), 0o755); err != nil {
		t.Fatal(err)
	}
	c.Store(101, 1001)
	WaitStatus(t, c.HTTP, func(s map[string]any) bool { return storageState(s) == "degraded" })
	if out := Run(t, dir, 1, "status", c.HTTP); !strings.Contains(out, "000001.sst") {
		t.Errorf("status: %s", out)
	}
	if code, m := MustGet(t, c.HTTP, "/healthz"); code != 200 {
		t.Errorf("healthz: %d %v", code, m)
	}
	c.Store(1001, 2001)
	envtest.Eventually(t, "the later messages are durable", func() bool { return DurableAt(t, c.HTTP) == 2001 })
	c.Ended(2001, c.Line)
	c.Exit(1)
	if err := os.RemoveAll(obstacle); err != nil {
		t.Fatal(err)
	}
	WantComplete(t, dir, 2001)

	c = StartRecorder(t, dir)
	c.Signal(syscall.SIGINT)
	c.Exit(0)
	WantComplete(t, dir, 2001)
	if left := journalFiles(t, dir); len(left) != 0 {
		t.Errorf("%v were not sealed", left)
	}
}

func TestACaptureRecordsBesideAnIdentityOfALaterVersion(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	Run(t, dir, 0, "demo", "--archive", "archive", "--messages", "100")
	name := filepath.Join(dir, "archive", "archive.json")
	members, _, _ := strings.Cut(string(contentOf(t, name)), `"crc"`)
	members += `"later":1`
	line := fmt.Appendf(nil, `%s,"crc":"%08x"}`+"\n", members, crc32.Checksum([]byte(members), crc32.MakeTable(crc32.Castagnoli)))
	if err := os.WriteFile(name, line, 0o600); err != nil {
		t.Fatal(err)
	}

	c := StartRecorder(t, dir, "--set", "ack=127.0.0.1:"+envtest.ReservePort(t))
	c.Store(1, 101)
	c.Signal(syscall.SIGTERM)
	c.Exit(0)
	WantComplete(t, dir, 101)
	if !bytes.Equal(contentOf(t, name), line) {
		t.Error("archive.json was rewritten")
	}
	for _, want := range []string{"archive.json is not rewritten", "upgrade moldtape", "nothing is acknowledged"} {
		if !strings.Contains(c.Stderr.String(), want) {
			t.Errorf("the log lacks %q: %s", want, &c.Stderr)
		}
	}
}
