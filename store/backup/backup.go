// Package backup keeps a copy of an archive in another directory. It has three rules:
//
//  1. The copy is the original at one moment, with its journals, as after kill -9 (moment.go).
//     So a capture can continue it. The original is only read, except for its index, which is a cache.
//  2. New files are collected in a folder, and one rename adds them all (target.go).
//  3. The original must continue the audit log and the journals of the copy. Any other file is
//     copied only if it is intact (files.go).
//
// [Restore] rebuilds an archive from its copies and its bucket, the object store to which it may have uploaded its segments
// (restore.go). It adds files in the same way.
package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Report is the result of Run, and the output of "backup --json".
type Report struct {
	New        bool          `json:"new"`        // the folder had no copy before
	Recordings int           `json:"recordings"` // of the original
	Files      int           `json:"files"`      // that were written
	Bytes      uint64        `json:"bytes"`      // of those files
	InBucket   int           `json:"in_bucket"`  // segments that are not copied, because only the object store has them
	Faults     []store.Fault `json:"faults"`     // of the original
}

// maxAttempts limits the retries. A backup takes no lock, so it must start again if another process, such as an import or a
// prune, changes the original meanwhile.
const maxAttempts = 100

// Run updates the copy of a in dir, or creates it if dir is empty or missing. It may run beside any writer of a.
// It creates no parent of dir, which may be on a disk that is not mounted. It fails before it fills that disk, because a capture
// may need the space. It reads no segment that the copy has already. Damage of a recording or a statement (a signed list of
// hashes, for auditors) is in the report, and the rest is copied. After an error or a crash, the copy has its old or its new state.
func Run(ctx context.Context, a *store.Archive, dir string) (_ Report, err error) {
	from, err := a.Disk()
	if err != nil {
		return Report{}, err
	}
	to, err := openTarget(from, dir, a.Options().MinFree)
	if err != nil {
		return Report{}, err
	}
	defer func() { to.close(err) }()
	isNew := to.dir.Missing(disk.AuditFile)
	if isNew {
		a.Options().Log.Info("the folder has no copy yet, so a new one begins", "dir", dir)
	}
	j := &job{archive: a, from: from, to: to}
	for range maxAttempts {
		if err := j.attempt(ctx); err != errChanged {
			j.report.New = isNew
			return j.report, err
		}
	}
	return Report{}, errChanged
}

// A job is one call of Run.
type job struct {
	archive *store.Archive
	from    disk.Dir // the directory of the original
	to      *target  // the copy; add stages a file, and commit makes all staged files a part of it at once
	report  Report   // of the last attempt
}

// attempt copies the present moment. It returns errChanged if the original has changed meanwhile. The next attempt then reuses
// the segments that this one has copied.
//
// A moment lists one state of the original: m.all has its recordings, and m.shared the files that belong to all of them, by
// name. These are the audit log, the identity (archive.json, with the archive's ID and format version) and the journals. A journal
// holds the newest messages, until they are sealed into segments.
func (j *job) attempt(ctx context.Context) error {
	m := &moment{}
	defer m.close()
	if err := m.read(j.archive, j.from, j.newSelector()); err != nil {
		return err
	}
	if err := j.checkContinues(ctx, m); err != nil {
		return err
	}
	if err := j.to.checkNames(store.RefsOf(m.all.Views)); err != nil {
		return err
	}
	earlier := j.report.Faults // of the previous attempt
	j.report = Report{Recordings: len(m.recordings) + len(m.all.Cached)}
	for _, x := range m.all.Cached {
		j.report.InBucket += x.InBucket()
	}
	for _, r := range m.recordings {
		if err := j.copyRecording(ctx, r); err != nil {
			return err
		}
	}
	if err := j.copyStatements(ctx, m.statements); err != nil {
		return err
	}
	j.report.Faults = verdict.Union(j.report.Faults)
	// A file that seems to be missing may only have been pruned meanwhile. So a fault counts only if two attempts find it.
	if !slices.Equal(j.report.Faults, earlier) {
		return errChanged
	}
	return j.commit(ctx, m)
}

// checkContinues fails if the copy has a line of the audit log, or a message in a journal, that the original lacks.
func (j *job) checkContinues(ctx context.Context, m *moment) error {
	continues, err := startsWith(ctx, m.shared[disk.AuditFile], fileOf(j.to.dir, disk.AuditFile))
	if err != nil {
		return err
	}
	if !continues {
		return fmt.Errorf("%s does not continue %s: that is another archive, or one of them was changed, is damaged or has gone back in time; keep that copy, verify both, and back up into an empty folder",
			j.from.Path(disk.AuditFile), j.to.dir.Path(disk.AuditFile))
	}
	return j.checkHasJournals(m)
}

// checkHasJournals fails unless the original has stored or pruned each message in the journals that the copy had before this
// backup (j.to.journals). The header of a journal has one run for each recording, with the bounds (Stored) and the number of its
// messages.
func (j *job) checkHasJournals(m *moment) error {
	for _, run := range slices.Concat(slices.Collect(maps.Values(j.to.journals))...) {
		held, pruned := rangesIn(m.all, run.Ref)
		if moldcast.CountIn(held, run.Stored)+moldcast.CountIn(pruned, run.Stored) < run.Messages {
			return fmt.Errorf("%s has lost messages that the copy has; run `moldtape repair %v --from %s`", j.from.Root, run.Ref, j.to.dir.Root)
		}
	}
	return nil
}

// commit adds the files that all recordings share (the audit log, the identity and the journals), and gives the copy its new
// state.
func (j *job) commit(ctx context.Context, m *moment) error {
	for name, c := range m.shared {
		isCurrent, err := startsWith(ctx, fileOf(j.to.dir, name), c)
		if err != nil {
			return err
		}
		if isCurrent {
			continue
		}
		if err := j.to.add(ctx, name, c); err != nil {
			return err
		}
	}
	if err := j.to.commit(); err != nil {
		return err
	}
	j.report.Files = len(j.to.written)
	for _, size := range j.to.written {
		j.report.Bytes += size
	}
	if len(j.report.Faults) > 0 { // The old journals stay, because one may hold the messages of a damaged segment.
		return nil
	}
	return j.removeSealedJournals(m)
}

// removeSealedJournals deletes the journals of the copy whose segments it has now. It keeps a journal whose segment was pruned
// before any backup had it, because that journal is the last copy, and a restore of pruned messages needs it.
func (j *job) removeSealedJournals(m *moment) error {
	// checkContinues has made this check already. It is repeated because package disk deletes a journal only if it is given the
	// result of the check that justifies that. So an error is not returned here: RemoveDurably keeps the file and returns it.
	objection := j.checkHasJournals(m)
	for _, number := range slices.Sorted(maps.Keys(j.to.journals)) {
		isLastCopy := func(run journal.SlotRun) bool {
			held, _ := rangesIn(m.all, run.Ref)
			isInOriginal := moldcast.CountIn(held, run.Stored) >= run.Messages
			return !isInOriginal && !j.to.has(run.Ref.File(disk.SegmentName(number)))
		}
		name := disk.JournalName(number)
		isUnsealed := m.shared[name] != nil // The original still has it.
		if isUnsealed || slices.ContainsFunc(j.to.journals[number], isLastCopy) {
			continue
		}
		if err := j.to.dir.RemoveDurably(name, disk.Copied(objection)); err != nil {
			return err
		}
	}
	return nil
}
