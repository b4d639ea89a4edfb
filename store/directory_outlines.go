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
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// outlineLayout must change with Outline, and with each rule that changes an Info.
const outlineLayout = 1

// An CachedInfo stands for a recording that is not loaded. It is never changed.
type CachedInfo struct {
	Info
	Sealed  int            // its segments, with the pruned ones
	Seals   []Seal         // the first one of each day
	Oldest  moldcast.Stamp // the earliest seal of a segment that is not pruned, or Forever
	OnDisk  LocalFiles
	Sources string // the outline is valid while this is unchanged; see outliner.sourcesOf

	// IsPlain is false if the recording must be loaded in any case. It has a writer, a fault,
	// a hold, or other files than its manifest and its segments.
	IsPlain bool
}

// A Seal is the number and the time of a segment.
type Seal struct {
	Number uint64
	Time   time.Time
}

// LocalFiles describes the segments that lie in the directory.
type LocalFiles struct {
	Count   int
	Bytes   uint64
	First   uint64         // the lowest number, or math.MaxUint64
	Oldest  moldcast.Stamp // the earliest seal, or Forever
	Targets []string       // the URLs of their copies; "" stands for no copy
}

func (l *LocalFiles) add(f File) {
	l.Count++
	l.Bytes += f.Occupied()
	l.First = min(l.First, f.Number)
	l.Oldest = min(l.Oldest, moldcast.StampOf(f.Sealed))
	l.Targets = slices.Compact(append(l.Targets, f.upload().URL))
}

// outlineOf needs a View that was compared with the audit log.
func outlineOf(v *View, sources string) *CachedInfo {
	s := v.Sealed()
	x := &CachedInfo{Info: v.Info(), Sealed: len(s.Files), Oldest: Forever, Sources: sources}
	x.OnDisk = LocalFiles{First: math.MaxUint64, Oldest: Forever}
	for _, f := range s.Files {
		x.Seals = append(x.Seals, Seal{f.Number, f.Sealed})
		if f.State < Pruned {
			x.Oldest = min(x.Oldest, moldcast.StampOf(f.Sealed))
		}
		if f.State < Moved {
			x.OnDisk.add(f)
		}
	}
	x.Seals = slices.Clone(slices.CompactFunc(x.Seals, func(a, b Seal) bool { return a.Time.YearDay() == b.Time.YearDay() }))
	names, _ := v.archive.local.disk.List(v.ref.Dir()) // After an error, the count differs.
	isHeld := x.Hold != nil || slices.ContainsFunc(s.Files, func(f File) bool { return f.upload().Held })
	x.IsPlain = x.Fault == "" && !s.isUnsure && !isHeld && len(names) == x.OnDisk.Count+1
	return x
}

// outlines has an Outline of each recording of a large directory.
type outlines struct {
	mu      sync.Mutex // held during I/O; guards the rest
	byRef   map[Ref]*CachedInfo
	basis   outlineBasis
	round   []Ref // are checked next, because the audit log does not show a change by hand
	unsaved int
	folders string // the state of the channels' folders at the last update
}

// outlineBasis is what all outlines depend on.
type outlineBasis struct {
	log    *inventory.Log // is another one if the file was replaced; auditLog.mu guards it
	faults string
}

// An outliner checks outlines. It is safe for concurrent use.
type outliner struct {
	outlineBasis
	dir    *directory
	common logged
}

// newOutliner also returns the recordings that the audit log has named since the last call.
func newOutliner(d *directory) (o outliner, named []Ref, err error) {
	o.dir = d
	shared, err := d.compareOnce(nil)
	if err != nil {
		return o, nil, err
	}
	o.faults = fmt.Sprint(outlineLayout, shared.Faults, shared.Unassigned)
	journals, err := d.disk.Numbers(disk.JournalDir, "")
	if err != nil {
		return o, nil, err
	}
	err = d.audit.with(d.disk, func(log *inventory.Log, breaks []Break) {
		o.log = log
		o.common = logged{settled: maps.Clone(log.Settled), gaps: log.Gaps(breaks), journals: journals, shared: shared.Faults}
		named = log.TakeNamed()
	})
	return o, named, err
}

