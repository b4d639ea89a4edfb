package store

import (
	"maps"
	"slices"
	"sync"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/index"
)

// Resident is the set of recordings that an archive has in memory. It is for a server or another process that follows the
// archive for months, and that must answer without touching the disk. Other jobs call [Archive.Load], and use
// this set only to see what their own loads and repairs have read so far.
//
// The set has what Update has loaded, and what any Load of this process has added. So it is not a list of the archive:
// a large archive has further recordings, and LoadNamed adds them when a client names them. It is safe for concurrent use.
type Resident struct {
	archive *Archive

	// Update and UpdateNeeded list the directory only if it has changed since their own last call.
	lastUpdate, lastUpdateNeeded lastRefresh

	mu sync.RWMutex // guards followed; never held during I/O

	// followed has the session names whose recordings are all loaded, and are kept up to date. The value is any one of these
	// recordings, from which Update finds the others.
	followed map[moldcast.Session]Ref
}

// Resident returns the recordings that this Archive keeps in memory, for a server. Each call returns the same set.
func (a *Archive) Resident() *Resident { return &a.resident }

// Views lists the recordings in memory by channel, session and take. It does not read the disk.
func (r *Resident) Views() []*View { return r.archive.views.Views() }

// Named lists the recordings in memory that have a session name, by channel and take. It
// neither allocates nor reads the disk. The caller must not change the slice.
func (r *Resident) Named(s moldcast.Session) []*View { return r.archive.views.Named(s) }

// Update reads what other processes have added or removed. Of a large archive it loads only the newest recordings
// of each channel, and updates those that are in memory. It is cheap enough for twenty calls a second.
func (r *Resident) Update() error {
	a, d := r.archive, r.archive.local // local is the archive's directory, or nil for a bucket.
	if d == nil {
		return a.distant.LoadNewest()
	}
	var refs []Ref
	// refresh calls the function only if the archive has changed, or after some time. It loads the recordings that the function
	// returns, and forgets the others.
	err := d.refresh(&r.lastUpdate, func() ([]Ref, error) {
		x, err := d.index()
		// A small archive is loaded whole. So is one without an index, because a server must work even if the audit log, from
		// which the index is built, cannot be read.
		if err != nil || x.Len() <= FewRecordings {
			refs, err = d.listAll()
			return refs, err
		}
		others, err := d.withoutDirectory() // These are only in journals, or were deleted.
		r.mu.RLock()
		followed := slices.Collect(maps.Values(r.followed)) // A recording that was deleted by hand may be copied back.
		r.mu.RUnlock()
		newestOfEachChannel := x.Newest("", Forever)
		refs = d.existing(withSameNames(x, slices.Concat(others, newestOfEachChannel, RefsOf(r.Views()), followed)))
		return append(others, refs...), err
	})
	r.noteFollowed(refs)
	// A recording from an unknown sender never counts as the newest one of its channel, but the index cannot know that. The
	// true newest one may then be any other, so all recordings are loaded.
	if slices.ContainsFunc(refs, func(ref Ref) bool { return a.views.view(ref).Activity().UnknownSender }) {
		return a.refresh()
	}
	return err
}

// UpdateNeeded is Update for the uploader, which selects its recordings as Query.NeedsView does. It also reads
// the holds in the audit log. It calls needsView only after a change of the archive, or else every 10 seconds.
func (r *Resident) UpdateNeeded(needsView func(*CachedInfo) bool) (err error) {
	a := r.archive
	if a.isLarge() {
		_, err = a.local.loadNeeded(&r.lastUpdateNeeded, needsView, FilesOnly)
	} else {
		err = a.refresh()
	}
	if err != nil {
		return err
	}
	return a.refreshHolds()
}

// withSameNames adds all recordings that have the session name of one of refs. A request names only the session,
// so a server must know all of them to choose one.
func withSameNames(x *index.Index, refs []Ref) []Ref {
	seen := map[moldcast.Session]bool{}
	for _, r := range refs {
		if !seen[r.Session] {
			seen[r.Session] = true
			refs = append(refs, x.Named(r.Session)...)
		}
	}
	return refs
}

// HasAll reports whether Named has all recordings of a session name. It neither allocates nor reads the disk.
func (r *Resident) HasAll(s moldcast.Session) bool {
	if r.archive.local == nil {
		return !r.archive.distant.Hides(s)
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	x := r.archive.local.cache.locations.Load() // the index of all recordings as it was last read, or nil
	_, isFollowed := r.followed[s]
	return isFollowed || x == nil || !x.Has(s) // Without an entry in the index, there is nothing more to load.
}

// LoadNamed loads the recordings of a session name, unless HasAll is true. That stays false while a bucket cannot be read.
func (r *Resident) LoadNamed(s moldcast.Session) {
	if r.HasAll(s) {
		return
	}
	d := r.archive.local
	if d == nil {
		_ = r.archive.distant.LoadWhere(func(ref Ref, _ Times) bool { return ref.Session == s }) // Update reports the error.
		return
	}
	refs := d.cache.locations.Load().Named(s)
	for _, ref := range d.existing(slices.Clone(refs)) {
		_ = d.views.view(ref).Refresh() // The error is in Info.Fault.
	}
	r.noteFollowed(refs)
}

func (r *Resident) noteFollowed(refs []Ref) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, ref := range refs {
		r.followed[ref.Session] = ref
	}
}

// UnloadIdle forgets the recordings of a large directory that nobody has refreshed or loaded since its last
// call, except for the newest ones. So the work of a node does not grow with the days that it has run.
func (r *Resident) UnloadIdle() {
	a := r.archive
	if len(r.Views()) <= FewRecordings {
		return
	}
	// Loading the newest recording of each channel counts as a use, so those stay.
	if err := a.loadIndexed(func(x *index.Index) []Ref { return x.Newest("", Forever) }); err != nil {
		return // The other jobs of the node report the error.
	}
	for _, v := range r.Views() {
		wasUsed := v.isUsed.Swap(false)
		if wasUsed || v.Info().Fault != "" { // The damage that a reader has found is known only in memory.
			continue
		}
		a.views.drop(v)
		r.mu.Lock()
		delete(r.followed, v.ref.Session)
		r.mu.Unlock()
	}
}
