package store_test

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/index"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/verify"
)

const oneDay = 24 * time.Hour

var (
	afterPlant = store.Options{Clock: func() time.Time { return PlantEnd }}
	smallPlant = Plant{Channels: 3, Days: 70, Segments: 2} // It is just large enough for cached infos.
)

func writePlant(t testing.TB, p Plant) string {
	dir := t.TempDir()
	p.Write(dir)
	awaitSettled(t)
	return dir
}

// minuteOfNode does what retention, the uploader, the metrics, the healer and the servers do with the archive.
func minuteOfNode(a *store.Archive) {
	Check(a.Audit(store.AuditEntry{Event: store.AuditImport}))
	Must(retention.Apply(Ctx, a, retention.Rules{Keep: 1000 * oneDay, MaxBytes: 1 << 50}, "test"))
	Check(a.Resident().UpdateNeeded(store.NeedsNoView))
	Must(a.Load(store.Query{NeedsView: func(x *store.CachedInfo) bool { return PlantEnd.Sub(moldcast.TimeOrZero(x.LastTime)) < 7*oneDay }}))
	lastDay := store.Times{From: moldcast.StampOf(PlantEnd.Add(-oneDay)), To: moldcast.StampOf(PlantEnd)}
	Must(listing.Offered(Ctx, a, listing.Query{Times: lastDay, IsBrief: true}))
	Check(a.Resident().Update())
}

func verifyLastDay(a *store.Archive) {
	if r := Must(verify.Judge(Ctx, a, verify.Request{Names: []string{"2020-12-31"}, Now: PlantEnd})); !r.Complete {
		panic(fmt.Sprint(r.Verdict, r.Faults))
	}
}

func listSessions(a *store.Archive) { Must(a.Load(store.Query{NeedsView: store.NeedsNoView})).Infos() }

// countingFS counts the operations that read, and their bytes.
type countingFS struct {
	vfs.FS
	operations, bytes atomic.Int64
}

func (c *countingFS) Unwrap() vfs.FS { return c.FS }

func (c *countingFS) Stat(name string) (vfs.FileInfo, error) {
	c.operations.Add(1)
	return c.FS.Stat(name)
}

func (c *countingFS) List(name string) ([]string, error) {
	c.operations.Add(1)
	return c.FS.List(name)
}

func (c *countingFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	c.operations.Add(1)
	f, err := c.FS.Open(name, o...)
	return countingFile{f, &c.bytes}, err
}

type countingFile struct {
	vfs.File
	bytes *atomic.Int64
}

func (f countingFile) Read(b []byte) (int, error) {
	n, err := f.File.Read(b)
	f.bytes.Add(int64(n))
	return n, err
}

func (f countingFile) ReadAt(b []byte, at int64) (int, error) {
	n, err := f.File.ReadAt(b, at)
	f.bytes.Add(int64(n))
	return n, err
}

func TestTheWorkOfANodeDoesNotGrowWithTheArchive(t *testing.T) {
	envtest.LongOnly(t)
	work := map[string][]int64{}
	for _, days := range []int{200, 600} {
		counts := &countingFS{FS: vfs.Default}
		ask(writePlant(t, Plant{Channels: 2, Days: days, Segments: 2}), store.Options{FS: counts, Clock: afterPlant.Clock}, func(a *store.Archive) {
			minuteOfNode(a)
			counts.operations.Store(0)
			counts.bytes.Store(0)
			for range 5 {
				minuteOfNode(a)
			}
			work["operations"] = append(work["operations"], counts.operations.Load())
			work["bytes"] = append(work["bytes"], counts.bytes.Load())
			verifyLastDay(a)
			work["loaded recordings"] = append(work["loaded recordings"], int64(len(a.Resident().Views())))
		})
	}
	t.Log(work)
	for what, counts := range work {
		if young, old := counts[0], counts[1]; old > young+young/10 {
			t.Errorf("%s: %d in a young archive, and %d in an old one", what, young, old)
		}
	}
}

