package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

// The rules of an import are tested in package importer.

func TestImportPassesEachFlagToTheImporter(t *testing.T) {
	t.Parallel()
	pcap := captureFile(t, "x.pcap", dataOf("S", lineA, 1, 1, 1, "m"), dataOf("T", lineB, 2, 1, 2, "m"))
	open := make([]byte, 20)
	fields.PutITCHTime(open, 9*time.Hour+30*time.Minute)
	messages := tempFile(t, "12302019.x", binaryFile(open, open))
	if err := os.Chtimes(messages, t0.Time(), t0.Time()); err != nil {
		t.Fatal(err)
	}
	binary := []string{messages, "--format", "binaryfile", "--session", "S"}
	for _, c := range []struct {
		args  []string
		last  string // the line before the feed
		times string // is part of the export of S
	}{
		{[]string{pcap, "--channel", "C", "--session", "S"}, "C/S  1..1  1 new, 0 duplicates, no hole", ""},
		{[]string{pcap, "--filter", lineB.String()}, "239.1.1.2:26401/T  1..2  2 new, 0 duplicates, no hole", ""},
		{[]string{pcap, "--filter", lineB.String(), "--feed", "raw"}, "239.1.1.2:26401/20160913  1..1  1 new, 0 duplicates, no hole", ""},
		{[]string{pcap, "--session", "S", "--set", "timestamp_offset=-1h"}, "S  1..1  1 new, 0 duplicates, no hole", "2016-09-13T19:50:31"},
		{append(binary, "--first-seq", "100", "--rate", "1000"), "default/S  100..101  2 new, 0 duplicates, no hole", "2016-09-13T20:50:31.001"},
		{append(binary, "--itch", "--tz", "Asia/Tokyo"), "New_York, from the date in the file name\ndefault/S  1..2  2 new, 0 duplicates, no hole", "2019-12-30T14:30:00Z"},
	} {
		ar := archiveDir(t)
		if report, _ := mustExit(t, 0, ar, append([]string{"import"}, c.args...)...); !strings.Contains(report, c.last+"\nfeed: ") || !strings.Contains(report, "\nintact: ") {
			t.Errorf("%v: %s", c.args, report)
		}
		if c.times == "" {
			continue
		}
		if got, _ := mustExit(t, 0, ar, "export", "S", "-o", "-", "--format", "ndjson"); !strings.Contains(got, c.times) {
			t.Errorf("%v: %s", c.args, got)
		}
	}
}

func TestImportReportsHolesAndConflicts(t *testing.T) {
	t.Parallel()
	ar := archiveDir(t)
	f := captureFile(t, "x.pcap", dataTo(lineA, 1, 1, 4), dataTo(lineA, 2, 6, 1), dataOf("S", lineA, 3, 6, 1, "x"))
	report, errs := mustExit(t, 1, ar, "import", f)
	if !strings.Contains(report, "1..6  5 new, 0 duplicates, 1 in conflict, 1 hole: 5..5") || !strings.Contains(errs, "message 6 differs") || strings.Count(errs, "\n") != 1 {
		t.Error(report, errs)
	}
}

func TestStraysAreKeptOnceAndCanBeRead(t *testing.T) {
	t.Parallel()
	ar := archiveDir(t)
	f := captureFile(t, "x.pcap", dataTo(lineA, 1, 1, 4), dataOf("S", lineA, 2, 3, 2, "x"), dataTo(lineA, 3, 5, 1), control(lineA, 4, 6, moldcast.EndCount))
	for range 2 { // A repeated import adds nothing.
		mustExit(t, 1, ar, "import", f)
		printed, _ := mustExit(t, 0, ar, "cat", "S", "--strays")
		wantMatch(t, printed, `\A3 .* hex=7833\n4 .* hex=7834\n\z`)
	}
	report, errs := mustExit(t, 1, ar, "verify", "S")
	wantMatch(t, report+errs, "unverified.*2 stray messages")
	shown, _ := mustExit(t, 0, ar, "show", "S")
	wantMatch(t, shown, "strays +2 messages")

	mustExit(t, 0, ar, "repair", "S", "--accept", "--reason", "a test sender")
	report, _ = mustExit(t, 0, ar, "verify", "S")
	wantMatch(t, report, "intact.*2 stray messages")
}

