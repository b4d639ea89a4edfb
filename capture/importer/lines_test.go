package importer_test

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	gocmp "github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

var faultyLinesBegin = time.Date(2000, 1, 1, 0, 0, 1, 0, time.UTC) // one second after the start of virtual time

// faultyLines returns 30 s of a CME channel with 20 packets a second. The venue's clock is 37 s ahead.
// Line A is 5 ms late in the seconds 3 to 5, line B is dead in 10 to 21, and both lose a packet in 25.
func faultyLines() (all []dgram) {
	for i := range 600 {
		second := i / 20
		at := moldcast.StampOf(faultyLinesBegin.Add(time.Duration(i) * 50 * time.Millisecond))
		data := binary.LittleEndian.AppendUint32(nil, uint32(i+1))
		data = binary.LittleEndian.AppendUint64(data, uint64(at+37e9))
		data = append(data, 10, 0, 0, 0, 46, 0, 1, 0, 9, 0)
		a, b := dgram{at + 10e3, lineA, data}, dgram{at + 30e3, lineB, data}
		if 3 <= second && second <= 5 {
			a.at = b.at + 5e6
		}
		switch {
		case i == 25*20+7:
		case 10 <= second && second <= 21:
			all = append(all, a)
		default:
			all = append(all, a, b)
		}
	}
	slices.SortFunc(all, func(a, b dgram) int { return cmp.Compare(a.at, b.at) })
	return all
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// linesIn describes the only recording of an archive.
func linesIn(a *store.Archive) report.Lines {
	return report.LinesOf(must(a.LoadOne(must(a.Refs(""))[0], store.FilesOnly)), report.Window{})
}

func importedLines(t *testing.T, dir string, cfg config, files ...string) report.Lines {
	mustImport(t, dir, cfg, files...)
	a := openArchive(t, dir)
	defer a.Close()
	return linesIn(a)
}

// capturedLines captures datagrams in virtual time, and returns what is shown 4 s after the last one.
func capturedLines(t *testing.T, all []dgram) (lines report.Lines, st capture.Status) {
	synctest.Test(t, func(t *testing.T) {
		clock := mcast.NewClock()
		network := mcasttest.NewNetwork(mcasttest.Config{Clock: clock})
		cfg := capture.Config{Channel: "x", Receiver: receiver.Config{Clock: clock, Framing: feedNamed("cme-mdp3"), Log: slog.New(slog.DiscardHandler)}}
		inbox := mcast.NewInbox()
		senders := map[netip.AddrPort]*mcasttest.Endpoint{}
		for i, group := range []netip.AddrPort{lineA, lineB} {
			cfg.Lines = append(cfg.Lines, capture.Line{Addr: group})
			inbox.Attach(must(network.Listen(mcast.ListenConfig{Addr: group})), i)
			senders[group] = must(network.Dial(mcast.SendConfig{Addr: group}))
			defer senders[group].Close()
		}
		a := must(store.OpenWriter(archiveDir(t), store.Options{Sync: time.Minute}))
		defer a.Close()
		channel := must(capture.New(cfg, inbox))
		ctx, stop := context.WithCancel(t.Context())
		go func() {
			defer stop()
			for _, d := range all {
				time.Sleep(time.Until(d.at.Time()))
				must(senders[d.to].Send([][]byte{d.data}))
			}
			time.Sleep(4 * time.Second)
			lines = linesIn(a)
		}()
		st = must(channel.Run(ctx, a))
	})
	return lines, st
}

func TestCaptureAndImportShowWhenALineWasLateOrDead(t *testing.T) {
	all, cme := faultyLines(), config{Feed: feedNamed("cme-mdp3"), Channel: "x"}
	whole, dir := captureFile(t, "whole.pcap", all...), archiveDir(t)
	want := importedLines(t, dir, cme, whole)

	lag := report.Spread{Median: 0.005, Max: 0.005}
	late := []report.LateSpan{{Line: "A", From: faultyLinesBegin.Add(3 * time.Second), To: faultyLinesBegin.Add(6 * time.Second), Lag: lag}}
	if diff := gocmp.Diff(late, want.Late); diff != "" {
		t.Error(diff)
	}
	for i, lost := range []string{
		"[0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 1 0 0 0 0]",
		"[0 0 0 0 0 0 0 0 0 0 20 20 20 20 20 20 20 20 20 20 20 20 0 0 0 1 0 0 0 0]",
	} {
		var got []uint64
		for _, step := range want.Lines[i].Steps {
			got = append(got, step.Lost)
		}
		if fmt.Sprint(got) != lost {
			t.Errorf("line %d has lost %v", i, got)
		}
	}

	captured, st := capturedLines(t, all)
	if got, want := st.Lines[0].Latency, (10*time.Microsecond - 37*time.Second).Seconds(); got == nil || got.P50 != want {
		t.Errorf("the latency is %v, want %v", got, want)
	}
	const split = 250 // between two packets of a second
	for what, got := range map[string]report.Lines{
		"a capture":      captured,
		"another import": importedLines(t, dir, cme, whole),
		"two files":      importedLines(t, archiveDir(t), cme, captureFile(t, "1.pcap", all[:split]...), captureFile(t, "2.pcap", all[split:]...)),
	} {
		if diff := gocmp.Diff(want, got); diff != "" {
			t.Errorf("%s: %s", what, diff)
		}
	}
}

func TestAFileOfMessagesSaysNothingAboutLines(t *testing.T) {
	dir := archiveDir(t)
	mustImport(t, dir, config{}, captureFile(t, "x.pcap", dataTo(lineA, 1, 1, 2), dataTo(lineB, 2, 1, 2)))
	messages := tempFile(t, "x.ndjson", []byte(exportAs(t, dir, "S", "ndjson")))
	if got := importedLines(t, archiveDir(t), config{Session: session("S")}, messages); len(got.Lines) > 0 {
		t.Errorf("%+v", got)
	}
}

func TestCorpusLinesOfRealCaptures(t *testing.T) {
	totals := func(name string) (a, b report.LineStep) {
		l := importedLines(t, archiveDir(t), config{}, filepath.Join(envtest.Corpus(t), "..", "feeds", "real", name+".pcap.zst"))
		return l.Lines[0].Total, l.Lines[1].Total
	}
	if _, b := totals("nyse-arca-ab"); b.Packets != 5000 || b.First != 4980 {
		t.Errorf("line B of NYSE: %+v", b)
	}
	if a, b := totals("cme-ab"); int(a.Latency.Median*1e6) != 17 || int(b.Latency.Median*1e6) != 17 {
		t.Errorf("latencies of CME: %+v and %+v", a.Latency, b.Latency)
	}
	if a, b := totals("cboe-edgx-ab"); a.Packets == b.Packets || a.Lost+b.Lost > 0 || a.Latency != nil {
		t.Errorf("the lines of Cboe, which pack differently: %+v and %+v", a, b)
	}
}

func TestOrderOfImportsDoesNotChangeTheLossesOfALine(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	for seed := range uint64(envtest.Size(40, 4)) {
		var files []string
		for part := range slices.Chunk(faultyLines(), 250) {
			files = append(files, captureFile(t, "x.pcap", part...))
		}
		slices.Reverse(files)
		envtest.Rand(seed, 85).Shuffle(min(int(seed), len(files)), func(i, j int) { files[i], files[j] = files[j], files[i] })
		dir := archiveDir(t)
		var got report.Lines
		for _, name := range files {
			got = importedLines(t, dir, config{Feed: feedNamed("cme-mdp3"), Channel: "x"}, name)
		}
		if a, b := got.Lines[0].Total, got.Lines[1].Total; a.Lost != 1 || b.Lost != 241 || got.Fault != "" {
			t.Errorf("seed %d: %+v, %+v %s", seed, a, b, got.Fault)
		}
	}
}
