package e2e

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

// timesOf returns the time of each message of the session E2E in a range.
func timesOf(t *testing.T, dir string, r moldcast.Range) (times []moldcast.Stamp) {
	t.Helper()
	a, err := store.Open(filepath.Join(dir, "archive"), store.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	ref, err := a.Find("E2E")
	if err != nil {
		t.Fatal(err)
	}
	v, err := a.LoadOne(ref, store.FilesOnly)
	if err != nil {
		t.Fatal(err)
	}
	for c := v.Cursor(r.First); len(times) < int(r.Len()); {
		p, err := c.Next()
		if err != nil {
			t.Fatal(err)
		}
		times = append(times, slices.Repeat([]moldcast.Stamp{p.Time}, p.Msgs.Len())...)
	}
	return times[:r.Len()]
}

// afterOutage returns two running sites that have received 1..1000, but the first was killed for 201..800.
// The first site gets more arguments when it starts again.
func afterOutage(t *testing.T, more func(peer *Recorder) []string) (site, peer *Recorder) {
	dir := filepath.Join(t.TempDir(), strings.Repeat("long", 30)) // The address of a socket is shorter.
	if err := os.Mkdir(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	site = StartRecorder(t, dir)
	peer = StartRecorder(t, t.TempDir(), "--recovery-listen", "127.0.0.1:0", "--retransmit-listen", "127.0.0.1:0")
	site.Store(1, 201)
	WaitStatus(t, site.HTTP, func(map[string]any) bool { return DurableAt(t, site.HTTP) == 201 })
	site.Signal(syscall.SIGKILL)
	site.Exit(-1)
	peer.Store(1, 1001)
	WaitStatus(t, peer.HTTP, func(map[string]any) bool { return DurableAt(t, peer.HTTP) == 1001 })
	site = StartRecorder(t, dir, more(peer)...)
	SendAll(site.Line, Packet, 801, 1000)
	WaitStatus(t, site.HTTP, func(s map[string]any) bool { return Number(t, s, "messages") >= 200 })
	awaitRepairSocket(t, dir)
	return site, peer
}

// awaitRepairSocket waits until a capture has replaced the socket of a killed one. It records meanwhile.
func awaitRepairSocket(t *testing.T, dir string) {
	folder, err := os.Open(filepath.Join(dir, "archive", store.SocketDir))
	if err != nil {
		t.Fatal(err)
	}
	defer folder.Close()
	envtest.Eventually(t, "the capture accepts a repair", func() bool {
		conn, err := net.Dial("unix", fmt.Sprintf("/proc/self/fd/%d/default.sock", folder.Fd()))
		return err == nil && conn.Close() == nil
	})
}

var outage = moldcast.Range{First: 201, Next: 801}

// wantCompleteAfterEnd continues the session, and ends it.
func wantCompleteAfterEnd(t *testing.T, site *Recorder) {
	t.Helper()
	SendAll(site.Line, Packet, 1001, 1100)
	site.Ended(1101, site.Line)
	site.Exit(0)
	WantComplete(t, site.Dir, 1101)
	Run(t, site.Dir, 0, "verify", "--strict")
}

func TestRepairWorksBesideACapture(t *testing.T) {
	envtest.LongOnly(t)
	for name, source := range map[string]func(peer *Recorder) string{
		"stream":  func(peer *Recorder) string { return "tcp://" + peer.Ready["recovery"].(string) },
		"archive": func(peer *Recorder) string { return filepath.Join(peer.Dir, "archive") },
		"server":  func(peer *Recorder) string { return peer.Ready["retransmit"].(string) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			site, peer := afterOutage(t, func(*Recorder) []string { return []string{"--until-end"} })
			socket, err := os.Stat(filepath.Join(site.Dir, "archive", "locks", "default.sock"))
			if err != nil || socket.Mode().Perm()&0o077 != 0 {
				t.Errorf("others may open the socket: %v, %v", socket, err)
			}
			if out := Run(t, site.Dir, 0, "repair", "E2E", "--from", source(peer)); !strings.Contains(out, "600 messages filled, 0 holes left; it is intact") {
				t.Error(out)
			}
			WaitStatus(t, site.HTTP, func(s map[string]any) bool { return Number(t, s, "messages") == 800 })
			times := timesOf(t, site.Dir, outage)
			if name != "server" && !slices.Equal(times, timesOf(t, peer.Dir, outage)) || !slices.IsSorted(times) {
				t.Errorf("the times are %v", times)
			}
			if out := Run(t, site.Dir, 0, "audit"); !strings.Contains(out, "201..800") {
				t.Error(out)
			}
			wantCompleteAfterEnd(t, site)
		})
	}
}

func TestACaptureStoresTheTimesOfItsPeer(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	site, peer := afterOutage(t, func(peer *Recorder) []string {
		return []string{"--until-end", "--recovery", peer.Ready["recovery"].(string)}
	})
	WaitStatus(t, site.HTTP, func(map[string]any) bool { return DurableAt(t, site.HTTP) == 1001 })
	if times := timesOf(t, site.Dir, outage); !slices.Equal(times, timesOf(t, peer.Dir, outage)) {
		t.Errorf("the times are %v", times)
	}
	wantCompleteAfterEnd(t, site)
}

func TestRepairBesideACaptureRefusesAnotherTake(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	site, _ := afterOutage(t, func(*Recorder) []string { return nil })
	other := StartRecorder(t, t.TempDir(), "--until-end")
	SendAll(other.Line, OtherPacket, 1, 1000)
	other.Ended(1001, other.Line)
	other.Exit(0)
	if out := Run(t, site.Dir, 1, "repair", "E2E", "--from", filepath.Join(other.Dir, "archive")); !strings.Contains(out, "0 messages filled, 1 hole left") {
		t.Error(out)
	}
}

// The lines fail before the End of Session, and the capture keeps its recording open.
func TestRepairFetchesTheEndThatACaptureHasMissed(t *testing.T) {
	t.Parallel()
	peer := StartRecorder(t, t.TempDir(), "--until-end")
	site := StartRecorder(t, t.TempDir(), "--set", "heartbeat_interval=50ms")
	site.Store(1, 201)
	peer.Store(1, 1001)
	peer.Ended(1001, peer.Line)
	peer.Exit(0)
	server := Start(t, peer.Dir, "retransmit", "--listen", "127.0.0.1:0", "--recovery-listen", "127.0.0.1:0").Event("ready")
	WaitStatus(t, site.HTTP, func(s map[string]any) bool { return s["lines"].([]any)[0].(map[string]any)["state"] == "silent" })
	Run(t, site.Dir, 0, "repair", "E2E", "--from", "tcp://"+server["recovery"].(string))
	Run(t, site.Dir, 0, "verify", "--strict")
	if all := (moldcast.Range{First: 201, Next: 1001}); !slices.Equal(timesOf(t, site.Dir, all), timesOf(t, peer.Dir, all)) {
		t.Error("the times differ")
	}
}

func TestAStreamServesChannelsWithOneSessionName(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	site, peer := t.TempDir(), t.TempDir()
	for i, channel := range []string{"a", "b"} {
		first := moldcast.Seq(1 + 1000*i)
		Run(t, site, 0, append(ImportArgs(t, site, first, first+100), "--channel", channel)...)
		Run(t, peer, 0, append(ImportArgs(t, peer, first, first+300), "--channel", channel)...)
	}
	server := Start(t, peer, "retransmit", "--listen", "127.0.0.1:0", "--recovery-listen", "127.0.0.1:0").Event("ready")
	out := Run(t, site, 0, "repair", "a/E2E", "b/E2E", "--from", "tcp://"+server["recovery"].(string))
	if !strings.Contains(out, "a/E2E 101..300 filled") || !strings.Contains(out, "b/E2E 1101..1300 filled") {
		t.Error(out)
	}
}

// The site has received only the middle of the hours. The times of its peer enclose them.
func TestTheTimesOfAStreamEncloseAPeriod(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	peer := StartRecorder(t, t.TempDir(), "--recovery-listen", "127.0.0.1:0")
	site := StartRecorder(t, t.TempDir())
	peer.Store(1, 201)
	from := time.Now().Format(time.RFC3339Nano)
	for q := moldcast.Seq(201); q < 401; q += 20 { // If the site got these much later than its peer, its clock would look wrong.
		if _, err := site.Line.Write(Packet(q, q+20)); err != nil {
			t.Fatal(err)
		}
	}
	peer.Store(201, 401)
	site.Store(201, 401)
	to := time.Now().Format(time.RFC3339Nano)
	peer.Store(401, 601)
	site.Signal(syscall.SIGINT)
	site.Exit(0)
	verify := []string{"verify", "E2E", "--strict", "--from-time", from, "--to-time", to}
	Run(t, site.Dir, 1, verify...)
	Run(t, site.Dir, 0, "repair", "E2E", "--from", "tcp://"+peer.Ready["recovery"].(string))
	Run(t, site.Dir, 0, verify...)
}

func TestSigningMakesACaptureSeal(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	site := StartRecorder(t, t.TempDir())
	site.Store(1, 201)
	if out := Run(t, site.Dir, 0, "evidence", "sign", "--key", tsatest.NewKey(t)); !strings.Contains(out, "200 new messages") {
		t.Error(out)
	}
}
