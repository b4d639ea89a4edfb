package e2e

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
)

// Two nodes repair each other, and one of them has an open discontinuity. Their packets are plain MoldUDP64.
func TestTwoNodesSendOnlyWhatTheSpecificationDescribes(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const last = 3000
	lineA, lineB, serverA, serverB := envtest.ReservePort(t), envtest.ReservePort(t), envtest.ReservePort(t), envtest.ReservePort(t)
	decode := startDump(t, lineA, lineB, serverA, serverB)
	start := func(dir, line, own, peer string) servingCapture {
		p := Start(t, dir, "capture", "--line", "127.0.0.1:"+line, "--http", "127.0.0.1:0", "--gap-timeout", "1h",
			"--retransmit-listen", "127.0.0.1:"+own, "--request-server", "127.0.0.1:"+peer)
		ready := p.Event("ready")
		return servingCapture{Process: p, line: DialLines(t, ready)[0], http: ready["http"].(string)}
	}
	dirA, dirB := archiveWithDiscontinuity(t, 1001, moldcast.Range{First: 500, Next: 505}), t.TempDir()
	a, b := start(dirA, lineA, serverA, serverB), start(dirB, lineB, serverB, serverA)
	SendAll(b.line, Packet, 1, 480)
	SendAll(b.line, Packet, 521, 1000)
	for i, q := 0, moldcast.Seq(1001); q < last; i, q = i+1, q+20 {
		for node, c := range []servingCapture{a, b} {
			if i%5 != 3+node {
				_, _ = c.line.Write(Packet(q, q+20))
			}
		}
		if i%25 == 24 { // Only the heartbeat shows this loss of b.
			_, _ = b.line.Write(Control(q+20, 0))
			a.waitFor(int(q + 19 - 1000))
			b.waitFor(int(q + 19))
		}
	}
	a.stop()
	b.stop()
	for _, dir := range []string{dirA, dirB} {
		if info := Recordings(t, dir, "default", 1)[0]; info.Messages != last || info.Verdict != store.Unverified {
			t.Errorf("both nodes must have all messages, and the doubt: %+v", info)
		}
	}

	var announced, defaultTTL, requests, answersInDiscontinuity int
	for _, p := range decode() {
		switch p.to {
		case lineA, lineB:
			announced = max(announced, p.first+p.count)
			defaultTTL = p.ttl
		case serverA, serverB:
			requests++
			if p.size != moldcast.HeaderSize || p.ttl != defaultTTL || p.first == 0 || p.count == 0 || p.first+p.count > max(announced, 1001) {
				t.Errorf("the request %+v; the venue has announced the numbers below %d", p, announced)
			}
		default:
			if p.size != moldcast.HeaderSize+p.blockBytes || p.blocks != p.count || p.ttl != defaultTTL {
				t.Errorf("the answer %+v", p)
			}
			if inDiscontinuity := min(p.first+p.count, 505) - max(p.first, 500); p.from == serverA && inDiscontinuity > 0 {
				answersInDiscontinuity++
				if inDiscontinuity > 1 {
					t.Errorf("the answer %+v crosses the join", p)
				}
			}
		}
	}
	if requests < 40 || answersInDiscontinuity < 5 {
		t.Errorf("tshark has seen %d requests, and %d answers in the join", requests, answersInDiscontinuity)
	}
}

// archiveWithDiscontinuity returns a directory whose archive has the messages below next.
func archiveWithDiscontinuity(t *testing.T, next moldcast.Seq, discontinuity moldcast.Range) string {
	dir := t.TempDir()
	c := startServingCapture(t, dir)
	SendAll(c.line, Packet, 1, next-1)
	c.waitFor(int(next - 1))
	c.stop()
	archive, err := store.OpenWriter(filepath.Join(dir, "archive"), store.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	recording, err := archive.Record(store.Ref{Channel: "default", Session: Session, Take: 1})
	if err != nil {
		t.Fatal(err)
	}
	recording.AddDoubt(moldcast.Doubt{Reason: moldcast.Skipped, Range: discontinuity})
	if err := recording.Close(); err != nil {
		t.Fatal(err)
	}
	return dir
}

// A seenPacket is a MoldUDP64 packet as tshark reads it.
type seenPacket struct {
	from, to                string // ports
	ttl, size, first, count int
	blocks, blockBytes      int
}

// startDump records some ports of the loopback interface until decode is called.
func startDump(t *testing.T, ports ...string) (decode func() []seenPacket) {
	if _, err := exec.LookPath("tshark"); err != nil || os.Geteuid() != 0 {
		t.Skip("the test needs tshark, and root to run it")
	}
	path := filepath.Join(t.TempDir(), "wire.pcap")
	dump := exec.CommandContext(t.Context(), "dumpcap", "-q", "-i", "lo", "-w", path, "-f", "udp port "+strings.Join(ports, " or "))
	if err := dump.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dump.Wait() })
	// When a fence is in the file, dumpcap has written all earlier packets.
	fence := func(text string) {
		conn := Dial(t, "127.0.0.1:"+ports[0])
		envtest.Eventually(t, "dumpcap writes the fence", func() bool {
			_, _ = conn.Write([]byte(text))
			time.Sleep(10 * time.Millisecond)
			written, _ := os.ReadFile(path)
			return bytes.Contains(written, []byte(text))
		})
	}
	fence("first fence")
	return func() []seenPacket {
		fence("last fence")
		_ = dump.Process.Signal(os.Interrupt)
		_ = dump.Wait()
		return readWithTshark(t, path, ports)
	}
}

func readWithTshark(t *testing.T, path string, ports []string) (packets []seenPacket) {
	args := []string{"-r", path, "-Y", `!(udp contains "fence")`, "-T", "fields"}
	for _, port := range ports {
		args = append(args, "-d", "udp.port=="+port+",moldudp64")
	}
	for field := range strings.FieldsSeq("udp.srcport udp.dstport ip.ttl udp.length moldudp64.sequence moldudp64.count moldudp64.msglen") {
		args = append(args, "-e", field)
	}
	out, err := exec.Command("tshark", args...).Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		var p seenPacket
		var lengths string
		if n, _ := fmt.Sscan(line, &p.from, &p.to, &p.ttl, &p.size, &p.first, &p.count, &lengths); n < 6 {
			t.Fatalf("tshark prints %q", line)
		}
		const udpHeader = 8
		p.size -= udpHeader
		for text := range strings.FieldsFuncSeq(lengths, func(r rune) bool { return r == ',' }) {
			length, _ := strconv.Atoi(text)
			p.blocks++
			p.blockBytes += moldcast.LengthSize + length
		}
		packets = append(packets, p)
	}
	return packets
}
