package importer_test

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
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
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/userfile"
)

type config = importer.Config

func session(name string) *moldcast.Session {
	s, _ := moldcast.ParseSession(name)
	return &s
}

func feedNamed(name string) feed.Framing {
	f, _ := feed.ByName(name)
	return f
}

func filter(destinations ...netip.AddrPort) []netip.AddrPort { return destinations }

// tryImport imports files into the archive in dir. They may have faults.
func tryImport(t testing.TB, dir string, cfg config, names ...string) *importer.Report {
	t.Helper()
	cfg.Open = func() (*store.Archive, error) {
		return store.OpenWriter(dir, store.Options{Batch: true, Sync: time.Second})
	}
	cfg.Seal = func(a *store.Archive, _ []store.Ref) error { return a.Seal(t.Context(), nil) }
	cfg.Progress = func(_, _ uint64) {}
	cfg.Log = slog.New(slog.DiscardHandler)
	r, err := importer.Import(t.Context(), cfg, names)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// mustImport is tryImport for files without a fault.
func mustImport(t testing.TB, dir string, cfg config, names ...string) *importer.Report {
	t.Helper()
	r := tryImport(t, dir, cfg, names...)
	if r.Faults > 0 {
		t.Fatal(faultsOf(r))
	}
	return r
}

// importFaulty is tryImport for files that must have a fault.
func importFaulty(t testing.TB, dir string, cfg config, names ...string) (r *importer.Report, faults string) {
	t.Helper()
	r = tryImport(t, dir, cfg, names...)
	if r.Faults == 0 {
		t.Fatalf("%v: no fault was reported", names)
	}
	return r, faultsOf(r)
}

// faultsOf returns one line for each fault.
func faultsOf(r *importer.Report) (lines string) {
	for _, f := range r.FaultList {
		lines += f.String() + "\n"
	}
	return lines
}

func openArchive(t testing.TB, dir string) *store.Archive {
	t.Helper()
	a, err := store.Open(dir, store.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// exportAs returns the recording [CHANNEL/]SESSION[@TAKE] as the content of a file.
func exportAs(t testing.TB, dir, name string, format capfile.Format) string {
	t.Helper()
	a := openArchive(t, dir)
	defer a.Close()
	if !strings.Contains(name, "@") {
		name += "@1"
	}
	refs, _ := a.Refs("")
	i := slices.IndexFunc(refs, func(r store.Ref) bool {
		return strings.HasSuffix(fmt.Sprintf("/%s/%v@%d", r.Channel, r.Session, r.Take), "/"+name)
	})
	if i < 0 {
		t.Fatalf("%s is not among %v", name, refs)
	}
	v, err := a.LoadOne(refs[i], store.FilesOnly)
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	cfg := export.Config{File: "-", Files: userfile.Rules{Stdout: &out}, Format: format, Range: v.Extent(), AllowHoles: true, Progress: func(_, _ uint64) {}}
	if _, err := export.Export(t.Context(), v, cfg); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

var (
	lineA  = netip.MustParseAddrPort("239.1.1.1:26400")
	lineB  = netip.MustParseAddrPort("239.1.1.2:26401")
	client = netip.MustParseAddrPort("10.0.0.9:40000")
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

func patched(b []byte, at int, v ...byte) []byte {
	b = bytes.Clone(b)
	copy(b[at:], v)
	return b
}

func binaryFile(msgs ...[]byte) (content []byte) {
	for _, m := range msgs {
		content = moldcast.AppendMessage(content, m)
	}
	return content
}

// exported exports a session as ndjson and describes each message.
func exported(t testing.TB, archive, name string) []string {
	t.Helper()
	out := exportAs(t, archive, name, capfile.NDJSON)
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

// archiveState describes an archive, so that a test can detect changes.
func archiveState(t testing.TB, dir string) string {
	t.Helper()
	a := openArchive(t, dir)
	defer a.Close()
	loaded, err := a.Load(store.Query{})
	infos := loaded.Infos()
	if err != nil {
		t.Fatal(err)
	}
	list, _ := json.Marshal(infos)
	out := string(list)
	for _, i := range infos {
		d, err := report.Show(a, i.Ref())
		if err != nil {
			t.Fatal(err)
		}
		out += fmt.Sprintf("%+v %+v %+v\n", d.Groups, d.HoleList, d.Lines)
	}
	return out
}
