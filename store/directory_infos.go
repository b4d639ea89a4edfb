package store

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/index"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// This file lets a job concern all recordings of a large directory without opening each one. Retention, for example, must
// know the size and age of every recording, but deletes from only a few. It gets a CachedInfo of the others.
//
// The infos are kept in the file "index" for the next process. They are only a cache: each one names the state of the files
// from which it was computed, and is computed again when that state differs.
//
// The directory d supplies the files (d.disk), the audit log (d.audit) and the loaded recordings (d.views). To compare a recording
// is to check its files against the audit log, which finds the faults that its verdict needs.

// A CachedInfo describes a recording that is not loaded; see Query.NeedsView. It must not be changed.
//
// It includes a verdict, so it must never be out of date. It is used only while the recording's manifest, its list of
// files and its lines in the audit log are unchanged, and only by the version of the program that has computed it.
type CachedInfo struct {
	Info
	Sealed  int            // the number of its segments, including the pruned ones
	Seals   []Seal         // the first seal of each day
	Oldest  moldcast.Stamp // the earliest seal of a segment that is not pruned, or Forever
	OnDisk  LocalFiles     // the segments that have a local file
	Sources string         // the state of the files from which it was computed; see infoReader.sourcesOf

	// IsPlain says that this description may stand for the recording. It is false for one that must be loaded in any case,
	// because it has a writer, a fault, a hold, or other files than its manifest and its segments.
	IsPlain bool
}

// InBucket counts the segments that only the bucket has.
func (x *CachedInfo) InBucket() int { return x.Segments - len(x.OnDisk.Numbers) }

func (x *CachedInfo) isEnoughFor(needsView func(*CachedInfo) bool) bool {
	return x.IsPlain && !needsView(x)
}

// A Seal says when the segment with a number was sealed.
type Seal struct {
	Number uint64
	Time   time.Time
}

// LocalFiles describes the segments that lie in the directory.
type LocalFiles struct {
	Numbers []uint64 // in order
	Bytes   uint64
	First   uint64         // the lowest number, or math.MaxUint64
	Oldest  moldcast.Stamp // the earliest seal, or Forever
	Targets []string       // the URLs of the buckets to which they were uploaded; "" stands for no upload
}

func (l *LocalFiles) add(f File) {
	l.Numbers = append(l.Numbers, f.Number)
	l.Bytes += f.Occupied()
	l.First = min(l.First, f.Number)
	l.Oldest = min(l.Oldest, moldcast.StampOf(f.Sealed))
	l.Targets = slices.Compact(append(l.Targets, f.upload().URL))
}

// cachedInfoOf describes a recording. Its View must have been compared with the audit log.
func cachedInfoOf(v *View, sources string) *CachedInfo {
	s := v.Sealed()
	x := &CachedInfo{Info: v.Info(), Sealed: len(s.Files), Oldest: Forever, Sources: sources}
	x.OnDisk = LocalFiles{First: math.MaxUint64, Oldest: Forever}
	for _, f := range s.Files {
		x.Seals = append(x.Seals, Seal{f.Number, f.Sealed})
		if f.State != Pruned {
			x.Oldest = min(x.Oldest, moldcast.StampOf(f.Sealed))
		}
		if hasLocalFile := f.State < Moved; hasLocalFile { // From the state Moved on, a file is only in the bucket, or pruned.
			x.OnDisk.add(f)
		}
	}
	x.Seals = slices.Clone(slices.CompactFunc(x.Seals, func(a, b Seal) bool { return a.Time.YearDay() == b.Time.YearDay() }))
	names, _ := v.env.disk.List(v.ref.Dir()) // After an error, the count below differs, so the info is not plain.
	isHeld := x.Hold != nil || slices.ContainsFunc(s.Files, func(f File) bool { return f.upload().Held })
	mayHaveFault := x.Fault != "" || s.isUnsure
	hasOnlySegmentsAndManifest := len(names) == len(x.OnDisk.Numbers)+1 && len(s.Snapshots) == 0
	x.IsPlain = !mayHaveFault && !isHeld && hasOnlySegmentsAndManifest
	return x
}

// infoCache has a CachedInfo for each recording of a large directory.
type infoCache struct {
	mu    sync.Mutex // held during I/O; guards the rest
	byRef map[Ref]*CachedInfo
	basis infoBasis

	// round has the recordings that are checked next, a few at each update. The audit log does not show that
	// somebody has changed a file by hand, so each recording gets its turn.
	round []Ref

	unsaved int    // counts the infos that are newer than the file
	folders string // the state of the channels' folders at the last update
}

// infoBasis is what the infos of all recordings depend on. When it changes, all of them are checked again.
type infoBasis struct {
	log    *inventory.Log // is another one if the file was replaced; auditLog.mu guards it
	faults string         // those that concern the whole archive
}

// infosExcept returns the infos of the recordings that have no View. It leaves out those that would have one if they still existed.
func (c *infoCache) infosExcept(views []*View, needsView func(*CachedInfo) bool) []*CachedInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	others := maps.Clone(c.byRef)
	for _, v := range views {
		delete(others, v.ref)
	}
	return slices.DeleteFunc(slices.Collect(maps.Values(others)), func(x *CachedInfo) bool { return !x.isEnoughFor(needsView) })
}

// An infoReader computes infos for one state of the audit log. It is safe for concurrent use.
type infoReader struct {
	infoBasis
	dir    *directory
	common auditExcerpt // what the audit log says about all recordings alike
}

