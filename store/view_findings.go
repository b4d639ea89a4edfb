package store

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Findings are the faults that were found by reading a recording. A reader keeps them in
// memory. Only a verification stores them, and then every process shows them.

// SetFindings replaces the findings of this process.
func (v *View) SetFindings(faults []Fault) {
	v.locked(func(h *holdings) { h.setFindings(faults) })
}

// StoreFindings makes the findings of this process those of the archive, if that can be written.
func (v *View) StoreFindings() {
	var found []Fault
	v.locked(func(h *holdings) { found = h.found })
	if slices.Equal(found, v.Sealed().Found) {
		return
	}
	if err := v.archive.backend.Write(nil, v, &history.Entry{Found: &history.Found{Faults: found}}); err != nil {
		v.archive.opts.Log.Warn("the result of this check cannot be stored, so other commands do not show it", "recording", v.ref, "err", err)
	}
}

// addFindings notes what a reader has found in a segment.
func (s *storedSegment) addFindings(faults []Fault) {
	s.view.locked(func(h *holdings) { h.found = asStored(slices.Concat(h.found, faults)) })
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

// setFindings makes the damage that was found holes, and ends those of earlier findings.
func (h *holdings) setFindings(faults []Fault) {
	faults = asStored(faults)
	for _, s := range h.segments {
		for _, r := range s.unreadableIn(h.found) {
			h.markIntact(s, r)
		}
		for _, r := range s.unreadableIn(faults) {
			h.markDamaged(s, r)
		}
	}
	h.found = faults
}

// unreadableIn returns the messages of a segment that some findings call unreadable. Those of a
// segment without a seal are holes anyway.
func (s *storedSegment) unreadableIn(faults []Fault) (ranges []moldcast.Range) {
	for _, f := range faults {
		if f.Unreadable && f.File == s.name && !s.IsLost() {
			ranges = append(ranges, f.Seqs())
		}
	}
	return ranges
}
