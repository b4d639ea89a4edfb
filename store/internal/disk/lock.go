package disk

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// A Lock excludes other writers from a name until Release. Several processes share an archive, such as a capture, a repair and
// a prune, and each locks what it changes.
//
// A Lock is a write lock of fcntl(2) on one byte of LockFile, whose offset is a hash of the name. So it ends with its process,
// even after a kill, and it needs no free space on a full disk. A simulated file system supplies the locks as a Locker. If it
// does not, they always succeed.
type Lock struct {
	release func() // may be called twice
}

// A Locker is a file system in memory that several simulated processes share.
type Locker interface {
	// LockName takes the lock of a path. If another caller has it and waits is false, it returns a nil release.
	LockName(path string, waits bool) (release func(), err error)

	// IsLocked reports whether any caller has the lock of a path.
	IsLocked(path string) bool
}

// TryLock takes the lock of a name, which need not be that of a file. It returns ErrLocked
// if another writer has it.
func (d Dir) TryLock(name string) (*Lock, error) { return d.lock(name, unix.F_OFD_SETLK) }

// Lock waits for the lock of a name.
func (d Dir) Lock(name string) (*Lock, error) {
	// Waiters first queue for a second lock. The kernel is not fair, so a prune could otherwise take the lock again and again
	// while a legal hold waits for it.
	turn, err := d.lock(name+" (turn)", unix.F_OFD_SETLKW)
	if err != nil {
		return nil, err
	}
	defer turn.Release()
	return d.lock(name, unix.F_OFD_SETLKW)
}

// lock takes a lock with the command F_OFD_SETLKW, which waits, or F_OFD_SETLK, which does not. Such a lock belongs to the open
// file and not to the process. Each call opens the file anew, so two goroutines exclude each other too.
func (d Dir) lock(name string, command int) (*Lock, error) {
	if !d.isOfHost() {
		return d.lockInMemory(name, command == unix.F_OFD_SETLKW)
	}
	f, err := d.openLockFile()
	if err != nil {
		return nil, fmt.Errorf("lock %s: %w", d.Path(name), err)
	}
	err = fcntl(f.Fd(), command, byteOf(name, unix.F_WRLCK))
	if err == nil {
		return &Lock{sync.OnceFunc(func() { unlock(f) })}, nil
	}
	f.Close()
	if err == unix.EAGAIN || err == unix.EACCES { // POSIX allows both errors for a lock that is taken.
		return nil, ErrLocked
	}
	return nil, fmt.Errorf("lock %s: %s: %w; the file system must support the locks of fcntl", d.Path(name), f.Name(), err)
}

func (d Dir) lockInMemory(name string, waits bool) (*Lock, error) {
	locker, hasLocks := d.FS.(Locker)
	if !hasLocks {
		return &Lock{func() {}}, nil
	}
	release, err := locker.LockName(d.Path(name), waits)
	if err != nil {
		return nil, err
	}
	if release == nil {
		return nil, ErrLocked
	}
	return &Lock{sync.OnceFunc(release)}, nil
}

// openLockFile opens LockFile for writing, and creates it if necessary.
func (d Dir) openLockFile() (*os.File, error) {
	if d.Missing(LockFile) {
		if err := d.CheckOwner(); err != nil {
			return nil, err
		}
		if err := d.Mkdir(LocksDir); err != nil {
			return nil, err
		}
	}
	return os.OpenFile(d.Path(LockFile), os.O_WRONLY|os.O_CREATE, 0o666)
}

// byteOf describes a lock on the byte that stands for a name. The offset has 62 bits, because it must not be negative.
func byteOf(name string, kind int16) *unix.Flock_t {
	sum := sha256.Sum256([]byte(name))
	return &unix.Flock_t{Type: kind, Start: int64(binary.BigEndian.Uint64(sum[:]) >> 2), Len: 1}
}

func fcntl(fd uintptr, command int, lock *unix.Flock_t) error {
	for {
		if err := unix.FcntlFlock(fd, command, lock); err != unix.EINTR {
			return err
		}
	}
}

// Locked runs fn while it holds mu against other goroutines and the lock of a
// name against other processes.
func (d Dir) Locked(name string, mu *sync.Mutex, fn func() error) error {
	mu.Lock()
	defer mu.Unlock()
	l, err := d.Lock(name)
	if err != nil {
		return err
	}
	defer l.Release()
	return fn()
}

// Claim creates a directory and takes its lock. Errors include ErrLocked.
func (d Dir) Claim(name string) (*Lock, error) {
	if err := d.Mkdir(name); err != nil {
		return nil, err
	}
	return d.TryLock(name)
}

// Claimed reports whether a writer holds the lock of a name. It needs only read access.
func (d Dir) Claimed(name string) bool {
	if locker, hasLocks := d.FS.(Locker); hasLocks {
		return locker.IsLocked(d.Path(name))
	}
	f, err := d.Open(LockFile)
	if err != nil {
		return false
	}
	defer f.Close()
	// F_OFD_GETLK takes no lock. It overwrites the probe with the lock that would be in its way, if there is one.
	probe := byteOf(name, unix.F_RDLCK)
	_ = fcntl(f.Fd(), unix.F_OFD_GETLK, probe) // An error leaves the probe unchanged.
	return probe.Type == unix.F_WRLCK
}

// Release ends the lock. It does nothing for nil, and for a second call.
func (l *Lock) Release() {
	if l != nil {
		l.release()
	}
}

// unlock closes the file of a lock. It ignores errors, because the file has no content.
func unlock(f *os.File) {
	// Closing alone would leave the lock to a child process that is between fork and exec.
	_ = fcntl(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_UNLCK})
	f.Close()
}

// Locks is a set of locks that are released together. It is safe for concurrent use.
type Locks struct {
	mu   sync.Mutex
	held map[string]*Lock
}

// Claim is Dir.Claim for a lock that lasts until Release.
func (s *Locks) Claim(d Dir, name string) error {
	l, err := d.Claim(name)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held == nil {
		s.held = map[string]*Lock{}
	}
	s.held[name] = l
	return nil
}

// ReleaseOne ends the lock of a name, if it is held.
func (s *Locks) ReleaseOne(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held[name].Release()
	delete(s.held, name)
}

// Release ends all locks.
func (s *Locks) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.held {
		l.Release()
	}
}
