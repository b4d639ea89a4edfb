package restore

import (
	"errors"
	"math"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/statement"
)

// AuditLog restores the damaged lines of the audit log of the archive a. It looks for their copies in the audit log of source,
// and in its signed statements, each of which keeps a stretch of that log. The source may be a bucket, or the archive itself.
// Each restored stretch is logged with the user by. AuditLog does nothing if a is a bucket, whose objects are never replaced.
func AuditLog(a, source *store.Archive, by string) (all []Restored, err error) {
	dir, err := a.Disk()
	if err != nil {
		return nil, nil // It is a bucket.
	}
	var listErr error
	// Restore asks for the copies only if the log is damaged, and writes only lines that fit its hash chain.
	stretches, err := history.Restore(dir, disk.AuditFile, func() []history.Copy {
		var uploaded []history.Copy
		uploaded, listErr = bucket.AuditCopies(a, source)
		return append(localCopies(source), uploaded...)
	})
	for _, s := range stretches {
		all = append(all, Restored{File: disk.AuditFile, Source: s.Source})
		for _, e := range s.Entries() {
			e.By = by
			err = errors.Join(err, a.Audit(e))
		}
	}
	return all, errors.Join(err, listErr)
}

// localCopies returns the files of a directory that hold lines of an audit log, each with the offsets that these lines have in
// the log. It returns nil for a bucket.
func localCopies(a *store.Archive) []history.Copy {
	dir, err := a.Disk()
	if err != nil {
		return nil
	}
	copyOf := func(name string, offset, end int64) history.Copy {
		return history.Copy{Name: dir.Path(name), Offset: offset, End: end, Open: dir.Opener(name)}
	}
	copies := []history.Copy{copyOf(disk.AuditFile, 0, math.MaxInt64)}
	numbers, _ := dir.Numbers(disk.EvidenceDir, statement.TextSuffix) // The verification reports damaged statements.
	for _, number := range numbers {
		if s, err := readStatement(dir, number); err == nil {
			copies = append(copies, copyOf(statement.Path(number, statement.AuditSuffix), s.Log.From, s.Log.To))
		}
	}
	return copies
}

func readStatement(dir disk.Dir, number uint64) (*statement.Statement, error) {
	f, err := dir.Open(statement.Path(number, statement.TextSuffix))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return statement.Parse(f)
}

// IsOwnPast reports whether the recording theirs, which lies in a backup or a bucket, is an earlier recording of our own
// archive with the same name as ours. That happens if our disk was reset to an older state, and has then used the name again.
// The first line of the audit log identifies an archive, so it shows that both were recorded by the same one.
func IsOwnPast(ours, theirs *store.View) bool {
	isEarlier := theirs.PacketTimes().To <= ours.PacketTimes().From
	if !isEarlier || ours.Ref() != theirs.Ref() || ours.Archive().Dir() == theirs.Archive().Dir() {
		return false
	}
	created := firstEntry(ours.Archive(), "")
	return slices.ContainsFunc(theirs.Segments(), func(f store.File) bool { return created.BeginsSameLog(firstEntry(theirs.Archive(), f.Uploader())) })
}

// firstEntry returns the beginning of the audit log of a directory, or of one node of a bucket. It is zero if that cannot be read.
func firstEntry(a *store.Archive, node string) (first store.AuditEntry) {
	if dir, err := a.Disk(); err == nil {
		_ = history.ReadLines(dir, []int64{0}, func(e store.AuditEntry, _ int64) { first = e })
	}
	for _, n := range bucket.Nodes(a) {
		if n.ID == node {
			first = n.First
		}
	}
	return first
}
