package store

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Findings are the faults that were found by reading a recording. A reader keeps them in
// memory. Only a verification stores them, and then every process shows them.

// SetFindings replaces the findings of this process.
func (v *View) SetFindings(faults []Fault) {
	v.locked(func(h *viewState) { h.setFindings(faults, v.env.now()) })
}

// StoreFindings makes the findings of this process those of the archive, if that can be written.
func (v *View) StoreFindings() {
	var found []Fault
	v.locked(func(h *viewState) { found = h.found })
	if slices.Equal(found, v.Sealed().Found) {
		return
	}
	if err := v.env.owner.write(nil, v, &history.Entry{Found: &history.Found{Faults: found}}); err != nil {
		v.env.opts.Log.Warn("the result of this check cannot be stored, so other commands do not show it", "recording", v.ref, "err", err)
	}
}

// addFindings notes what a reader has found in a segment.
func (s *storedSegment) addFindings(faults []Fault) {
	s.view.locked(func(h *viewState) { h.found = asStored(slices.Concat(h.found, faults)) })
}

// noteRead says that the damage of a segment is that of the file which it has now.
func (s *storedSegment) noteRead() {
	placed := s.file().placed()
	s.view.locked(func(*viewState) { s.knownUpTo = placed })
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
func (h *viewState) setFindings(faults []Fault, at moldcast.Stamp) {
	faults = asStored(faults)
	for _, s := range h.segments {
		for _, r := range s.unreadableIn(h.found) {
			h.markIntact(s, r)
		}
		for _, r := range s.unreadableIn(faults) {
			h.markDamaged(s, r)
			s.knownUpTo = at - 1 // A file of the same time may be newer, because times are coarse.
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

// recheck forgets the damage of each segment whose file was replaced by an intact one.
func (v *View) recheck() {
	suspects := map[*storedSegment]moldcast.Stamp{}
	v.locked(func(h *viewState) {
		for _, s := range h.segments {
			if s.damaged.Len() > 0 && !s.IsLost() {
				suspects[s] = s.knownUpTo
			}
		}
	})
	for s, knownUpTo := range suspects {
		if placed := s.file().placed(); placed > knownUpTo {
			s.recheck(placed)
		}
	}
}

// recheck reads a file that was placed at a time. It reads each such file only once.
func (s *storedSegment) recheck(placed moldcast.Stamp) {
	s.forget()
	s.view.env.tables.Remove(s)
	sum, _, err := disk.HashFile(context.Background(), s.open)
	if err != nil && !disk.LostForGood(err) {
		return // The next refresh tries again.
	}
	s.view.locked(func(h *viewState) {
		s.knownUpTo = placed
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
	return f.View.env.disk.Status(f.Name).Placed
}
