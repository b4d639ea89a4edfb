package store

import (
	"slices"
	"sync"

	"github.com/moldtape/moldtape/store/internal/history"
)

// Before each deletion, retention must know every legal hold and every configured limit. But these are only a few lines in an
// audit log of years. This file selects them once, and then follows the new lines of the log.

// A decisionCache has the result of Archive.Decisions for a directory, and knows how far the audit log was read.
type decisionCache struct {
	mu       sync.Mutex // held during I/O; guards the rest
	follower history.Follower
	entries  []AuditEntry
}

// Decisions returns the entries of the audit log that decide what must be kept: holds, releases,
// trading hours and limits. Only the first call reads the whole log. The caller must not change them.
func (a *Archive) Decisions() ([]AuditEntry, error) {
	if a.local == nil { // The archive is a bucket, which has no file to follow.
		entries, _, err := a.backend.AuditLog(history.WithoutRecordings)
		var found []AuditEntry // A prune calls this for each segment, so the whole log is not copied.
		for i := range entries {
			if entries[i].Event.IsDecision() {
				found = append(found, entries[i])
			}
		}
		return found, err
	}
	d := &a.decisions
	d.mu.Lock()
	defer d.mu.Unlock()
	d.follower.Shorten = history.WithoutRecordings // Decisions do not need these long lists, which are slow to decode.
	restart := func() { d.entries = nil }          // The follower calls it before it reads the log from the beginning.
	err := d.follower.Read(a.local.disk, restart, func(e AuditEntry, _ int64) {
		if e.Event.IsDecision() {
			d.entries = append(d.entries, e)
		}
	})
	return slices.Clip(d.entries), err
}
