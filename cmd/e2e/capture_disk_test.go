package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// nested is set if the test has started itself again in its own namespaces.
const nested = "MOLDTAPE_TEST_NESTED"

// tmpfs mounts a file system of size bytes. Without the right to mount, it runs the test
// again in new namespaces. It then returns ok = false to the outer test.
func tmpfs(t *testing.T, size int) (dir string, ok bool) {
	t.Helper()
	dir = t.TempDir()
	err := unix.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d", size))
	if err == nil {
		t.Cleanup(func() {
			if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
				t.Error(err)
			}
		})
		return dir, true
	}
	if !errors.Is(err, syscall.EPERM) || os.Getenv(nested) != "" {
		t.Fatalf("tmpfs: %v", err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	c := exec.Command(self, "-test.run=^"+t.Name()+"$", "-test.v")
	c.Env = append(os.Environ(), nested+"=1")
	c.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}},
	}
	out, err := c.CombinedOutput()
	switch exit := (*exec.ExitError)(nil); {
	case err == nil:
		t.Logf("in new namespaces:\n%s", out)
	case errors.As(err, &exit):
		t.Errorf("in new namespaces: %v\n%s", err, out)
	default:
		// The store's tests still cover a full disk, with a simulated file system.
		t.Logf("nothing can be mounted here: %v", err)
	}
	return "", false
}

// bigFeed sends the stream of big messages.
type bigFeed struct {
	t    *testing.T
	src  *Source
	out  *net.UDPConn
	next moldcast.Seq
	pace Pacer
}

// send sends the next n messages, but omits one in every skip.
func (f *bigFeed) send(n, skip int) {
	f.t.Helper()
	for i := range n {
		f.src.Published(f.next + 1)
		if skip == 0 || i%skip != skip-1 {
			_, _ = f.out.Write(BigPacket(f.next, f.next+1))
		}
		f.next++
		f.pace.Wait(f.next)
	}
}

// heartbeat announces the next sequence number.
func (f *bigFeed) heartbeat() {
	_, _ = f.out.Write(moldcast.AppendHeader(nil, Session, f.next, 0))
}

// ballast writes a file that leaves 1 MiB of its file system free.
func ballast(t *testing.T, name string) {
	t.Helper()
	var room unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(name), &room); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, make([]byte, int(room.Bavail)*int(room.Bsize)-1<<20), 0o644); err != nil {
		t.Fatal(err)
	}
}

func durableSeq(t *testing.T, s map[string]any) moldcast.Seq {
	t.Helper()
	return moldcast.Seq(Number(t, s["sessions"].([]any)[0].(map[string]any), "durable_seq"))
}

// onlyChannel returns the only channel of /status.
func onlyChannel(t *testing.T, addr string) map[string]any {
	t.Helper()
	return Status(t, addr)["channels"].([]any)[0].(map[string]any)
}

// fillingDisk is a capture of big messages on a small file system.
type fillingDisk struct {
	bigFeed
	dir     string
	capture *Process
	http    string
	server  string
}

func (d *fillingDisk) start(more ...string) {
	d.capture = Start(d.t, d.dir, Override([]string{"capture", "--line", "127.0.0.1:0", "--request-server", d.src.Addr(),
		"--retransmit-listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--gap-timeout", "1h"}, more...)...)
	ready := d.capture.Event("ready")
	d.out, d.http, d.server = DialLines(d.t, ready)[0], ready["http"].(string), ready["retransmit"].(string)
}

// waitDurable returns when everything sent is durable and the node is healthy.
func (d *fillingDisk) waitDurable() {
	envtest.Eventually(d.t, "everything is durable", func() bool {
		d.heartbeat()
		code, _ := MustGet(d.t, d.http, "/healthz")
		return code == 200 && DurableAt(d.t, d.http) == int(d.next)
	})
}

// overflow fills the disk, sends messages that are dropped, and checks the status.
func (d *fillingDisk) overflow() {
	t, stored := d.t, d.next
	dropped := Number(t, onlyChannel(t, d.http), "queue_dropped")
	ballast(t, filepath.Join(d.dir, "ballast"))
	WaitStatus(t, d.http, func(s map[string]any) bool { return storageState(s) == "failing" })
	d.send(envtest.Size(3000, 1000), 11)
	WaitStatus(t, d.http, func(s map[string]any) bool { return Number(t, s, "queue_dropped") > dropped })
	if s := onlyChannel(t, d.http); durableSeq(t, s) != stored || s["state"] != "degraded" {
		t.Errorf("status after %d stored messages: %v", stored-1, s)
	}
	if code, m := MustGet(t, d.http, "/healthz"); code != 503 || m["status"] != "degraded" {
		t.Errorf("healthz: %d %v", code, m)
	}
	if text := Run(t, d.dir, 1, "status", d.http); !strings.Contains(text, "the disk is full") || !strings.Contains(text, "free some space") {
		t.Errorf("status: %s", text)
	}
	a := NewAsker(t, d.server)
	for _, q := range []moldcast.Seq{1, stored / 2, stored - 1} {
		if r := (moldcast.Request{Session: Session, First: q, Count: 1}); !bytes.Equal(a.Ask(r, r), BigPacket(q, q+1)) {
			t.Errorf("the answer for %d is wrong", q)
		}
	}
}

func (d *fillingDisk) makeRoom() {
	if err := os.Remove(filepath.Join(d.dir, "ballast")); err != nil {
		d.t.Fatal(err)
	}
}

