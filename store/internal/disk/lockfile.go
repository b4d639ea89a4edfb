package disk

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// A Lock is a write lock of fcntl(2) on one byte of LockFile. Unlike flock(2), that needs
// write access, so a reader cannot imitate it. It needs no free space either.
//
// A reader can still block the byte with a read lock. The writer then locks a substitute:
// a new file, which becomes readable only when it is locked. So a name has several possible
// files. A writer first locks one, and then checks the others. Of two writers, at least one
// therefore sees the other, and gives way.

var errContended = errors.New("other processes keep locking the files in " + LocksDir)

// A place is the offset of the byte that stands for a name.
type place int64

func placeOf(name string) place {
	sum := sha256.Sum256([]byte(name))
	return place(binary.BigEndian.Uint64(sum[:]) >> 2)
}

// prefix begins the names of the substitutes.
func (p place) prefix() string { return fmt.Sprintf("%s/%016x.", LocksDir, int64(p)) }

// acquire makes one attempt. Errors include ErrLocked and errContended.
func (d Dir) acquire(p place) (*Lock, error) {
	if _, err := d.checkFree(p, ""); err != nil {
		return nil, err
	}
	if err := d.createLockFile(); err != nil {
		return nil, err
	}
	l, err := d.lockByte(LockFile, 0, p)
	if err == errContended {
		l, err = d.lockSubstitute(p)
	}
	if err != nil {
		return nil, err
	}
	leftovers, err := d.checkFree(p, l.fileName)
	// The last holder may have taken the new substitute for a leftover.
	if err == ErrLocked || d.Missing(l.fileName) {
		err = errContended
	}
	if err != nil {
		l.Release()
		return nil, err
	}
	for _, name := range leftovers {
		_ = d.Remove(name) // An unlocked file has no effect.
	}
	return l, nil
}

// createLockFile creates LockFile unless it exists.
func (d Dir) createLockFile() error {
	if !d.Missing(LockFile) {
		return nil
	}
	if err := d.CheckOwner(); err != nil {
		return err
	}
	if err := d.Mkdir(LocksDir); err != nil {
		return err
	}
	f, err := d.OpenReadWrite(LockFile)
	if err != nil {
		return err
	}
	return f.Close()
}

// lockByte opens a file with further flags, and locks it. Errors include errContended.
func (d Dir) lockByte(name string, flags int, p place) (*Lock, error) {
	if err := d.checkWritable(name); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(d.Path(name), os.O_WRONLY|flags, 0o600)
	if err != nil {
		return nil, err
	}
	l := &Lock{dir: d, fileName: name, file: f}
	err = fcntl(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Start: int64(p), Len: 1})
	if err == nil {
		return l, nil
	}
	l.Release()
	if err == unix.EAGAIN || err == unix.EACCES {
		return nil, errContended
	}
	return nil, d.lockError(name, err)
}

func (d Dir) lockSubstitute(p place) (*Lock, error) {
	l, err := d.lockByte(p.prefix()+rand.Text(), os.O_CREATE|os.O_EXCL, p)
	if err != nil {
		return nil, err
	}
	if err := l.file.Chmod(0o644); err != nil { // Each user of the archive must see the lock.
		l.Release()
		return nil, err
	}
	return l, nil
}

// checkFree returns ErrLocked if a writer has locked p in another file than own. Otherwise
// it lists the other substitutes.
func (d Dir) checkFree(p place, own string) (substitutes []string, err error) {
	if own != LockFile {
		if err := d.checkByte(LockFile, p); err != nil {
			return nil, err
		}
	}
	names, err := d.List(LocksDir)
	prefix := p.prefix()
	for _, base := range names {
		name := LocksDir + "/" + base
		if name == own || !strings.HasPrefix(name, prefix) {
			continue
		}
		// The writer of an unreadable substitute has yet to check the other files.
		if err := d.checkByte(name, p); err != nil && !errors.Is(err, fs.ErrPermission) {
			return nil, err
		}
		substitutes = append(substitutes, name)
	}
	return substitutes, err
}

// checkByte returns ErrLocked if a file has a write lock at p.
func (d Dir) checkByte(name string, p place) error {
	f, err := d.Open(name)
	if NotExist(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	probe := unix.Flock_t{Type: unix.F_RDLCK, Start: int64(p), Len: 1}
	if err := fcntl(f.Fd(), unix.F_OFD_GETLK, &probe); err != nil {
		return d.lockError(name, err)
	}
	if probe.Type == unix.F_WRLCK {
		return ErrLocked
	}
	return nil
}

func (d Dir) lockError(name string, err error) error {
	return fmt.Errorf("%s: %w; the file system must support the locks of fcntl", d.Path(name), err)
}

// close ignores errors, because the file has no content.
func (l *Lock) close() {
	// Closing alone would leave the lock to a child process that is between fork and exec.
	_ = fcntl(l.file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_UNLCK})
	l.file.Close()
	if l.fileName != LockFile {
		_ = l.dir.Remove(l.fileName)
	}
}

func fcntl(fd uintptr, command int, lock *unix.Flock_t) error {
	for {
		if err := unix.FcntlFlock(fd, command, lock); err != unix.EINTR {
			return err
		}
	}
}
