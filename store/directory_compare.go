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

// This file compares recordings with the audit log. A checksum cannot show that a segment was deleted together with its line
// in the manifest, or that a whole journal was. But the audit log has recorded both, so the comparison turns such a loss into
// a fault. It is the last step of a load. Package inventory has the rules.
//
// The log and the files cannot be read at the same instant, and other processes go on working:
//
//	we          read the audit log                  read the manifest              read both again
//	retention                        prunes 8
//	result                                          8 is removed without an entry  they agree
//
// So a new difference is only a suspect. It becomes a fault if a second comparison finds it again.
//
// A directory is the Backend of an archive on a file system; d.audit is its copy of the log, and d.views has a View for each
// loaded recording. A comparison leaves its result in the Sealed value of each View, which describes the recording's segments.
// That value keeps an auditExcerpt (what the log says about the recording), the suspects, and isUnsure if one of them is new.

// An auditLog keeps the content of a directory's whole audit log in memory. The log only grows, so the first read takes all
// lines, and later reads take the new ones. If the file was replaced, it starts again.
type auditLog struct {
	holds  atomic.Pointer[history.HoldsByName] // as of the last read; the map is never changed, so readers need no lock
	isRead atomic.Bool                         // set by the first read, or by Archive.KeepLogInMemory

	mu       sync.Mutex       // held during I/O; guards the rest
	follower history.Follower // knows how far the file was read
	applied  *inventory.Log   // the result of all lines so far
}

// read applies the lines that were appended to the log.
func (l *auditLog) read(d disk.Dir) error { return l.with(d, func(*inventory.Log, []Break) {}) }

// with reads the new lines, and calls use with the content of the log and the breaks of its hash chain. It holds the mutex
// meanwhile. It calls use after an error too, and the content is then incomplete.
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

// compare compares some loaded recordings with the audit log, and gives each View its differences. It returns the faults that
// belong to no single recording.
func (d *directory) compare(views []*View, check Check) (shared Shared, err error) {
	// With the check OwnLines, the caller is content with the lines of the log that name these recordings.
	// Once the whole log is read, following it is cheap, and it may know more than the index.
	mayUseIndex := check == OwnLines && !d.audit.isRead.Load()
	if mayUseIndex && d.agreeWithOwnLines(views) {
		return Shared{}, nil
	}
	shared, err = d.compareOnce(views)
	// A new difference may come from work of another process, so those recordings are read and compared again.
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

// agreeWithOwnLines is the fast path of compare. It reads only the lines of the audit log that the index lists for the
// recordings, and reports whether nothing differs. Otherwise the whole log must decide, so a wrong index only costs time.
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
	common := auditExcerpt{settled: log.Settled, journals: journals, shared: d.sharedFaults()} // Settled faults were repaired or accepted.
	for _, v := range views {
		d.compareWith(v, common.forRecording(v, log))
		s := v.Sealed()
		hasSameHolds := len(s.Holds) == len(log.Holds[v.name])
		hasDifference := len(s.suspects) > 0 || !hasSameHolds
		if hasDifference || s.Err != nil || !d.has(v.ref) {
			return false
		}
	}
	return true
}

// compareOnce reads the audit log, and then gives each recording its part of it.
func (d *directory) compareOnce(views []*View) (shared Shared, err error) {
	// First comes the highest journal number, then the list of journals, and then the audit log. In this order, a journal that
	// is created or sealed meanwhile does not seem to be missing.
	id, _ := identity.Read(d.disk) // sharedFaults reports an error.
	journals, err := d.disk.Numbers(disk.JournalDir, "")
	if err != nil {
		return shared, err
	}
	shared = Shared{Faults: d.sharedFaults(), Notes: d.journalNotes()}
	excerpts := make([]*auditExcerpt, len(views))
	logErr := d.audit.with(d.disk, func(log *inventory.Log, breaks []Break) {
		last := max(id.LastJournal, log.LastJournal())
		common := auditExcerpt{settled: maps.Clone(log.Settled), gaps: log.Gaps(breaks), journals: journals, shared: shared.Faults}
		for i, v := range views {
			excerpts[i] = common.forRecording(v, log)
		}
		for _, g := range common.gaps {
			shared.AddUnassigned(g.Fault, log.Settled.Has(g.ID))
		}
		if len(common.gaps) > 0 {
			// The log has lost lines. A reader of only its own lines would not notice that, so the index must be built again.
			index.Distrust(d.disk)
		}
		shared.Unassigned = append(shared.Unassigned, log.UnknownJournals(last, journals)...)
	})
	if errors.Is(logErr, compat.ErrNewer) {
		return shared, logErr // A later version has written the log, and a verdict would wrongly call it damaged.
	}
	if logErr != nil {
		unreadable := Fault{Kind: inventory.BrokenLine, File: disk.AuditFile, Problem: logErr.Error()}
		shared = Shared{Faults: append(shared.Faults, unreadable)}
	}
	for i, v := range views {
		if logErr != nil {
			excerpts[i] = &auditExcerpt{shared: shared.Faults}
		}
		d.compareWith(v, excerpts[i])
		if newer := v.Sealed().Err; errors.Is(newer, compat.ErrNewer) {
			err = newer
		}
	}
	return shared, err
}

// forRecording takes an excerpt with only the fields that all recordings share, and returns a copy with the part of v added.
func (l auditExcerpt) forRecording(v *View, log *inventory.Log) *auditExcerpt {
	l.isRead = true
	l.recorded = log.Of(v.name)
	l.folder = log.FolderOf(v.name, l.journals)
	return &l
}

// compareWith gives a View a new Sealed value that includes an excerpt of the audit log. It reads the manifest once more,
// because the copy in memory may be older than the excerpt.
func (d *directory) compareWith(v *View, log *auditExcerpt) {
	runs := v.fileSet().runs // its parts of the unsealed journals
	log.folder.HasRuns = len(runs) > 0
	log.folder.Captures = nil
	for _, r := range runs {
		log.folder.Captures = append(log.folder.Captures, r.file().Captures...)
	}
	log.folder.IsDeleted = !log.folder.HasRuns && !d.has(v.ref)
	v.replace(func(old Sealed) Sealed {
		inputs := old.inputs.refreshed(d.disk, v.ref)
		log.folder.HasActions = len(inputs.manifest.Holds) > 0 || len(inputs.manifest.Snapshots) > 0
		log.suspects = old.suspects
		inputs.audit = log
		return inputs.toSealed(v.ref)
	})
}

// noteDeleted decides whether a recording without any file stays listed. It does while it differs from the audit log, because
// a recording that was deleted by hand must show as a fault, and not just disappear.
func (d *directory) noteDeleted(v *View) {
	s := v.Sealed()
	d.deleted.Delete(v.ref)
	switch {
	case !s.inputs.audit.folder.IsDeleted: // It has files, so it is listed anyway.
	case len(s.suspects) > 0: // The audit log still expects its files.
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
		if err := j.Header().Err; err != nil && err != ErrStale { // A journal that was sealed meanwhile is no fault.
			faults = append(faults, Fault{File: j.Name(), Problem: err.Error()})
		}
	}
	return faults
}

// journalNotes describes the journals that have lost one of their two headers. That is no fault, because the other one is
// enough. A power failure can cause it. A journal that still grows is skipped, because its writer may be just rewriting a
// header.
func (d *directory) journalNotes() (notes []Fault) {
	for _, j := range d.journals.all() {
		if h := j.Header(); h.IntactSlots == 1 && !h.Growing {
			notes = append(notes, Fault{File: j.Name(), Problem: "one of its two headers is damaged or incomplete; the other is used"})
		}
	}
	return notes
}
