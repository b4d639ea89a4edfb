package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/journal"
)

// This file restores journals, which hold the newest messages until they are sealed into segments. Only backups have them, and
// each has a journal as long as it was at that time. If the restored audit log has not sealed a journal, its longest copy is
// restored. If it has, an old copy may still save messages whose segments no source has.
//
// A restoration builds a new archive, r.to, from several sources. r.log is the restored audit log, which says which journals
// were sealed. A segment has the number of its journal, so r.lastJournal tracks the highest number in use, and the new archive
// continues above it. What cannot be restored becomes a fault in r.report. A restoredRecording is that state for one recording.

// A journalCopy is a journal of a backup.
type journalCopy struct {
	header journal.Header
	file   content
}

// addJournals copies the longest form of each journal that was not sealed. It leaves out a journal without a header, which
// could never be sealed. That journal is then reported as missing, which a repair can settle.
func (r *restoration) addJournals(ctx context.Context) error {
	longest := map[uint64]journalCopy{}
	for _, s := range r.directories() {
		id, _ := identity.Read(s.dir) // Its count shows a lost journal that the log does not name yet.
		r.lastJournal = max(r.lastJournal, id.LastJournal)
		if err := s.findJournals(longest); err != nil {
			return err
		}
	}
	numbers := slices.Sorted(maps.Keys(longest))
	r.lastJournal = slices.Max(append(numbers, r.lastJournal))
	for _, number := range numbers {
		var err error
		switch name, j := disk.JournalName(number), longest[number]; {
		case r.log.isSealed[name]:
			err = r.salvage(ctx, name, j)
		case j.header.IntactSlots == 0:
			err = r.audit(store.AuditEntry{Event: history.AuditDamage, File: name, Reason: "no copy has an intact header of this journal, so it is not restored"})
		default:
			err = r.to.add(ctx, name, j.file)
		}
		if err != nil {
			return err
		}
	}
	r.reportIdleJournals()
	return nil
}

// reportIdleJournals reports the missing journals that are idle: the audit log has opened them, but names none of their
// recordings. A verification does not count those as faults. They may still have had messages, because the log lags behind a
// journal, and its copy in a bucket lags more.
func (r *restoration) reportIdleJournals() {
	const problem = "no copy of this open journal is usable; it may have had messages, so repair the days since the last backup or upload"
	for _, name := range slices.Sorted(maps.Keys(r.log.isIdle)) {
		if r.log.isIdle[name] && !r.to.has(name) {
			r.report.Faults = append(r.report.Faults, store.Fault{File: name, Problem: problem})
		}
	}
}

// blocksItsJournal reports whether a segment is damaged or of another archive, while its source still has the
// journal with that number. The segment is left out, so that the journal can be sealed.
func (r *restoredRecording) blocksItsJournal(ctx context.Context, c segmentCopy) bool {
	number := c.Info.Number
	// A bucket has no journals, and one whose segment was logged as sealed or pruned is not sealed again.
	if c.source.isBucket() || r.log.isSealed[disk.JournalName(number)] || r.recorded.Pruned[number] {
		return false
	}
	header, _ := readHeader(c.source.dir, number) // It has a run for each recording in the journal, and none if that is missing.
	if !slices.ContainsFunc(header.Runs, func(run journal.SlotRun) bool { return run.Ref == r.ref }) {
		return false
	}
	if isOfOtherJournal := c.Info.Journal != header.Magic; isOfOtherJournal {
		return true
	}
	sum, _, _ := fileOf(c.source.dir, r.ref.File(disk.SegmentName(number))).hash(ctx, math.MaxInt64) // of the whole file
	isDamaged, isUploaded := sum != c.Info.SHA256, c.Upload.URL != ""
	return isDamaged && !isUploaded // The number of an uploaded segment must not be used again.
}

