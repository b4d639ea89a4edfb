package importer_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

func TestImportMergesLines(t *testing.T) {
	ar := archiveDir(t)
	f := captureFile(t, "x.pcap",
		dataTo(lineA, 10, 1, 2), dataTo(lineB, 11, 1, 1), dataTo(lineB, 12, 2, 2), // A lacks 3
		dataTo(lineA, 20, 4, 1), dataTo(lineB, 21, 4, 1),
		dataTo(lineB, 30, 6, 1), // Both lines lack 5.
		control(lineA, 40, 7, 0), control(lineB, 41, 7, moldcast.EndCount))
	s := mustImport(t, ar, config{}, f)
	if len(s.Sessions) != 1 {
		t.Fatalf("%+v", s)
	}
	got := s.Sessions[0]
	want := "239.1.1.1:26400/S first 1 next 5 head 7: 5 new, 3 known, holes [5..5 (not_captured)], ended true"
	if g := fmt.Sprintf("%s/%s first %d next %d head %d: %d new, %d known, holes %v, ended %v", got.Channel, got.Session, got.FirstSeq, got.NextSeq, got.HeadSeq, got.Messages, got.Duplicates, got.HoleList, got.Ended); g != want {
		t.Errorf("got  %s\nwant %s", g, want)
	}
	all := []string{"1 +10 more m1", "2 +10 m2", "3 +12 line 1 m3", "4 +20 m4", "6 +30 line 1 m6"}
	if d := cmp.Diff(all, exported(t, ar, "S")); d != "" {
		t.Error(d)
	}
	// A later file fills the hole.
	s = mustImport(t, ar, config{Channel: "239.1.1.1:26400"}, captureFile(t, "z.pcap", dataTo(lineA, 25, 5, 1)))
	if r := s.Sessions[0]; r.Messages != 1 || r.Holes != 0 || r.NextSeq != 7 {
		t.Errorf("%+v", r)
	}
}

func TestImportTwiceAddsNothing(t *testing.T) {
	ar := archiveDir(t)
	f := captureFile(t, "x.pcap", control(lineA, 1, 1, 0), dataTo(lineA, 10, 1, 2), dataTo(lineB, 11, 1, 2), control(lineA, 15, 3, 0),
		dataTo(lineA, 20, 5, 1), control(lineA, 40, 6, 0), control(lineB, 41, 6, moldcast.EndCount), control(lineB, 42, 6, moldcast.EndCount))
	only := captureFile(t, "y.pcap", control(lineB, 1, 900, 0)) // nothing but a heartbeat
	mustImport(t, ar, config{}, f)
	mustImport(t, ar, config{Channel: "hb"}, only)
	before := archiveState(t, ar)
	s := mustImport(t, ar, config{}, f)
	if r := s.Sessions[0]; r.Messages != 0 || r.Duplicates != 5 || r.Conflicts != 0 {
		t.Errorf("%+v", r)
	}
	mustImport(t, ar, config{Channel: "hb"}, only)
	if d := cmp.Diff(before, archiveState(t, ar)); d != "" {
		t.Error(d)
	}
}

func TestImportOfAHeartbeatCreatesAnEmptySession(t *testing.T) {
	ar := archiveDir(t)
	s := mustImport(t, ar, config{}, captureFile(t, "x.pcap", control(lineA, 1, 3466217, 0)))
	if r := s.Sessions[0]; r.FirstSeq != 3466217 || r.NextSeq != 3466217 || r.Messages != 0 || r.Holes != 0 || r.Heartbeats != 1 {
		t.Errorf("%+v", r)
	}
}

