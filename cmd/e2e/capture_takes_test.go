package e2e

import (
	"bytes"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
)

// servingCapture is a capture with one line, HTTP and a request server.
type servingCapture struct {
	*Process
	line         *net.UDPConn
	http, server string
}

func startServingCapture(t *testing.T, dir string, args ...string) servingCapture {
	t.Helper()
	p := Start(t, dir, Override([]string{"capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--retransmit-listen", "127.0.0.1:0", "--gap-timeout", "1h"}, args...)...)
	return servingCaptureOf(p)
}

// servingCaptureOf waits until p is ready.
func servingCaptureOf(p *Process) servingCapture {
	p.T.Helper()
	ready := p.Event("ready")
	return servingCapture{p, DialLines(p.T, ready)[0], ready["http"].(string), ready["retransmit"].(string)}
}

func (c servingCapture) waitFor(messages int) {
	c.T.Helper()
	WaitStatus(c.T, c.http, func(s map[string]any) bool { return Number(c.T, s, "messages") >= messages })
}

// answersWith waits until a request for 1..10 gets these messages.
func (c servingCapture) answersWith(of func(first, next moldcast.Seq) []byte) {
	c.T.Helper()
	r := moldcast.Request{Session: Session, First: 1, Count: 10}
	WaitStatus(c.T, c.http, func(map[string]any) bool { return bytes.Equal(NewAsker(c.T, c.server).Ask(r, r), of(1, 11)) })
}

func (c servingCapture) stop() {
	c.Signal(syscall.SIGTERM)
	c.Event("stopped")
	c.Exit(0)
}

func TestStandbyContinuesTheTake(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	c := startServingCapture(t, dir)
	SendAll(c.line, Packet, 1, 1000)
	c.waitFor(1000)
	standby := DialFrom(t, 2, c.line.RemoteAddr().String())
	SendAll(standby, OtherPacket, 981, 1000)
	SendAll(standby, Packet, 1001, 2000)
	c.waitFor(2000)
	c.answersWith(Packet)
	c.stop()
	WantTakes(t, dir, Packet(1, 2001))
}

// The sender uses the same name every day, and the node joins day 2 at 1501.
func TestReusedNameIsAnotherTake(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for _, ended := range []bool{false, true} {
		dir := t.TempDir()
		c := startServingCapture(t, dir)
		if SendAll(c.line, Packet, 1, 1000); ended {
			_, _ = c.line.Write(moldcast.AppendHeader(nil, Session, 1001, moldcast.EndCount))
		}
		c.stop()
		day2 := NewSourceOf(t, 10_000, 0, 20, OtherPacket)
		day2.Published(2001)
		c = startServingCapture(t, dir, "--request-server", day2.Addr())
		SendAll(c.line, OtherPacket, 1501, 2000)
		c.waitFor(2000)
		c.answersWith(OtherPacket)
		c.stop()
		WantTakes(t, dir, Packet(1, 1001), OtherPacket(1, 2001))
		if out := Run(t, dir, 0, "verify", "E2E@1"); strings.Contains(out, "no End of Session") == ended {
			t.Errorf("ended %v, and verify prints %s", ended, out)
		}
	}
}

// Without a source of repairs, nothing can show whether the sender has restarted.
func TestDiscontinuityIsInTheAuditLog(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	for _, first := range []moldcast.Seq{1, 1501} {
		c := startServingCapture(t, dir)
		SendAll(c.line, Packet, first, first+999)
		c.waitFor(1000)
		c.stop()
	}
	if out := Run(t, dir, 0, "audit"); !regexp.MustCompile(` unchecked +default/E2E +1000\.\.1501`).MatchString(out) {
		t.Errorf("audit prints %s", out)
	}
}

// A receiver can recover each message, but a repair gets no proof from the replay.
func TestAReplayEndsAnAnswerAtADiscontinuity(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := archiveWithDiscontinuity(t, 101, moldcast.Range{First: 50, Next: 53})
	replay := Start(t, dir, "replay", "E2E", "--interface", "lo", "--group", "239.255.87.1:"+envtest.ReservePort(t),
		"--from-seq", "100", "--speed", "max", "--retransmit-listen", "127.0.0.1:0", "--linger", "1h")
	asker := NewAsker(t, replay.Event("ready")["retransmit"].(string))
	for first, next := range map[moldcast.Seq]moldcast.Seq{45: 51, 51: 52, 52: 62} {
		if r := (moldcast.Request{Session: Session, First: first, Count: 10}); !bytes.Equal(asker.Ask(r, r), Packet(first, next)) {
			t.Errorf("the answer from %d on does not end before %d", first, next)
		}
	}
}