// sourcesOf changes with the manifest of a recording, the names of its files, and its lines in the audit log.
func (o outliner) sourcesOf(r Ref) string {
	folder, manifest := o.dir.disk.Status(r.Dir()), o.dir.disk.Status(r.File(disk.ManifestFile))
	o.dir.audit.mu.Lock()
	defer o.dir.audit.mu.Unlock()
	return fmt.Sprintf("%s %d %d %s", o.faults, folder, manifest, o.log.StateOf(r.String(), o.common.journals))
}

// outline reads a recording, and leaves nothing loaded.
func (o outliner) outline(r Ref, sources string) *CachedInfo {
	d := o.dir
	if d.disk.Claimed(r.Dir()) {
		return new(CachedInfo)
	}
	v := newView(d.archive, r)
	d.audit.mu.Lock()
	part := o.common.of(v, o.log)
	d.audit.mu.Unlock()
	d.compareWith(v, part)
	return outlineOf(v, sources)
}

// update checks all outlines at first. Later it checks those of the recordings that are loaded
// or have new lines in the audit log, and a few others in turn. The caller holds mu.
func (all *outlines) update(d *directory) error {
	o, due, err := newOutliner(d)
	if err != nil {
		return err
	}
	share := fewRecordings
	if all.basis != o.outlineBasis {
		all.byRef = map[Ref]*CachedInfo{}
		_ = d.disk.ReadValue(disk.OutlinesFile, &all.byRef) // Outline.Sources shows another layout.
		all.round = nil
		due = slices.AppendSeq(due, maps.Keys(all.byRef))
		share = math.MaxInt
	}
	if len(all.round) == 0 {
		all.round, err = d.listAll()
	}
	share = min(share, len(all.round))
	due = append(due, all.movedByHand(d)...)
	all.check(o, sorted(slices.Concat(due, RefsOf(d.archive.Views()), all.round[:share])))
	all.round = all.round[share:]
	if err != nil {
		return err
	}
	all.basis = o.outlineBasis
	if all.unsaved > len(all.byRef)/100 { // So the bytes written for each change do not grow with the file.
		all.unsaved = 0
		_ = d.disk.WriteValue(disk.OutlinesFile, all.byRef) // Without the file, the next process is only slower.
	}
	return nil
}

// movedByHand returns the recordings whose folders have vanished or appeared. Retention must not count
// their bytes wrongly. It lists them only if the folder of a channel has changed.
func (all *outlines) movedByHand(d *directory) (moved []Ref) {
	channels, _ := d.disk.List(disk.RecordingsDir) // After an error, all outlines are checked.
	var folders []byte
	for _, channel := range slices.Sorted(slices.Values(channels)) {
		folders = fmt.Appendln(folders, channel, d.disk.Status(disk.RecordingsDir+"/"+channel))
	}
	if hasChanged := set(&all.folders, string(folders)); !hasChanged {
		return nil
	}
	listed, _ := d.listAll()
	vanished := maps.Clone(all.byRef)
	for _, r := range listed {
		if all.byRef[r] == nil {
			moved = append(moved, r)
		}
		delete(vanished, r)
	}
	return slices.AppendSeq(moved, maps.Keys(vanished))
}

// check replaces the outlines of some recordings, if they are no longer valid.
func (all *outlines) check(o outliner, refs []Ref) {
	var mu sync.Mutex // guards renewed
	renewed := map[Ref]*CachedInfo{}
	var workers errgroup.Group
	workers.SetLimit(o.dir.archive.Workers())
	for _, r := range refs {
		workers.Go(func() error {
			old, sources := all.byRef[r], o.sourcesOf(r)
			if old == nil || old.Sources != sources {
				x := o.outline(r, sources)
				mu.Lock()
				defer mu.Unlock()
				renewed[r] = x
			}
			return nil
		})
	}
	_ = workers.Wait()
	maps.Copy(all.byRef, renewed)
	maps.DeleteFunc(renewed, func(_ Ref, x *CachedInfo) bool { return !x.IsPlain }) // These save no time.
	all.unsaved += len(renewed)
}