// newInfoReader reads the new lines of the audit log. It also returns the recordings that these lines name, whose infos may
// be out of date.
func newInfoReader(d *directory) (reader infoReader, named []Ref, err error) {
	reader.dir = d
	shared, err := d.compareOnce(nil) // Without Views, it finds only the faults of the whole archive.
	if err != nil {
		return reader, nil, err
	}
	reader.faults = fmt.Sprint(shared.Faults, shared.Unassigned)
	journals, err := d.disk.Numbers(disk.JournalDir, "")
	if err != nil {
		return reader, nil, err
	}
	err = d.audit.with(d.disk, func(log *inventory.Log, breaks []Break) {
		reader.log = log
		reader.common = auditExcerpt{settled: maps.Clone(log.Settled), gaps: log.Gaps(breaks), journals: journals, shared: shared.Faults}
		named = log.DrainMentioned()
	})
	return reader, named, err
}

// sourcesOf returns a text that changes whenever the info of a recording may change: with its manifest, the names of its
// files, its lines in the audit log, or the faults of the whole archive.
func (reader infoReader) sourcesOf(r Ref) string {
	folder, manifest := reader.dir.disk.Status(r.Dir()), reader.dir.disk.Status(r.File(disk.ManifestFile))
	reader.dir.audit.mu.Lock()
	defer reader.dir.audit.mu.Unlock()
	return fmt.Sprintf("%s %d %d %s", reader.faults, folder, manifest, reader.log.StateOf(r.String(), reader.common.journals))
}

// read computes the info of a recording with a temporary View, so it leaves nothing loaded. A recording that is being written
// gets the zero info, which is not plain.
func (reader infoReader) read(r Ref, sources string) *CachedInfo {
	d := reader.dir
	if d.disk.Claimed(r.Dir()) { // A writer holds its lock.
		return new(CachedInfo)
	}
	v := newView(d.views.env, r)
	d.audit.mu.Lock()
	part := reader.common.forRecording(v, reader.log)
	d.audit.mu.Unlock()
	d.compareWith(v, part)
	return cachedInfoOf(v, sources)
}

// update checks all infos at first. Later it checks those of the recordings that are loaded
// or have new lines in the audit log, and a few others in turn. The caller holds mu.
func (c *infoCache) update(d *directory) error {
	reader, due, err := newInfoReader(d)
	if err != nil {
		return err
	}
	share := FewRecordings           // how many recordings of the round this update checks
	if c.basis != reader.infoBasis { // This is the first update, or any info may be out of date.
		c.byRef = map[Ref]*CachedInfo{}
		_ = index.ReadInfos(d.disk, &c.byRef) // After an error, all infos are computed again.
		c.round = nil
		due = slices.AppendSeq(due, maps.Keys(c.byRef))
		share = math.MaxInt
	}
	if len(c.round) == 0 {
		c.round, err = d.listAll()
	}
	share = min(share, len(c.round))
	due = append(due, c.movedByHand(d)...)
	c.renew(reader, sortedRefs(slices.Concat(due, RefsOf(d.views.Views()), c.round[:share])))
	c.round = c.round[share:]
	if err != nil {
		return err
	}
	c.basis = reader.infoBasis
	// The whole file is rewritten, so that waits until 1 % of it is new. Then the bytes written for each change do not grow
	// with the file.
	if c.unsaved > len(c.byRef)/100 {
		c.unsaved = 0
		_ = index.WriteInfos(d.disk, c.byRef) // Without the file, the next process is only slower.
	}
	return nil
}

// movedByHand returns the recordings whose folders have vanished or appeared. Retention must not count
// their bytes wrongly. It lists them only if the folder of a channel has changed.
func (c *infoCache) movedByHand(d *directory) (moved []Ref) {
	channels, _ := d.disk.List(disk.RecordingsDir) // After an error, all infos are checked.
	var folders []byte
	for _, channel := range slices.Sorted(slices.Values(channels)) {
		folders = fmt.Appendln(folders, channel, d.disk.Status(disk.RecordingsDir+"/"+channel))
	}
	if c.folders == string(folders) {
		return nil
	}
	c.folders = string(folders)
	listed, _ := d.listAll()
	vanished := maps.Clone(c.byRef)
	for _, r := range listed {
		if c.byRef[r] == nil {
			moved = append(moved, r)
		}
		delete(vanished, r)
	}
	return slices.AppendSeq(moved, maps.Keys(vanished))
}

// renew replaces the infos of some recordings, if they are no longer valid.
func (c *infoCache) renew(reader infoReader, refs []Ref) {
	var mu sync.Mutex // guards renewed
	renewed := map[Ref]*CachedInfo{}
	var workers errgroup.Group
	workers.SetLimit(reader.dir.workers())
	for _, r := range refs {
		workers.Go(func() error {
			old, sources := c.byRef[r], reader.sourcesOf(r)
			if old == nil || old.Sources != sources {
				x := reader.read(r, sources)
				mu.Lock()
				defer mu.Unlock()
				renewed[r] = x
			}
			return nil
		})
	}
	_ = workers.Wait()
	maps.Copy(c.byRef, renewed)
	maps.DeleteFunc(renewed, func(_ Ref, x *CachedInfo) bool { return !x.IsPlain }) // These are loaded anyway, so storing them saves no time.
	c.unsaved += len(renewed)
}
