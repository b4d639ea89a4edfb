package e2e

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

// A manager does for one service what systemd does. The script .ci/release uses the real one.
type manager struct {
	t    *testing.T
	dir  string
	conn *net.UnixConn

	mu     sync.Mutex
	files  []*os.File // the file descriptor store
	states map[string]int
}

func newManager(t *testing.T) *manager {
	addr := &net.UnixAddr{Net: "unixgram", Name: fmt.Sprintf("@moldtape-%d-%s", os.Getpid(), t.Name())}
	conn, err := net.ListenUnixgram(addr.Net, addr)
	if err != nil {
		t.Fatal(err)
	}
	m := &manager{t: t, dir: t.TempDir(), conn: conn, states: map[string]int{}}
	self, _ := os.Executable()
	if err := os.Symlink(self, filepath.Join(m.dir, "moldtape")); err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(m.serve)
	t.Cleanup(func() {
		conn.Close()
		serving.Wait()
		for _, f := range m.files {
			f.Close()
		}
	})
	return m
}

func (m *manager) serve() {
	text, control := make([]byte, 4096), make([]byte, 256)
	for {
		n, controlSize, _, _, err := m.conn.ReadMsgUnix(text, control)
		if err != nil {
			return
		}
		state, name, _ := strings.Cut(string(text[:n]), "\nFDNAME=")
		messages, _ := syscall.ParseSocketControlMessage(control[:controlSize])
		m.mu.Lock()
		m.states[state]++
		for _, message := range messages {
			fds, _ := syscall.ParseUnixRights(&message)
			m.files = append(m.files, os.NewFile(uintptr(fds[0]), name))
		}
		if state == "FDSTOREREMOVE=1" {
			m.files = slices.DeleteFunc(m.files, func(f *os.File) bool { return f.Name() == name && f.Close() == nil })
		}
		m.mu.Unlock()
	}
}

func (m *manager) count(state string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.states[state]
}

// start starts the service with the stored descriptors, and waits until it is ready.
func (m *manager) start(args ...string) (p *Process, ready map[string]any) {
	m.t.Helper()
	p, starts := Prepare(m.t, m.dir, args...), m.count("READY=1")
	p.Cmd.Path, p.Cmd.Args = "/bin/sh", append([]string{"sh", "-c", `LISTEN_PID=$$ exec ./moldtape "$@"`, "sh"}, args...)
	m.mu.Lock()
	p.Cmd.ExtraFiles = slices.Clone(m.files)
	m.mu.Unlock()
	var names []string
	for _, f := range p.Cmd.ExtraFiles {
		names = append(names, f.Name())
	}
	p.Cmd.Env = append(os.Environ(), "NOTIFY_SOCKET="+m.conn.LocalAddr().String(), "WATCHDOG_USEC=400000",
		fmt.Sprint("LISTEN_FDS=", len(names)), "LISTEN_FDNAMES="+strings.Join(names, ":"))
	ready = p.Start(false).Event("ready")
	envtest.Eventually(m.t, "READY=1", func() bool { return m.count("READY=1") > starts })
	return p, ready
}

// A steadyFeed sends one message in each packet on two lines. If it is lossy, each
// line loses one packet in five, but never the same.
type steadyFeed struct {
	lines []*mcast.Conn
	lossy bool
	next  moldcast.Seq
}

func newSteadyFeed(t *testing.T, ready map[string]any, lossy bool) *steadyFeed {
	f := &steadyFeed{lossy: lossy, next: 1}
	for _, addr := range ready["channels"].([]any)[0].(map[string]any)["lines"].([]any) {
		line, err := mcast.Dial(mcast.SendConfig{Addr: netip.MustParseAddrPort(addr.(string)), Interface: "lo"})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { line.Close() })
		f.lines = append(f.lines, line)
	}
	return f
}

// send sends packets at a rate per second.
func (f *steadyFeed) send(packets int, rate float64) {
	pace := Pacer{Rate: rate, Sent: f.next}
	for range packets {
		for i, line := range f.lines {
			if !f.lossy || int(f.next%5) != 2*i {
				_, _ = line.Send([][]byte{Packet(f.next, f.next+1)}) // A failure shows as a missing message.
			}
		}
		f.next++
		pace.Wait(f.next)
	}
}

