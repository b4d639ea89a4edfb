package importer_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

func storedFiles(t *testing.T, dir string) []store.File {
	a := openArchive(t, dir)
	must(a.Sessions())
	return store.FilesOf(a.Views())
}

func TestTheClockOfAFileThatOverlapsAndAddsIsMeasured(t *testing.T) {
	part := func(first, last, ahead int) string {
		var all []dgram
		for q := first; q <= last; q++ {
			all = append(all, dataTo(lineA, 1e18+moldcast.Stamp(q+ahead)*1e9, q, 1))
		}
		return captureFile(t, "part.pcap", all...)
	}
	for _, ahead := range []int{37, -37} {
		dir := archiveDir(t)
		adds := part(80, 200, ahead)
		for _, file := range []string{part(1, 100, 0), part(10, 20, 5), adds, adds, part(201, 210, ahead)} {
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
