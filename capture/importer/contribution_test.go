package importer_test

import (
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

func storedFiles(t *testing.T, dir string) []store.File {
	a := openArchive(t, dir)
	must(a.Load(store.Query{})).Infos()
	return store.FilesOf(a.Resident().Views())
}

// timedPart returns a file in which message q is sent at second q. Its clock is some seconds ahead.
func timedPart(t *testing.T, first, last, ahead int) string {
	var all []dgram
	for q := first; q <= last; q++ {
		all = append(all, dataTo(lineA, atSecond(q+ahead)-t0, q, 1))
	}
	return captureFile(t, "part.pcap", all...)
}

func atSecond(second int) moldcast.Stamp { return t0 + moldcast.Stamp(second)*1e9 }

func TestTheFastClockOfAFileProvesNoMoreInACopy(t *testing.T) {
	dir := archiveDir(t)
	mustImport(t, dir, config{}, timedPart(t, 1, 100, 0))
	mustImport(t, dir, config{}, timedPart(t, 80, 200, 37))
	source, copied := openArchive(t, dir), must(store.OpenWriter(t.TempDir(), store.Options{}))
	channel := must(source.Load(store.Query{})).Infos()[0].Channel
	calendars := must(copied.Calendars(time.Now(), store.WholeLog))
	sync := repair.NewSync(copied, "test", slog.New(slog.DiscardHandler))
	must(0, sync.Channel(t.Context(), repair.ArchiveSite(source, dir), calendars, channel, store.Times{From: atSecond(0), To: atSecond(300)}))
	must(0, copied.Close())

	for until, isComplete := range map[int]bool{190: true, 220: false} {
		period := func(*store.View, hours.Day) (verify.Period, error) {
			return verify.Period{From: atSecond(10).Time(), To: atSecond(until).Time()}, nil
		}
		for name, a := range map[string]*store.Archive{"source": source, "copy": openArchive(t, copied.Dir())} {
			r := must(verify.Judge(t.Context(), a, verify.Request{Names: []string{channel}, Now: time.Now(), Period: period}))
			if (r.Verdict == store.Complete) != isComplete {
				t.Errorf("until second %d, the %s is %s: %+v", until, name, r.Verdict, r.Recordings[0].Period)
			}
		}
	}
}

func TestTheClockOfAFileThatOverlapsAndAddsIsMeasured(t *testing.T) {
	for _, ahead := range []int{37, -37} {
		dir := archiveDir(t)
		adds := timedPart(t, 80, 200, ahead)
		for _, file := range []string{timedPart(t, 1, 100, 0), timedPart(t, 10, 20, 5), adds, adds, timedPart(t, 201, 210, ahead)} {
			mustImport(t, dir, config{}, file)
		}
		var all []store.Witness
		for _, f := range storedFiles(t, dir) {
			all = append(all, f.Witnesses...)
		}
		if len(all) != 1 || all[0].Source != adds || *all[0].Offset != moldcast.Stamp(ahead)*1e9 {
			t.Errorf("%d s ahead: the witnesses are %+v", ahead, all)
		}
	}
}

func TestAnImportStoresTheLinesThatMayBeMissingUnits(t *testing.T) {
	groups := []string{lineA.String(), "239.9.9.1:1", "239.9.9.2:1"}
	firstTwo := groups[0] + " " + groups[1] + ",standby"
	for lines, want := range map[int]string{2: firstTwo, 3: firstTwo + " " + groups[2]} {
		cfg := config{Named: map[netip.AddrPort]importer.NamedChannel{}, Lines: map[string][]string{"cboe": slices.Clone(groups[:lines])}}
		for i, group := range groups[:lines] {
			cfg.Named[netip.MustParseAddrPort(group)] = importer.NamedChannel{Name: "cboe", Feed: feedNamed("cboe-pitch"), IsStandby: i == 1}
		}
		dir := archiveDir(t)
		mustImport(t, dir, cfg, captureFile(t, "cboe.pcap", cboeOf(lineA, 1, 1, 1, "a"), cboeOf(lineA, 2, 1, 2, "b")))
		if got := storedFiles(t, dir)[0].Imports[0].Lines; got != want {
			t.Errorf("of %d lines, it has stored %q, want %q", lines, got, want)
		}
	}
}
