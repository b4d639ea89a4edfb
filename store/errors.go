package store

import "errors"

// Errors that callers test with errors.Is. A range that cannot be read is
// reported as a *moldcast.HoleError, whose reason says why.
var (
	ErrNotArchive = errors.New("not an archive")
	ErrLocked     = errors.New("in use by another process")
	ErrNotFound   = errors.New("no such recording")
	ErrAmbiguous  = errors.New("the name is ambiguous")
	ErrInBucket   = errors.New("this needs an archive in a directory, not a bucket")
	ErrClosed     = errors.New("the archive or recording is closed")

	// Errors of Recording.Append. The messages can be appended again later.
	ErrBusy     = errors.New("the disk is too slow: the write buffer is full")
	ErrDiskFull = errors.New("the disk is full")

	// Errors of View.Append.
	ErrCold   = errors.New("the message is not in memory")
	ErrBeyond = errors.New("the sequence is at or beyond the head")
	ErrBelow  = errors.New("the sequence is below the first message")

	// Errors of legal holds.
	ErrOnHold    = errors.New("the session is on hold")
	ErrNotOnHold = errors.New("the recording is not on hold")
	ErrReason    = errors.New("want a reason of 1 to 4096 bytes")

	// Errors of snapshots.
	ErrNoSnapshot     = errors.New("no snapshot")
	ErrSnapshotExists = errors.New("there is another snapshot at that sequence already")
	ErrSnapshotSeq    = errors.New("invalid sequence for a snapshot")
	ErrPruned         = errors.New("pruned")
)
