package disk

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// flock calls flock(2). A file system in memory has no other processes, so its
// locks always succeed.
func flock(f vfs.File, how int) error {
	for f.Fd() != vfs.InvalidFd {
		if err := unix.Flock(int(f.Fd()), how); err != unix.EINTR {
			return err
		}
	}
	return nil
}

// LockedElsewhere reports whether another descriptor holds the exclusive lock
// of a file. The descriptor f must not hold a lock.
func LockedElsewhere(f vfs.File) bool {
	err := flock(f, unix.LOCK_SH|unix.LOCK_NB)
	_ = flock(f, unix.LOCK_UN) // Unlocking an open file cannot fail.
	return err == unix.EWOULDBLOCK
}

// TryLock takes the exclusive lock of a file, or returns ErrLocked. It waits
// only for the short shared lock of a reader in LockedElsewhere.
func TryLock(f vfs.File) error {
	for range 1000 {
		if err := flock(f, unix.LOCK_EX|unix.LOCK_NB); err != unix.EWOULDBLOCK {
			return err
		}
		if LockedElsewhere(f) {
			break
		}
		time.Sleep(time.Millisecond)
	}
	return ErrLocked
}

// Unlock releases the lock of a file and closes it. Closing alone would leave
// the lock to a child process that is between fork and exec.
func Unlock(f vfs.File) error { return errors.Join(flock(f, unix.LOCK_UN), f.Close()) }

// Claim creates a directory and takes its lock. Errors include ErrLocked.
func (d Dir) Claim(name string) (vfs.File, error) {
	if err := d.Mkdir(name); err != nil {
		return nil, err
	}
	f, err := d.Open(name)
	if err != nil {
		return nil, err
	}
	if err := TryLock(f); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// Claimed reports whether a process holds the lock of a file or directory.
func (d Dir) Claimed(name string) bool {
	f, err := d.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()
	return LockedElsewhere(f)
}

// Locked runs fn while it holds mu against other goroutines and the lock of a
// directory against other processes.
func (d Dir) Locked(name string, mu *sync.Mutex, fn func() error) error {
	mu.Lock()
	defer mu.Unlock()
	f, err := d.Open(name)
	if err != nil {
		return err
	}
	defer Unlock(f)
	if err := Lock(f); err != nil {
		return fmt.Errorf("lock %s: %w", d.Path(name), err)
	}
	return fn()
}

// Lock waits for the exclusive lock of a file.
func Lock(f vfs.File) error { return flock(f, unix.LOCK_EX) }