func TestImportAcceptsSequenceJumps(t *testing.T) {
	ar := archiveDir(t)
	const far = 1 << 62
	s := mustImport(t, ar, config{}, captureFile(t, "x.pcap", dataTo(lineA, 1, 7, 1), dataTo(lineA, 2, far, 1)))
	if r := s.Sessions[0]; r.FirstSeq != 7 || r.NextSeq != 8 || r.HeadSeq != far+1 || fmt.Sprint(r.HoleList) != fmt.Sprintf("[8..%d (not_captured)]", far-1) {
		t.Errorf("%+v", r)
	}
	// An impossible sequence number is a fault.
	b := dataTo(lineA, 3, 9, 1)
	binary.BigEndian.PutUint64(b.data[10:], ^uint64(0))
	var ds []dgram
	for i := range 20 {
		ds = append(ds, dataTo(lineA, 1, i+1, 1))
	}
	s, errs := importFaulty(t, ar, config{Channel: "other"}, captureFile(t, "y.pcap", append(ds, b)...))
	if s.Messages != 20 || s.Faults != 1 || !strings.Contains(errs, "frame 21") || !strings.Contains(errs, "2^64-1") {
		t.Errorf("%+v %s", s, errs)
	}
}

func TestImportKeepsStoredMessageInConflict(t *testing.T) {
	ar := archiveDir(t)
	var ds []dgram
	for i := range 50 {
		ds = append(ds, dataTo(lineA, moldcast.Stamp(i), i+1, 1))
	}
	ds = append(ds, dataOf("S", lineB, 99, 10, 3, "m"), dataOf("S", lineB, 100, 40, 1, "other"), dataTo(lineB, 101, 51, 1))
	f := captureFile(t, "x.pcap", ds...)
	s, errs := importFaulty(t, ar, config{}, f)
	if s.Conflicts != 1 || s.Messages != 51 || s.Duplicates != 3 || !strings.Contains(errs, "message 40 differs") || !strings.Contains(errs, "byte ") || strings.Count(errs, "\n") != 1 {
		t.Errorf("%+v %s", s, errs)
	}
	if got := exported(t, ar, "S")[39]; got != "40 +39 m40" {
		t.Error("the message was overwritten:", got)
	}
	// A single packet with a conflict becomes a stray as a whole, and that is reported.
	p := dataOf("S", lineA, 200, 49, 4, "m")
	copy(p.data[moldcast.HeaderSize+2:], "x49")
	s, errs = importFaulty(t, ar, config{Channel: lineA.String()}, captureFile(t, "y.pcap", p))
	if s.Conflicts != 1 || s.Messages != 0 || s.Duplicates != 2 || !strings.Contains(errs, "is kept as a stray") {
		t.Errorf("%+v", s)
	}
}

func TestImportMarksRetransmissions(t *testing.T) {
	ar := archiveDir(t)
	s := mustImport(t, ar, config{}, captureFile(t, "x.pcap",
		dataTo(lineA, 100, 1, 1),
		dataTo(lineA, 500, 5, 1), // 2..4 missing
		dataTo(client, 900, 2, 3)))
	if r := s.Sessions[0]; r.Channel != lineA.String() || r.Holes != 0 {
		t.Errorf("%+v", r)
	}
	want := []string{"1 +100 m1", "2 +200 arrival +900 line 255 repaired more m2", "3 +200 arrival +900 line 255 repaired more m3", "4 +200 arrival +900 line 255 repaired m4", "5 +500 m5"}
	if d := cmp.Diff(want, exported(t, ar, "S")); d != "" {
		t.Error(d)
	}
}

func TestAnswersInAFileAreSpreadOverTheirHoles(t *testing.T) {
	dir := archiveDir(t)
	r := mustImport(t, dir, config{}, captureFile(t, "x.pcap",
		dataTo(lineA, 1e7, 1, 1), dataTo(lineA, 4e7, 4, 1), dataTo(lineA, 6e7, 6, 1), dataTo(client, 7e7, 1, 7)))
	got := exported(t, dir, "S")
	if len(got) != 7 || r.Duplicates != 3 {
		t.Errorf("%d duplicates in %q", r.Duplicates, got)
	}
	for i, line := range got {
		if !strings.HasPrefix(line, fmt.Sprintf("%d +%d ", i+1, (i+1)*1e7)) {
			t.Error(line)
		}
	}
}