// On a full disk a capture still receives and answers. It requests the dropped
// messages when there is room. After a stop the next capture requests them.
func TestCaptureSurvivesAFullDisk(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir, ok := tmpfs(t, 64<<20)
	if !ok {
		return
	}
	d := &fillingDisk{dir: dir, t: t, src: NewSourceOf(t, 1<<20, 0, 1, BigPacket), next: 1, pace: Pacer{Rate: 8000}}
	d.start("--strict")
	d.send(300, 0)
	d.waitDurable()
	d.overflow()
	d.makeRoom()
	d.send(500, 7)
	d.waitDurable()

	stored := d.next
	d.overflow()
	d.capture.Signal(syscall.SIGTERM)
	stopped := d.capture.Event("stopped")
	d.capture.Exit(1)
	if Number(t, stopped, "next_seq") != int(stored) || Number(t, stopped, "holes") != 1 || Number(t, stopped, "messages_lost") != 0 {
		t.Errorf("stopped: %v", stopped)
	}
	if n := strings.Count(d.capture.Stderr.String(), "degraded: the archive cannot be written"); n != 2 {
		t.Errorf("the log reports the archive failure %d times", n)
	}
	d.makeRoom()
	Run(t, dir, 1, "verify")
	if !bytes.Equal(Exported(t, dir, "E2E", "--allow-holes"), BigFile(stored)) {
		t.Error("the export differs from the durable messages")
	}

	d.start("--until-end", "--strict")
	d.send(100, 0)
	d.capture.Ended(d.next, d.out)
	d.capture.Exit(0)
	if !bytes.Equal(Exported(t, dir, "E2E"), BigFile(d.next)) {
		t.Error("the export differs from what was published")
	}
	Run(t, dir, 0, "verify")
}

// The messages that an import reports as new are on the disk. It reports the others as not
// stored, and a second import stores them.
func TestImportReportsWhatAFullDiskLost(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const next = 28_001 // 28 MB
	dir, ok := tmpfs(t, 24<<20)
	if !ok {
		return
	}
	work := t.TempDir()
	archive, file := filepath.Join(dir, "archive"), filepath.Join(work, "in.bin")
	if err := os.WriteFile(file, BigFile(next), 0o644); err != nil {
		t.Fatal(err)
	}
	var sum struct {
		Messages  int
		NotStored int `json:"not_stored"`
		Sessions  []map[string]any
		Faults    []map[string]any `json:"fault_list"`
	}
	run := func(code int, args ...string) string {
		t.Helper()
		return Run(t, work, code, append(args, "--archive", archive)...)
	}
	if err := json.Unmarshal([]byte(run(1, "import", file, "--session", "E2E", "--json")), &sum); err != nil {
		t.Fatal(err)
	}
	s := sum.Sessions[0]
	if sum.Messages == 0 || sum.Messages >= next-1 || Number(t, s, "next_seq") != sum.Messages+1 || Number(t, s, "head_seq") != sum.Messages+1 {
		t.Errorf("%d messages, %d not stored: %v", sum.Messages, sum.NotStored, s)
	}
	// Accepted messages are lost only if the disk fills faster than the writer notices.
	if f := sum.Faults; sum.NotStored > 0 && (len(f) != 1 || Number(t, f[0], "first_seq") != sum.Messages+1 || Number(t, f[0], "last_seq") != sum.Messages+sum.NotStored) {
		t.Errorf("faults: %v", f)
	}
	out := filepath.Join(work, "out.bin")
	run(0, "export", "E2E", "-o", out, "--to-seq", fmt.Sprint(sum.Messages))
	if got, err := os.ReadFile(out); err != nil || !bytes.Equal(got, BigFile(moldcast.Seq(sum.Messages+1))) {
		t.Errorf("the archive lacks messages that were reported as new: %v", err)
	}
	second := Start(t, work, "import", file, "--session", "E2F", "--archive", archive)
	second.Exit(1)
	if text := second.Stderr.String(); !strings.Contains(text, "the disk is full") && !strings.Contains(text, "no space left") {
		t.Errorf("stderr: %s", text)
	}

	if err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_REMOUNT, "size=128m"); err != nil {
		t.Fatal(err)
	}
	run(0, "import", file, "--session", "E2E")
	run(0, "export", "E2E", "-o", out, "--force")
	if got, err := os.ReadFile(out); err != nil || !bytes.Equal(got, BigFile(next)) {
		t.Errorf("the second import is not complete: %v", err)
	}
}

// A capture whose archive is removed or moved exits with one line. It creates
// nothing in its place.
func TestCaptureExitsIfItsArchiveVanishes(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for name, vanish := range map[string]func(string) error{
		"removed": os.RemoveAll,
		"moved":   func(dir string) error { return os.Rename(dir, dir+".away") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := StartRecorder(t, t.TempDir(), "--log-level", "error")
			c.Store(1, 201)
			envtest.Eventually(t, "the messages are durable", func() bool { return DurableAt(t, c.HTTP) == 201 })
			archive := filepath.Join(c.Dir, "archive")
			if err := vanish(archive); err != nil {
				t.Fatal(err)
			}
			c.Exit(1)
			if text := c.Stderr.String(); !regexp.MustCompile(`moldtape: archive.* was removed.*\n$`).MatchString(text) {
				t.Errorf("stderr: %s", text)
			}
			if _, err := os.Stat(archive); err == nil {
				t.Error("the capture created a new archive")
			}
		})
	}
}