// changesOf returns what may happen to an old recording.
func changesOf(dir string, ref store.Ref) []func() {
	pathOf := func(name string) string { return filepath.Join(dir, name) }
	flip := func(name string) func() {
		return func() {
			content := Must(os.ReadFile(pathOf(name)))
			content[len(content)/2] ^= 1
			Check(os.WriteFile(pathOf(name), content, 0o644))
		}
	}
	write := func(finish func(*store.Archive)) {
		a := Must(store.OpenWriter(dir, store.Options{Batch: true}))
		Fill(Must(a.Record(ref)), 5, 6)
		finish(a)
		Check(a.Close())
	}
	return []func(){
		func() {
			ask(dir, afterPlant, func(a *store.Archive) { Check(a.Hold(ref, store.Hold{Reason: "case", By: "test"})) })
		},
		func() { ask(dir, afterPlant, func(a *store.Archive) { PruneOldest(a) }) },
		func() {
			ask(dir, afterPlant, func(a *store.Archive) { Must(verify.Run(Ctx, a, []store.Ref{ref}, nil)) })
		},
		func() { Check(os.Remove(Must(filepath.Glob(pathOf(ref.File("*.sst"))))[0])) },
		func() { Check(os.RemoveAll(pathOf(ref.Dir()))) },
		func() { write(func(a *store.Archive) { Check(a.Seal(Ctx, nil)) }) },
		func() { write(func(*store.Archive) {}) },
		func() { Check(os.Remove(Must(filepath.Glob(pathOf(disk.JournalDir + "/0*")))[0])) },
		flip(ref.File(disk.ManifestFile)),
		flip(disk.IndexFile),
		flip(disk.AuditFile),
	}
}

func TestCachedInfosChangeNoDescription(t *testing.T) {
	envtest.LongOnly(t)
	dir := writePlant(t, smallPlant)
	ask(dir, afterPlant, listSessions)
	for i := range changesOf(dir, Day1) {
		changesOf(dir, smallPlant.Ref(i%3, 10+i))[i]()
		var got, want []store.Info
		ask(dir, afterPlant, func(a *store.Archive) { got = Must(a.Load(store.Query{NeedsView: store.NeedsNoView})).Infos() })
		ask(dir, afterPlant, func(a *store.Archive) { want = Must(a.Load(store.Query{})).Infos() })
		Equal(t, "recordings", len(got), len(want))
		for n := range want {
			Equal(t, fmt.Sprint("after change ", i), got[n], want[n])
			// JSON also tells an empty list from nil.
			Equal(t, fmt.Sprint("JSON after change ", i), string(Must(json.Marshal(got[n]))), string(Must(json.Marshal(want[n]))))
		}
	}
}

// Another version may judge by other rules. Here its verdicts are "intact", and ours are "complete".
func TestTheVerdictsThatAnotherVersionHasCachedAreNotUsed(t *testing.T) {
	dir := writePlant(t, smallPlant)
	root := disk.Dir{FS: vfs.Default, Root: dir}
	verdict := func() (v store.Verdict) {
		ask(dir, afterPlant, func(a *store.Archive) { v = Must(a.Load(store.Query{NeedsView: store.NeedsNoView})).Infos()[0].Verdict })
		return v
	}
	Equal(t, "at first", verdict(), store.Complete)
	var cached map[store.Ref]*store.CachedInfo
	Check(index.ReadInfos(root, &cached))
	for _, x := range cached {
		x.Verdict = store.Intact
	}
	Check(index.WriteInfos(root, cached))
	ask(dir, afterPlant, func(a *store.Archive) {
		Check(a.Audit(store.AuditEntry{Event: store.AuditImport}))
		Must(a.Load(store.Query{To: 1, Check: store.OwnLines})) // This replaces the other part of the file.
	})
	Equal(t, "from the cache of this version", verdict(), store.Intact)

	file := Must(os.ReadFile(root.Path(disk.IndexFile)))
	version := 8 + binary.NativeEndian.Uint64(file) // The infos follow the locations, and begin with the version.
	file[version]++
	Check(os.WriteFile(root.Path(disk.IndexFile), file, 0o644))
	Equal(t, "with the cache of another version", verdict(), store.Complete)
}

func TestANodeFindsAnOldSegmentThatWasDeletedByHand(t *testing.T) {
	dir, ref := writePlant(t, smallPlant), smallPlant.Ref(2, 9)
	ask(dir, afterPlant, func(a *store.Archive) {
		listSessions(a)
		Check(os.Remove(filepath.Join(dir, ref.File(disk.SegmentName(19)))))
		listSessions(a)
		listSessions(a)
		Equal(t, "verdict after one round", InMemory(a, ref).Info().Verdict, store.Incomplete)
	})
}

