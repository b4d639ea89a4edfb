package store

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
)

// fullRefreshEvery bounds the time until directory.refresh sees recordings that were copied into
// the archive or deleted by hand.
const fullRefreshEvery = 10 * time.Second

// A directory is the Backend of an archive on a file system. Only this Backend has journals, so only it can be recorded into.
//
// Any number of processes read and write the same files, and they do not talk to each other. So a load must cope with a seal
// that happens meanwhile. It reads in the order in which messages move:
//
//  1. It lists the journals, and scans their new records (directory_journals.go).
//  2. It reads the new lines of each recording's manifest, which lists the segments (view_manifest.go).
//  3. Unless the check is FilesOnly, it compares the result with the audit log (directory_compare.go).
//
// A seal adds the segment to the manifest before it removes the journal. So if step 1 misses a journal, step 2 finds its
// segments, and no message falls between the two.
//
// A journal is the file to which a writer appends. A seal compresses it into immutable segments. A load leaves its result in
// the View of each recording, and d.views has all Views that are in memory.
type directory struct {
	*settings
	views    *Registry
	disk     disk.Dir
	journals journalSet
	free     atomic.Int64           // the free bytes on the disk at the last checkFree
	spare    atomic.Int64           // those of them above the reserve
	withdraw atomic.Pointer[func()] // ends the announcement of the reserve; nil unless this process is a capture
	evictor  evictor                // deletes cache files when space is short

	identity        identity.Keeper // archive.json, with the ID and the number of the last journal
	identityRefused sync.Once       // logs that archive.json is not rewritten
	channels        disk.Locks      // the locks of Archive.LockChannel
	appendMu        sync.Mutex      // orders the goroutines that append to manifests and the audit log

	audit     auditLog    // the content of the audit log, as far as it was read
	cache     indexCache  // the index, which finds recordings without opening them
	deleted   sync.Map    // its keys are the Refs of deleted recordings that still have a fault; see noteDeleted
	refreshed lastRefresh // when Load has last listed all recordings
}

func newDirectory(views *Registry, root string) *directory {
	d := &directory{settings: views.env.settings, views: views, disk: disk.Dir{FS: views.env.opts.FS, Root: root}}
	views.env.disk = &d.disk
	d.identity = identity.Keeper{Dir: d.disk, Renew: d.newIdentity}
	d.journals.dir = d
	d.journals.open = map[uint64]*openJournal{}
	d.audit.holds.Store(new(history.HoldsByName))
	d.free.Store(math.MaxInt64) // Nothing is measured yet.
	return d
}

func (d *directory) Name() string { return d.disk.Root }

func (d *directory) close() {
	for _, j := range d.journals.all() {
		j.Close()
	}
	d.channels.Release()
	d.replaceAnnouncement(nil)
}

func (d *directory) has(r Ref) bool { return !d.disk.Missing(r.Dir()) }

// existing sorts a list, and removes its repetitions and the recordings without a directory.
func (d *directory) existing(refs []Ref) []Ref {
	return slices.DeleteFunc(sortedRefs(refs), func(r Ref) bool { return !d.has(r) })
}

// List implements Backend.
func (d *directory) List(s disk.Selection) ([]Ref, error) {
	others, err := d.withoutDirectory()
	if err != nil {
		return nil, err
	}
	refs, err := d.disk.Recordings(s)
	return append(refs, slices.DeleteFunc(others, func(r Ref) bool { return !s.Has(r) })...), err
}

// withoutDirectory lists the recordings that exist even if they have no folder: those in journals, and the deleted ones that
// the audit log still expects.
func (d *directory) withoutDirectory() ([]Ref, error) {
	journals, err := d.journals.list()
	refs := refsIn(journals) // A crash may have lost their directories.
	for key := range d.deleted.Range {
		refs = append(refs, key.(Ref))
	}
	return refs, err
}

func refsIn(journals []*openJournal) (refs []Ref) {
	for _, j := range journals {
		for _, r := range j.Header().Runs { // A run is the part of a journal that belongs to one recording.
			refs = append(refs, r.Ref)
		}
	}
	return refs
}

// Load implements Backend. It updates the given Views, or all recordings if none is given. The check FilesOnly then skips
// the comparison with the audit log, and may reuse the last listing of the recordings.
func (d *directory) Load(views []*View, check Check) (Shared, error) {
	var err error
	switch {
	case len(views) > 0:
		err = d.load(views)
	case check == FilesOnly:
		err = d.refresh(&d.refreshed, d.listAll)
	default:
		err = d.refresh(new(lastRefresh), d.listAll) // A new lastRefresh forces a listing.
		views = d.loadedAndLogged()
	}
	if err != nil || check == FilesOnly {
		return Shared{}, err
	}
	return d.compare(views, check)
}

func (d *directory) listAll() ([]Ref, error) { return d.List(disk.Selection{}) }

