package e2e

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// Each flag or key that names an output meets each kind of target.
func TestNoOutputDestroysAFile(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const written, needsForce, never = "written", "needs --force", "never"
	listen := "listen --group 127.0.0.1:0 --set end_timeout=1ms "
	for name, output := range map[string]struct {
		command  string // with OUT for the target
		isReport bool   // it is replaced without --force
		code     int    // if it may write the target
	}{
		"export":       {command: "export in.bin --format pcap -o OUT"},
		"export table": {command: "export in.bin --what trades --format csv -o OUT"},
		"snapshot get": {command: "snapshot get c/S -o OUT"},
		"listen":       {command: listen + "-o OUT", code: 1},
		"snapshot":     {command: listen + "--recovery 127.0.0.1:9 --snapshot OUT", isReport: true, code: 1},
		"impair_log":   {command: "replay in.bin --group 127.0.0.1:9 --speed max --linger 0s --impair loss=0.5 --set impair_log=OUT", isReport: true},
		"junit":        {command: "conformance in.bin --only clean --junit OUT -- false", isReport: true, code: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			write := func(name string, content []byte) {
				mustSucceed(t, os.WriteFile(filepath.Join(dir, name), content, 0o644))
			}
			write("node.yaml", []byte("log_level: error\n"))
			write("data", []byte("a user's data"))
			write("empty", nil)
			Run(t, dir, 0, "demo", "--messages", "1000", "--archive", "demo")
			Run(t, dir, 0, "export", "latest", "--archive", "demo", "-o", "in.bin")
			Run(t, dir, 0, "import", "in.bin", "--channel", "c", "--session", "S")
			Run(t, dir, 0, "snapshot", "put", "c/S", "--seq", "2", "data")
			mustSucceed(t, os.Link(filepath.Join(dir, "node.yaml"), filepath.Join(dir, "hard link")))
			for link, target := range map[string]string{"to-data": "data", "to-config": "node.yaml", "to-log": "archive/audit.log", "to-new": "archive/new"} {
				mustSucceed(t, os.Symlink(target, filepath.Join(dir, link)))
			}
			targets := map[string]string{
				"new": written, "empty": written, "data": needsForce, "to-data": needsForce,
				"node.yaml": never, "to-config": never, "hard link": never,
				"archive/audit.log": never, "demo/archive.json": never, "to-log": never, "archive/new": never, "to-new": never,
				SegmentFiles(t, dir)[0]: never,
			}
			if strings.Contains(output.command, "in.bin") {
				targets["in.bin"], targets["./archive/../in.bin"] = never, never
			}
			if name != "snapshot" { // A transfer may have to start again, so that takes only files.
				targets["/dev/null"], targets["pipe"] = written, written
				mustSucceed(t, unix.Mkfifo(filepath.Join(dir, "pipe"), 0o644))
				reader, err := os.OpenFile(filepath.Join(dir, "pipe"), os.O_RDWR, 0)
				mustSucceed(t, err)
				defer reader.Close()
				go func() { _, _ = io.Copy(io.Discard, reader) }()
			}
			for target, rule := range targets {
				write("data", []byte("a user's data"))
				args := strings.Fields(output.command)
				args = slices.Insert(args, slices.Index(append(args, "--"), "--"), "--config", "node.yaml")
				i := slices.IndexFunc(args, func(arg string) bool { return strings.HasSuffix(arg, "OUT") })
				args[i] = strings.TrimSuffix(args[i], "OUT") + target
				if rule == never && !output.isReport {
					args = append(args, "--force")
				}
				if rule == never || rule == needsForce && !output.isReport {
					wantRefusal(t, dir, target, args)
					args = append(args, "--force")
				}
				if rule != never {
					if errs := runForErrors(t, dir, output.code, args); strings.Contains(errs, target+" ") {
						t.Errorf("%v refuses its target: %s", args, errs)
					}
				}
			}
			Run(t, dir, 0, "verify")
		})
	}
}

// runForErrors returns the stderr of a command. A negative code stands for any failure.
func runForErrors(t *testing.T, dir string, code int, args []string) string {
	t.Helper()
	p := Prepare(t, dir, args...)
	_ = p.Cmd.Run() // The exit code is checked below.
	if got := p.Cmd.ProcessState.ExitCode(); got != code && (code >= 0 || got <= 0) {
		t.Errorf("%v: the exit code is %d, want %d: %s", args, got, code, p.Stderr.String())
	}
	return p.Stderr.String()
}

// wantRefusal checks that a command fails because of its target, and leaves that as it is.
func wantRefusal(t *testing.T, dir, target string, args []string) {
	t.Helper()
	path := target
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, target)
	}
	before, errBefore := os.ReadFile(path)
	errs := runForErrors(t, dir, -1, args)
	after, errAfter := os.ReadFile(path)
	if !bytes.Equal(before, after) || (errBefore == nil) != (errAfter == nil) || !strings.Contains(errs, target+" ") {
		t.Errorf("%v has changed its target, or does not name it: %s", args, errs)
	}
}

