package store

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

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

	// These order the goroutines of this process; flock orders the processes.
	identityMu sync.Mutex // archive.json, and the creation of a journal
	appendMu   sync.Mutex // manifests and the audit log

	inventoryMu sync.Mutex
	inventory   history.Follower
	deleted     sync.Map // its keys are the Refs of which only the inventory knows

	refreshMu   sync.Mutex
	refreshed   fingerprint // at the last refresh of all recordings
	refreshedAt time.Time

	channelsMu sync.Mutex
	channels   []vfs.File // locked directories
}

func newDirectory(a *Archive, root string) *directory {
	d := &directory{disk: disk.Dir{FS: a.opts.FS, Root: root}, archive: a}
	d.journals.dir = d
	d.journals.open = map[uint64]*openJournal{}
	d.free.Store(math.MaxInt64)
	return d
}

func (d *directory) Name() string { return d.disk.Root }

// checkIsArchive accepts a damaged archive.json, because readers need nothing from it.
func (d *directory) checkIsArchive() error {
	_, err := identity.Read(d.disk)
	switch {
	case err != identity.ErrDamaged:
		return err
	case d.disk.Missing("."):
		return fmt.Errorf("%w: %s does not exist; check --archive", ErrNotArchive, d.Name())
	case d.disk.Missing(disk.RecordingsDir):
		return fmt.Errorf("%w: %s has no %s; check --archive", ErrNotArchive, d.Name(), disk.IdentityFile)
	}
	return nil
}

// checkPresent returns an error if the whole archive is missing. A missing file
// is then not damage, because the archive may be mounted again.
func (d *directory) checkPresent() error {
	if d.disk.Missing(disk.RecordingsDir) && d.disk.Missing(disk.IdentityFile) {
		return fmt.Errorf("%w: %s was removed, moved or unmounted", ErrNotArchive, d.Name())
	}
	return nil
}

// numbers is Dir.Numbers for a caller that would take missing files for damage.
func (d *directory) numbers(name, suffix string) ([]uint64, error) {
	numbers, err := d.disk.Numbers(name, suffix)
	if err != nil {
		return nil, err
	}
	return numbers, d.checkPresent()
}

// initialize creates the parts of the archive that do not exist.
func (d *directory) initialize() error {
	_, err := identity.Read(d.disk)
	if err == identity.ErrDamaged {
		err = d.checkNoForeignFiles()
	}
	if err != nil {
		return err
	}
	if err := d.disk.CreateRoot(); err != nil {
		return err
	}
	// The write also shows at once whether the archive is read-only. A full
	// disk is no reason to refuse the start.
	if _, err := d.updateIdentity(func(*identity.Identity) {}); err != nil && !disk.IsFull(err) {
		return fmt.Errorf("archive %s cannot be written: %w", d.Name(), err)
	}
	return nil
}

func (d *directory) checkNoForeignFiles() error {
	isForeign, err := d.disk.IsForeign()
	if isForeign {
		return fmt.Errorf("%w: %s is not empty and has no valid %s; check --archive", ErrNotArchive, d.Name(), disk.IdentityFile)
	}
	return err
}

func (d *directory) lockChannel(channel string) error {
	f, err := d.disk.Claim(disk.RecordingsDir + "/" + channel)
	if errors.Is(err, ErrLocked) {
		return fmt.Errorf("%w: channel %s of %s is being captured already", err, channel, d.Name())
	}
	if err != nil {
		return err
	}
	d.channelsMu.Lock()
	defer d.channelsMu.Unlock()
	d.channels = append(d.channels, f)
	return nil
}

func (d *directory) close() {
	for _, j := range d.journals.all() {
		j.Close()
	}
	d.channelsMu.Lock()
	defer d.channelsMu.Unlock()
	for _, f := range d.channels {
		_ = disk.Unlock(f) // Nothing was written to it.
	}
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

// A fingerprint changes whenever a process has changed a manifest, because such
// a process also removes a journal or appends to the audit log.
type fingerprint struct {
	lastJournal uint64
	journals    string
	auditSize   int64
}

func (d *directory) fingerprint() fingerprint {
	// An error changes the fingerprint, and the refresh then reports it.
	id, _ := identity.Read(d.disk)
	names, _ := d.disk.List(disk.JournalDir)
	auditSize, _ := d.disk.Size(disk.AuditFile)
	return fingerprint{id.LastJournal, strings.Join(names, " "), auditSize}
}

func (d *directory) Refresh(full bool) error {
	d.refreshMu.Lock()
	defer d.refreshMu.Unlock()
	now := d.fingerprint()
	full = full || now != d.refreshed || time.Since(d.refreshedAt) >= fullRefreshEvery

	var refs []Ref
	var err error
	if full {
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
