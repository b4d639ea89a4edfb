package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// exchangeWith sends a request over TCP, and returns all that the server sends.
func exchangeWith(t *testing.T, ready map[string]any, request []byte) []byte {
	t.Helper()
	conn, err := net.Dial("tcp", ready["retransmit"].(string))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(Hang))
	_, _ = conn.Write(request)
	_ = conn.(*net.TCPConn).CloseWrite()
	answer, err := io.ReadAll(conn)
	if err != nil {
		t.Fatal(err)
	}
	return answer
}

func awaitDatagrams(t *testing.T, line *RawLine, n int) (all []string) {
	t.Helper()
	envtest.Eventually(t, "the replay has sent its packets", func() bool {
		got, _ := line.Take(t)
		all = append(all, got...)
		return len(all) >= n
	})
	return all
}

func TestCMESnapshotsAreReplayedOnTheClockOfTheFeed(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	const node = `channels:
  - {name: es, feed: cme-mdp3, lines: ["127.0.0.1:0"]}
  - {name: es-snap, feed: raw, lines: ["127.0.0.1:0"]}
`
	if err := os.WriteFile(filepath.Join(dir, "node.yaml"), []byte(node), 0o600); err != nil {
		t.Fatal(err)
	}
	p := Start(t, dir, "capture", "--config", "node.yaml", "--http", "127.0.0.1:0")
	ready := p.Event("ready")
	feedLine := DialLines(t, ready)[0]
	loopLine := DialLines(t, map[string]any{"channels": ready["channels"].([]any)[1:]})[0]
	var sent []string
	send := func(line *net.UDPConn, all []datagram) []datagram {
		for _, d := range all {
			_, _ = line.Write(d.bytes)
			sent = append(sent, string(d.bytes))
		}
		envtest.Eventually(t, "the packets are received", func() bool {
			_, status := MustGet(t, ready["http"].(string), "/status")
			received := 0
			for _, channel := range status["channels"].([]any) {
				received += Number(t, channel.(map[string]any), "packets")
			}
			return received == len(sent)
		})
		return all
	}
	incremental := newVenue("cme-mdp3", 101)
	var frames []byte
	for range 3 {
		for _, d := range send(feedLine, incremental.burst(20)) {
			frames = append(frames, fields(le, uint16(len(d.bytes)), d.bytes)...)
		}
		send(loopLine, newVenue("cme-mdp3", 1).burst(4))
	}
	p.Signal(syscall.SIGTERM)
	p.Exit(0)

	line := NewRawLine(t) // One socket shows the order of both feeds.
	p = Start(t, dir, "replay", "es/latest", "es-snap/latest", "--group", "es="+line.Addr(), "--group", "es-snap="+line.Addr(),
		"--retransmit-listen", "127.0.0.1:0,channel=310", "--linger", "1h")
	ready = p.Event("ready")
	if got := awaitDatagrams(t, line, len(sent)); !slices.Equal(got, sent) {
		t.Errorf("the replay has sent\n%x, want\n%x", got, sent)
	}
	request := strings.ReplaceAll("35=A|553=a|554=b|10=000|35=V|1180=310|262=1|1182=1|1183=999|10=000|", "|", "\x01")
	const logon, logout = 25, 204
	if got := exchangeWith(t, ready, []byte(request)); !bytes.Contains(got, frames) || len(got) != logon+len(frames)+logout {
		t.Errorf("the answer is %q", got)
	}
}

func TestNYSERequestsAreAnsweredFromTheRightTake(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	c, v := captureTwoLines(t, t.TempDir(), "nyse-pillar"), newVenue("nyse-pillar", 1)
	var takes [2][]datagram
	for i := range takes {
		takes[i] = c.both(append(v.reset(1), v.burst(40)...)...)
		c.await()
	}
	c.Signal(syscall.SIGTERM)
	c.Exit(0)
	session := Recordings(t, c.dir, "default", 2)[0].Session
	group, err := mcast.Listen(mcast.ListenConfig{Addr: netip.MustParseAddrPort("239.255.36.9:0"), Interface: "lo"})
	if err != nil {
		t.Fatal(err)
	}
	defer group.Close()
	defer time.AfterFunc(Hang, func() { group.Close() }).Stop()
	listen := fmt.Sprintf("127.0.0.1:0,answers=%v,product=1,channel=2", group.LocalAddr())
	line := NewRawLine(t)
	serve := "retransmit --feed nyse-pillar --channel default --listen " + listen
	replay := fmt.Sprintf("replay default/%s --group %s --linger 1h --retransmit-listen %s", session, line.Addr(), listen)
	resent := func(d datagram) []byte { return slices.Concat(d.bytes[:2], []byte{13}, d.bytes[3:]) }
	unavailable := []byte{30, 0, 21, 1, 2, 0, 0, 0}
	for _, test := range []struct {
		command string
		onLine  []datagram
		answer  []byte // for message 2
	}{
		{serve, nil, resent(takes[1][1])},
		{serve + " --session " + session, nil, resent(takes[0][1])},
		{replay + " --set start_at=2200-01-01T00:00:00Z", nil, unavailable},
		{replay + " --to-seq 1", takes[0][:1], unavailable},
		{replay + " --from-seq 3", takes[0][2:], resent(takes[0][1])},
		{replay + " " + session + "@2", slices.Concat(takes[:]...), resent(takes[1][1])},
		{replay + " --impair loss=1", takes[0][40:], resent(takes[0][1])}, // The last packet reveals the loss.
	} {
		p := Start(t, c.dir, strings.Fields(test.command+" --interface lo")...)
		ready := p.Event("ready")
		got := awaitDatagrams(t, line, len(test.onLine))
		if !slices.EqualFunc(got, test.onLine, func(a string, b datagram) bool { return a == string(b.bytes) }) {
			t.Errorf("%s: the line has %x", test.command, got)
		}
		exchangeWith(t, ready, v.packet(11, 1, fields(le, []uint16{24, 10}, []uint32{2, 2}, []byte("FIRM567890\x01\x02"))))
		var in [1]mcast.Datagram
		for len(in[0].Data) <= 16 {
			if _, err := group.ReadBatch(in[:]); err != nil {
				t.Fatal(test.command, err)
			}
		}
		if !bytes.HasPrefix(in[0].Data, test.answer) {
			t.Errorf("%s: the answer is %x, want %x", test.command, in[0].Data, test.answer)
		}
	}
}
