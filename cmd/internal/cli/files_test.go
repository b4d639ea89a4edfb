package cli

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

var (
	lineA = netip.MustParseAddrPort("239.1.1.1:26400")
	lineB = netip.MustParseAddrPort("239.1.1.2:26401")
)

const t0 = moldcast.Stamp(1473799831_000000000)

// dgram is one datagram of a generated capture file.
type dgram struct {
	at   moldcast.Stamp
	to   netip.AddrPort
	data []byte
}

// dataTo is a packet of session S whose messages are tagged with their sequence.
func dataTo(to netip.AddrPort, at moldcast.Stamp, first, n int) dgram {
	return dataOf("S", to, at, first, n, "m")
}

func dataOf(session string, to netip.AddrPort, at moldcast.Stamp, first, n int, tag string) dgram {
	s, err := moldcast.ParseSession(session)
	if err != nil {
		panic(err)
	}
	b := moldcast.AppendHeader(nil, s, moldcast.Seq(first), uint16(n))
	for i := range n {
		b = moldcast.AppendMessage(b, fmt.Appendf(nil, "%s%d", tag, first+i))
	}
	return dgram{t0 + at, to, b}
}

func control(to netip.AddrPort, at moldcast.Stamp, next int, count uint16) dgram {
	s, _ := moldcast.ParseSession("S")
	return dgram{t0 + at, to, moldcast.AppendHeader(nil, s, moldcast.Seq(next), count)}
}

// iexOf returns an IEX-TP packet. Without messages, it is a heartbeat.
func iexOf(session uint32, at moldcast.Stamp, first int, msgs ...string) dgram {
	le := binary.LittleEndian
	var body []byte
	for _, m := range msgs {
		body = append(le.AppendUint16(body, uint16(len(m))), m...)
	}
	h := []byte{1, 0, 0x03, 0x80}
	h = le.AppendUint32(h, 1)
	h = le.AppendUint32(h, session)
	h = le.AppendUint16(h, uint16(len(body)))
	h = le.AppendUint16(h, uint16(len(msgs)))
	h = le.AppendUint64(h, 0)
	h = le.AppendUint64(h, uint64(first))
	h = le.AppendUint64(h, uint64(t0+at))
	return dgram{t0 + at, lineA, append(h, body...)}
}

// iexDay is a session with heartbeats before, between and after its five messages.
func iexDay() []dgram {
	ms := moldcast.Stamp(time.Millisecond)
	return []dgram{
		iexOf(0x2a, 0, 1),
		iexOf(0x2a, 1*ms, 1, "one", "two"),
		iexOf(0x2a, 2*ms, 3),
		iexOf(0x2a, 3*ms, 3, "three", "", "five"),
		iexOf(0x2a, 4*ms, 6),
	}
}

// cboeOf returns a Cboe packet. The number 0 makes it unsequenced, and no text a heartbeat.
func cboeOf(to netip.AddrPort, at time.Duration, unit byte, first uint32, text ...string) dgram {
	b := binary.LittleEndian.AppendUint32([]byte{0, 0, byte(len(text)), unit}, first)
	for _, m := range text {
		b = append(append(b, byte(2+len(m)), 0x20), m...)
	}
	b[0] = byte(len(b))
	return dgram{t0 + moldcast.Stamp(at), to, b}
}

