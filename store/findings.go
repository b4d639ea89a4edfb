package store

import (
	"slices"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// SetFindings replaces the faults that were found by reading the recording. They are stored
// if the archive is writable, so that every process shows them until the next call.
func (v *View) SetFindings(faults []Fault) {
	faults = verdict.Union(faults)
	faults = faults[:min(len(faults), history.MaxFound)]
	for i, f := range faults {
		faults[i] = f.Stored()
	}
	if !v.manifest.setFindings(faults) {
		return
	}
	if err := v.archive.backend.StoreFindings(v, faults); err != nil {
		v.archive.opts.Log.Warn("what was found cannot be stored, so other commands do not show it", "recording", v.ref, "err", err)
	}
}

// addFindings stores what a reader has found.
func (v *View) addFindings(faults ...Fault) {
	_ = v.manifest.read() // Another process may have found more. An error is in Info.Fault.
	v.locked(func(h *holdings) { faults = slices.Concat(h.found, faults) })
	v.SetFindings(faults)
}

// setFindings reports whether the findings have changed.
func (m *manifest) setFindings(faults []Fault) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	changed = !slices.Equal(faults, m.found)
	m.applyFindings(faults)
	return changed
}

// applyFindings makes the damage that was found holes, and ends those of earlier findings.
func (m *manifest) applyFindings(faults []Fault) {
	for _, s := range m.segments {
		for _, f := range m.found {
			if f.Unreadable && f.File == s.name && !s.IsLost() && !slices.Contains(faults, f) {
				s.markIntact(f.Seqs())
			}
		}
		for _, f := range faults {
			if f.Unreadable && f.File == s.name {
				s.markDamaged(f.Seqs())
			}
		}
	}
	m.found = faults
	m.view.locked(func(h *holdings) { h.found = faults })
}

// StoreFindings creates no file that the owner of the archive could not write.
func (d *directory) StoreFindings(v *View, faults []Fault) error {
	needsNewFile := d.disk.Missing(v.ref.File(disk.ManifestFile))
	if needsNewFile && d.disk.CheckOwner() != nil {
		return nil
	}
	return v.manifest.append(history.Entry{Found: &history.Found{Faults: faults}})
}
