package store

import (
	"errors"

	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// Errors that callers test with errors.Is. A range that cannot be read is
// reported as a *moldcast.HoleError, whose reason says why.
var (
	ErrNotArchive = disk.ErrWrongRoot // the directory is no archive, or is no longer the one that was opened
	ErrLocked     = disk.ErrLocked    // another writer has the recording or the channel
	ErrNotFound   = errors.New("no such recording")
	ErrAmbiguous  = errors.New("the name is ambiguous")
	ErrInBucket   = errors.New("this needs an archive in a directory, not a bucket")
	ErrClosed     = journal.ErrClosed // the Archive or the Recording was closed

	// ErrUnavailable means that a bucket did not answer, or refused. That is never damage.
	ErrUnavailable = disk.ErrUnavailable

	// ErrUnknown means that a file is not rewritten, because it has a record or a JSON member of a later version.
	ErrUnknown = compat.ErrUnknown

	// ErrStale means that a File was sealed or pruned while it was read.
	ErrStale = record.ErrStale

	// Errors of Recording.Append. The messages can be appended again later.
	ErrBusy     = journal.ErrBusy     // the write buffer is full
	ErrDiskFull = journal.ErrDiskFull // the free space is below Options.MinFree, or a write has found no room

	// Errors of View.Append.
	ErrCold   = errors.New("the message is not in memory")
	ErrBeyond = ledger.ErrBeyond // the message lies after all that are known
	ErrBelow  = ledger.ErrBelow  // the message lies before the beginning of the recording

	// Errors of legal holds.
	ErrOnHold    = errors.New("the recording is on hold")
	ErrNotOnHold = errors.New("it is not on hold")
	ErrReason    = errors.New("want a reason of 1 to 4096 bytes")
)
