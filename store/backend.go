package store

import (
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// A Backend is the place where an archive lies: a directory, or a bucket. Only the
// Archive and the jobs call it. It is safe for concurrent use.
type Backend interface {
	// Name returns the directory or the URL.
	Name() string

	Catalog
	Auditor
	Remover
	Checker
}

// A Catalog finds recordings, and brings their Views up to date.
type Catalog interface {
	// Refs lists the selected recordings in any order, possibly with repetitions.
	Refs(disk.Selection) ([]Ref, error)

	// Has reports whether it is certain that a recording exists. It is cheaper than Refs.
	Has(Ref) bool

	// Load updates one View.
	Load(*View) error

	// Refresh updates all Views. Unless full is set, it may overlook for some seconds
	// what was copied or deleted by hand.
	Refresh(full bool) error
}

// An Auditor keeps the audit log and the holds.
type Auditor interface {
	// Audit appends an entry, durably.
	Audit(AuditEntry) error

	// AuditLog returns the intact entries and the breaks of the chain.
	AuditLog() ([]AuditEntry, []Break, error)

	// ReadHolds makes the Views show the holds that the audit log has now.
	ReadHolds() error

	// SetHold logs and applies a hold or a release. It runs within View.Change.
	SetHold(*View, AuditEntry) error
}

// NotUploaded is the reason of Remover.Keeps for a segment whose upload is not proved.
const NotUploaded = "not uploaded"

// A Remover deletes segments. Package retention decides which ones.
type Remover interface {
	// BeginPrune fails if a prune might overlook a hold.
	BeginPrune(ctx context.Context, dryRun bool) error

	// Keeps says why a segment cannot be deleted yet, or returns "". It may take long,
	// so it runs before View.Change. For a dry run it reads no content.
	Keeps(ctx context.Context, f File, dryRun bool) (reason string, err error)

	// Remove logs the entry and deletes a segment. It runs within View.Change.
	Remove(context.Context, File, AuditEntry) error
}

// A Checker finds the faults that lie outside of the segments. Package verify judges them.
type Checker interface {
	// TakeInventory is Archive.TakeInventory for Views that are up to date.
	TakeInventory([]Ref) error

	// Inventory reads again what a recording should consist of.
	Inventory(*View) Inventory

	// Check returns further faults of a recording. The error wraps ErrUnavailable.
	Check(context.Context, *View) ([]Fault, error)

	// CheckShared checks the files that belong to no single recording.
	CheckShared() Shared

	// Statements returns the files of the node that has recorded the archive, for package
	// statement. It fails if the archive combines several nodes, and one has statements.
	Statements() (disk.Reader, error)

	// StoreFindings makes the faults of View.SetFindings durable.
	StoreFindings(*View, []Fault) error
}

// Inventory is what a recording should consist of.
type Inventory struct {
	Name     string // of the manifest
	Err      error  // set if that file cannot be read
	Breaks   []Break
	Segments []File                     // that readers use
	Hashes   map[string]string          // the SHA-256 of each segment by File.Name, or "" if it is lost
	Seals    map[string]segment.Summary // of the segments with a rank, whose File shows joined facts

	Differences []Fault         // that TakeInventory has found
	Settled     map[string]bool // the IDs of the faults that repairs have dealt with
}

// Shared is the result of CheckShared.
type Shared struct {
	Faults     []Fault // these concern every recording
	Unassigned []Fault // these concern only the archive as a whole
	Notes      []Fault // these are no faults
	IsPending  bool    // further segments exist, so the archive as a whole is not complete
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
