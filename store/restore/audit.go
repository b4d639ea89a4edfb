package restore

import (
	"errors"
	"fmt"
	"math"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/statement"
)

// AuditLog restores the damaged lines of the audit log of a. Their copies are in the audit log
// or in the statements of source, which may be a bucket, or a itself. The argument by names
// the user. It does nothing if a is a bucket, whose objects are never replaced.
func AuditLog(a, source *store.Archive, by string) (all []Restored, err error) {
	dir, err := a.Disk()
	if err != nil {
		return nil, nil
	}
	var listErr error
	stretches, err := history.Restore(dir, disk.AuditFile, func() []history.Copy {
		var uploaded []history.Copy
		uploaded, listErr = bucket.AuditCopies(a, source)
		return append(localCopies(source), uploaded...)
	})
	for _, s := range stretches {
		all = append(all, Restored{File: disk.AuditFile, Source: s.Source})
		err = errors.Join(err, logRestored(a, s, by))
	}
	return all, errors.Join(err, listErr)
}

func logRestored(a *store.Archive, s history.Restored, by string) error {
	reason := fmt.Sprintf("%d bytes at offset %d are restored from %s", s.Size, s.At, s.Source)
	err := a.Audit(store.AuditEntry{Event: history.AuditDamage, By: by, File: disk.AuditFile, Reason: reason})
	if err != nil || s.BreakID == "" {
		return err
	}
	reason = "the line after the restored ones was appended while they were damaged"
	return a.Audit(store.AuditEntry{Event: history.AuditAcknowledged, By: by, File: disk.AuditFile, Reason: reason, SHA256: s.BreakID})
}

// localCopies returns the files of a directory that hold lines of an audit log.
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