func TestImportAssignsSessionsToChannels(t *testing.T) {
	f := captureFile(t, "x.pcap",
		dataOf("S", lineA, 1, 1, 1, "m"), dataOf("T", lineA, 2, 1, 1, "m"), dataOf("U", lineB, 3, 1, 1, "m"))
	names := func(s *importer.Report) (n []string) {
		for _, r := range s.Sessions {
			n = append(n, r.Channel+"/"+r.Session)
		}
		slices.Sort(n)
		return n
	}
	for _, c := range []struct {
		cfg  config
		want []string
	}{
		{config{}, []string{"239.1.1.1:26400/S", "239.1.1.1:26400/T", "239.1.1.2:26401/U"}},
		{config{Channel: "C"}, []string{"C/S", "C/T", "C/U"}},
		{config{Session: session("T")}, []string{"239.1.1.1:26400/T"}},
		{config{Filter: filter(lineB)}, []string{"239.1.1.2:26401/U"}},
		{config{Filter: filter(lineB, lineA), Session: session("S")}, []string{"239.1.1.1:26400/S"}},
	} {
		s := mustImport(t, archiveDir(t), c.cfg, f)
		if d := cmp.Diff(c.want, names(s)); d != "" {
			t.Errorf("%+v: %s", c.cfg, d)
		}
	}
	// Lines in separate files are merged, too.
	s := mustImport(t, archiveDir(t), config{}, captureFile(t, "a.pcap", dataTo(lineA, 1, 1, 1), dataTo(lineA, 2, 2, 1)), captureFile(t, "b.pcap", dataTo(lineB, 1, 1, 1), dataTo(lineB, 3, 3, 1)))
	if len(s.Sessions) != 1 || s.Sessions[0].Messages != 3 || s.Sessions[0].Duplicates != 1 {
		t.Errorf("%+v", s.Sessions)
	}
}

func TestImportKeepsMessagesBeforeDamage(t *testing.T) {
	var ds []dgram
	for i := range 40 {
		ds = append(ds, dataTo(lineA, moldcast.Stamp(i), i+1, 1))
	}
	good, err := os.ReadFile(captureFile(t, "x.pcap", ds...))
	if err != nil {
		t.Fatal(err)
	}
	rec := (len(good) - 24 - 9*(16+14+20+8+20+4)) / 31 // the size of a record with a two-digit message
	at := 24 + 9*(16+14+20+8+20+4) + 20*rec            // the offset of the record of message 30
	for _, c := range []struct {
		name  string
		file  []byte
		first int // messages before the damage
		all   uint64
		text  string
	}{
		{"cut", good[:at+30], 29, 29, fmt.Sprintf("byte %d (frame 30): the file ends inside a record", at)},
		{"length", patched(good, at+8, 0xff, 0xff, 0xff, 0x7f), 29, 29, fmt.Sprintf("byte %d (frame 30): invalid length", at)},
		{"payload", patched(good, at+16+14+20+8+20+2, 'x'), 29, 39, fmt.Sprintf("byte %d (frame 30): the UDP checksum", at)},
		{"address", patched(good, at+16+14+18, 'x'), 29, 39, "239.1.120.1:26400 was not imported: the IP header checksum"},
	} {
		ar := archiveDir(t)
		s, errs := importFaulty(t, ar, config{}, tempFile(t, "bad.pcap", c.file))
		if s.Messages != c.all || s.Faults != 1 || !strings.Contains(errs, c.text) || strings.Count(errs, "\n") != 1 {
			t.Errorf("%s: %d messages, %d faults, %s", c.name, s.Messages, s.Faults, errs)
			continue
		}
		if got := exported(t, ar, "S"); len(got) != int(c.all) || !strings.HasSuffix(got[c.first-1], " m29") {
			t.Errorf("%s: the archive holds %q", c.name, got)
		}
	}
	for name, b := range map[string][]byte{
		"empty.pcap": nil, "short.pcap": good[:20], "text.pcap": []byte("no capture file"),
		"empty.pcapng": good[:0], "none.pcap": good[:24],
	} {
		ar := archiveDir(t)
		_, errs := importFaulty(t, ar, config{}, tempFile(t, name, b))
		if strings.Count(errs, "\n") != 1 || !strings.Contains(errs, name) {
			t.Errorf("%s: %s", name, errs)
		}
		if _, err := os.Stat(ar); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: an archive was created", name)
		}
	}
	// The other files are still imported.
	s, _ := importFaulty(t, archiveDir(t), config{}, tempFile(t, "bad.pcap", good[:at+30]), tempFile(t, "good.pcap", good))
	if s.Messages != 40 || s.Faults != 1 {
		t.Errorf("%+v", s)
	}
}

