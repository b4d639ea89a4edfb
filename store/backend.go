package store

import (
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

// A Backend is the place where an archive lies: a directory, or a bucket. It lists, reads, writes and deletes. Only the
// Archive and the jobs call it. It is safe for concurrent use.
//
// The audit log records what was done to the whole archive. Each recording also has its own list of segments and holds, which
// in a directory is its manifest.
type Backend interface {
	// Name returns the directory or the URL.
	Name() string

	// List lists the selected recordings in any order, possibly with repetitions.
	List(disk.Selection) ([]Ref, error)

	// Load reads the given recordings, or all if the list is empty, and updates the segments that each View shows. It may
	// check more than is requested. Only a caller with the check WholeLog needs the Shared result.
	Load([]*View, Check) (Shared, error)

	// AuditLog returns the intact entries and the breaks of the chain. It may apply shorten,
	// unless that is nil, to each line before it is decoded.
	AuditLog(shorten func(line []byte) []byte) ([]AuditEntry, []Break, error)

	// Statements returns the files of the node that has recorded the archive, for package
	// statement. It fails if the archive combines several nodes, and one has statements.
	Statements() (disk.Reader, error)

	// Write stores an entry of the audit log, and then a line in the manifest of the View, durably. The entry or the line may
	// be nil. Without a line, the View may be nil too.
	Write(*AuditEntry, *View, *history.Entry) error

	// Keeps says why a segment cannot be deleted yet, or returns "". It may take long,
	// so it runs before View.Change. For a dry run it reads no content.
	Keeps(ctx context.Context, f File, dryRun bool) (reason string, err error)

	// Remove logs the entry and deletes a segment. Only Change.Remove calls it, after it has checked that the Reason allows
	// the deletion.
	Remove(context.Context, File, AuditEntry, disk.Reason) error
}

// A Distant is a Backend in a bucket. Reading a recording costs requests, so it may hide older sessions until a caller needs
// them. List and Load show all that they select.
type Distant interface {
	Backend

	// LoadNewest updates the recordings that are shown, and adds at least the newest ones of each channel.
	LoadNewest() error

	// LoadWhere is LoadNewest, and also shows the sessions that have a wanted recording. The times are those in the audit log.
	LoadWhere(isWanted func(Ref, Times) bool) error

	// Hides reports whether some recording of a session name is not shown yet. It neither waits nor allocates.
	Hides(moldcast.Session) bool
}

// NotUploaded is the reason of Backend.Keeps for a segment whose upload is not proved.
const NotUploaded = "not uploaded"

// A Check says how far Archive.Load compares a recording with the audit log. Only the audit log shows that the last
// segments of a recording were deleted together with their lines in the manifest. The zero value checks most.
type Check int

// The checks, from the most thorough to the fastest.
const (
	// WholeLog reads the whole audit log, and checks its hash chain. A verdict, a hold or a deletion needs this.
	// The first Load of an Archive reads all lines of the log, and later ones only the new lines.
	WholeLog Check = iota

	// OwnLines reads only the lines of the audit log that name the recordings, so its cost does not grow with the
	// archive. It notices deleted segments, but not new damage in other lines. It suits a job that reads messages.
	OwnLines

	// FilesOnly reads the manifests and the journals, and not the audit log. It suits a caller that loads often,
	// or that only needs names, times and feeds. It does not notice that the last segments were deleted.
	FilesOnly
)

// Shared has the results of a comparison with the audit log that belong to no single recording, such as damage to that log.
type Shared struct {
	Faults     []Fault      // these may hide a loss of any recording, so each View has them too
	Unassigned []Fault      // these concern the archive as a whole; a View has one only if it affects that recording
	Notes      []Fault      // irregularities that are harmless, or were repaired or accepted
	IsPending  bool         // further segments are not uploaded yet, so the archive as a whole is not complete
	Awaited    []Awaited    // only a bucket has these
	Hidden     map[Ref]bool // the sessions (Refs with the take 0) that a bucket has not loaded, because the caller does not need them
}

// Awaited describes a recording that its node has sealed, but of which no node has uploaded a segment yet.
type Awaited struct {
	Ref   Ref
	Times Times
}

// AddUnassigned adds a fault, or a note if the fault is settled, which means repaired or accepted.
func (s *Shared) AddUnassigned(f Fault, isSettled bool) {
	if isSettled {
		s.Notes = append(s.Notes, f)
	} else {
		s.Unassigned = append(s.Unassigned, f)
	}
}

// A Remote reaches the uploaded copies of segments. Errors of its methods wrap
// ErrUnavailable if they say nothing about the data. It is safe for concurrent use.
type Remote interface {
	// Target returns the URL to which the archive uploads, or "".
	Target() string

	// Open opens a copy. The error wraps fs.ErrNotExist if there is none.
	Open(history.Upload) (vfs.File, error)

	// Forget removes a copy from all caches, so that the next read fetches it.
	Forget(history.Upload)

	// Pruned reports whether a missing copy was deleted on purpose.
	Pruned(history.Upload) (bool, error)

	// Secure returns nil only if nothing is lost when the local file is deleted.
	Secure(context.Context, File) error

	// Close ends all reads and uploads. Archive.Close calls it first.
	Close()
}

// noRemote is the Remote of an archive that was opened without one.
type noRemote struct{}

func (noRemote) Target() string                      { return "" }
func (noRemote) Forget(history.Upload)               {}
func (noRemote) Pruned(history.Upload) (bool, error) { return false, nil }
func (noRemote) Close()                              {}

func (r noRemote) Open(u history.Upload) (vfs.File, error) { return nil, r.unavailable(u) }
func (r noRemote) Secure(_ context.Context, f File) error  { return r.unavailable(*f.Upload) }

func (noRemote) unavailable(u history.Upload) error {
	return fmt.Errorf("%w: %s/%s; open the archive with package bucket", ErrUnavailable, u.URL, u.Key)
}
