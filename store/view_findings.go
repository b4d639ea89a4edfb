package store

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Findings are the faults that were found by reading a recording, such as a block with a wrong checksum. Nothing else shows
// that damage, so each View remembers its findings and reports their messages as holes.
//
// An ordinary reader keeps them in memory. Only a verification stores them, and then every process shows them. A finding must
// also end when somebody restores the file. So each segment remembers up to which time its damage is known (damageAsOf), and
// a refresh hashes a damaged file again if it was written after that time.
//
// A View is what readers see of one recording, and viewState is the part of it that its mutex guards. st.findings lists the
// faults. markDamaged and markIntact update a segment's set of damaged messages, and with it the holes of the recording.

// SetFindings replaces the faults that this process has found by reading the recording. Messages that they call unreadable
// become holes, and the holes of earlier findings end. A verification calls it after it has read all files.
func (v *View) SetFindings(faults []Fault) {
	v.locked(func(st *viewState) { st.setFindings(faults, v.env.now()) })
}

// StoreFindings writes the findings of this process to the recording's manifest, so that other processes show them too. If the
// archive cannot be written, it only logs a warning.
func (v *View) StoreFindings() {
	var found []Fault
	v.locked(func(st *viewState) { found = st.findings })
	if areStoredAlready := slices.Equal(found, v.Sealed().Found); areStoredAlready {
		return
	}
	if err := v.appendLine(history.Entry{Found: &history.Found{Faults: found}}); err != nil {
		v.env.opts.Log.Warn("the result of this check cannot be stored, so other commands do not show it", "recording", v.ref, "err", err)
	}
}

// addFindings notes what a reader has found in a segment.
func (s *storedSegment) addFindings(faults []Fault) {
	s.view.locked(func(st *viewState) { st.findings = asStored(slices.Concat(st.findings, faults)) })
}

// noteRead records that the known damage is that of the present file, so that recheck waits for a newer one.
func (s *storedSegment) noteRead() {
	written := s.file().writtenAt()
	s.view.locked(func(*viewState) { s.damageAsOf = written })
}

// asStored returns faults as a line of the manifest would return them: merged, at most history.MaxFound, and without the
// fields that are not stored. So findings in memory can be compared with stored ones.
func asStored(faults []Fault) []Fault {
	faults = verdict.Union(faults)
	faults = faults[:min(len(faults), history.MaxFound)]
	for i, f := range faults {
		faults[i] = f.Stored()
	}
	return faults
}

// setFindings replaces the findings by those that were made at a time. The holes of the old ones end, and the unreadable
// messages of the new ones become holes.
func (st *viewState) setFindings(faults []Fault, at moldcast.Stamp) {
	faults = asStored(faults)
	for _, s := range st.segments {
		for _, r := range s.unreadableIn(st.findings) {
			st.markIntact(s, r)
		}
		for _, r := range s.unreadableIn(faults) {
			st.markDamaged(s, r)
			s.damageAsOf = at - 1 // File times are coarse, so a file with the time at may be newer, and must be rechecked.
		}
	}
	st.findings = faults
}

// unreadableIn returns the messages of a segment that some findings call unreadable. It returns none for a lost segment, of
// which only the entry in the audit log is left. All messages of such a segment are holes, whatever the findings say.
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
	v.locked(func(st *viewState) {
		for _, s := range st.segments {
			if s.damaged.Len() > 0 && !s.IsLost() {
				suspects[s] = s.damageAsOf
			}
		}
	})
	for s, damageAsOf := range suspects {
		if written := s.file().writtenAt(); written > damageAsOf {
			s.recheck(written)
		}
	}
}

// recheck hashes a file that was written at a time, and ends its damage if it has the right hash again. It notes that time,
// so the same file is not read at each refresh.
func (s *storedSegment) recheck(written moldcast.Stamp) {
	s.uncacheUpload() // Neither a cached download nor the open file may hide the new content.
	s.view.env.tables.Remove(s)
	sum, _, err := disk.HashFile(context.Background(), s.open)
	if err != nil && !disk.LostForGood(err) {
		return // The failure says nothing about the file, so the next refresh tries again.
	}
	s.view.locked(func(st *viewState) {
		s.damageAsOf = written
		if err == nil && sum == st.file(s.id()).Hash {
			st.markIntact(s, s.Bounds.Seqs())
			st.findings = slices.DeleteFunc(slices.Clone(st.findings), func(f Fault) bool { return f.File == s.name })
		}
	})
}

// writtenAt returns when the file of a segment was last written, or 0 if that is not known.
func (f File) writtenAt() moldcast.Stamp {
	if f.isOfBucket() {
		return f.Upload.Stored
	}
	return f.View.env.disk.Status(f.Name).Placed
}