func TestExportOfTwoLinesWithAHole(t *testing.T) {
	t.Parallel()
	ar := archiveDir(t)
	f := captureFile(t, "x.pcap",
		dataTo(lineA, 10, 1, 2), dataTo(lineB, 11, 1, 1), dataTo(lineB, 12, 2, 2), // A lacks 3
		dataTo(lineA, 20, 4, 1), dataTo(lineB, 21, 4, 1),
		dataTo(lineB, 30, 6, 1), // Both lines lack 5.
		control(lineA, 40, 7, 0), control(lineB, 41, 7, moldcast.EndCount))
	importJSON(t, ar, 0, f)
	// The hole fails a strict import and an export.
	if _, errs := importJSON(t, ar, 1, "--strict", f); !strings.Contains(errs, "1 hole left") {
		t.Error(errs)
	}
	code, _, errs := runCLI(t, ar, "export", "S", "-o", filepath.Join(t.TempDir(), "x.pcap"))
	if code != 1 || !strings.Contains(errs, "hole 5..5") {
		t.Error(code, errs)
	}
	// All packets of a pcap go to the group of the first line.
	out := filepath.Join(t.TempDir(), "y.pcap")
	if code, _, errs := runCLI(t, ar, "export", "S", "-o", out, "--allow-holes"); code != 0 {
		t.Fatal(errs)
	}
	var to []string
	for _, p := range readPackets(t, out) {
		to = append(to, p.Dst.String())
	}
	if d := cmp.Diff(slices.Repeat([]string{lineA.String()}, 5), to); d != "" {
		t.Error(d)
	}
}

func TestExportKeepsOrReportsUnsequencedPackets(t *testing.T) {
	t.Parallel()
	var want []dgram
	for i := range uint32(40) {
		at := time.Duration(i) * time.Millisecond
		if i%10 == 5 {
			want = append(want, cboeOf(lineA, at, 3, 0, "map"), cboeOf(lineA, at, 3, 0, "map"), cboeOf(lineA, at, 3, 0, "other"), cboeOf(lineA, at, 3, i+1))
		}
		want = append(want, cboeOf(lineA, at, 3, i+1, fmt.Sprint("text ", i)))
	}
	ar := archiveDir(t)
	r, _ := importJSON(t, ar, 0, captureFile(t, "x.pcap", want...))
	for _, args := range [][]string{{"--format", "ndjson"}, {"--as", "moldudp64"}} {
		if _, _, errs := runCLI(t, ar, append([]string{"export", "160913.3", "-o", "-"}, args...)...); !strings.Contains(errs, "12 unsequenced packets") {
			t.Error(args, errs)
		}
	}
	wantDatagrams(t, append(exportAll(t, ar, r, "--to-seq", "15"), exportAll(t, ar, r, "--from-seq", "16")...), want)
}

// One import accepts any number of sessions, and leaves all of them sealed.
func TestImportSealsAnyNumberOfSessions(t *testing.T) {
	t.Parallel()
	sessions := envtest.Size(300, 20)
	var ds []dgram
	for i := range 5 * sessions {
		ds = append(ds, dataOf(fmt.Sprint("S", i%sessions), lineA, moldcast.Stamp(i), 1+i/sessions, 1, "m"))
	}
	ar := archiveDir(t)
	importJSON(t, ar, 0, captureFile(t, "x.pcap", ds...))
	if report, _ := mustExit(t, 0, ar, "verify"); !strings.Contains(report, fmt.Sprintf("\nintact: %s messages in %d recordings", term.Comma(5*sessions), sessions)) {
		t.Error(report)
	}
	checkSealed(t, ar)
}

// countdown is a context that is cancelled after n calls of Err. It interrupts
// a command at a known position.
type countdown struct {
	context.Context
	n int
}

func (c *countdown) Err() error {
	if c.n--; c.n < 0 {
		return context.Canceled
	}
	return nil
}

