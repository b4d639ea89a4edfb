package capture

import (
	"errors"
	"io/fs"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/store"
)

// Storage is the part of a Status that says whether received messages reach the disk, and else what the operator can do. The
// channels of a process append to one journal, which is later sealed into segments. So they all report the same
// WaitingBytes and Unsealed.
//
// A note is what a recording stores about its messages, such as why some are missing or where they came from. So DroppedNotes
// counts no lost messages, but later reports lack that information.
type Storage struct {
	State        string     `json:"state"`
	Since        *time.Time `json:"since,omitempty"`
	Error        string     `json:"error,omitempty"`
	Advice       string     `json:"advice,omitempty"`
	WaitingBytes int64      `json:"waiting_bytes"`     // in memory, not written yet
	Unsealed     int        `json:"unsealed_journals"` // finished, not sealed yet
	DroppedNotes uint64     `json:"dropped_notes"`     // notes and control packets (such as heartbeats) that were not stored

	kind health.Kind // of the problem, or ""
}

// The states of Storage.
const (
	storageOK       = "ok"       // Messages are stored.
	storageDegraded = "degraded" // They are stored, but a journal cannot be sealed.
	storageFailing  = "failing"  // They are not stored.
)

// Failing reports whether received messages cannot be stored.
func (s Storage) Failing() bool { return s.State == storageFailing }

var (
	errStalled  = errors.New("nothing is synced to disk, because the disk does not answer or another writer keeps a lock")
	errSlowLoad = errors.New("new messages wait until their recording is read from the archive")
)

// advice says what an operator can do about err.
func advice(err error) string {
	switch {
	case errors.Is(err, store.ErrDiskFull), errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return "free some space on the file system of the archive; the capture then continues and requests what it could not store"
	case errors.Is(err, syscall.EROFS), errors.Is(err, syscall.EIO):
		return "check the kernel's log and the disk"
	case err == errStalled:
		return "check the disk, and look for a moldtape process that is suspended"
	case err == errSlowLoad:
		return "wait, because this can take some seconds after a start; if it lasts, check the disk"
	case errors.Is(err, fs.ErrPermission):
		return "give this user write access to the archive"
	}
	return "remove the cause of the error"
}

// storage returns the state of the archive. Of several faults, it reports the most severe one.
//
// The sink connects one channel to the archive. It adds two faults of its own to those of Archive.Health: s.openErr is its last
// failure to open a recording, and slowLoad finds a recording that takes too long to load.
func (s *sink) storage() Storage {
	h := s.archive.Health()
	st := Storage{State: storageOK, WaitingBytes: h.Waiting, Unsealed: h.Unsealed, DroppedNotes: h.Dropped}
	report := func(state string, kind health.Kind, err error, since time.Time) {
		st.State = state
		st.kind = kind
		st.Since = new(since.UTC())
		st.Error = err.Error()
		st.Advice = advice(err)
	}
	loadingSince := s.slowLoad()
	switch {
	case h.Err != nil:
		report(storageFailing, health.NotStoring, h.Err, h.Since)
	case s.openErr != nil: // The last attempt to open a recording has failed.
		report(storageFailing, health.NotStoring, s.openErr, s.openErrSince)
	case !h.StalledSince.IsZero():
		report(storageFailing, health.DiskSlow, errStalled, h.StalledSince)
	case !loadingSince.IsZero():
		report(storageFailing, health.DiskSlow, errSlowLoad, loadingSince)
	case h.SealErr != nil:
		report(storageDegraded, health.NotSealing, h.SealErr, h.Since)
	}
	return st
}

// slowLoad returns since when new messages have waited for their recording to be read from the archive. It returns zero unless
// that has taken store.StallLimit. Each load runs in the background: s.loadBegan has its start, and s.loads the Go channel on
// which its result arrives.
func (s *sink) slowLoad() time.Time {
	for id, began := range s.loadBegan {
		isPending := len(s.loads[id]) == 0
		if isPending && time.Since(began) >= store.StallLimit {
			return began
		}
	}
	return time.Time{}
}
