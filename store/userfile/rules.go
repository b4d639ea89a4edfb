// Package userfile creates each file that a command writes for its user, such as an export or a report. So all of them follow
// the same rules:
//
//   - No input of the command is written, and nothing within an archive.
//   - A file that holds data is replaced only on request. Empty files, pipes and devices need none.
//   - A write fails before it takes the free space that a capture needs.
package userfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// Rules create the files of one command. The zero value replaces nothing, and leaves the default reserve.
type Rules struct {
	Stdout io.Writer // the file "-"
	Force  bool      // whether a file that holds data may be replaced
	Inputs []string  // the files that the command reads; other names are ignored
	Reserve
}

// Forced returns the rules for a file that each run replaces by design, such as a report.
func (r Rules) Forced() Rules {
	r.Force = true
	return r
}

// Check returns an error if the rules forbid a file or a folder. Each creation calls it. A command also calls it before it
// spends time on its input.
func (r Rules) Check(name string) error {
	for dir := range disk.Ancestors(name) {
		if (disk.Dir{FS: vfs.Default, Root: dir}).IsOurs() {
			return fmt.Errorf("%s lies within the archive %s, which takes no other files; name another place", name, dir)
		}
	}
	target, err := os.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return unwritable(name, err)
	}
	if !target.Mode().IsRegular() {
		return nil
	}
	if r.IsInput(target) {
		return fmt.Errorf("%s is an input of this command, so it is not written; name another file", name)
	}
	if target.Size() > 0 && !r.Force {
		return fmt.Errorf("%s exists already, and is not changed; name another file, or replace it with --force", name)
	}
	return nil
}

// IsInput reports whether the command reads a regular file.
func (r Rules) IsInput(file fs.FileInfo) bool {
	return file.Mode().IsRegular() && slices.ContainsFunc(r.Inputs, func(input string) bool {
		info, err := os.Stat(input)
		return err == nil && os.SameFile(info, file)
	})
}

// unwritable describes the failure of a system call without its own path, which may be that of a temporary file.
func unwritable(name string, err error) error {
	return fmt.Errorf("%s cannot be written: %w", name, errors.Unwrap(err))
}

// Open creates a file that has its name from the start, so that another program can follow it. It is not buffered.
func (r Rules) Open(name string) (io.WriteCloser, error) {
	if err := r.Check(name); err != nil {
		return nil, err
	}
	f, err := os.Create(name)
	if err != nil {
		return nil, unwritable(name, err)
	}
	return struct {
		io.Writer
		io.Closer
	}{r.Guard(f), f}, nil
}

// WriteFile is Open for content that is in memory.
func (r Rules) WriteFile(name string, content []byte) error {
	f, err := r.Open(name)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Close())
}

// A Reserve says how much free space a command leaves. It also leaves what each running capture has announced.
type Reserve struct {
	Archive string // the folder of the command's archive
	MinFree int64  // the reserve of that archive; 0 for the default
}

// On returns the reserve for the disk of a folder, or 0 for the default. On another disk than the archive's, MinFree can only
// lower the default.
func (r Reserve) On(folder string) int64 {
	dir, archive := disk.Dir{FS: vfs.Default, Root: folder}, disk.Dir{FS: vfs.Default, Root: r.Archive}
	if usual := dir.Space(0); usual != nil && uint64(r.MinFree) > usual.ReserveBytes && !dir.SharesDisk(archive) {
		return 0
	}
	return r.MinFree
}

// Guard returns a writer for an open file that fails at the reserve. Only a regular file needs that.
func (r Reserve) Guard(f *os.File) io.Writer { return r.guard(f, 0) }

// GuardStdout is Guard for the standard output. A short result always passes, so that a user can look at a full disk.
func (r Reserve) GuardStdout(f *os.File) io.Writer { return r.guard(f, 64<<10) }

func (r Reserve) guard(f *os.File, allowed int64) io.Writer {
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return f
	}
	// The kernel also knows the folder of a file that was inherited, or that has no name yet.
	name, err := os.Readlink(fmt.Sprint("/proc/self/fd/", f.Fd()))
	if err != nil {
		name = f.Name()
	}
	folder := filepath.Dir(name)
	g := &disk.Guard{Dir: disk.Dir{FS: vfs.Default, Root: folder}, Reserve: uint64(r.On(folder))}
	g.Advice = "make room, or use another disk; if nothing records to this one, add --set min_free=0"
	g.Allow(allowed)
	return io.MultiWriter(g, f)
}