func TestImportRefusesOtherProtocols(t *testing.T) {
	bin := dataTo(lineA, 1, 1, 1)
	copy(bin.data, "\x03\x12USE1d\xe4")
	f := captureFile(t, "x.pcap", bin)
	ar := archiveDir(t)
	_, errs := importFaulty(t, ar, config{}, f)
	if strings.Count(errs, "\n") != 1 || !strings.Contains(errs, "--feed raw") || !strings.Contains(errs, "binary") || !strings.Contains(errs, "--filter") {
		t.Error(errs)
	}
	s := mustImport(t, ar, config{Filter: filter(lineA)}, f)
	if len(s.Sessions) != 1 || s.Sessions[0].Session != "%03%12USE1d%E4" {
		t.Errorf("%+v", s.Sessions)
	}
}

func TestImportNumbersAndTimesABinaryFile(t *testing.T) {
	day := time.Date(2019, 12, 30, 21, 0, 0, 0, time.UTC)
	msg := func(d time.Duration, tag byte) []byte {
		m := make([]byte, 20)
		m[0], m[19] = 'A', tag
		fields.PutITCHTime(m, d)
		return m
	}
	short := []byte("short")
	content := binaryFile(msg(9*time.Hour, 1), msg(9*time.Hour, 2), short, msg(9*time.Hour+1, 3))
	path := tempFile(t, "x.itch", append(content, 0, 0))
	if err := os.Chtimes(path, day, day); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		cfg  config
		want []time.Duration // after midnight UTC
	}{
		{config{}, []time.Duration{21 * time.Hour, 21 * time.Hour, 21 * time.Hour, 21 * time.Hour}},
		{config{Rate: 1000}, []time.Duration{21 * time.Hour, 21*time.Hour + time.Millisecond, 21*time.Hour + 2*time.Millisecond, 21*time.Hour + 3*time.Millisecond}},
		{config{ITCH: true}, []time.Duration{14 * time.Hour, 14 * time.Hour, 14 * time.Hour, 14*time.Hour + 1}},
	} {
		ar := archiveDir(t)
		c.cfg.Session, c.cfg.FirstSeq = session("S"), 100
		s := mustImport(t, ar, c.cfg, path)
		if r := s.Sessions[0]; r.Channel != "default" || r.FirstSeq != 100 || r.NextSeq != 104 || r.Messages != 4 {
			t.Errorf("%v: %+v", c.cfg, r)
		}
		out := exportAs(t, ar, "S", capfile.NDJSON)
		var got []time.Duration
		for l := range strings.Lines(out) {
			var m struct{ Time time.Time }
			if err := json.Unmarshal([]byte(l), &m); err != nil {
				t.Fatal(err)
			}
			got = append(got, m.Time.Sub(time.Date(2019, 12, 30, 0, 0, 0, 0, time.UTC)))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%v: times %v, want %v", c.cfg, got, c.want)
		}
		// The export equals the input, and a second import adds nothing.
		if b := exportAs(t, ar, "S", capfile.BinaryFile); b != string(content) {
			t.Errorf("%v: exported %x", c.cfg, b)
		}
		if s := mustImport(t, ar, c.cfg, path); s.Messages != 0 || s.Duplicates != 4 {
			t.Errorf("%v: again: %+v", c.cfg, s)
		}
	}
	// Each fault has a position, and the messages before it are stored.
	long := append(binary.BigEndian.AppendUint16(nil, moldcast.MaxMessage+1), make([]byte, moldcast.MaxMessage+1)...)
	for _, c := range []struct {
		name string
		file []byte
		text string
	}{
		{"cut", content[:len(content)-3], fmt.Sprintf("byte %d: ", len(content)-22)},
		{"long", append(binaryFile(short), long...), fmt.Sprintf("byte 7: the message has %d bytes, but the limit is 65485", moldcast.MaxMessage+1)},
		{"rest", append(bytes.Clone(content), 0, 0, 1, 2, 3), "but more bytes follow"},
	} {
		s, errs := importFaulty(t, archiveDir(t), config{Session: session("S")}, tempFile(t, "x.itch", c.file))
		if !strings.Contains(errs, c.text) || s.Messages == 0 || s.Faults != 1 {
			t.Errorf("%s: %+v %s", c.name, s, errs)
		}
	}
	// The longest valid message is accepted.
	most := append(binary.BigEndian.AppendUint16(nil, moldcast.MaxMessage), make([]byte, moldcast.MaxMessage)...)
	ar := archiveDir(t)
	mustImport(t, ar, config{Session: session("S")}, tempFile(t, "x.itch", most))
	out := tempFile(t, "x.pcap", []byte(exportAs(t, ar, "S", capfile.Pcap)))
	if p := readPackets(t, out); len(p) != 1 || len(p[0].Payload) != moldcast.MaxDatagram || p[0].Dst.String() != "239.255.0.1:26400" {
		t.Error(len(p))
	}
	// Sequence numbers continue across files.
	s := mustImport(t, archiveDir(t), config{Session: session("S")}, path, tempFile(t, "y.itch", content))
	if s.Sessions[0].NextSeq != 9 {
		t.Errorf("%+v", s.Sessions[0])
	}
}