func captureFile(t testing.TB, name string, ds ...dgram) string {
	t.Helper()
	var b bytes.Buffer
	w, err := capfile.NewWriter(&b, capfile.Pcap)
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range ds {
		if err := w.Write(d.at, d.to, d.data); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	return tempFile(t, name, b.Bytes())
}

func tempFile(t testing.TB, name string, b []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, b, 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

func archiveDir(t testing.TB) string { return filepath.Join(t.TempDir(), "archive") }

func readPackets(t testing.TB, path string) []dissect.Packet {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r, err := capfile.NewReader(f, dissect.Options{Checksums: true})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	var all []dissect.Packet
	for {
		p, err := r.Next()
		if err == io.EOF {
			return all
		}
		if err != nil || p.Fault != dissect.Whole {
			t.Fatal(p.Fault, err)
		}
		p.Payload = bytes.Clone(p.Payload)
		all = append(all, p)
	}
}

func datagramsOf(t *testing.T, file string) (all []dgram) {
	t.Helper()
	for _, p := range readPackets(t, file) {
		all = append(all, dgram{p.Stamp, p.Dst, p.Payload})
	}
	return all
}

func wantDatagrams(t *testing.T, got, want []dgram) {
	t.Helper()
	for i := range min(len(got), len(want)) {
		if g, w := got[i], want[i]; g.at != w.at || g.to != w.to || !bytes.Equal(g.data, w.data) {
			t.Fatalf("packet %d is %d %v %x, want %d %v %x", i, g.at, g.to, g.data, w.at, w.to, w.data)
		}
	}
	if len(got) != len(want) {
		t.Fatalf("%d packets, want %d", len(got), len(want))
	}
}

func binaryFile(msgs ...[]byte) (content []byte) {
	for _, m := range msgs {
		content = moldcast.AppendMessage(content, m)
	}
	return content
}

// importJSON imports with --json and expects an exit code.
func importJSON(t testing.TB, archive string, want int, args ...string) (importer.Report, string) {
	t.Helper()
	code, out, errs := runCLI(t, archive, append([]string{"import", "--json"}, args...)...)
	if code != want {
		t.Fatalf("import %v: exit %d, want %d; %s", args, code, want, errs)
	}
	var s importer.Report
	if out != "" {
		if err := json.Unmarshal([]byte(out), &s); err != nil {
			t.Fatalf("%v in %s", err, out)
		}
	}
	return s, errs
}

// exported exports a session as ndjson and describes each message.
func exported(t testing.TB, archive, session string, args ...string) []string {
	t.Helper()
	code, out, errs := runCLI(t, archive, append([]string{"export", session, "-o", "-", "--format", "ndjson"}, args...)...)
	if code != 0 {
		t.Fatalf("export %s: exit %d; %s", session, code, errs)
	}
	var all []string
	for l := range strings.Lines(out) {
		var m struct {
			Seq     uint64
			Time    time.Time
			Arrival time.Time `json:"arrival"`
			Line    int
			Flags   []string
			Data    string
		}
		if err := json.Unmarshal([]byte(l), &m); err != nil {
			t.Fatal(err, l)
		}
		d, err := base64.StdEncoding.DecodeString(m.Data)
		if err != nil {
			t.Fatal(err)
		}
		s := fmt.Sprintf("%d +%d", m.Seq, m.Time.UnixNano()-int64(t0))
		if !m.Arrival.IsZero() {
			s += fmt.Sprintf(" arrival +%d", m.Arrival.UnixNano()-int64(t0))
		}
		if m.Line != 0 {
			s += fmt.Sprintf(" line %d", m.Line)
		}
		for _, f := range m.Flags {
			s += " " + f
		}
		all = append(all, s+" "+string(d))
	}
	return all
}

func refOf(s importer.Result) string { return fmt.Sprintf("%s/%s@%d", s.Channel, s.Session, s.Take) }

// exportAll returns the exported packets of all recordings in a report, by time.
func exportAll(t *testing.T, ar string, r importer.Report, args ...string) (all []dgram) {
	t.Helper()
	out := filepath.Join(t.TempDir(), "out.pcap")
	for _, s := range r.Sessions {
		if code, _, errs := runCLI(t, ar, append([]string{"export", refOf(s), "-o", out, "--allow-holes"}, args...)...); code != 0 {
			t.Fatal(errs)
		}
		all = append(all, datagramsOf(t, out)...)
	}
	if len(r.Sessions) > 1 {
		slices.SortStableFunc(all, func(a, b dgram) int { return int(a.at - b.at) })
	}
	return all
}
