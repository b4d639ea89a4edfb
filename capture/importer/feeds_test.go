package importer_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// cboeOf returns a Cboe packet. The number 0 makes it unsequenced, and no text a heartbeat.
func cboeOf(to netip.AddrPort, at time.Duration, unit byte, first uint32, text ...string) dgram {
	b := binary.LittleEndian.AppendUint32([]byte{0, 0, byte(len(text)), unit}, first)
	for _, m := range text {
		b = append(append(b, byte(2+len(m)), 0x20), m...)
	}
	b[0] = byte(len(b))
	return dgram{t0 + moldcast.Stamp(at), to, b}
}

func cmeOf(to netip.AddrPort, at time.Duration, seq uint32) dgram {
	le, sent := binary.LittleEndian, t0+moldcast.Stamp(at)
	return dgram{sent, to, append(le.AppendUint64(le.AppendUint32(nil, seq), uint64(sent)), 10, 0, 0, 0, 46, 0, 1, 0, 9, 0)}
}

func describeTakes(r *importer.Report) (takes []string) {
	for _, s := range r.Sessions {
		takes = append(takes, fmt.Sprintf("%v %d..%d", refOf(s), s.FirstSeq, s.HeadSeq-1))
	}
	slices.Sort(takes)
	return takes
}

func refOf(s importer.Result) string { return fmt.Sprintf("%s/%s@%d", s.Channel, s.Session, s.Take) }

func datagramsOf(t *testing.T, file string) (all []dgram) {
	t.Helper()
	for _, p := range readPackets(t, file) {
		all = append(all, dgram{p.Stamp, p.Dst, p.Payload})
	}
	return all
}

// exportAll returns the exported packets of all recordings in a report, by time.
func exportAll(t *testing.T, ar string, r *importer.Report) (all []dgram) {
	t.Helper()
	for _, s := range r.Sessions {
		all = append(all, datagramsOf(t, tempFile(t, "out.pcap", []byte(exportAs(t, ar, refOf(s), capfile.Pcap))))...)
	}
	if len(r.Sessions) > 1 {
		slices.SortStableFunc(all, func(a, b dgram) int { return int(a.at - b.at) })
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

// roundTrip imports files twice. The export must then have exactly the wanted packets.
func roundTrip(t *testing.T, want []dgram, cfg config, names ...string) (ar string, first *importer.Report) {
	t.Helper()
	ar = archiveDir(t)
	first = mustImport(t, ar, cfg, names...)
	if again := mustImport(t, ar, cfg, names...); again.Messages != 0 || len(again.Sessions) > len(first.Sessions) {
		t.Errorf("the second import has added to %q: %+v", describeTakes(first), again.Sessions)
	}
	wantDatagrams(t, exportAll(t, ar, first), want)
	return ar, first
}

func wantTakes(t *testing.T, r *importer.Report, want ...string) {
	t.Helper()
	if d := cmp.Diff(want, describeTakes(r)); d != "" {
		t.Error(d)
	}
}

func TestCorpusSamplesAreDetectedAndExportedUnchanged(t *testing.T) {
	feeds := map[string]string{
		"iextp": "iex-tp", "memx": "memx", "cboe": "cboe-pitch", "nyse": "nyse-pillar", "cme": "cme-mdp3", "cta": "cta",
		"utp": "moldudp64", "asx": "moldudp64",
		"b3": "b3-umdf", "eurex": "eurex-eobi", "ice": "ice-impact", "miax": "miax-mach", "opra": "opra",
	}
	ofLoop := regexp.MustCompile("RefreshHeader|MdInstrumentDefinition|SnapshotOrder|ProductSummary")
	files, _ := filepath.Glob(filepath.Join(envtest.Corpus(t), "..", "feeds", "*", "*.pcap"))
	if len(files) < 60 {
		t.Fatalf("there are only %d samples", len(files))
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			want, cfg := feeds[filepath.Base(filepath.Dir(file))], config{}
			if want == "moldudp64" || want == "memx" && strings.Contains(file, "StockTradingAction") {
				if r := mustImport(t, archiveDir(t), config{}, file); r.Streams[0].Feed != "moldudp64" {
					t.Error(r.Streams)
				}
				return
			}
			if want == "" {
				if _, errs := importFaulty(t, archiveDir(t), config{}, file); !strings.Contains(errs, "--feed raw") {
					t.Error(errs)
				}
				want, cfg.Feed = "raw", feed.Raw{}
			}
			if ofLoop.MatchString(file) {
				want += feed.LoopSuffix
			}
			if _, r := roundTrip(t, datagramsOf(t, file), cfg, file); r.Streams[0].Feed != want {
				t.Error(r.Streams)
			}
		})
	}
}