// load scans the journals of some recordings, and reads their manifests.
func (d *directory) load(views []*View) error {
	journals, err := d.journals.list()
	if err != nil {
		return err
	}
	for _, j := range journals {
		if !slices.ContainsFunc(views, func(v *View) bool { return j.Header().Holds(v.ref) }) {
			continue
		}
		if err := j.scan(); err != nil {
			return err
		}
	}
	var errs []error
	for _, v := range views {
		v.isUsed.Store(true)
		errs = append(errs, d.loadScanned(v))
	}
	return cmp.Or(errs...)
}

// loadScanned completes the update of a View after the journals were scanned.
func (d *directory) loadScanned(v *View) error {
	err := v.readManifest()
	v.recheck() // Somebody may have restored a damaged segment.
	// A writer holds the lock of the recording's folder. We may become that writer meanwhile, so st.writing is tested too.
	isLockedByOther := !v.Activity().Local && d.disk.Claimed(v.ref.Dir())
	v.locked(func(st *viewState) { st.writtenElsewhere = isLockedByOther && st.writing == nil })
	d.views.markLoaded(v)
	return err
}

// lastRefresh remembers when a caller of directory.refresh has last listed its recordings. It holds nil before the first
// time. Each caller has its own, because they list different recordings.
type lastRefresh = atomic.Pointer[refreshState]

// refreshState is the fingerprint of the archive at a time. While the fingerprint stays the same, a listing can be skipped. It
// changes whenever a process has changed a manifest.
type refreshState struct {
	fingerprint identity.Fingerprint
	at          time.Time
}

// refresh is the cheap load that a process repeats many times a second. It always updates the recordings in journals. Only if
// the fingerprint of the archive has changed, or after fullRefreshEvery, does it call list. It then also updates the listed
// recordings, and forgets the loaded ones that are not listed.
func (d *directory) refresh(last *lastRefresh, list func() ([]Ref, error)) error {
	now := refreshState{identity.FingerprintOf(d.disk), time.Now()}
	before := last.Load()
	var refs []Ref
	if before == nil || now.fingerprint != before.fingerprint || now.at.Sub(before.at) >= fullRefreshEvery {
		var err error
		refs, err = d.dropDeleted(list)
		if err != nil {
			return err
		}
		defer last.Store(&now)
	}
	journals, err := d.journals.list()
	for _, j := range journals {
		_ = j.scan() // The journal keeps an error, and its recordings report it.
	}
	for _, r := range append(refs, refsIn(journals)...) {
		_ = d.loadScanned(d.views.view(r)) // The error is in Info.Fault.
	}
	return err
}

// dropDeleted forgets the recordings that were deleted by hand, and lists the others.
func (d *directory) dropDeleted(list func() ([]Ref, error)) ([]Ref, error) {
	if err := identity.CheckFormat(d.disk); err != nil {
		return nil, err
	}
	loaded := d.views.Views()
	refs, err := list()
	if err != nil {
		return nil, err
	}
	refs = sortedRefs(refs)
	for _, v := range loaded {
		if _, found := slices.BinarySearchFunc(refs, v.ref, Ref.Compare); !found {
			d.views.drop(v)
		}
	}
	return refs, nil
}

// AuditLog implements Backend.
func (d *directory) AuditLog(shorten func([]byte) []byte) ([]AuditEntry, []Break, error) {
	c := history.Chain{Shorten: shorten}
	entries, err := history.Read[AuditEntry](d.disk, disk.AuditFile, &c)
	return entries, c.BreaksOf(entries), err
}

// Statements implements Backend.
func (d *directory) Statements() (disk.Reader, error) { return d.disk, nil }

// Write implements Backend. It appends to the audit log first, so that nothing changes without an entry.
func (d *directory) Write(e *AuditEntry, v *View, line *history.Entry) error {
	if e != nil {
		if err := d.appendEntry(e); err != nil {
			return err
		}
	}
	if line == nil {
		return nil
	}
	manifest := v.ref.File(disk.ManifestFile)
	if d.disk.Missing(manifest) {
		// A verification by root must not create files that the owner could not write.
		if err := d.disk.CheckOwner(); err != nil {
			return err
		}
		if err := d.disk.Mkdir(v.ref.Dir()); err != nil {
			return err
		}
	}
	line.Time = d.opts.Clock().UTC()
	if err := d.appendLine(manifest, line); err != nil {
		return err
	}
	return v.readManifest()
}

// log appends an entry to the audit log, as Archive.Audit does.
func (d *directory) log(e AuditEntry) error { return d.appendEntry(new(d.stamped(e))) }

// appendEntry appends to the audit log. It first begins that log, if a full disk has interrupted the creation of the archive.
func (d *directory) appendEntry(e *AuditEntry) error {
	end, _ := history.End(d.disk, disk.AuditFile) // The append reports an error.
	if isUnfinished := end == 0 && d.disk.Missing(disk.IdentityFile); isUnfinished {
		if err := d.appendLine(disk.AuditFile, d.stamped(AuditEntry{Event: history.AuditCreated})); err != nil {
			return err
		}
	}
	return d.appendLine(disk.AuditFile, e)
}

// appendLine appends an entry to the audit log or to a manifest, durably.
func (d *directory) appendLine(name string, entry any) error {
	d.appendMu.Lock()
	defer d.appendMu.Unlock()
	return history.Append(d.disk, name, entry)
}
