package store

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/segment"
)

func (d *directory) Inventory(v *View) Inventory {
	inventory := Inventory{Name: v.ref.File(disk.ManifestFile), Hashes: map[string]string{}}
	// The segments are listed before the file is read again, so it has a line for each.
	loadErr := v.manifest.read()
	for _, s := range v.contents().segments {
		inventory.Segments = append(inventory.Segments, s.file())
		if s.rank > 0 {
			inventory.Hashes[s.name] = s.SHA256
		}
	}
	var chain history.Chain
	entries, err := history.Read[history.Entry](d.disk, inventory.Name, &chain)
	nameOf := func(s *segment.Info) string { return v.ref.File(disk.SegmentName(s.Number)) }
	for _, e := range entries {
		switch {
		case e.Sealed != nil:
			inventory.Hashes[nameOf(e.Sealed)] = e.Sealed.SHA256
		case e.Acknowledged != "":
			chain.Acknowledge(e.Acknowledged)
		case e.Hold != nil, e.Snapshot != nil, e.Removed != nil && d.disk.Missing(nameOf(e.Removed)):
			inventory.Audited = true
		}
	}
	inventory.Err = cmp.Or(loadErr, err)
	inventory.Breaks = chain.Breaks
	inventory.Acknowledged = chain.Acknowledged
	return inventory
}

func (d *directory) Check(_ context.Context, v *View) (faults []Fault, _ error) {
	const problem = "the file is not in the manifest and has no valid seal of this recording; move it away"
	for _, number := range v.manifest.foreignFiles() {
		faults = append(faults, NewFault(v.ref, v.ref.File(disk.SegmentName(number)), moldcast.Range{}, problem))
	}
	return faults, nil
}

func (d *directory) CheckShared(views []*View, whole bool) (faults, notes []Fault) {
	faults, notes = d.checkJournals(views)
	if _, err := identity.Read(d.disk); err != nil {
		faults = append(faults, Fault{File: disk.IdentityFile, Problem: err.Error()})
	}
	for _, name := range slices.Sorted(maps.Keys(d.holds.All())) {
		if whole && !slices.ContainsFunc(views, func(v *View) bool { return v.name == name }) {
			faults = append(faults, Fault{File: disk.RecordingsDir, Problem: name + " is on hold and was deleted; restore it from a copy"})
		}
	}
	return faults, notes
}

// checkJournals reports on the journals that may hold one of the recordings.
func (d *directory) checkJournals(views []*View) (faults, notes []Fault) {
	for _, j := range d.journals.all() {
		h := j.Header()
		if err := j.scanErr.Load(); err != nil {
			h.Err = errors.Unwrap(*err)
		}
		switch {
		case h.Err != nil && h.Err != ErrStale:
			faults = append(faults, Fault{File: j.Name(), Problem: h.Err.Error()})
		case slices.ContainsFunc(views, func(v *View) bool { return h.Holds(v.ref) }):
			faults = append(faults, j.faults()...)
			if h.IntactSlots < 2 && !h.Growing { // A power failure can cause this.
				notes = append(notes, Fault{File: j.Name(), Problem: "one of its two headers is damaged or incomplete; the other is used"})
			}
		}
	}
	return faults, notes
}