// The lines carry resets, a roll-over, and equal unsequenced packets with the same time.
func TestImportMergesLinesAndKeepsUnsequencedPackets(t *testing.T) {
	const ms = time.Millisecond
	line := func(to netip.AddrPort) (all []dgram) {
		at := time.Duration(0)
		for _, first := range []uint32{1<<32 - 20, 1} {
			for i := range uint32(40) {
				seq := first + i
				if seq < first {
					seq++
				}
				if at += ms; i%10 == 5 {
					all = append(all, cboeOf(to, at, 3, 0, "map"), cboeOf(to, at, 3, 0, "map"), cboeOf(to, at, 3, 0, "other"), cboeOf(to, at, 3, seq))
				}
				all = append(all, cboeOf(to, at, 3, seq, fmt.Sprint(first, i)))
			}
			at += time.Minute
		}
		return all
	}
	want := line(lineA)
	both := append(line(lineA), line(lineB)...)
	slices.SortStableFunc(both, func(a, b dgram) int { return int(a.at - b.at) })
	_, r := roundTrip(t, want, config{Channel: "c"}, captureFile(t, "x.pcap", both...))
	wantTakes(t, r, "c.3/160913.3@1 4294967276..4294967315", "c.3/160913.3@2 1..40")
	if n := r.Sessions[0].Unsequenced; n != 24 {
		t.Errorf("%d unsequenced packets", n)
	}
}

func TestImportSeparatesUnitsAndUnrelatedGroups(t *testing.T) {
	other := netip.MustParseAddrPort("239.1.1.3:26400")
	all := []dgram{cboeOf(lineA, 1, 1, 5, "a"), cboeOf(lineB, 2, 2, 5, "b"), cboeOf(other, 3, 1, 900, "c"), cboeOf(lineA, 4, 1, 6, "d")}
	_, r := roundTrip(t, all, config{Channel: "c"}, captureFile(t, "x.pcap", all...))
	wantTakes(t, r, "239.1.1.3:26400.1/160913.1@1 900..900", "c.1/160913.1@1 5..6", "c.2/160913.2@1 5..5")
}

func TestImportContinuesAWeekFromDailyFiles(t *testing.T) {
	var all []dgram
	var files []string
	for day := range 5 {
		for hour := range 23 {
			all = append(all, cmeOf(lineA, time.Duration(24*day+hour)*time.Hour, uint32(23*(day%4)+hour+1)))
		}
		files = append(files, captureFile(t, "day.pcap", all[23*day:]...))
	}
	ar, whole := roundTrip(t, all, config{Channel: "c"}, files...)
	wantTakes(t, whole, "c/20160913@1 1..92", "c/20160917@1 1..23")
	daily := archiveDir(t)
	for _, file := range files {
		mustImport(t, daily, config{Channel: "c"}, file)
	}
	for _, file := range slices.Backward(files) {
		if r := mustImport(t, ar, config{Channel: "c"}, file); r.Messages != 0 || r.Duplicates != 23 {
			t.Errorf("again: %+v", r.Sessions)
		}
	}
	wantDatagrams(t, exportAll(t, daily, whole), all)
}