// findJournals puts each journal of s into longest if it is longer than the copy there, or as long and intact. A journal
// without any intact header gets the zero value.
func (s *source) findJournals(longest map[uint64]journalCopy) error {
	isDamaged := map[string]bool{}
	for _, v := range s.recordings.Views {
		for _, f := range v.JournalFaults() {
			isDamaged[f.File] = true
		}
	}
	dir := s.dir
	numbers, err := dir.Numbers(disk.JournalDir, "")
	for _, number := range numbers {
		header, err := readHeader(dir, number)
		if err != nil {
			return err
		}
		if header.Growing {
			return fmt.Errorf("another process records into %s; stop it first", dir.Root)
		}
		name, best := disk.JournalName(number), longest[number]
		isBetter := header.Length > best.header.Length || header.Length == best.header.Length && !isDamaged[name]
		if isBetter && header.IntactSlots > 0 {
			best = journalCopy{header, readableOf(dir, name)}
		}
		longest[number] = best
	}
	return err
}

// salvage saves the messages of a sealed journal whose segments were lost, or pruned by mistake. It seals the journal again
// under a new number, so that the audit log still shows what else the old segments had.
func (r *restoration) salvage(ctx context.Context, name string, j journalCopy) error {
	runs := slices.DeleteFunc(slices.Clone(j.header.Runs), func(run journal.SlotRun) bool {
		// A recording's part of the journal is not needed if all its messages are restored already, or are to stay pruned.
		return moldcast.CountIn(r.recording(run.Ref).unwanted(), run.Stored) >= run.Messages
	})
	if len(runs) == 0 {
		return nil
	}
	r.lastJournal++
	sealed := store.AuditEntry{Event: history.AuditSealed, File: disk.JournalName(r.lastJournal), Reason: "a backup had this journal under an earlier number"}
	a, err := r.openAlone(ctx, sealed.File, j.file)
	if err != nil {
		return err
	}
	defer a.Close()
	if err := a.Seal(ctx, nil); err != nil {
		return err
	}
	if refusal := a.Health().SealErr; errors.Is(refusal, store.ErrUnknown) {
		problem := fmt.Sprintf("a backup has this journal with messages whose segments are lost, but it cannot be sealed: %v", errors.Unwrap(refusal))
		r.report.Faults = append(r.report.Faults, store.Fault{File: name, Problem: problem})
		r.lastJournal-- // The number stays unused.
		return nil
	}
	for _, run := range runs {
		v, err := a.LoadOne(run.Ref, store.FilesOnly)
		if err != nil {
			return err
		}
		recording := r.recording(run.Ref)
		if undoesPrune := r.Pruned && len(recording.deleted) > 0; undoesPrune {
			// The messages may have been imported into another recording after the prune, and must not be stored twice.
			isHeld, err := recording.isHeldAgain(ctx, v, looseFile{run.Ref, sealed.File, j.file})
			if err != nil {
				return err
			}
			if isHeld {
				continue
			}
			recording.noteReturned(v.Coverage())
		}
		recording.secured = append(recording.secured, v.Coverage()...) // They need no further copy.
		for _, f := range v.Segments() {
			if err := r.to.add(ctx, f.Name, contentOf(f.Open)); err != nil {
				return err
			}
			recording.list(foundSegment{info: f.Info})
			sealed.Recordings = append(sealed.Recordings, history.ListedOf(f.Info))
		}
	}
	return r.audit(sealed)
}

// aloneDir is the folder of openAlone. It lies in the stage, where the restore collects its files.
const aloneDir = "salvage"

func (r *restoration) removeAlone() error { return r.FS.RemoveAll(r.to.stage().Path(aloneDir)) }

// openAlone returns a temporary archive with only one file, so that the ordinary code can read or seal that file.
func (r *restoration) openAlone(ctx context.Context, name string, file content) (*store.Archive, error) {
	if err := r.removeAlone(); err != nil {
		return nil, err
	}
	if err := r.to.write(ctx, path.Join(aloneDir, name), file); err != nil {
		return nil, err
	}
	return store.OpenWriter(r.to.stage().Path(aloneDir), store.Options{FS: r.FS, Clock: r.Clock, Node: r.Node, Batch: true})
}