func TestKilledCaptureKnowsATailThatOnlyHeartbeatsAnnounced(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	c := startServingCapture(t, dir, "--set", "heartbeat_interval=100ms")
	SendAll(c.line, Packet, 1, 1000)
	c.waitFor(1000)
	envtest.Eventually(t, "another process sees the hole", func() bool {
		_, _ = c.line.Write(moldcast.AppendHeader(nil, Session, 1101, 0))
		return strings.Contains(Run(t, dir, 0, "sessions", "--json"), `"missing":100,`)
	})
	c.Signal(syscall.SIGKILL)
	c.Exit(-1)
	if out := Run(t, dir, 1, "verify"); !strings.Contains(out, "100 lost: 1001..1100") {
		t.Errorf("verify prints %s", out)
	}
}

func TestSinglePacketIsDurable(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	c := startServingCapture(t, dir)
	SendAll(c.line, Packet, 1, 3)
	c.waitFor(3)
	WaitStatus(t, c.http, func(map[string]any) bool { return DurableAt(t, c.http) == 4 })
	c.Signal(syscall.SIGKILL)
	c.Exit(-1)
	WantTakes(t, dir, Packet(1, 4))
}

func TestNodeThatMissedAMillionMessagesJoinsByAStream(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const last = 1_002_000
	dir, peerDir, all := t.TempDir(), t.TempDir(), BinaryFile(1, last+1)
	if err := os.WriteFile(filepath.Join(peerDir, "all.bin"), all, 0o666); err != nil {
		t.Fatal(err)
	}
	Run(t, peerDir, 0, "import", "--session", "E2E", "all.bin")
	peer := Start(t, peerDir, "retransmit", "--recovery-listen", "127.0.0.1:0").Event("ready")["recovery"].(string)
	c := startServingCapture(t, dir)
	SendAll(c.line, Packet, 1, 1000)
	c.stop()
	venue := NewSource(t, 500, 0)
	venue.Published(last + 1)
	c = startServingCapture(t, dir, "--request-server", venue.Addr(), "--recovery", peer)
	SendAll(c.line, Packet, last-999, last)
	c.waitFor(last - 1000)
	c.stop()
	if !bytes.Equal(Exported(t, dir, "E2E"), all) {
		t.Error("the export differs from what was published")
	}
}

// Two nodes see the same restart of a sender. Neither may take the other's word for the discontinuity.
func TestPeerWithTheSameDiscontinuityProvesNothing(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	wantVerdict := func(dir string, want store.Verdict) {
		t.Helper()
		if got := Recordings(t, dir, "default", 1)[0]; got.Verdict != want || got.Messages != 2000 {
			t.Errorf("%+v, want %s", got, want)
		}
	}
	// record stores 1..2000. It misses 1001..1500 while it is down, and then requests them.
	record := func(sources ...string) string {
		dir := t.TempDir()
		c := startServingCapture(t, dir)
		SendAll(c.line, Packet, 1, 1000)
		c.waitFor(1000)
		c.stop()
		c = startServingCapture(t, dir, sources...)
		SendAll(c.line, OtherPacket, 1501, 2000)
		c.waitFor(1000)
		c.stop()
		return dir
	}
	venue := NewSourceOf(t, 1000, 0, 20, OtherPacket)
	venue.Published(2001)
	peerDir := record("--request-server", venue.Addr())
	wantVerdict(peerDir, store.Unverified)
	peer := Start(t, peerDir, "retransmit", "--listen", "127.0.0.1:0", "--recovery-listen", "127.0.0.1:0").Event("ready")
	server, stream := peer["retransmit"].(string), peer["recovery"].(string)
	for _, source := range [][3]string{{"--request-server", server, server}, {"--recovery", stream, "tcp://" + stream}} {
		dir := record(source[:2]...)
		wantVerdict(dir, store.Unverified)
		Run(t, dir, 1, "repair", "E2E", "--from", source[2])
		wantVerdict(dir, store.Unverified)

		// A node that joins late gets both sides from the peer.
		dir = t.TempDir()
		c := startServingCapture(t, dir, source[:2]...)
		SendAll(c.line, OtherPacket, 1801, 2000)
		c.waitFor(2000)
		c.stop()
		wantVerdict(dir, store.Unverified)
	}
}
