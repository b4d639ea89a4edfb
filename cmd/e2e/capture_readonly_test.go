package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

// A capture is killed, and its file system is remounted read-only. Reading commands see
// everything, and writing commands name the cause. When the file system is writable again,
// the capture continues.
func TestReadOnlyArchiveCanBeReadAndLaterResumed(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir, ok := tmpfs(t, 256<<20)
	if !ok {
		return
	}
	work, archive := t.TempDir(), filepath.Join(dir, "archive")
	src := NewSourceOf(t, 1<<20, 0, 1, BigPacket)
	start := func(more ...string) (p *Process, ready map[string]any) {
		p = Start(t, work, Override([]string{"capture", "--archive", archive, "--line", "127.0.0.1:0", "--request-server", src.Addr(),
			"--http", "127.0.0.1:0", "--segment-size", "512KiB", "--sync", "5ms", "--gap-timeout", "1h"}, more...)...)
		return p, p.Event("ready")
	}
	capture, ready := start()
	f := &bigFeed{t: t, src: src, out: DialLines(t, ready)[0], next: 1, pace: Pacer{Rate: 4000}}
	f.send(1500, 9)
	WaitStatus(t, ready["http"].(string), func(s map[string]any) bool {
		f.heartbeat()
		return Number(t, s, "messages") == 1500 && durableSeq(t, s) == 1501
	})
	envtest.Eventually(t, "there is a segment to prune", func() bool {
		return !strings.Contains(Run(t, work, 0, "sessions", "--archive", archive, "--json"), `"segments":0`)
	})
	remount := func(flags uintptr) error { return unix.Mount("tmpfs", dir, "tmpfs", unix.MS_REMOUNT|flags, "") }
	capture.Signal(syscall.SIGKILL)
	capture.Exit(-1)
	if err := remount(unix.MS_RDONLY); err != nil {
		t.Fatal(err)
	}

	export := func(next moldcast.Seq) {
		t.Helper()
		file := filepath.Join(work, "out.bin")
		Run(t, work, 0, "export", "E2E", "--archive", archive, "-o", file, "--force", "--format", "binaryfile")
		if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, BigFile(next)) {
			t.Fatalf("the export differs: %v", err)
		}
	}
	export(1501)
	if out := Run(t, work, 0, "sessions", "--archive", archive, "--json"); !strings.Contains(out, `"next_seq":1501`) || !strings.Contains(out, `"state":"stopped"`) {
		t.Errorf("sessions: %s", out)
	}
	Run(t, work, 0, "show", "E2E", "--archive", archive)
	Run(t, work, 0, "verify", "--archive", archive)
	Run(t, work, 0, "audit", "--archive", archive)
	input := filepath.Join(work, "in.bin")
	if err := os.WriteFile(input, BigFile(10), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"capture", "--line", "127.0.0.1:0", "--until-end", "--set", "end_timeout=2s"},
		{"import", input, "--session", "NEW", "--channel", "new"},
		{"hold", "E2E", "--reason", "case"},
		{"prune", "--keep", "0", "--yes"},
		{"prune", "--max-bytes", "1", "--yes"},
		{"evidence", "sign", "--key", tsatest.NewKey(t)},
	} {
		p := Start(t, work, append(args, "--archive", archive)...)
		p.Exit(1)
		if stderr := p.Stderr.String(); !strings.Contains(stderr, "read-only file system") || strings.Contains(stderr, "must be kept") {
			t.Errorf("%v: %s", args, stderr)
		}
	}

	if err := remount(0); err != nil {
		t.Fatal(err)
	}
	capture, ready = start("--until-end", "--strict")
	f.out = DialLines(t, ready)[0]
	f.send(500, 9)
	capture.Ended(f.next, f.out)
	capture.Exit(0)
	export(f.next)
	Run(t, work, 0, "verify", "--archive", archive)
}