func TestImportReadsITCHTimesInNewYork(t *testing.T) {
	open := make([]byte, 20)
	fields.PutITCHTime(open, 9*time.Hour+30*time.Minute)
	modified := time.Date(2021, 7, 14, 2, 0, 0, 0, time.UTC) // It is still July 13 in New York.
	for name, want := range map[string]string{
		"12302019.NASDAQ_ITCH50": "2019-12-30T14:30:00Z",
		"07302019.NASDAQ_ITCH50": "2019-07-30T13:30:00Z",
		"S121318-v50.txt":        "2018-12-13T14:30:00Z",
		"20190530.BX_ITCH_50":    "2019-05-30T13:30:00Z",
		"day-2019-03-10.itch":    "2019-03-10T13:30:00Z", // Summer time began at 02:00.
		"day-2019-11-03.itch":    "2019-11-03T14:30:00Z", // Summer time ended at 02:00.
		"part-01020304.itch":     "2021-07-13T13:30:00Z",
		"02302019.NASDAQ_ITCH50": "2021-07-13T13:30:00Z",
	} {
		ar, path := archiveDir(t), tempFile(t, name, binaryFile(open))
		if err := os.Chtimes(path, modified, modified); err != nil {
			t.Fatal(err)
		}
		report := fmt.Sprint(mustImport(t, ar, config{Format: capfile.BinaryFile, Session: session("S"), ITCH: true}, path).Notes)
		got := exportAs(t, ar, "S", capfile.NDJSON)
		if !strings.Contains(got, want) || !strings.Contains(report, "the trading day is "+want[:10]) {
			t.Errorf("%s: want %s, got %s%s", name, want, got, report)
		}
	}
}

