package disk

import (
	"errors"
	"io/fs"
	"slices"

	"golang.org/x/sys/unix"
)

// This file sorts the errors of a file system. The important difference is between damage, after which messages count as
// lost, and a failure to reach the data, which must not be recorded as a loss.

var (
	// ErrLocked means that another writer holds a lock.
	ErrLocked = errors.New("in use by another process")

	// ErrWrongRoot means that the root is no archive, or no longer one.
	ErrWrongRoot = errors.New("not an archive")

	// ErrUnavailable marks a failure to reach a file on another machine. It says
	// nothing about the data, so it is never damage.
	ErrUnavailable = errors.New("the file cannot be reached")
)

// NotExist reports whether err says that a file does not exist.
func NotExist(err error) bool { return errors.Is(err, fs.ErrNotExist) }

// isAbsent is like NotExist, but also covers a path that has a file in the place of a directory.
func isAbsent(err error) bool { return NotExist(err) || errors.Is(err, unix.ENOTDIR) }

// LostForGood reports whether a failed read of a segment means damage. Other
// errors, such as a missing permission, say nothing about the data.
func LostForGood(err error) bool {
	return isAbsent(err) || errors.Is(err, unix.EIO)
}

// IsFull reports whether err says that the disk or the quota is full.
func IsFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// IsBadName reports whether a folder could not be created because of its name. The drivers of FAT and SMB differ in their errors.
func IsBadName(err error) bool {
	var code unix.Errno
	return errors.As(err, &code) && slices.Contains([]unix.Errno{unix.EINVAL, unix.ENOENT, unix.EILSEQ, unix.EPERM, unix.ENAMETOOLONG}, code)
}

// RestoreAdvice is appended to the errors about a file that no command can repair in its place.
const RestoreAdvice = "rebuild the archive with `moldtape restore NEW-FOLDER --from THIS-ARCHIVE`, and name its backup and bucket too"
