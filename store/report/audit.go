package report

import (
	"errors"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

// MaxAuditEntries limits the entries of an Audit, and separately its breaks.
const MaxAuditEntries = 100

// Only a reading from the start finds a change in old lines. It is repeated after
// recheckFactor times its duration, and at most once in minRecheck.
const (
	recheckFactor = 300
	minRecheck    = 10 * time.Second
)

// Audit is the end of the audit log, and the state of its hash chain.
type Audit struct {
	Entries []store.AuditEntry `json:"entries"` // the newest first, without routine ones
	Lines   int                `json:"lines"`   // with those that are not listed
	Breaks  []store.Break      `json:"breaks"`  // the first ones

	// Checked is when the older lines were last read. It is zero for a bucket, of which
	// each object is read once.
	Checked time.Time `json:"checked,omitzero"`
}

// AuditBreaks returns the breaks of a log, or one for a log that lacks its first entry.
// The result is a copy, and never nil.
func AuditBreaks(breaks []store.Break, hasBeginning bool) []store.Break {
	if len(breaks) == 0 && !hasBeginning {
		return []store.Break{{Line: 1, Problem: "is missing: the log was deleted or begun anew"}}
	}
	return append([]store.Break{}, breaks...)
}

// An AuditReader follows the audit log of one archive. It keeps only the newest entries,
// and takes no lock that a capture needs. It belongs to one goroutine at a time. The zero
// value has read nothing.
type AuditReader struct {
	chain        history.Chain
	entries      []store.AuditEntry // the oldest first
	lines        int
	hasBeginning bool

	checked, recheckAt time.Time
}

// Read returns the log as it is now. Most calls read only the new lines.
func (r *AuditReader) Read(a *store.Archive) (Audit, error) {
	dir, err := a.Disk()
	if errors.Is(err, store.ErrInBucket) {
		err = r.readBucket(a)
	} else {
		err = r.readDirectory(dir)
	}
	if err != nil {
		return Audit{}, err
	}
	entries := append([]store.AuditEntry{}, r.entries...)
	slices.Reverse(entries)
	breaks := r.chain.Breaks[:min(len(r.chain.Breaks), MaxAuditEntries)]
	return Audit{Entries: entries, Lines: r.lines, Breaks: AuditBreaks(breaks, r.hasBeginning), Checked: r.checked.UTC()}, nil
}

// readBucket begins anew each time, because the archive holds these logs in memory.
func (r *AuditReader) readBucket(a *store.Archive) error {
	entries, breaks, err := a.AuditLog()
	*r = AuditReader{}
	for _, e := range entries {
		r.add(e)
	}
	r.chain.Breaks = breaks
	return err
}

func (r *AuditReader) readDirectory(dir disk.Dir) error {
	size, err := dir.Size(disk.AuditFile)
	if err != nil {
		return err
	}
	began := time.Now()
	if size >= r.chain.Offset && began.Before(r.recheckAt) {
		return history.Follow(dir, disk.AuditFile, &r.chain, r.add)
	}
	*r = AuditReader{chain: history.Chain{Shorten: history.WithoutRecordings}, checked: began}
	if err := history.Follow(dir, disk.AuditFile, &r.chain, r.add); err != nil {
		return err
	}
	r.recheckAt = began.Add(max(recheckFactor*time.Since(began), minRecheck))
	return nil
}

func (r *AuditReader) add(e store.AuditEntry) {
	r.lines++
	r.hasBeginning = r.hasBeginning || e.BeginsLog()
	if e.Settles() {
		r.chain.Acknowledge(e.SHA256)
	}
	if e.RestoresLog() {
		r.recheckAt = time.Time{}
	}
	if e.Event.IsRoutine() {
		return
	}
	r.entries = append(r.entries, e)
	if len(r.entries) > MaxAuditEntries {
		r.entries = r.entries[1:]
	}
}
