package bucket

import (
	"time"

	"github.com/moldtape/moldtape/store"
)

// This file tells status and monitoring how far the uploads of a node lag behind. It only reads memory, so it also answers
// while the bucket is down. The uploader copies the sealed segments of an archive to the bucket. u.started says that it runs in
// the background, and u.lastFailure has the error of its last attempt, or nil.

// Backlog describes the sealed segments that the bucket does not hold yet.
type Backlog struct {
	Bucket   string     `json:"bucket"`
	Segments int        `json:"segments"`
	Bytes    uint64     `json:"bytes"`
	Oldest   *time.Time `json:"oldest_sealed_time"`
	Error    string     `json:"error,omitempty"` // of the last attempt
	Since    *time.Time `json:"error_since,omitempty"`
}

// BacklogOf returns nil unless the archive uploads in the background. It does no I/O.
func BacklogOf(a *store.Archive) *Backlog {
	if u := uploaderOf(a); u != nil && u.started {
		return u.backlog(a)
	}
	return nil
}

// KeepLocal returns the age at which local copies are being removed, for a forecast of the disk space. It is 0 if they stay,
// which is also the case while the uploads in the background fail.
func KeepLocal(a *store.Archive) time.Duration {
	if u := uploaderOf(a); u != nil && u.started && u.lastFailure.Load() == nil {
		return u.client.tuned.Load().KeepLocal
	}
	return 0
}

func (u *uploader) backlog(a *store.Archive) *Backlog {
	b := &Backlog{Bucket: u.client.opts.URL}
	for f := range filesOf(a) {
		if !u.awaitsUpload(f) {
			continue
		}
		b.Segments++
		b.Bytes += uint64(f.Size)
		if b.Oldest == nil || f.Sealed.Before(*b.Oldest) {
			b.Oldest = new(f.Sealed)
		}
	}
	if failure := u.lastFailure.Load(); failure != nil {
		b.Error = failure.Err.Error()
		b.Since = new(failure.Since.UTC())
	}
	return b
}
