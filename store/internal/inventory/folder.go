package inventory

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file has the part of a comparison that only a directory needs, because a bucket has no journals and no manifests. It
// finds journals that were deleted before their seal (which rewrites them as segments), and recordings whose whole folder was
// deleted. A segment has the number of the journal from which it was made.
//
// A Comparison holds the differences between the files of one recording and the audit log, and the Input is what is known of
// both. Compare has already filled c.Segments. c.report enters a difference in c.Suspects, and makes it a fault only if the
// previous comparison has seen it too, because a seal or a prune may be halfway done. l.unsealed has the journals that the log
// shows as opened but not as sealed, each with its recordings.

// A Folder is what a directory knows about a recording, besides its segments. Log.FolderOf sets the private fields, and the
// caller sets the others.
type Folder struct {
	IsDeleted  bool // it has neither a directory nor a part of a journal
	HasRuns    bool // a journal has a part of it
	HasActions bool // its manifest shows a hold or a snapshot

	Captures []ledger.CaptureInfo // the capture processes that have written its parts in journals

	isHeld         bool                      // the audit log has a legal hold of it
	mayLackJournal bool                      // any journal may be missing, whichever recordings it held
	lostJournals   map[uint64]moldcast.Stamp // the missing journals with a part of it, and when that part was logged
}

// FolderOf returns what the log adds to the Folder of a recording. The journals are those that exist.
func (l *Log) FolderOf(name string, journals []uint64) Folder {
	f := Folder{isHeld: l.Holds[name] != nil, mayLackJournal: l.MayLackJournals, lostJournals: map[uint64]moldcast.Stamp{}}
	for number, recordings := range l.unsealed {
		if slices.Contains(journals, number) {
			continue
		}
		f.mayLackJournal = true
		if i := slices.IndexFunc(recordings, func(o opened) bool { return o.session == name }); i >= 0 {
			f.lostJournals[number] = moldcast.StampOf(recordings[i].since)
		}
	}
	return f
}

// lastPacketOf returns the latest time in some segments, or 0.
func lastPacketOf(segments []Segment) (last moldcast.Stamp) {
	for _, s := range segments {
		last = max(last, s.Info.Bounds.To, s.Info.Controls.To)
	}
	return last
}

// reopenedAfter returns when the first capture that has started after a time opened the recording, or 0. A recording has only
// one writer, so the earlier capture had stopped by then.
func (f Folder) reopenedAfter(segments []Segment, at moldcast.Stamp) moldcast.Stamp {
	var captures []ledger.CaptureInfo
	for _, s := range segments {
		captures = append(captures, s.Info.Captures...)
	}
	for _, c := range append(captures, f.Captures...) {
		if c.Started.After(at.Time()) {
			return moldcast.StampOf(c.Began)
		}
	}
	return 0
}

// AddFolder continues a comparison with the journals and the directory of the recording.
func (c *Comparison) AddFolder(in Input, f Folder) {
	name := in.Ref.String()
	for _, number := range slices.Sorted(maps.Keys(f.lostJournals)) {
		earlier, isSealed := slices.BinarySearchFunc(c.Segments, number, func(s Segment, n uint64) int { return cmp.Compare(s.Info.Number, n) })
		if !isSealed { // No segment has its number. Those before the index earlier come from earlier journals.
			c.LostTimes.Add(f.lostJournals[number])
			fault := Files.faultAbout(DeletedJournal, disk.JournalName(number), name)
			// Bound the time of the loss, so that it does not fail the other dates of the recording.
			fault.Since = min(lastPacketOf(c.Segments[:earlier]), f.lostJournals[number])
			fault.Until = f.reopenedAfter(c.Segments[earlier:], f.lostJournals[number])
			c.report(in, fault)
		}
	}
	if f.HasActions && !in.Recorded.HasActions { // The audit log has lost the line of a hold or a snapshot.
		c.report(in, Files.faultAbout(ActionsNotLogged, disk.AuditFile, name))
	}
	hasDifferences := len(c.Suspects) > 0
	switch {
	case !f.IsDeleted:
		// After a full disk, the log may not name the recordings of a journal. So a folder without any segment or part of a
		// journal may be all that shows the loss.
		isEmpty := len(in.Evidence) == 0 && !f.HasRuns
		if isEmpty && f.mayLackJournal && !hasDifferences {
			c.report(in, Files.Fault(NoFiles, in.Ref.Dir()))
		}
	case f.isHeld:
		c.report(in, Files.Fault(DeletedOnHold, in.Ref.Dir()))
	case hasDifferences: // Without a difference, nothing that the log expects is missing.
		c.report(in, Files.Fault(Deleted, in.Ref.Dir()))
	}
}