// The first packets of the second day have no numbers, and one has a wrong time.
func TestImportRepeatsNoPacketBetweenTwoDays(t *testing.T) {
	var all []dgram
	for _, start := range []time.Duration{0, 10 * time.Hour} {
		all = append(all, cboeOf(lineA, start, 1, 0), cboeOf(lineA, start+1, 1, 0, "map"))
		for i := range uint32(30) {
			all = append(all, cboeOf(lineA, start+time.Duration(i+2), 1, i+1, fmt.Sprint(start, i)))
		}
	}
	all[len(all)-1].at += moldcast.Stamp(100 * time.Hour)
	_, r := roundTrip(t, all, config{Channel: "c"}, captureFile(t, "x.pcap", all...))
	wantTakes(t, r, "c.1/160913.1@1 1..30", "c.1/160914.1@1 1..30")
}

func TestImportRawKeepsEachMulticastDestination(t *testing.T) {
	next := t0 + moldcast.Stamp(5*time.Hour)
	all := []dgram{{t0, lineB, []byte("x")}, {t0 + 1, lineA, []byte("x")}, {t0 + 1, lineA, []byte("x")}, {t0 + 2, lineA, nil}, {next, lineA, []byte("y")}}
	unicast := dgram{next, client, []byte("z")}
	file := captureFile(t, "x.pcap", append(all, unicast)...)
	_, r := roundTrip(t, all, config{Feed: feedNamed("raw"), Channel: "c"}, file)
	wantTakes(t, r, "c.A/20160913.A@1 1..3", "c.A/20160914.A@1 1..1", "c.B/20160913.B@1 1..1")
	_, r = roundTrip(t, all, config{Feed: feedNamed("raw")}, file)
	wantTakes(t, r, "239.1.1.1:26400/20160913@1 1..3", "239.1.1.1:26400/20160914@1 1..1", "239.1.1.2:26401/20160913@1 1..1")
	_, r = roundTrip(t, []dgram{unicast}, config{Feed: feedNamed("raw"), Channel: "c", Filter: filter(client)}, file)
	wantTakes(t, r, "c/20160914@1 1..1")
}

func TestImportReportsAFlowThatFitsTwoFeeds(t *testing.T) {
	file := captureFile(t, "x.pcap", dataTo(lineA, 0, 1, 1), cboeOf(lineB, 1, 0, 9, "123456"))
	if r := mustImport(t, archiveDir(t), config{Feed: feedNamed("cboe-pitch")}, file); r.Messages != 1 {
		t.Error(r)
	}
	if r, errs := importFaulty(t, archiveDir(t), config{}, file); r.Messages != 1 || !strings.Contains(errs, "cboe-pitch and nyse-pillar, so choose one with --feed") {
		t.Error(r, errs)
	}
}

// Each reset has the number 1, and a refresh packet and a heartbeat follow it.
func TestImportRepeatsItsDecisionsAboutResets(t *testing.T) {
	var all []dgram
	add := func(flag, count byte, seq uint32, messages ...byte) {
		le := binary.LittleEndian
		b := le.AppendUint64(le.AppendUint32([]byte{byte(16 + len(messages)), 0, flag, count}, seq), uint64(len(all)))
		all = append(all, dgram{t0 + moldcast.Stamp(len(all))*1e6, lineA, append(b, messages...)})
	}
	for take := range byte(3) {
		add(12, 1, 1, 5, 0, 1, 0, take)
		add(19, 1, 77, 4, 0, 35, 0)
		add(1, 0, 2)
		for seq := range uint32(20) {
			add(11, 1, seq+2, 5, 0, 100, 0, take)
		}
	}
	_, r := roundTrip(t, all, config{Channel: "c"}, captureFile(t, "x.pcap", all...))
	wantTakes(t, r, "c/20160913@1 1..21", "c/20160913@2 1..21", "c/20160913@3 1..21")
}

func TestImportKeepsACMEHeartbeatThatRepeatsANumber(t *testing.T) {
	var all []dgram
	for i, seq := range []uint32{1, 2, 2, 2, 3} {
		if all = append(all, cmeOf(lineA, time.Duration(i)*time.Second, seq)); i == 2 || i == 3 {
			all[i].data[16] = 12 // the template of a heartbeat
		}
	}
	_, r := roundTrip(t, all, config{Channel: "c"}, captureFile(t, "x.pcap", all...))
	wantTakes(t, r, "c/20160913@1 1..3")
}
