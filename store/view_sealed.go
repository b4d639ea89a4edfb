package store

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// Sealed is what a Backend has found of one recording, except for its journals: the segments, the hold, the snapshots, and
// the differences from the audit log. Jobs read it with [View.Sealed], and only a Backend builds it.
//
// Building it needs I/O, and comparing thousands of segments takes time, while a capture needs the mutex of the same View for
// each packet. So a Sealed value is never changed. A refresh builds the next one without that mutex, and takes the mutex only
// to swap the two. Whoever still has the old value has a consistent picture, and needs no lock.
//
// A later value has every segment of an earlier one, and a pruned segment stays pruned. So a file that vanishes becomes a
// fault, and is not simply forgotten.
//
// In a bucket, several nodes may have uploaded the same recording. The rank of a segment says which: 1 for the first node, and
// so on. The segments of a local directory have rank 0.
type Sealed struct {
	Files     []File                             // the segments with the pruned ones, by rank and number
	Facts     *ledger.Facts                      // of all nodes together; nil in a directory
	Snapshots map[moldcast.Seq]*history.Snapshot // the application's snapshots by sequence; nil for a removed one

	Holds            Holds // as the manifest or the bucket has them; View.Protection adds the audit log
	HoldsAreBorrowed bool  // the holds are those of another recording, which may have the same messages

	Found   []Fault        // the damage that the last verification has stored
	FoundAt moldcast.Stamp // when it has stored that

	// These come from the last comparison with the audit log.
	Differences []Fault           // such as a segment that is missing or was replaced
	Settled     inventory.Settled // the faults that a repair has ended, or a person has accepted
	LostTimes   ledger.Times      // when the recording was written to journals that were then deleted
	IsPending   bool              // further segments are not uploaded yet, so the recording is not complete

	Err        error // set if the manifest is damaged or cannot be read
	IsReplaced bool  // another View has this name now, so this one gets no more updates

	// Only a directory sets these.
	ManifestSize int64              // the bytes of the manifest that this value describes
	inputs       sealedInputs       // from which this value was computed
	suspects     inventory.Suspects // the differences that this comparison has seen
	isUnsure     bool               // a difference is new, so directory.compare must look again
	lastNumber   uint64             // the highest number that a segment has had

	segments []*storedSegment              // those of Files that are not pruned
	places   ledger.Places[*storedSegment] // finds the segments that have a message
}

// Sealed returns what the last refresh has found. The caller must not change it.
func (v *View) Sealed() *Sealed {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.state.Sealed
}

// replace gives the View the value that build makes of a copy of the present one. Segments that
// the result lacks are kept, and pruned ones stay pruned.
//
// The function build may read files. It runs again if another goroutine was faster. It must not
// change the elements of a slice or a map.
func (v *View) replace(build func(Sealed) Sealed) {
	old := v.Sealed()
	next := build(*old)
	changes := next.completeAfter(old, v) // This takes time, so it runs without the mutex that Append needs.
	if !v.swap(old, &next, changes) {
		v.replace(build)
		return
	}
	v.env.evict(changes)
}

// swap reports whether the View still had the old value, and has the next one now.
func (v *View) swap(old, next *Sealed, changes segmentChanges) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.state.Sealed != old {
		return false
	}
	v.state.adopt(next, changes)
	v.lastSegment.Store(next.lastNumber)
	return true
}

// segmentChanges says how the segments of a Sealed value differ from those of the value before it. The View enters these
// changes in its ledger, and closes the files that they make obsolete.
type segmentChanges struct {
	added, pruned, missing []*storedSegment
	replaced               []*storedSegment // another file has their place
	moved                  []*storedSegment // they are read from another place now
}

// completeAfter prepares a new value to follow old, and returns the changes. It adds the segments that only old has, sorts
// all of them, and computes the private lists. If both values have a segment, the stable sort keeps the new description.
func (s *Sealed) completeAfter(old *Sealed, v *View) (changes segmentChanges) {
	s.Files = slices.Concat(s.Files, old.Files)
	slices.SortStableFunc(s.Files, func(a, b File) int { return a.id().compare(b.id()) })
	s.Files = slices.Clone(slices.CompactFunc(s.Files, func(a, b File) bool { return a.id() == b.id() }))
	s.lastNumber = max(s.lastNumber, old.lastNumber)
	s.segments = nil
	for i := range s.Files {
		f := &s.Files[i]
		changes.add(f, old.file(f.id()), v)
		if f.State != Pruned {
			s.segments = append(s.segments, f.segment)
		}
	}
	// Other stored damage may mean that a repair has replaced files that are open, so all are opened again.
	if !slices.Equal(s.Found, old.Found) {
		changes.moved = s.segments
	}
	s.places = old.places
	if !slices.Equal(s.segments, old.segments) {
		s.places = ledger.NewPlaces(s.segments, func(s *storedSegment) []ledger.TimedRange { return s.Ranges })
	}
	return changes
}

// add connects f with the storedSegment that reads its file, and notes how f differs from before, which describes the same
// segment in the old value. For a new segment, before is the zero File.
func (c *segmentChanges) add(f *File, before File, v *View) {
	switch {
	case before.State == Pruned:
		*f = before // A pruned segment stays pruned.
		return
	case before.isSameFile(f):
		f.segment = before.segment
	default:
		f.segment = &storedSegment{Info: f.Info, view: v, rank: f.Rank, name: f.Name, loaded: time.Now()}
		c.added = append(c.added, f.segment)
		if before.segment != nil {
			c.replaced = append(c.replaced, before.segment)
		}
		before = File{Upload: f.Upload} // So a new file can count as missing below, but not as moved.
	}
	f.View = v
	f.Loaded = f.segment.loaded
	switch {
	case f.State == Pruned:
		c.pruned = append(c.pruned, f.segment)
	case f.isMissing() && !before.isMissing():
		c.missing = append(c.missing, f.segment)
	case f.upload() != before.upload():
		c.moved = append(c.moved, f.segment)
	}
}

// upload is zero for a file that is not in the bucket.
func (f File) upload() history.Upload {
	if f.Upload == nil {
		return history.Upload{}
	}
	return *f.Upload
}

// isSameFile reports whether two descriptions are of the same content. It compares pointers, because a repair that restores a
// file also describes it anew.
// Two descriptions of a lost segment, which only the audit log still names, count as the same.
func (f File) isSameFile(o *File) bool {
	return f.Info == o.Info || f.isDescribedAsLost() && o.IsLost()
}

func (f File) isMissing() bool { return f.Standing == inventory.Missing || f.isDescribedAsLost() }

// isDescribedAsLost is like IsLost, but also accepts the zero File.
func (f File) isDescribedAsLost() bool { return f.Info != nil && f.IsLost() }

// file returns a segment, even a pruned one, or the zero File.
func (s *Sealed) file(id fileID) File {
	if i, found := slices.BinarySearchFunc(s.Files, id, func(f File, id fileID) int { return f.id().compare(id) }); found {
		return s.Files[i]
	}
	return File{}
}

// evict closes files that are no longer read. They would keep their disk space.
func (env *viewEnv) evict(c segmentChanges) {
	for _, s := range slices.Concat(c.pruned, c.replaced, c.moved) {
		env.tables.Remove(s)
	}
	if len(c.replaced) > 0 {
		env.blocks.Purge()
		env.flats.Purge()
	}
}

// NotePruned makes the View show at once that the segment was deleted on purpose, without waiting for a refresh.
func (f File) NotePruned() {
	f.State = Pruned
	f.View.replace(func(s Sealed) Sealed {
		s.Files = []File{f} // The other segments are kept; see replace.
		return s
	})
}
