package store

import (
	"context"
	"slices"
	"sync"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/internal/traffic"
)

// A View is the object through which one recording is read. This file has the list of an archive's Views, and the caches that they
// share. A Backend is where the archive lies, a directory or a bucket. It describes the finished files (segments) of a recording
// in a Sealed value, which is never changed: View.replace swaps in a new one.

// These limits bound the memory for reading, however many recordings are loaded.
const (
	openTables   = 64  // segments that are kept open
	cachedBlocks = 128 // decoded blocks that are kept as packets, which need at most 0.8 MB each
	cachedFlats  = 192 // and those that are kept only as messages, for requests, which take 0.2 MB
)

// A viewOwner does for a View what concerns the whole archive. It is all that a View knows of the layers above it.
type viewOwner interface {
	// refresh reads the manifests and the journals of some recordings again.
	refresh(views ...*View) error

	// refreshHolds reads the holds that were added to the audit log since the last call.
	refreshHolds() error

	// loggedHolds returns the holds that the audit log had for a recording when it was last read.
	loggedHolds(recording string) Holds

	// write and remove are Backend.Write and Backend.Remove.
	write(*AuditEntry, *View, *history.Entry) error
	remove(context.Context, File, AuditEntry, disk.Reason) error
}

// viewEnv is what all Views of one archive share.
type viewEnv struct {
	*settings
	owner viewOwner
	disk  *disk.Dir // nil if the archive is a bucket

	tables *lru.Cache[*storedSegment, *segment.Table]
	blocks *lru.Cache[Block, []moldcast.Piece]
	flats  *lru.Cache[Block, *record.Flat]
	seals  *traffic.Cache[*storedSegment] // the traffic counts of segments; apart from blocks, so that they displace none

	changeMu sync.Mutex // held by View.Change
}

func newViewEnv(s *settings, owner viewOwner) *viewEnv {
	e := &viewEnv{settings: s, owner: owner, seals: traffic.NewCache[*storedSegment]()}
	// The constructors fail only for sizes below 1.
	e.tables, _ = lru.NewWithEvict(openTables, func(_ *storedSegment, t *segment.Table) { t.Close() })
	e.blocks, _ = lru.New[Block, []moldcast.Piece](cachedBlocks)
	e.flats, _ = lru.New[Block, *record.Flat](cachedFlats)
	return e
}

// A Registry has the Views of an archive that are in memory. Only a Backend gets it, from OpenBackend.
// It is safe for concurrent use.
//
// Each recording has one View, so a server sees at once what a capture in the same process appends. A View
// exists from the first mention of its recording, but Views and Named list it only after it was loaded.
// So nobody takes a recording that has not been read yet for an empty one.
type Registry struct {
	env *viewEnv

	mu     sync.RWMutex // never held during I/O
	byRef  map[Ref]*View
	byName map[moldcast.Session][]*View // the loaded ones; a slice is replaced and never changed
}

func newRegistry(env *viewEnv) *Registry {
	return &Registry{env: env, byRef: map[Ref]*View{}, byName: map[moldcast.Session][]*View{}}
}

// view returns the one View of a recording, which may not be loaded yet.
func (r *Registry) view(ref Ref) *View {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byRef[ref] == nil {
		r.byRef[ref] = newView(r.env, ref)
	}
	return r.byRef[ref]
}

// Views lists the loaded recordings by channel, session and take.
func (r *Registry) Views() (views []*View) {
	r.mu.RLock()
	for _, named := range r.byName {
		views = append(views, named...)
	}
	r.mu.RUnlock()
	slices.SortFunc(views, compareViews)
	return views
}

// Named lists the loaded recordings of a session name by channel and take. It
// neither allocates nor reads the disk. The caller must not change the slice.
func (r *Registry) Named(s moldcast.Session) []*View {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.byName[s]
}

// markLoaded adds a View to Named and Views, unless it was dropped meanwhile.
func (r *Registry) markLoaded(v *View) {
	r.mu.Lock()
	defer r.mu.Unlock()
	named := r.byName[v.ref.Session]
	wasDropped := r.byRef[v.ref] != v
	if i, isListed := slices.BinarySearchFunc(named, v, compareViews); !isListed && !wasDropped {
		// Clip makes Insert copy the slice, which a caller of Named may still read.
		r.byName[v.ref.Session] = slices.Insert(slices.Clip(named), i, v)
	}
}

// drop forgets a recording, unless this process writes it or an unsealed journal still holds a part of it.
func (r *Registry) drop(v *View) {
	stored := v.fileSet()
	isWrittenHere, isInJournal := v.Activity().Local, len(stored.runs) > 0
	if isWrittenHere || isInJournal {
		return
	}
	for _, s := range stored.segments {
		r.env.tables.Remove(s)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byRef, v.ref)
	r.byName[v.ref.Session] = slices.DeleteFunc(slices.Clone(r.byName[v.ref.Session]), func(o *View) bool { return o == v })
}

// Show gives a recording the segments that the Backend has found, and adds it to Views.
func (r *Registry) Show(ref Ref, s Sealed) *View {
	v := r.view(ref)
	v.replace(func(Sealed) Sealed { return s })
	v.recheck() // A file that was damaged may have been restored.
	r.markLoaded(v)
	return v
}

// SetFound gives a View the faults that the Backend has just stored for it.
func (r *Registry) SetFound(v *View, faults []Fault) {
	v.replace(func(s Sealed) Sealed {
		s.Found = faults
		s.FoundAt = r.env.now()
		return s
	})
}

// Hide removes a View from Views, because another View gets its name. Its readers continue with the segments that it has.
func (r *Registry) Hide(v *View) {
	v.replace(func(s Sealed) Sealed {
		s.IsReplaced = true
		return s
	})
	r.drop(v)
}

// Private returns a View of some segments that only the caller knows. Views does not list it.
func (r *Registry) Private(ref Ref, s Sealed) *View { return newPrivateView(r.env, ref, s) }

// sortedViews sorts a list, and removes its repetitions.
func sortedViews(views []*View) []*View {
	slices.SortFunc(views, compareViews)
	return slices.Compact(views)
}

func compareViews(x, y *View) int { return x.ref.Compare(y.ref) }