func TestCorpusImportAcceptsOnlyKnownProtocols(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(envtest.Corpus(t), "mold64-singles", "*", "*.pcap"))
	if err != nil || len(files) != 18 {
		t.Fatal(len(files), err)
	}
	ar := archiveDir(t)
	for _, f := range files {
		s := mustImport(t, archiveDir(t), config{}, f)
		if len(s.Sessions) != 1 {
			t.Errorf("%s: %+v", f, s.Sessions)
		}
		if strings.HasSuffix(f, "Multiple.Packets.pcap") && fmt.Sprint(s.Sessions[0].HoleList) != "[14764497..19009116 (not_captured)]" {
			t.Errorf("%s: %+v", f, s.Sessions[0])
		}
	}
	s := mustImport(t, ar, config{}, files...)
	var got []string
	for _, r := range s.Sessions {
		got = append(got, fmt.Sprintf("%s/%s %d..%d %d", r.Channel, r.Session, r.FirstSeq, r.HeadSeq-1, r.Messages))
	}
	slices.Sort(got)
	want := []string{
		"233.54.12.111:26477/000010059B 14757701..19009154 42",
		"233.54.12.158:18024/000008367I 329712..344498 3",
		"233.71.185.65:17510/1567326030 3466217..3781397 18", // A heartbeat comes first.
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
	for _, f := range []string{"old-moldudp-32bit.pcap"} {
		_, errs := importFaulty(t, archiveDir(t), config{}, filepath.Join(envtest.Corpus(t), "not-mold64", f))
		if strings.Count(errs, "\n") != 1 || !strings.Contains(errs, "no stream of a known feed") {
			t.Error(f, errs)
		}
	}
	s = mustImport(t, archiveDir(t), config{}, filepath.Join(envtest.Corpus(t), "iex-tops-2017", "TOPS16.pcap.gz"))
	if r := s.Sessions[0]; r.Session != "43cd0000" || r.Messages != 57674 || r.FirstSeq != 1 || r.Holes != 0 {
		t.Errorf("%+v", r)
	}
}

// Detectable damage in a real file is a fault, and its position is reported.
func TestCorpusImportReportsDamage(t *testing.T) {
	orig, err := os.ReadFile(filepath.Join(envtest.Corpus(t), "nasdaq-totalview-2016", "nasdaq.pcap"))
	if err != nil {
		t.Fatal(err)
	}
	rng := envtest.Rand(3, 4)
	rounds := envtest.Size(200, 12)
	seen := 0
	for range rounds {
		b := bytes.Clone(orig)
		at := 24 + rng.IntN(len(b)-24)
		if rng.IntN(2) == 0 {
			b = b[:at]
		} else {
			b[at] ^= byte(1 + rng.IntN(255))
		}
		s := tryImport(t, archiveDir(t), config{}, tempFile(t, "x.pcap", b))
		if s.Faults == 1 && strings.Contains(faultsOf(s), " was not imported") {
			continue // A damaged destination makes a flow of its own. Its fault names that flow, and no byte.
		}
		if errs := faultsOf(s); s.Faults > 0 && !strings.Contains(errs, "byte ") {
			t.Errorf("damage at %d: %s", at, errs)
		}
		if s.Faults > 0 {
			seen++
		}
		// A damaged length shows only at the place to which it leads.
		for _, f := range s.FaultList {
			if f.Position > int64(at)+capfile.MaxFrame || f.Position < int64(at)-1600 {
				t.Errorf("damage at byte %d was reported at %d: %s", at, f.Position, f.Reason)
			}
		}
	}
	if seen < rounds/2 {
		t.Errorf("%d of %d faults were detected", seen, rounds)
	}
}
