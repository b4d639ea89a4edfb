package store

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/index"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// auditLog follows the whole audit log of a directory.
type auditLog struct {
	holds  atomic.Pointer[history.Holds] // a map is never changed
	isRead atomic.Bool

	mu       sync.Mutex // held during I/O; guards the rest
	follower history.Follower
	applied  *inventory.Log
}

// read applies the lines that were appended to the log.
func (l *auditLog) read(d disk.Dir) error { return l.with(d, func(*inventory.Log, []Break) {}) }

// with reads the new lines, and passes the log to use. After an error, that log is incomplete.
func (l *auditLog) with(d disk.Dir, use func(*inventory.Log, []Break)) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	restart := func() { l.applied = inventory.NewLog() }
	err := l.follower.Read(d, restart, func(e AuditEntry, offset int64) { l.applied.Apply(e, offset) })
	l.isRead.Store(true)
	l.holds.Store(new(maps.Clone(l.applied.Holds)))
	use(l.applied, l.follower.Breaks())
	return err
}

// loadedAndLogged returns the loaded recordings, and those that only the audit log has.
func (d *directory) loadedAndLogged() []*View {
	views := d.views.Views()
	_ = d.audit.with(d.disk, func(log *inventory.Log, _ []Break) { // The comparison reports an error.
		for ref := range log.Refs {
			views = append(views, d.views.view(ref))
		}
	})
	return sortedViews(views)
}

// compare compares some recordings with the audit log.
func (d *directory) compare(views []*View, check Check) (shared Shared, err error) {
	// Once the whole log is read, following it is cheap, and it may know more than the index.
	mayUseIndex := check == OwnLines && !d.audit.isRead.Load()
	if mayUseIndex && d.agreeWithOwnLines(views) {
		return Shared{}, nil
	}
	shared, err = d.compareOnce(views)
	// Only a difference that lasts is a fault.
	unsure := slices.DeleteFunc(slices.Clone(views), func(v *View) bool { return !v.Sealed().isUnsure })
	if err == nil && len(unsure) > 0 {
		_ = d.load(unsure) // An error is in Info.Fault.
		shared, err = d.compareOnce(unsure)
	}
	if err != nil {
		return shared, err
	}
	for _, v := range views {
		d.noteDeleted(v)
	}
	return shared, d.disk.CheckPresent()
}

// agreeWithOwnLines compares recordings with the lines of the audit log that the index finds.
// If it returns false, the whole log must decide. So a wrong index only costs time.
func (d *directory) agreeWithOwnLines(views []*View) bool {
	x, err := d.index()
	if err != nil {
		return false
	}
	log, ok := x.LogOf(d.disk, RefsOf(views))
	journals, err := d.disk.Numbers(disk.JournalDir, "")
	if !ok || err != nil {
		return false
	}
	common := auditExcerpt{settled: log.Settled, journals: journals, shared: d.sharedFaults()}
	for _, v := range views {
		d.compareWith(v, common.forRecording(v, log))
		s := v.Sealed()
		hasSameHold := (s.Hold == nil) == (log.Holds[v.name] == nil)
		if len(s.suspects) > 0 || !hasSameHold || s.Err != nil || !d.has(v.ref) {
			return false
		}
	}
	return true
}

// compareOnce reads the audit log, and then gives each recording its part of it.
func (d *directory) compareOnce(views []*View) (shared Shared, err error) {
	// In this order, a journal that is created or sealed meanwhile is not missing.
	id, _ := identity.Read(d.disk) // sharedFaults reports an error.
	journals, err := d.disk.Numbers(disk.JournalDir, "")
	if err != nil {
		return shared, err
	}
	shared = Shared{Faults: d.sharedFaults(), Notes: d.journalNotes()}
	parts := make([]*auditExcerpt, len(views))
	logErr := d.audit.with(d.disk, func(log *inventory.Log, breaks []Break) {
		last := max(id.LastJournal, log.LastJournal())
		common := auditExcerpt{settled: maps.Clone(log.Settled), gaps: log.Gaps(breaks), journals: journals, shared: shared.Faults}
		for i, v := range views {
			parts[i] = common.forRecording(v, log)
		}
		for _, g := range common.gaps {
			shared.AddUnassigned(g.Fault, log.Settled.Has(g.ID))
		}
		if len(common.gaps) > 0 {
			index.Distrust(d.disk)
		}
		shared.Unassigned = append(shared.Unassigned, log.UnknownJournals(last, journals)...)
	})
	if errors.Is(logErr, compat.ErrNewer) {
		return shared, logErr // A verdict would call it damaged.
	}
	if logErr != nil {
		unreadable := Fault{Kind: inventory.BrokenLine, File: disk.AuditFile, Problem: logErr.Error()}
		shared = Shared{Faults: append(shared.Faults, unreadable)}
	}
	for i, v := range views {
		if logErr != nil {
			parts[i] = &auditExcerpt{shared: shared.Faults}
		}
		d.compareWith(v, parts[i])
		if newer := v.Sealed().Err; errors.Is(newer, compat.ErrNewer) {
			err = newer
		}
	}
	return shared, err
}

// forRecording completes what is common to all recordings.
func (l auditExcerpt) forRecording(v *View, log *inventory.Log) *auditExcerpt {
	l.isRead = true
	l.recorded = log.Of(v.name)
	l.folder = log.FolderOf(v.name, l.journals)
	return &l
}

// compareWith reads the manifest once more, because it may be older than the log, and replaces the value.
func (d *directory) compareWith(v *View, log *auditExcerpt) {
	runs := v.fileSet().runs
	log.folder.HasRuns = len(runs) > 0
	log.folder.Captures = nil
	for _, r := range runs {
		log.folder.Captures = append(log.folder.Captures, r.file().Captures...)
	}
	log.folder.IsDeleted = !log.folder.HasRuns && !d.has(v.ref)
	v.replace(func(old Sealed) Sealed {
		inputs := old.inputs.refreshed(d.disk, v.ref)
		log.folder.HasActions = inputs.manifest.Hold != nil || len(inputs.manifest.Snapshots) > 0
		log.suspects = old.suspects
		inputs.audit = log
		return inputs.toSealed(v.ref)
	})
}

// noteDeleted lets a recording without files be found as long as it has a fault of its own.
func (d *directory) noteDeleted(v *View) {
	s := v.Sealed()
	d.deleted.Delete(v.ref)
	switch {
	case !s.inputs.audit.folder.IsDeleted:
	case len(s.suspects) > 0:
		d.deleted.Store(v.ref, true)
		d.views.markLoaded(v)
	default:
		d.views.drop(v)
	}
}

// sharedFaults returns the faults outside of the audit log that may hide a loss of any recording.
func (d *directory) sharedFaults() (faults []Fault) {
	if _, err := identity.Read(d.disk); err != nil {
		faults = append(faults, Fault{File: disk.IdentityFile, Problem: err.Error()})
	}
	for _, j := range d.journals.all() {
		if err := j.Header().Err; err != nil && err != ErrStale {
			faults = append(faults, Fault{File: j.Name(), Problem: err.Error()})
		}
	}
	return faults
}

func (d *directory) journalNotes() (notes []Fault) {
	for _, j := range d.journals.all() {
		if h := j.Header(); h.IntactSlots == 1 && !h.Growing { // A power failure can cause this.
			notes = append(notes, Fault{File: j.Name(), Problem: "one of its two headers is damaged or incomplete; the other is used"})
		}
	}
	return notes
}
