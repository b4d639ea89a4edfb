package scratch

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	_ "github.com/moldtape/moldtape/moldcast/support/linuxonly" // On another system, the build fails with one sentence.
)

// A File is an output that appears under its name only when it is complete. Until Keep it has no name at all (O_TMPFILE),
// so even kill -9 leaves nothing behind. Where a file system cannot do that, as with NFS, it lies in a temporary
// folder beside its target, which the next process deletes if this one is killed; see Dir.
type File struct {
	*os.File
	target    string
	removeDir func() // nil if the file has no name
}

// Create opens a File for writing. Call Discard in any case.
func Create(name string) (*File, error) {
	fd, err := unix.Open(filepath.Dir(name), unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o666)
	if err != nil {
		return createInDir(name)
	}
	if _, err := os.Stat(procPath(uintptr(fd))); err != nil { // Keep would fail without /proc.
		unix.Close(fd)
		return createInDir(name)
	}
	return &File{File: os.NewFile(uintptr(fd), name), target: name}, nil
}

func createInDir(name string) (*File, error) {
	dir, remove, err := Dir(filepath.Dir(name))
	if err != nil {
		return nil, err
	}
	file, err := os.Create(filepath.Join(dir, "unfinished"))
	if err != nil {
		remove()
		return nil, err
	}
	return &File{File: file, target: name, removeDir: remove}, nil
}

// Keep syncs the file and gives it its name. It replaces an earlier file in one step.
func (f *File) Keep() error {
	if err := f.Sync(); err != nil {
		return err
	}
	if f.removeDir != nil {
		if err := f.Close(); err != nil {
			return err
		}
		return os.Rename(f.Name(), f.target)
	}
	if err := f.link(f.target); !errors.Is(err, fs.ErrExist) {
		return err
	}
	// The target exists, and a link cannot replace it. So the file gets a temporary name first, and is then renamed.
	dir, remove, err := Dir(filepath.Dir(f.target))
	if err != nil {
		return err
	}
	defer remove()
	temp := filepath.Join(dir, "finished")
	if err := f.link(temp); err != nil {
		return err
	}
	return os.Rename(temp, f.target)
}

// link gives the unnamed file a name, through its entry in /proc.
func (f *File) link(name string) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var linkErr error
	err = raw.Control(func(fd uintptr) {
		linkErr = unix.Linkat(unix.AT_FDCWD, procPath(fd), unix.AT_FDCWD, name, unix.AT_SYMLINK_FOLLOW)
	})
	if err := cmp.Or(err, linkErr); err != nil {
		return &fs.PathError{Op: "create", Path: f.target, Err: err}
	}
	return nil
}

func procPath(fd uintptr) string { return fmt.Sprint("/proc/self/fd/", fd) }

// Discard closes the file, and deletes it unless it was kept. Any goroutine may call it.
func (f *File) Discard() {
	f.Close()
	if f.removeDir != nil {
		f.removeDir()
	}
}
