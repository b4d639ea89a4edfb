package store

import (
	"errors"
	"sync/atomic"

	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/index"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// This file lets a directory load only the recordings that a query needs. An archive of ten years may have
// a million recordings, so no command can open them all. A bucket has no index, and loads all.
//
// A directory is an archive on a file system. To load a recording is to read its current state into its View, which d.views
// keeps in memory. A load may then compare the View with the audit log, which shows whether files were deleted; a Check says how
// thoroughly. An info (CachedInfo) is a stored summary of a recording, which many jobs can use instead of a View.

// FewRecordings is the size up to which a server loads an archive whole, so that its status lists all recordings.
const FewRecordings = 200

// indexCache is the content of the file "index" in memory; see package index. Each of its two parts is read
// when it is first needed: a command for one day needs only the locations, and a job for all recordings only the infos.
type indexCache struct {
	locations atomic.Pointer[index.Index] // finds recordings by name and time; nil until it is needed
	infoCache
}

// index returns the locations of the recordings, after adding what has happened since the last call.
func (d *directory) index() (x *index.Index, err error) {
	if known := d.cache.locations.Load(); known != nil {
		x, err = known.Update(d.disk)
	} else {
		x, err = index.Open(d.disk)
	}
	if err != nil {
		return nil, err
	}
	d.cache.locations.Store(x)
	return x, nil
}

// loadWithJournals loads some recordings. It adds those that the index may lack, because they are still in a journal or were
// deleted. The comparison needs only the lines of the audit log that name these recordings (OwnLines), so it is cheap.
func (d *directory) loadWithJournals(refs []Ref) error {
	unindexed, err := d.withoutDirectory()
	var views []*View
	for _, r := range sortedRefs(append(unindexed, refs...)) {
		// A recording that cannot be read has the reason in Info.Fault, and must not hide the others. But one that a later
		// version has written is compared, so that the comparison returns compat.ErrNewer.
		if v := d.views.view(r); v.Refresh() == nil || errors.Is(v.Sealed().Err, compat.ErrNewer) {
			views = append(views, v)
		}
	}
	if err != nil {
		return err
	}
	_, err = d.compare(views, OwnLines)
	return err
}

// isLarge reads the audit log, and reports whether it names more than FewRecordings.
func (d *directory) isLarge() (isLarge bool) {
	// The load that follows reports an error.
	_ = d.audit.with(d.disk, func(log *inventory.Log, _ []Break) { isLarge = len(log.Recordings) > FewRecordings })
	return isLarge
}

// loadNeeded implements Query.NeedsView: it loads the recordings for which the cached info is not enough, and updates those that
// are loaded already. It returns the faults that belong to no single recording.
//
// d.refresh loads the recordings that its callback lists. It skips the callback if the archive is unchanged since the caller's
// previous listing, which last remembers, and that listing is recent.
func (d *directory) loadNeeded(last *lastRefresh, needsView func(*CachedInfo) bool, check Check) (Shared, error) {
	var needed []*View
	err := d.refresh(last, func() (_ []Ref, err error) {
		needed, err = d.neededViews(needsView)
		if err != nil {
			return nil, err
		}
		others, err := d.withoutDirectory() // These are only in journals, or were deleted.
		loadedOrNeeded := RefsOf(append(d.views.Views(), needed...))
		return append(others, d.existing(loadedOrNeeded)...), err
	})
	if err != nil || check == FilesOnly { // FilesOnly wants no comparison with the audit log.
		return Shared{}, err
	}
	return d.compare(sortedViews(append(d.views.Views(), needed...)), check)
}

// neededViews brings the cached infos up to date, and returns the recordings for which they are not enough.
func (d *directory) neededViews(needsView func(*CachedInfo) bool) (views []*View, err error) {
	c := &d.cache.infoCache
	c.mu.Lock()
	defer c.mu.Unlock()
	err = c.update(d)
	for r, x := range c.byRef {
		if !x.isEnoughFor(needsView) {
			v := d.views.view(r)
			v.isUsed.Store(true) // So Resident.UnloadIdle keeps it.
			views = append(views, v)
		}
	}
	return views, err
}