func TestANodeNoticesDeletedFoldersAtOnce(t *testing.T) {
	dir := writePlant(t, smallPlant)
	a := Must(store.Open(dir, afterPlant))
	defer a.Close()
	total := Must(retention.Apply(Ctx, a, retention.Rules{Keep: -1, MaxBytes: -1}, "test")).BytesAfter
	deleted := Must(filepath.Glob(dir + "/recordings/*/*"))[10:65]
	for _, folder := range deleted {
		Check(os.RemoveAll(folder))
	}
	if r := Must(retention.Apply(Ctx, a, retention.Rules{Keep: -1, MaxBytes: int64(total * 9 / 10)}, "test")); r.Removed > 0 {
		t.Errorf("%d segments were removed, although the archive fits", r.Removed)
	}
	faulty := slices.DeleteFunc(Must(a.Load(store.Query{NeedsView: store.NeedsNoView})).Infos(), func(i store.Info) bool { return i.Verdict == store.Complete })
	if len(faulty) != len(deleted) {
		t.Errorf("%d recordings are not complete, want %d", len(faulty), len(deleted))
	}
}

func TestANodeRemovesWhatAPruneWould(t *testing.T) {
	dir := writePlant(t, smallPlant)
	node := Must(store.Open(dir, afterPlant))
	defer node.Close()
	Check(node.Hold(smallPlant.Ref(1, 1), store.Hold{Reason: "case"}))
	size := int64(Must(retention.Apply(Ctx, node, retention.Rules{Keep: -1, MaxBytes: -1}, "test")).BytesAfter)
	for _, rules := range []retention.Rules{
		{Keep: -1, MaxBytes: size - 16_000},
		{Keep: 65 * oneDay, MaxBytes: -1},
		{Keep: -1, MaxBytes: -1, Before: smallPlant.TimeOf(6, 1)},
	} {
		minuteOfNode(node)
		var want retention.Report
		ask(dir, afterPlant, func(a *store.Archive) { want = Must(retention.Prune(Ctx, a, rules, true, "test")) })
		got := Must(retention.Apply(Ctx, node, rules, "test"))
		Equal(t, "report: removed", got.Removed, max(1, len(want.Items)))
		Equal(t, "report: bytes before", got.BytesBefore, want.BytesBefore)
		Equal(t, "report: bytes after", got.BytesAfter, want.BytesAfter)
		for _, item := range want.Items {
			_, err := os.Stat(filepath.Join(dir, Must(node.Find(item.Session)).File(item.Segment)))
			Equal(t, item.Session+" is removed", errors.Is(err, fs.ErrNotExist), true)
		}
	}
}

func TestANodeUnloadsIdleRecordingsAndStillServesThem(t *testing.T) {
	ask(writePlant(t, smallPlant), afterPlant, func(a *store.Archive) {
		Must(a.Load(store.Query{}))
		Check(a.Resident().Update())
		a.Resident().UnloadIdle()
		minuteOfNode(a)
		a.Resident().UnloadIdle()
		Equal(t, "loaded recordings", len(a.Resident().Views()), 7*smallPlant.Channels)
		old := smallPlant.Ref(0, 5).Session
		a.Resident().LoadNamed(old)
		Equal(t, "served recordings", len(a.Resident().Named(old)), smallPlant.Channels)
	})
}

// BenchmarkPlant compares 10 days of 200 channels with 200 days, which have a million segments.
// If MOLDTAPE_PLANT names a directory, the archives stay there for later runs and for other versions.
func BenchmarkPlant(b *testing.B) {
	for _, days := range []int{10, 200} {
		b.Run(fmt.Sprint(days, "_days"), func(b *testing.B) {
			dir := filepath.Join(cmp.Or(os.Getenv("MOLDTAPE_PLANT"), b.TempDir()), fmt.Sprint(days))
			if _, err := os.Stat(dir); err != nil {
				Plant{Channels: 200, Days: days, Segments: 25}.Write(dir)
			}
			ask(dir, afterPlant, minuteOfNode) // This stores the caches.
			for name, question := range map[string]func(*store.Archive){"verify": verifyLastDay, "sessions": listSessions, "first_minute": minuteOfNode} {
				b.Run(name, func(b *testing.B) {
					for b.Loop() {
						ask(dir, afterPlant, question)
					}
				})
			}
			b.Run("minute", func(b *testing.B) { ask(dir, afterPlant, func(a *store.Archive) { measureMinutes(b, a) }) })
		})
	}
}

func measureMinutes(b *testing.B, a *store.Archive) {
	minuteOfNode(a)
	for b.Loop() {
		minuteOfNode(a)
	}
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	b.ReportMetric(float64(m.HeapAlloc>>20), "MiB")
}
