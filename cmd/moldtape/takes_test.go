package main

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
)

// otherPacket is like packet, with other messages.
func otherPacket(first, next moldcast.Seq) []byte {
	other := func(dst []byte, q moldcast.Seq) []byte { return message(append(dst, "other"...), q) }
	return packetOf(other, first, next)
}

// servingCapture is a capture with one line, HTTP and a request server.
type servingCapture struct {
	*proc
	line         *net.UDPConn
	http, server string
}

func startServingCapture(t *testing.T, dir string, args ...string) servingCapture {
	t.Helper()
	p := moldtape(t, dir, append([]string{"capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--retransmit-listen", "127.0.0.1:0", "--nak-budget", "1h"}, args...)...)
	ready := p.event("ready")
	return servingCapture{p, lineAddrs(t, ready)[0], ready["http"].(string), ready["retransmit"].(string)}
}

// sendAll sends first..last in packets of 20.
func sendAll(c *net.UDPConn, of func(first, next moldcast.Seq) []byte, first, last moldcast.Seq) {
	for q := first; q <= last; q += 20 {
		_, _ = c.Write(of(q, min(q+20, last+1)))
	}
}

func (c servingCapture) waitFor(messages int) {
	c.t.Helper()
	waitStatus(c.t, c.http, func(s map[string]any) bool { return num(c.t, s, "messages") >= messages })
}

// answersWith waits until a request for 1..10 gets these messages.
func (c servingCapture) answersWith(of func(first, next moldcast.Seq) []byte) {
	c.t.Helper()
	r := moldcast.Request{Session: session, First: 1, Count: 10}
	waitStatus(c.t, c.http, func(map[string]any) bool { return bytes.Equal(newAsker(c.t, c.server).ask(r, r), of(1, 11)) })
}

func (c servingCapture) stop() {
	c.signal(syscall.SIGTERM)
	c.event("stopped")
	c.exit(0)
}

func wantTakes(t *testing.T, dir string, want ...[]byte) {
	t.Helper()
	if got := strings.Count(run(t, dir, 0, "sessions"), "E2E"); got != len(want) {
		t.Fatalf("%d takes, want %d", got, len(want))
	}
	for i, whole := range want {
		if !bytes.Equal(exported(t, dir, fmt.Sprint("E2E@", i+1)), whole[moldcast.HeaderSize:]) {
			t.Errorf("take %d differs from what was sent", i+1)
		}
	}
}

func TestForgedPacketsChangeNoRecording(t *testing.T) {
	t.Parallel()
	dir, end := t.TempDir(), moldcast.AppendHeader(nil, session, 1001, moldcast.EndCount)
	c := startServingCapture(t, dir, "--until-end", "--set", "heartbeat_interval=1m")
	sendAll(c.line, packet, 1, 1000)
	c.waitFor(1000)
	for _, forger := range []*net.UDPConn{from(t, 9, c.line.RemoteAddr().String()), c.line} {
		sendAll(forger, otherPacket, 1, 40)
		_, _ = forger.Write(end)
		_, _ = forger.Write(end)
	}
	sendAll(c.line, packet, 1001, 2000)
	c.waitFor(2000)
	c.answersWith(packet)
	c.stop()
	wantTakes(t, dir, packet(1, 2001))
}

func TestStandbyContinuesTheTake(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := startServingCapture(t, dir)
	sendAll(c.line, packet, 1, 1000)
	c.waitFor(1000)
	standby := from(t, 2, c.line.RemoteAddr().String())
	sendAll(standby, otherPacket, 981, 1000)
	sendAll(standby, packet, 1001, 2000)
	c.waitFor(2000)
	c.answersWith(packet)
	c.stop()
	wantTakes(t, dir, packet(1, 2001))
}

// The sender uses the same name every day, and the node joins day 2 at 1501.
func TestReusedNameIsAnotherTake(t *testing.T) {
	t.Parallel()
	for _, ended := range []bool{false, true} {
		dir := t.TempDir()
		c := startServingCapture(t, dir)
		if sendAll(c.line, packet, 1, 1000); ended {
			_, _ = c.line.Write(moldcast.AppendHeader(nil, session, 1001, moldcast.EndCount))
		}
		c.stop()
		day2 := newSourceOf(t, 10_000, 0, 20, otherPacket)
		day2.published(2001)
		c = startServingCapture(t, dir, "--rerequest", day2.addr())
		sendAll(c.line, otherPacket, 1501, 2000)
		c.waitFor(2000)
		c.answersWith(otherPacket)
		c.stop()
		wantTakes(t, dir, packet(1, 1001), otherPacket(1, 2001))
		if out := run(t, dir, 0, "verify", "E2E@1"); strings.Contains(out, "no End of Session") == ended {
			t.Errorf("ended %v, and verify prints %s", ended, out)
		}
	}
}

// Without a source of repairs, nothing can show whether the sender has restarted.
func TestUncheckedJoinIsInTheAuditLog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, first := range []moldcast.Seq{1, 1501} {
		c := startServingCapture(t, dir)
		sendAll(c.line, packet, first, first+999)
		c.waitFor(1000)
		c.stop()
	}
	if out := run(t, dir, 0, "audit"); !regexp.MustCompile(` unchecked +default/E2E +1501\.\.`).MatchString(out) {
		t.Errorf("audit prints %s", out)
	}
}

func TestKilledCaptureKnowsATailThatOnlyHeartbeatsAnnounced(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := startServingCapture(t, dir, "--set", "heartbeat_interval=100ms")
	sendAll(c.line, packet, 1, 1000)
	c.waitFor(1000)
	testenv.Eventually(t, "another process sees the hole", func() bool {
		_, _ = c.line.Write(moldcast.AppendHeader(nil, session, 1101, 0))
		return strings.Contains(run(t, dir, 0, "sessions", "--json"), `"missing":100,`)
	})
	c.signal(syscall.SIGKILL)
	c.exit(-1)
	if out := run(t, dir, 1, "verify"); !strings.Contains(out, "100 missing: 1001..1100") {
		t.Errorf("verify prints %s", out)
	}
}

func TestSinglePacketIsDurable(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := startServingCapture(t, dir)
	sendAll(c.line, packet, 1, 3)
	c.waitFor(3)
	waitStatus(t, c.http, func(map[string]any) bool { return durableAt(t, c.http) == 4 })
	c.signal(syscall.SIGKILL)
	c.exit(-1)
	wantTakes(t, dir, packet(1, 4))
}

func TestNodeThatMissedAMillionMessagesJoinsByAStream(t *testing.T) {
	testenv.LongOnly(t)
	t.Parallel()
	const last = 1_002_000
	dir, peerDir, all := t.TempDir(), t.TempDir(), binaryFile(1, last+1)
	if err := os.WriteFile(filepath.Join(peerDir, "all.bin"), all, 0o666); err != nil {
		t.Fatal(err)
	}
	run(t, peerDir, 0, "import", "--session", "E2E", "all.bin")
	peer := moldtape(t, peerDir, "retransmit", "--recovery-listen", "127.0.0.1:0").event("ready")["recovery"].(string)
	c := startServingCapture(t, dir)
	sendAll(c.line, packet, 1, 1000)
	c.stop()
	venue := newSource(t, 500, 0)
	venue.published(last + 1)
	c = startServingCapture(t, dir, "--rerequest", venue.addr(), "--recovery", peer)
	sendAll(c.line, packet, last-999, last)
	c.waitFor(last - 1000)
	c.stop()
	if !bytes.Equal(exported(t, dir, "E2E"), all) {
		t.Error("the export differs from what was published")
	}
}