// restartUnderLoad restarts a capture three times while packets arrive. No server could repair a loss.
func restartUnderLoad(t *testing.T, feed, rx string) (dir string, next moldcast.Seq) {
	if !envtest.Exploring() {
		t.Parallel()
	}
	// The sample fits into the smallest socket buffer and into the ring, however long a restart takes.
	packets, ring := envtest.Size(30_000, 100), envtest.Size(1024, 64)
	args := []string{"capture", "--feed", feed, "--interface", "lo", "--line", "239.255.71.1:0", "--line", "239.255.71.2:0",
		"--http", "127.0.0.1:0", "--set", "heartbeat_interval=1m", "--set", "rx=" + rx, "--set", fmt.Sprintf("rx_ring=%dMiB", ring)}
	m := newManager(t)
	p, ready := m.start(args...)
	f := newSteadyFeed(t, ready, feed != "raw")
	stop := func() {
		p.Signal(syscall.SIGTERM)
		p.Event("stopped")
		p.Exit(0)
	}
	for range 3 {
		var sending sync.WaitGroup
		f.send(20, 1e6)
		sending.Go(func() { f.send(packets, 2*float64(packets)) })
		stop()
		sending.Wait()
		f.send(20, 1e6) // These certainly arrive while no process runs.
		sending.Go(func() { f.send(packets/2, 2*float64(packets)) })
		p, ready = m.start(args...)
		sending.Wait()
		WaitStatus(t, ready["http"].(string), func(s map[string]any) bool { return Number(t, s, "messages") >= 20+packets/2 })
	}
	stop()
	if stored := m.count("FDSTORE=1\nFDPOLL=0"); stored > 3 {
		t.Errorf("%d descriptors were stored, want two sockets and at most one ring", stored)
	}
	return m.dir, f.next
}

func TestStoredSocketsBridgeARestartUnderLoad(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for _, rx := range []string{"udp", "auto"} { // Only root gets a ring.
		t.Run("numbered-"+rx, func(t *testing.T) {
			dir, next := restartUnderLoad(t, "moldudp64", rx)
			Recordings(t, dir, "default", 1)
			if !bytes.Equal(Exported(t, dir, "default/E2E"), BinaryFile(1, next)) {
				t.Errorf("the recording differs from the %d messages that were sent", next-1)
			}
		})
		// A raw feed would also show a packet that both processes have stored.
		t.Run("raw-"+rx, func(t *testing.T) {
			dir, next := restartUnderLoad(t, "raw", rx)
			takes := Decoded[[]store.Info](t, Run(t, dir, 0, "sessions", "--json", "--channel", "default.B"))
			slices.SortFunc(takes, func(a, b store.Info) int { return cmp.Or(a.FirstTime.Compare(*b.FirstTime), a.Take-b.Take) })
			var got, want []string
			for _, take := range takes {
				got = append(got, exportedDatagrams(t, dir, take.Ref().String())...)
			}
			for q := moldcast.Seq(1); q < next; q++ {
				want = append(want, string(Packet(q, q+1)))
			}
			wantDatagrams(t, "line B", got, want)
		})
	}
}

func TestPacketsOfARestartMayExceedTheWriteBuffer(t *testing.T) {
	envtest.LongOnly(t)                  // It needs a large socket buffer.
	const packets, messages = 10_000, 30 // about 11 MB
	args := []string{"capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--set", "queue_bytes=4MiB"}
	m := newManager(t)
	p, ready := m.start(args...)
	line, next := DialLines(t, ready)[0], moldcast.Seq(1)
	sendAndStop := func(packets int, start func()) {
		for range packets {
			if _, err := line.Write(Packet(next, next+messages)); err != nil {
				t.Fatal(err)
			}
			next += messages
		}
		start()
		WaitStatus(t, ready["http"].(string), func(s map[string]any) bool {
			return Number(t, s, "messages")+Number(t, s, "queue_dropped") >= packets*messages
		})
		p.Signal(syscall.SIGTERM)
		p.Exit(0)
	}
	sendAndStop(20, func() {})
	sendAndStop(packets, func() { p, ready = m.start(args...) })
	if !bytes.Equal(Exported(t, m.dir, "default/E2E"), BinaryFile(1, next)) {
		t.Errorf("the recording differs from the %d messages that were sent", next-1)
	}
}

func TestCaptureFeedsTheWatchdog(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	m := newManager(t)
	m.start("capture", "--line", "127.0.0.1:0")
	envtest.Eventually(t, "WATCHDOG=1", func() bool { return m.count("WATCHDOG=1") >= 2 })
}
