package disk

import (
	"errors"
	"io/fs"
	"iter"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// A command such as `export -o FILE` may know nothing of the capture that shares its disk, nor of that capture's reserve. So a
// capture announces how many bytes all others must leave free. It takes a shared lock of that length on its archive's folder,
// and on each folder above it on the same disk. Whoever writes to that disk finds one of them above its own files.
// A lock needs no file and no permission to write, blocks no access to the folder, and ends with its process.

// Announce tells all other processes to leave a capture its reserve, where 0 selects the default. They leave a margin too,
// because the capture stops at its reserve, and must go on until a failed job has given its space back. Call end to withdraw it.
func (d Dir) Announce(reserve uint64) (end func()) {
	var folders []*os.File
	// A capture whose reserve exceeds its disk can never store, so nobody need leave it anything.
	if space := d.Space(reserve); space != nil && space.ReserveBytes < space.SizeBytes {
		bytes := space.ReserveBytes + min(space.ReserveBytes, defaultReserve(space.SizeBytes))
		for f := range d.foldersOfDisk() {
			_ = fcntl(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Len: int64(bytes)}) // Others then leave the default.
			folders = append(folders, f)
		}
	}
	return func() {
		for _, f := range folders {
			f.Close()
		}
	}
}

// SpaceBesideCapture is Space for a job that can wait or fail. Its reserve is at least what each running capture has announced.
func (d Dir) SpaceBesideCapture(reserve uint64) *Space {
	space := d.Space(reserve)
	if space == nil {
		return nil
	}
	for f := range d.foldersOfDisk() {
		for { // Each query finds one lock that is longer than the last.
			lock := unix.Flock_t{Type: unix.F_WRLCK, Start: int64(space.ReserveBytes)}
			err := fcntl(f.Fd(), unix.F_OFD_GETLK, &lock)
			if err != nil || lock.Type == unix.F_UNLCK || lock.Start != 0 || lock.Len == 0 { // The last two are not our locks.
				break
			}
			space.ReserveBytes = uint64(lock.Len)
		}
		f.Close()
	}
	return space
}

// foldersOfDisk opens the root and the folders above it, as far as they lie on its disk and are readable. The caller closes them.
// It compares the kind and the size of the file systems, because the subvolumes of Btrfs are different devices.
func (d Dir) foldersOfDisk() iter.Seq[*os.File] {
	return func(yield func(*os.File) bool) {
		var own unix.Statfs_t
		if !d.isOfHost() || unix.Statfs(d.Root, &own) != nil {
			return
		}
		for dir := range Ancestors(d.Root) {
			var other unix.Statfs_t
			if unix.Statfs(dir, &other) != nil || other.Type != own.Type || other.Blocks != own.Blocks {
				return
			}
			if f, err := os.Open(dir); err == nil && !yield(f) {
				return
			}
		}
	}
}

// Ancestors yields a path of the host and each folder above it, as far as they exist, with all symbolic links resolved.
func Ancestors(path string) iter.Seq[string] {
	return func(yield func(string) bool) {
		resolved, err := filepath.EvalSymlinks(path)
		if missing, ok := errors.AsType[*fs.PathError](err); ok { // It names the first missing part, also behind a link.
			resolved = filepath.Dir(missing.Path)
		}
		if !filepath.IsAbs(resolved) {
			cwd, _ := unix.Getwd() // Unlike $PWD, it has no links.
			resolved = filepath.Join(cwd, resolved)
		}
		for yield(resolved) && resolved != filepath.Dir(resolved) {
			resolved = filepath.Dir(resolved)
		}
	}
}
