package report

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
)

// MaxAuditEntries limits the entries of a recent Audit, and separately its breaks.
const MaxAuditEntries = 100

// An Audit is the audit log as `moldtape audit` and the console show it. That log lists each change of the archive, and each
// of its lines has the hash of the line before. A break is a place where this chain does not hold, which shows that the log
// was damaged or edited. The lists are never nil.
type Audit struct {
	Entries []store.AuditEntry `json:"entries"`
	Lines   int                `json:"lines"` // the number of all entries, including those that Entries leaves out
	Breaks  []store.Break      `json:"breaks"`
	Checked time.Time          `json:"checked"` // when it was read
}

// ReadAudit reads the whole log, and lists its entries in order. The routine ones, such as seals and uploads, are listed only
// if all is true.
func ReadAudit(a *store.Archive, all bool) (Audit, error) {
	return readAudit(a, all, nil)
}

// ReadBriefAudit is ReadAudit without the routine entries. It is much faster, because it may skip the field Recordings of an
// entry, which is a long list.
func ReadBriefAudit(a *store.Archive) (Audit, error) {
	return readAudit(a, false, history.WithoutRecordings)
}

// readAudit passes each line to shorten before it is decoded, unless that is nil.
func readAudit(a *store.Archive, all bool, shorten func(line []byte) []byte) (Audit, error) {
	entries, breaks, err := a.Backend().AuditLog(shorten)
	// A log that was deleted and begun again has an unbroken chain. It only lacks the entry with which an archive begins.
	if len(breaks) == 0 && !slices.ContainsFunc(entries, store.AuditEntry.BeginsLog) {
		breaks = []store.Break{{Line: 1, Problem: "is missing: the log was deleted or begun anew"}}
	}
	isHidden := func(e store.AuditEntry) bool { return e.Event.IsRoutine() && !all }
	return Audit{
		Entries: slices.DeleteFunc(append([]store.AuditEntry{}, entries...), isHidden),
		Lines:   len(entries),
		Breaks:  append([]store.Break{}, breaks...),
		Checked: a.Now().UTC(),
	}, err
}

// Recent returns the last entries, the newest first, and the first breaks. It leaves out the content of the
// message schemas that some entries carry.
func (log Audit) Recent() Audit {
	log.Entries = slices.Clone(log.Entries[max(len(log.Entries)-MaxAuditEntries, 0):])
	slices.Reverse(log.Entries)
	for i := range log.Entries {
		log.Entries[i].Schema = nil
	}
	log.Breaks = log.Breaks[:min(len(log.Breaks), MaxAuditEntries)]
	return log
}
