package store

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/segment"
)

func (d *directory) TakeInventory(refs []Ref) error {
	d.inventoryMu.Lock()
	defer d.inventoryMu.Unlock()
	var names []string
	for _, r := range refs {
		names = append(names, r.String())
	}
	readErr := d.inventory.Read(d.disk, names)
	if readErr == nil && len(refs) == 0 {
		for name := range d.inventory.Recordings {
			if r, ok := ParseRef(name); ok {
				refs = append(refs, r)
			}
		}
	}
	if len(names) == 0 {
		for _, v := range d.archive.Views() {
			refs = append(refs, v.ref)
		}
	}
	shared := d.sharedFaults(readErr)
	slices.SortFunc(refs, Ref.Compare)
	for _, r := range slices.Compact(refs) {
		v := d.archive.view(r)
		if err := errors.Join(readErr, v.Protection().Damaged); errors.Is(err, compat.ErrNewer) {
			return err // A verdict would call it damaged.
		}
		var faults []Fault
		if readErr == nil {
			faults = d.compare(v, names)
		}
		v.locked(func(h *holdings) { h.differences = slices.Concat(faults, shared) })
	}
	return d.disk.CheckPresent()
}

// sharedFaults returns the faults that may hide a loss of any recording.
func (d *directory) sharedFaults(logErr error) (faults []Fault) {
	if logErr != nil {
		faults = []Fault{{File: disk.AuditFile, Problem: logErr.Error()}}
	} else {
		faults, _ = d.inventory.LogFaults()
	}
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

// compare makes a View show what only the audit log knows, and returns their differences.
func (d *directory) compare(v *View, names []string) []Fault {
	first := d.inventory.Compare(d.present(v))
	second := first
	if len(first.Faults) > 0 {
		// A seal or a prune writes several files, so only a difference that lasts is a fault.
		_ = d.inventory.Read(d.disk, names) // The first result stays after an error.
		_ = d.Load(v)                       // An error is in Info.Fault.
		second = d.inventory.Compare(d.present(v))
	}
	v.locked(func(h *holdings) { h.lostTimes = second.LostTimes })
	faults := slices.DeleteFunc(second.Faults, func(f Fault) bool { return !slices.Contains(first.Faults, f) })
	if len(faults) > 0 {
		v.manifest.addLost(slices.DeleteFunc(second.Lost, func(s segment.Info) bool { return !first.HasLost(s.Number) }))
	}
	for _, s := range v.contents().segments {
		s.unrecorded.Store(slices.Contains(second.Unrecorded, s.Number))
	}
	if len(faults) > 0 && !d.Has(v.ref) {
		d.deleted.Store(v.ref, true)
	} else {
		d.deleted.Delete(v.ref)
	}
	return faults
}

func (d *directory) present(v *View) history.Present {
	p := history.Present{Ref: v.ref, HasDir: d.Has(v.ref), HasRuns: len(v.contents().runs) > 0}
	p.HasJournal = func(number uint64) bool { return !d.disk.Missing(disk.JournalName(number)) }
	v.locked(func(h *holdings) { p.HasActions = h.hold != nil })
	p.HasActions = p.HasActions || len(v.SnapshotLines()) > 0
	for _, s := range v.manifest.allSegments() {
		if s.rank == 0 {
			p.Segments = append(p.Segments, history.PresentSegment{Info: s.Info, Unlisted: s.unlisted, Removed: s.removed.Load()})
		}
	}
	return p
}

func (d *directory) Inventory(v *View) Inventory {
	inventory := Inventory{Name: v.ref.File(disk.ManifestFile), Hashes: map[string]string{}}
	loadErr := v.manifest.read()
	v.locked(func(h *holdings) { inventory.Differences = h.differences })
	d.inventoryMu.Lock()
	defer d.inventoryMu.Unlock()
	logErr := d.inventory.Read(d.disk, []string{v.name})
	if logErr == nil {
		inventory.Settled = maps.Clone(d.inventory.Settled)
	}
	for _, s := range v.contents().segments {
		inventory.Segments = append(inventory.Segments, s.file())
		inventory.Hashes[s.name] = s.SHA256
		if logErr == nil && s.rank == 0 {
			inventory.Hashes[s.name] = cmp.Or(d.inventory.HashOf(v.name, s.Number), s.SHA256)
		}
	}
	var err error
	inventory.Breaks, err = history.ManifestBreaks(d.disk, inventory.Name)
	inventory.Err = cmp.Or(loadErr, err)
	return inventory
}

func (d *directory) Check(_ context.Context, v *View) (faults []Fault, _ error) {
	const problem = "the file is not in the manifest and has no valid seal of this recording; move it away"
	for _, number := range v.manifest.foreignFiles() {
		faults = append(faults, NewFault(v.ref, v.ref.File(disk.SegmentName(number)), moldcast.Range{}, problem))
	}
	for _, r := range v.contents().runs {
		for _, f := range r.journal.faults() {
			if f.Session == "" || f.Session == v.name {
				faults = append(faults, f)
			}
		}
		if err := r.journal.scanErr.Load(); err != nil {
			faults = append(faults, Fault{File: r.journal.Name(), Problem: errors.Unwrap(*err).Error()})
		}
	}
	return faults, nil
}

func (d *directory) CheckShared() (s Shared) {
	// In this order, a journal that is created or sealed meanwhile is not missing.
	id, _ := identity.Read(d.disk) // sharedFaults reports an error.
	existing, listErr := d.disk.Numbers(disk.JournalDir, "")
	d.inventoryMu.Lock()
	defer d.inventoryMu.Unlock()
	err := d.inventory.Continue(d.disk)
	s.Faults = d.sharedFaults(err)
	if err == nil && listErr == nil {
		_, s.Notes = d.inventory.LogFaults()
		s.Unassigned = d.inventory.LostJournals(max(id.LastJournal, d.inventory.LastJournal()), existing)
	}
	for _, j := range d.journals.all() {
		if h := j.Header(); h.IntactSlots == 1 && !h.Growing { // A power failure can cause this.
			s.Notes = append(s.Notes, Fault{File: j.Name(), Problem: "one of its two headers is damaged or incomplete; the other is used"})
		}
	}
	return s
}

func (d *directory) Statements() (disk.Reader, error) { return d.disk, nil }
