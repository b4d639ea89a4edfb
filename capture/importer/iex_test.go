package importer_test

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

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

// IEX-TP is detected, unless Config.Feed names another feed.
func TestImportDetectsIEX(t *testing.T) {
	file := captureFile(t, "iex.pcap", iexDay()...)
	for _, cfg := range []config{{}, {Feed: feed.IEX{}}, {Filter: filter(lineA)}} {
		ar := archiveDir(t)
		s := mustImport(t, ar, cfg, file)
		if len(s.Sessions) != 1 || len(s.Streams) != 1 || s.Streams[0].Feed != "iex-tp" {
			t.Fatalf("%+v: %+v", cfg, s)
		}
		r := s.Sessions[0]
		if r.Channel != lineA.String() || r.Session != "0000002a" || r.Take != 1 || r.FirstSeq != 1 || r.HeadSeq != 6 || r.Messages != 5 || r.Holes != 0 {
			t.Errorf("%+v: %+v", cfg, r)
		}
		if got := exported(t, ar, "0000002a"); len(got) != 5 {
			t.Errorf("%+v: %q", cfg, got)
		}
		if s := mustImport(t, ar, cfg, file); s.Messages != 0 || s.Duplicates != 5 {
			t.Errorf("%+v again: %+v", cfg, s)
		}
	}
	if _, errs := importFaulty(t, archiveDir(t), config{Feed: feedNamed("moldudp64")}, file); !strings.Contains(errs, "no moldudp64 stream") {
		t.Error(errs)
	}
	if _, errs := importFaulty(t, archiveDir(t), config{Feed: feedNamed("iex-tp")}, captureFile(t, "mold.pcap", dataTo(lineA, 0, 1, 2))); !strings.Contains(errs, "as iex-tp") {
		t.Error(errs)
	}
}

// Missing messages are a hole, also if a heartbeat reveals the gap.
func TestImportRecordsIEXGapsAsHoles(t *testing.T) {
	t.Parallel()
	ds := iexDay()
	ds[2] = iexOf(0x2a, ds[2].at-t0, 4)
	ds[3] = iexOf(0x2a, ds[3].at-t0, 4, "", "five")
	s := mustImport(t, archiveDir(t), config{}, captureFile(t, "iex.pcap", ds...))
	if got := fmt.Sprint(s.Sessions[0].HoleList); got != "[3..3 (not_captured)]" {
		t.Errorf("%s of %+v", got, s.Sessions[0])
	}
}

// A restart at 1 with the same session id begins a take. Another id begins a session.
func TestImportSeparatesIEXRestarts(t *testing.T) {
	sec := moldcast.Stamp(time.Second)
	file := captureFile(t, "iex.pcap",
		iexOf(0x2a, 1*sec, 1, "a1", "a2"), iexOf(0x2a, 2*sec, 3, "a3"),
		iexOf(0x2a, 3*sec, 1, "b1", "b2"), iexOf(0x2a, 4*sec, 3, "b3", "b4"), iexOf(0x2a, 5*sec, 5),
		iexOf(0x2a, 6*sec, 1, "c1"), iexOf(0x2a, 7*sec, 2, "c2"),
		iexOf(0x2b, 8*sec, 1, "d1"),
	)
	ar := archiveDir(t)
	s := mustImport(t, ar, config{}, file)
	var got []string
	for _, r := range s.Sessions {
		got = append(got, fmt.Sprintf("%s@%d %d..%d", r.Session, r.Take, r.FirstSeq, r.HeadSeq-1))
	}
	slices.Sort(got)
	if d := cmp.Diff([]string{"0000002a@1 1..3", "0000002a@2 1..4", "0000002a@3 1..2", "0000002b@1 1..1"}, got); d != "" {
		t.Fatal(d)
	}
	for name, want := range map[string]string{"0000002a": "a1a2a3", "0000002a@2": "b1b2b3b4", "0000002a@3": "c1c2", "0000002b": "d1"} {
		if got := exportAs(t, ar, name, capfile.Raw); got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
	if s := mustImport(t, ar, config{}, file); s.Messages != 0 || s.Conflicts != 0 || s.Duplicates != 10 {
		t.Errorf("again: %+v", s)
	}
}

// The last packet is truncated by the end of the file or the snapshot length, or has
// a wrong length field. It is reported, and the other packets are stored.
func TestImportReportsATruncatedIEXPacket(t *testing.T) {
	const n = 100
	var ds []dgram
	for i := range n {
		ds = append(ds, iexOf(0x2a, moldcast.Stamp(i)*1000, 1+i, fmt.Sprint(i)))
	}
	ds = append(ds, iexOf(0x2a, n*1000, 1+n, "last"))
	whole, err := os.ReadFile(captureFile(t, "iex.pcap", ds...))
	if err != nil {
		t.Fatal(err)
	}
	last := ds[n].data
	frame := 14 + 20 + 8 + len(last)
	record := len(whole) - 16 - frame
	short := slices.Clone(whole[:len(whole)-2])
	binary.LittleEndian.PutUint32(short[record+8:], uint32(frame-2))
	ds[n].data = last[:len(last)-2]
	lied, err := os.ReadFile(captureFile(t, "lies.pcap", ds...))
	if err != nil {
		t.Fatal(err)
	}
	for name, b := range map[string][]byte{"file": whole[:len(whole)-2], "frame": short, "datagram": lied} {
		ar := archiveDir(t)
		s, errs := importFaulty(t, ar, config{}, tempFile(t, name+".pcap", b))
		if s.Faults != 1 || s.FaultList[0].Position != int64(record) || strings.Count(errs, "\n") != 1 || !strings.Contains(errs, fmt.Sprintf("byte %d (frame %d)", record, n+1)) {
			t.Errorf("%s: %+v; %s", name, s.FaultList, errs)
		}
		if len(s.Sessions) != 1 || s.Sessions[0].Messages != n || s.Sessions[0].FirstSeq != 1 {
			t.Errorf("%s: %+v", name, s.Sessions)
		}
	}
}

func TestCorpusAnHourOfIEXIsExportedUnchanged(t *testing.T) {
	envtest.LongOnly(t)
	for _, name := range []string{"deep.pcap.zst", "tops.pcap.zst"} {
		file := filepath.Join(envtest.Corpus(t), "..", "feeds", "iex-2026", name)
		roundTrip(t, datagramsOf(t, file), config{}, file)
	}
}
