package bucket

import (
	"time"

	"github.com/moldtape/moldtape/store"
)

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

// KeepLocal returns Options.KeepLocal while the uploads in the background work, and else 0.
func KeepLocal(a *store.Archive) time.Duration {
	if u := uploaderOf(a); u != nil && u.started && u.lastFailure.Load() == nil {
		return u.client.tuned.Load().KeepLocal
	}
	return 0
}

func (u *uploader) backlog(a *store.Archive) *Backlog {
	b := &Backlog{Bucket: u.client.opts.URL}
	for f := range filesOf(a) {
		if !u.awaits(f) {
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
