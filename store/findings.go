package store

import (
	"context"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Findings are the faults that were found by reading a recording. A reader keeps them in
// memory. Only a verification stores them, and then every process shows them.

// SetFindings replaces the findings of this process.
func (v *View) SetFindings(faults []Fault) {
	v.locked(func(h *holdings) { h.setFindings(faults, moldcast.StampOf(time.Now())) })
}

// StoreFindings makes the findings of this process those of the archive, if that can be written.
func (v *View) StoreFindings() {
	var found []Fault
	v.locked(func(h *holdings) { found = h.found })
	if slices.Equal(found, v.Sealed().Found) {
		return
	}
	if err := v.archive.backend.Write(nil, v, &history.Entry{Found: &history.Found{Faults: found}}); err != nil {
		v.archive.opts.Log.Warn("what was found cannot be stored, so other commands do not show it", "recording", v.ref, "err", err)
	}
}

// addFindings notes what a reader has found in a segment.
func (s *storedSegment) addFindings(faults ...Fault) {
	placed := s.file().placed()
	s.view.locked(func(h *holdings) {
		h.found = asStored(slices.Concat(h.found, faults))
		s.damagedAt = placed + 1
	})
}

// asStored returns a list that is not too long, and has only what a line of findings has.
func asStored(faults []Fault) []Fault {
	faults = verdict.Union(faults)
	faults = faults[:min(len(faults), history.MaxFound)]
	for i, f := range faults {
		faults[i] = f.Stored()
	}
	return faults
}

// setFindings makes the damage that was found at a time holes, and ends those of earlier findings.
func (h *holdings) setFindings(faults []Fault, at moldcast.Stamp) {
	faults = asStored(faults)
	for _, s := range h.segments {
		for _, f := range h.found {
			if f.Unreadable && f.File == s.name && !s.IsLost() && !slices.Contains(faults, f) {
				h.markIntact(s, f.Seqs())
			}
		}
		for _, f := range faults {
			if f.Unreadable && f.File == s.name {
				h.markDamaged(s, f.Seqs())
				s.damagedAt = at
			}
		}
	}
	h.found = faults
}

// recheck forgets the damage of each segment whose file was replaced by an intact one.
func (v *View) recheck() {
	suspects := map[*storedSegment]moldcast.Stamp{}
	v.locked(func(h *holdings) {
		for _, s := range h.segments {
			if s.damaged.Len() > 0 && !s.IsLost() {
				suspects[s] = s.damagedAt
			}
		}
	})
	for s, damagedAt := range suspects {
		if placed := s.file().placed(); placed >= max(damagedAt, 1) {
			s.recheck(placed)
		}
	}
}

// recheck reads a file that was placed at a time. It reads each such file only once.
func (s *storedSegment) recheck(placed moldcast.Stamp) {
	s.forget()
	s.view.archive.tables.Remove(s)
	sum, _, err := disk.HashFile(context.Background(), s.open)
	if err != nil && !disk.LostForGood(err) {
		return // The next refresh tries again.
	}
	s.view.locked(func(h *holdings) {
		s.damagedAt = placed + 1
		if err == nil && sum == h.file(s.id()).Hash {
			h.markIntact(s, s.Bounds.Seqs())
			h.found = slices.DeleteFunc(slices.Clone(h.found), func(f Fault) bool { return f.File == s.name })
		}
	})
}

// placed returns when the file of a segment was last written, or 0 if that is not known.
func (f File) placed() moldcast.Stamp {
	if f.Rank > 0 {
		return f.Upload.Stored
	}
	return f.View.archive.local.disk.Status(f.Name).Placed
}
