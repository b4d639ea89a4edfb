package cli

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// sameAgain exports an IEX-TP session as a MoldUDP64 capture file and imports that.
// The messages, packets and times must be the same.
func sameAgain(t *testing.T, ar, session, group string) []dissect.Packet {
	t.Helper()
	out := filepath.Join(t.TempDir(), "out.pcap")
	if code, _, errs := runCLI(t, ar, "export", session, "--as", "moldudp64", "-o", out); code != 0 {
		t.Fatal(errs)
	}
	again := archiveDir(t)
	s, errs := importJSON(t, again, 0, out, "--strict")
	if errs != "" || len(s.Streams) != 1 || s.Streams[0].Feed != "moldudp64" || len(s.Sessions) != 1 || s.Sessions[0].Channel != group {
		t.Fatalf("%+v; %s", s, errs)
	}
	root := func(ar string) string {
		code, out, errs := runCLI(t, ar, "verify", "--hash", session)
		if code != 0 {
			t.Fatal(errs)
		}
		return out
	}
	if d := cmp.Diff(root(ar), root(again)); d != "" {
		t.Error(d)
	}
	second := filepath.Join(t.TempDir(), "again.pcap")
	if code, _, errs := runCLI(t, again, "export", session, "-o", second); code != 0 {
		t.Fatal(errs)
	}
	one, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	two, err := os.ReadFile(second)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(one, two) {
		t.Error("a second export gives a different capture file")
	}
	return readPackets(t, out)
}

func TestIEXSurvivesExportAndReplay(t *testing.T) {
	t.Parallel()
	ar := archiveDir(t)
	importJSON(t, ar, 0, captureFile(t, "iex.pcap", iexDay()...))
	got := sameAgain(t, ar, "0000002a", lineA.String())
	var packets []string
	for _, p := range got {
		m, err := moldcast.Parse(p.Payload)
		if err != nil {
			t.Fatal(err)
		}
		if m.Kind == moldcast.Data {
			packets = append(packets, fmt.Sprintf("%d+%d at %v", m.First, m.Msgs.Len(), time.Duration(p.Stamp-t0)))
		}
	}
	if d := cmp.Diff([]string{"1+2 at 1ms", "3+3 at 3ms"}, packets); d != "" {
		t.Error(d)
	}
	replayed(t, ar, "0000002a", got)
}

// replayed replays to a local socket, and compares the packets with the export.
func replayed(t *testing.T, ar, session string, want []dissect.Packet) {
	t.Helper()
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if code, _, errs := runCLI(t, ar, "replay", session, "--as", "moldudp64", "--group", conn.LocalAddr().String(), "--speed", "max", "--linger", "0s"); code != 0 {
		t.Fatal(errs)
	}
	if err := conn.SetReadDeadline(time.Now().Add(2 * time.Minute)); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 65536)
	next := func() moldcast.Packet {
		for {
			n, err := conn.Read(buf)
			if err != nil {
				t.Fatal(err)
			}
			if p, err := moldcast.Parse(buf[:n]); err != nil {
				t.Fatal(err)
			} else if p.Kind != moldcast.Heartbeat {
				return p
			}
		}
	}
	for _, w := range want {
		if m, err := moldcast.Parse(w.Payload); err != nil || m.Kind != moldcast.Data {
			continue
		}
		p := next()
		got := moldcast.AppendHeader(nil, p.Session, p.First, uint16(p.Msgs.Len()))
		if got = append(got, p.Msgs.Framed()...); !bytes.Equal(got, w.Payload) {
			t.Fatalf("%v is replayed as a different packet", p.Range())
		}
	}
	if p := next(); p.Kind != moldcast.End {
		t.Errorf("%v follows the last packet", p.Kind)
	}
}

// A real IEX file survives an import and an export.
func TestCorpusIEXSurvivesExport(t *testing.T) {
	file := filepath.Join(envtest.Corpus(t), "iex-tops-2017", "TOPS16.pcap.gz")
	ar := archiveDir(t)
	s, errs := importJSON(t, ar, 0, file, "--strict")
	if errs != "" || len(s.Sessions) != 1 || s.Sessions[0].Messages != 57_674 || s.Holes != 0 || s.Streams[0].Feed != "iex-tp" {
		t.Fatalf("%+v; %s", s, errs)
	}
	wantDatagrams(t, exportAll(t, ar, s), datagramsOf(t, file))
	got := sameAgain(t, ar, s.Sessions[0].Session, s.Sessions[0].Channel)
	messages, data := 0, 0
	for _, p := range got {
		m, err := moldcast.Parse(p.Payload)
		if err != nil {
			t.Fatal(err)
		}
		if m.Kind == moldcast.Data {
			data++
			messages += m.Msgs.Len()
		}
	}
	if messages != 57_674 {
		t.Errorf("%d messages in %d packets", messages, data)
	}
}