func TestInterruptedImportKeepsWhatItRead(t *testing.T) {
	t.Parallel()
	var msgs [][]byte
	for i := range 5000 {
		msgs = append(msgs, fmt.Appendf(nil, "message %d", i))
	}
	content := binaryFile(msgs...)
	ar := archiveDir(t)
	var out bytes.Buffer
	e := testEnv(t, ar, &out)
	e.json = true
	s, _ := moldcast.ParseSession("S")
	c := &importCommand{env: e, Session: &s}
	err := c.run(&countdown{t.Context(), 3}, []string{tempFile(t, "x.itch", content)})
	if !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	var sum importer.Report
	if err := json.Unmarshal(out.Bytes(), &sum); err != nil || !sum.Interrupted || sum.Messages != 3*1024 {
		t.Fatalf("%v %+v", err, sum)
	}
	if got := exported(t, ar, "S"); len(got) != 3*1024 {
		t.Errorf("%d messages are durable", len(got))
	}
	checkSealed(t, ar)
	// A second import stores the rest.
	again, _ := importJSON(t, ar, 0, tempFile(t, "x.itch", content), "--session", "S")
	if again.Messages != 5000-3*1024 || again.Duplicates != 3*1024 {
		t.Errorf("%+v", again)
	}
}

func TestImportListsTheFirstHundredFaults(t *testing.T) {
	t.Parallel()
	var ds []dgram
	for i := range 3000 {
		d := dataTo(lineA, moldcast.Stamp(i), i+1, 1)
		if i%25 == 24 {
			d.data = d.data[:len(d.data)-1]
		}
		ds = append(ds, d)
	}
	s, errs := importJSON(t, archiveDir(t), 1, captureFile(t, "x.pcap", ds...))
	if s.Faults != 120 || len(s.FaultList) != 100 || strings.Count(errs, "malformed") != 100 || !strings.Contains(errs, "and 20 more faults") {
		t.Errorf("%d faults, %d listed: %s", s.Faults, len(s.FaultList), errs)
	}
}

