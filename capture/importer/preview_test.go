package importer_test

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

// linesUpTo returns what `moldtape cat` prints of some recordings up to a time. The first line lists their channels, because
// those decide whether each line names one.
func linesUpTo(t *testing.T, a *store.Archive, refs []store.Ref, upTo moldcast.Stamp) string {
	t.Helper()
	var out strings.Builder
	var channels []string
	for _, ref := range refs {
		channels = append(channels, ref.Channel)
	}
	slices.Sort(channels)
	fmt.Fprintln(&out, slices.Compact(channels))
	cat, ignore := inspect.NewCat(a, &out), func(string, ...any) {}
	for _, ref := range refs {
		v, err := a.LoadOne(ref, store.FilesOnly)
		if err == nil {
			err = cat.Add(t.Context(), v, inspect.CatConfig{Range: v.Extent(), Channel: ref.String(), Zone: time.UTC, Notef: ignore, Remarkf: ignore})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := cat.RunUpTo(t.Context(), upTo); err != nil && !errors.Is(err, inspect.ErrIncomplete) {
		t.Fatal(err)
	}
	return out.String()
}

// checkPreview imports files, and fails unless the lines of the finished archive begin with those of the preview. It returns the
// number of messages in the preview.
func checkPreview(t *testing.T, after int, files ...string) int {
	t.Helper()
	var preview string
	cfg := config{PreviewAfter: after, Preview: func(b importer.Beginning) { preview += linesUpTo(t, b.Archive, b.Refs, b.UpTo) }}
	dir := archiveDir(t)
	var refs []store.Ref
	for _, s := range tryImport(t, dir, cfg, files...).Sessions {
		refs = append(refs, s.Ref)
	}
	a := openArchive(t, dir)
	defer a.Close()
	all := strings.SplitAfter(linesUpTo(t, a, refs, store.Forever), "\n")
	lines := slices.Collect(strings.Lines(preview))
	for i, line := range lines {
		if line != all[i] {
			t.Fatalf("line %d of the preview is\n%sbut the whole import has\n%s", i, line, all[i])
		}
	}
	return max(len(lines)-1, 0)
}

// unsteadyDay returns the datagrams of a few channels. Each of the things that could change its beginning later occurs by chance.
func unsteadyDay(random *rand.Rand) (all []dgram) {
	const packets, step = 3000, moldcast.Stamp(time.Millisecond)
	sometimes := func(n int) int { return n * (random.IntN(4) / 3) }
	for channel := range 1 + random.IntN(3) {
		a, b := netip.AddrPortFrom(lineA.Addr(), uint16(1000+channel)), netip.AddrPortFrom(lineB.Addr(), uint16(1000+channel))
		begin, lag := moldcast.Stamp(sometimes(random.IntN(2*packets)))*step, moldcast.Stamp(sometimes(random.IntN(2*packets)))*step
		joinOfA, lostOnA, lostOnBoth := sometimes(20), sometimes(random.IntN(packets)), sometimes(random.IntN(packets))
		restart := cmp.Or(sometimes(random.IntN(packets)), packets)
		for i := 1; i < packets; i++ {
			seq, tag := 100+i, fmt.Sprint("c", channel, "m")
			if i >= restart {
				seq, tag = 1+i-restart, tag+"again"
			}
			at := begin + moldcast.Stamp(i)*step + moldcast.Stamp(random.IntN(3))
			if i > joinOfA && i != lostOnA && i != lostOnBoth {
				all = append(all, dataOf("S", a, at, seq, 1, tag))
			}
			if i != lostOnBoth {
				all = append(all, dataOf("S", b, at+lag, seq, 1, tag))
			}
		}
	}
	// The file is in the order of time, except that the packets of one port may be written late.
	delay := moldcast.Stamp(sometimes(random.IntN(2*packets))) * step
	written := func(d dgram) moldcast.Stamp { return d.at + delay*moldcast.Stamp(d.to.Port()%2) }
	slices.SortStableFunc(all, func(x, y dgram) int { return cmp.Compare(written(x), written(y)) })
	return all
}

func TestThePreviewIsTheBeginningOfTheWholeImport(t *testing.T) {
	t.Parallel()
	days, withPreview := envtest.Size(100, 12), 0
	for seed := range uint64(days) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := envtest.Rand(seed, 101)
			all := unsteadyDay(random)
			files := []string{captureFile(t, "all.pcap", all...)}
			if hasFilePerLine := seed%3 == 0; hasFilePerLine {
				isOfA := func(d dgram) bool { return d.to.Addr() == lineA.Addr() }
				files[0] = captureFile(t, "b.pcap", slices.DeleteFunc(slices.Clone(all), isOfA)...)
				files = append(files, captureFile(t, "a.pcap", slices.DeleteFunc(all, func(d dgram) bool { return !isOfA(d) })...))
			}
			if checkPreview(t, 2100+random.IntN(2000), files...) > 0 {
				withPreview++
			}
		})
	}
	if withPreview < days/8 {
		t.Errorf("only %d of %d days have a preview", withPreview, days)
	}
}

func TestCorpusThePreviewOfARealFileIsItsBeginning(t *testing.T) {
	files, _ := filepath.Glob(filepath.Join(envtest.Corpus(t), "..", "feeds", "real", "*.zst"))
	files = append(files, filepath.Join(envtest.Corpus(t), "iex-tops-2017", "TOPS16.pcap.gz"))
	for _, file := range files {
		t.Logf("%s: %d messages", filepath.Base(file), checkPreview(t, 4096, file))
	}
}