func TestNoFolderIsWrittenIntoAnArchive(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	Run(t, dir, 0, "demo", "--messages", "1000", "--archive", "archive")
	for _, command := range []string{
		"export latest -o archive/new/", "export today --what trades --partition -o archive/new/", "evidence export latest -o archive/new/",
	} {
		wantRefusal(t, dir, "archive/new/", strings.Fields(command))
	}
	runForErrors(t, dir, 1, strings.Fields("conformance --only clean --keep archive/new -- false"))
	if _, err := os.Stat(filepath.Join(dir, "archive/new")); err == nil {
		t.Error("the folder exists")
	}
	Run(t, dir, 0, "export", "latest", "-o", "days/")
	errs := runForErrors(t, dir, 1, []string{"export", "latest", "-o", "days/"})
	if !strings.Contains(errs, "--force") {
		t.Errorf("a second export to a folder says: %s", errs)
	}
	Run(t, dir, 0, "export", "latest", "-o", "days/", "--force")
}

// The other commands run without the capture's configuration.
func TestOtherCommandsLeaveACaptureItsReserve(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const size, reserve = 32 << 20, 20 << 20
	disk, ok := tmpfs(t, size)
	if !ok {
		return
	}
	dir := t.TempDir()
	large := make([]byte, 0, 16<<20)
	for random := rand.NewChaCha8([32]byte{}); len(large)+1002 < cap(large); { // Random messages cannot be compressed.
		large = append(large, 0x03, 0xe8)
		large = large[:len(large)+1000]
		_, _ = random.Read(large[len(large)-1000:])
	}
	mustSucceed(t, os.WriteFile(filepath.Join(dir, "20270104.itch"), large, 0o644))
	Run(t, dir, 0, "import", "20270104.itch")
	c := StartRecorder(t, dir, "--archive", disk+"/tape", "--set", fmt.Sprint("min_free=", reserve))
	next := moldcast.Seq(1)
	var leastFree atomic.Uint64 // A command deletes its temporary files when it ends, so the disk is watched meanwhile.
	leastFree.Store(size)
	go func() {
		var space unix.Statfs_t
		for t.Context().Err() == nil && unix.Statfs(disk, &space) == nil {
			leastFree.Store(min(leastFree.Load(), space.Bavail*uint64(space.Bsize)))
			time.Sleep(time.Millisecond)
		}
	}()
	for _, command := range []string{
		`"$0" export 20270104.itch -o "$1/out.bin"`,
		`"$0" export 20270104.itch -o - >"$1/out.pcap"`,
		`"$0" cat latest >"$1/out.txt"`,
		`cat 20270104.itch | TMPDIR=$1 "$0" verify /dev/stdin`,
		`cat 20270104.itch | TMPDIR=$1 "$0" import - --format binaryfile --session S --archive piped`,
		`TMPDIR=$1 "$0" show 20270104.itch`,
		`"$0" backup "$1/out.backup"`,
		`"$0" import 20270104.itch --archive "$1/tape" --channel files`,
	} {
		p := Prepare(t, dir)
		link := filepath.Join(t.TempDir(), "moldtape")
		mustSucceed(t, os.Symlink(p.Cmd.Path, link))
		shell := exec.Command("sh", "-c", command, link, disk)
		shell.Dir = dir
		if out, err := shell.CombinedOutput(); err == nil || !bytes.Contains(out, []byte("the disk is full")) {
			t.Errorf("%s: %v: %s", command, err, out)
		}
		if least := leastFree.Swap(size); least < reserve {
			t.Fatalf("%s has left only %d bytes", command, least)
		}
		c.Store(next, next+100)
		next += 100
		for _, file := range Glob(t, disk, "out.*") {
			mustSucceed(t, os.RemoveAll(file))
		}
	}
	envtest.Eventually(t, "all messages are durable", func() bool { return DurableAt(t, c.HTTP) == int(next) })
}

func TestListenFailsIfItsOutputLacksMessages(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for flag, code := range map[string]int{"--allow-holes=false": 1, "--allow-holes": 0} {
		p := Start(t, t.TempDir(), "listen", "--group", "127.0.0.1:0", "--count", "20", "--gap-timeout", "10ms", "-o", "day.bin", flag)
		line := DialLines(t, p.Event("ready"))[0]
		for _, packet := range [][]byte{Packet(1, 11), Packet(21, 31)} {
			_, err := line.Write(packet)
			mustSucceed(t, err)
		}
		p.Exit(code)
	}
}