func TestImportExplainsWrongUsage(t *testing.T) {
	t.Parallel()
	pcap := captureFile(t, "x.pcap", dataTo(lineA, 1, 1, 1))
	bin := tempFile(t, "x.itch", binaryFile([]byte("m")))
	for _, c := range []struct {
		args []string
		code int
		text string
	}{
		{nil, 2, "FILE"},
		{[]string{bin}, 2, "--session"},
		{[]string{tempFile(t, "x.unknown", []byte("text"))}, 2, "--format"},
		{[]string{bin, "--session", "longer than ten"}, 2, "--session"},
		{[]string{bin, "--session", "S", "--first-seq", "0"}, 2, "--first-seq"},
		{[]string{bin, "--session", "S", "--rate", "0"}, 2, "--rate"},
		{[]string{bin, "--session", "S", "--rate", "5", "--itch"}, 2, "--itch"},
		{[]string{bin, "--session", "S", "--filter", "239.1.1.1:1"}, 2, "--filter"},
		{[]string{pcap, "--rate", "5"}, 2, "--rate"},
		{[]string{pcap, "--filter", "239.1.1.1"}, 2, "--filter"},
		{[]string{pcap, "--channel", "a/b"}, 2, "--channel"},
		{[]string{pcap, "--format", "raw"}, 2, "--format"},
		{[]string{pcap, "--feed", "soup"}, 2, "--feed"},
		{[]string{pcap, "--nonsense"}, 2, "nonsense"},
		{[]string{filepath.Join(t.TempDir(), "none.pcap")}, 1, "none.pcap"},
		{[]string{t.TempDir()}, 2, "no data"},
		{[]string{pcap, "--filter", "239.9.9.9:9"}, 1, "239.9.9.9:9"},
		{[]string{pcap, "--filter", "239.9.9.9:0"}, 1, "239.9.9.9:0"},
		{[]string{pcap, "--session", "T"}, 1, "(have: S)"},
	} {
		code, _, errs := runCLI(t, archiveDir(t), append([]string{"import"}, c.args...)...)
		if code != c.code || !strings.Contains(errs, c.text) || strings.Count(errs, "\n") != 1 {
			t.Errorf("import %v: exit %d, %s; want %d, one line with %q", c.args, code, errs, c.code, c.text)
		}
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "something"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if code, _, errs := runCLI(t, dir, "import", pcap); code != 1 || !strings.Contains(errs, "not an archive") {
		t.Error(code, errs)
	}
}

func TestCorpusImportAndExportKeepEveryPacket(t *testing.T) {
	orig := filepath.Join(envtest.Corpus(t), "nasdaq-totalview-2016", "nasdaq.pcap")
	ar := archiveDir(t)
	s, _ := importJSON(t, ar, 0, orig)
	if len(s.Sessions) != 1 {
		t.Fatalf("%+v", s)
	}
	r := s.Sessions[0]
	if r.Channel != "233.54.12.111:26477" || r.Session != "000007525B" || r.FirstSeq != 484311999 || r.NextSeq != 484314231 || r.HeadSeq != 484314231 || r.Messages != 2232 || r.Holes != 0 {
		t.Errorf("%+v", r)
	}
	before := archiveState(t, ar)
	if !strings.Contains(before, `"first_time":"2016-09-13T20:50:31.523595Z"`) {
		t.Error(before)
	}
	if s, _ := importJSON(t, ar, 0, orig); s.Messages != 0 || s.Duplicates != 2232 {
		t.Errorf("%+v", s)
	}
	if d := cmp.Diff(before, archiveState(t, ar)); d != "" {
		t.Error("the second import changed something", d)
	}
	for _, name := range []string{"x.pcap", "x.pcapng", "x.pcap.gz", "x.pcapng.zst"} {
		out := filepath.Join(t.TempDir(), name)
		if code, _, errs := runCLI(t, ar, "export", "000007525B", "-o", out); code != 0 {
			t.Fatal(errs)
		}
		var want []dissect.Packet
		for _, p := range readPackets(t, orig) {
			if p.Dst.String() == r.Channel {
				want = append(want, p)
			}
		}
		got := readPackets(t, out)
		if len(got) != len(want) || len(got) != 2036 {
			t.Fatalf("%s: %d packets, want %d", name, len(got), len(want))
		}
		for i := range got {
			if got[i].Stamp != want[i].Stamp || got[i].Dst != want[i].Dst || !bytes.Equal(got[i].Payload, want[i].Payload) {
				t.Fatalf("%s: packet %d: %+v, want %+v", name, i, got[i], want[i])
			}
		}
		if tshark, err := exec.LookPath("tshark"); err == nil && name != "x.pcapng.zst" {
			a, b := sharkFields(t, tshark, orig), sharkFields(t, tshark, out)
			if a != b || strings.Count(a, "\n") != 2036 {
				t.Errorf("%s: Wireshark decodes it differently from the original", name)
			}
		}
	}
}

// archiveState describes an archive, so that a test can detect changes.
func archiveState(t testing.TB, dir string) string {
	t.Helper()
	code, out, errs := runCLI(t, dir, "sessions", "--json")
	if code != 0 {
		t.Fatal(errs)
	}
	a, err := store.Open(dir, store.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	loaded, err := a.Load(store.Query{})
	infos := loaded.Infos()
	if err != nil {
		t.Fatal(err)
	}
	for _, i := range infos {
		d, err := report.Show(a, i.Ref())
		if err != nil {
			t.Fatal(err)
		}
		out += fmt.Sprintf("%+v %+v %+v\n", d.Groups, d.HoleList, d.Lines)
	}
	return out
}

func sharkFields(t testing.TB, tshark, path string) string {
	cmd := exec.Command(tshark, "-r", path, "-d", "udp.port==26477,moldudp64", "-Y", "moldudp64", "-T", "fields", "-e", "frame.time_epoch",
		"-e", "ip.dst", "-e", "udp.dstport", "-e", "moldudp64.session", "-e", "moldudp64.sequence", "-e", "moldudp64.count", "-e", "udp.payload")
	cmd.Env = append(os.Environ(), "HOME="+t.TempDir())
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}
