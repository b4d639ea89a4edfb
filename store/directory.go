package store

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
)

// fullRefreshEvery bounds the time until Refresh sees recordings that were copied into
// the archive or deleted by hand.
const fullRefreshEvery = 10 * time.Second

// A directory is the Backend of an archive on a file system. Only it has journals.
// This file has its Catalog.
type directory struct {
	disk     disk.Dir
	archive  *Archive
	journals journalSet
	holds    history.LoggedHolds
	free     atomic.Int64 // bytes on the disk at the last checkFree

	identity identity.Keeper
	channels disk.Locks
	appendMu sync.Mutex // orders the goroutines that append to manifests and the audit log

	inventoryMu sync.Mutex
	inventory   history.Follower
	deleted     sync.Map // its keys are the Refs of which only the inventory knows

	refreshMu   sync.Mutex
	refreshed   identity.Fingerprint // at the last refresh of all recordings
	refreshedAt time.Time
}

func newDirectory(a *Archive, root string) *directory {
	d := &directory{disk: disk.Dir{FS: a.opts.FS, Root: root}, archive: a}
	d.identity = identity.Keeper{Dir: d.disk, Renew: d.newIdentity}
	d.journals.dir = d
	d.journals.open = map[uint64]*openJournal{}
	d.free.Store(math.MaxInt64)
	return d
}

func (d *directory) Name() string { return d.disk.Root }

func (d *directory) close() {
	for _, j := range d.journals.all() {
		j.Close()
	}
	d.channels.Release()
}

func (d *directory) Has(r Ref) bool { return !d.disk.Missing(r.Dir()) }

func (d *directory) Refs(s disk.Selection) ([]Ref, error) {
	journals, err := d.journals.list()
	if err != nil {
		return nil, err
	}
	refs, err := d.disk.Recordings(s)
	if err != nil {
		return nil, err
	}
	// After a crash a journal may hold a recording whose directory was lost.
	for _, j := range journals {
		for _, r := range j.Header().Runs {
			if s.Has(r.Ref) {
				refs = append(refs, r.Ref)
			}
		}
	}
	for key := range d.deleted.Range {
		if r := key.(Ref); s.Has(r) {
			refs = append(refs, r)
		}
	}
	return refs, nil
}

func (d *directory) Load(v *View) error {
	journals, err := d.journals.list()
	if err != nil {
		return err
	}
	for _, j := range journals {
		if !j.Header().Holds(v.ref) {
			continue
		}
		if err := j.scan(); err != nil {
			return err
		}
	}
	return d.loadScanned(v)
}

// loadScanned completes the update of a View after the journals were scanned.
func (d *directory) loadScanned(v *View) error {
	err := v.manifest.read()
	claimed := !v.Activity().Local && d.disk.Claimed(v.ref.Dir())
	v.locked(func(h *holdings) { h.writtenElsewhere = claimed && h.recording == nil })
	d.archive.addLoaded(v)
	return err
}

func (d *directory) Refresh(full bool) error {
	d.refreshMu.Lock()
	defer d.refreshMu.Unlock()
	now := identity.FingerprintOf(d.disk)
	full = full || now != d.refreshed || time.Since(d.refreshedAt) >= fullRefreshEvery

	var refs []Ref
	var err error
	if full {
		if err := identity.CheckFormat(d.disk); err != nil {
			return err
		}
		refs, err = d.dropDeleted()
		if err != nil {
			return err
		}
	}
	journals, err := d.journals.list()
	if err != nil {
		return err
	}
	for _, j := range journals {
		_ = j.scan() // The journal keeps an error, and its recordings report it.
		for _, r := range j.Header().Runs {
			refs = append(refs, r.Ref)
		}
	}
	for _, r := range refs {
		_ = d.loadScanned(d.archive.view(r)) // The error is in Info.Fault.
	}
	if full {
		d.refreshed = now
		d.refreshedAt = time.Now()
	}
	return nil
}

// dropDeleted forgets the recordings that were deleted by hand, and lists the others.
func (d *directory) dropDeleted() ([]Ref, error) {
	loaded := d.archive.Views()
	refs, err := d.archive.Refs("")
	if err != nil {
		return nil, err
	}
	for _, v := range loaded {
		if _, found := slices.BinarySearchFunc(refs, v.ref, Ref.Compare); !found {
			d.archive.dropView(v)
		}
	}
	return refs, nil
}
