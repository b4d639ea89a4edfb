package disk

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	_ "github.com/moldtape/moldtape/moldcast/support/linuxonly" // On another system, the build fails with one sentence.
)

// A Dir is the only access to the files of an archive. All names are relative to Root. FS is the file system of the host, or a
// simulated one in which tests inject crashes and errors.
//
// Its methods add three rules to those of a file system:
//
//   - A file appears whole or not at all. It is written under a temporary name, synced, and then published by a rename.
//   - Create, Remove and Rename refuse to destroy a journal, a segment or a snapshot. Only Drop does that, with a Reason.
//   - Mkdir fails if the archive has vanished, so that nothing is recorded into the empty mount point of its disk.
type Dir struct {
	FS   vfs.FS
	Root string
}

// Path returns the full path of a file.
func (d Dir) Path(name string) string { return d.FS.PathJoin(d.Root, name) }

// isOfHost reports whether FS is the real file system. It is false for those of tests, which have no locks or owners.
func (d Dir) isOfHost() bool { return vfs.Root(d.FS) == vfs.Default }

// Open opens a file or a directory for reading.
func (d Dir) Open(name string) (vfs.File, error) { return d.FS.Open(d.Path(name)) }

// Opener returns a function that calls Open.
func (d Dir) Opener(name string) Opener { return OpenerOf(d, name) }

// A Reader has the methods of Dir that a bucket can offer too.
type Reader interface {
	List(name string) ([]string, error)
	Open(name string) (vfs.File, error)
}

// OpenerOf returns a function that calls r.Open.
func OpenerOf(r Reader, name string) Opener {
	return func() (vfs.File, error) { return r.Open(name) }
}

// Create creates an empty file. It replaces an existing one, unless that is a journal, a segment or a snapshot.
func (d Dir) Create(name string) (vfs.File, error) {
	if err := d.checkNotStored(name); err != nil {
		return nil, err
	}
	return d.FS.Create(d.Path(name), vfs.WriteCategoryUnspecified)
}

// List returns the sorted names in a directory, or none if there is no such
// directory.
func (d Dir) List(name string) ([]string, error) {
	names, err := d.FS.List(d.Path(name))
	if isAbsent(err) {
		return nil, nil
	}
	slices.Sort(names)
	return names, err
}

// Numbers returns the sorted numbers of the files NUMBER+suffix in a directory.
func (d Dir) Numbers(name, suffix string) ([]uint64, error) {
	names, err := d.List(name)
	return NumbersIn(names, suffix), err
}

// NumbersIn returns the sorted numbers of the names NUMBER+suffix in a list.
func NumbersIn(names []string, suffix string) (numbers []uint64) {
	for _, name := range names {
		n, err := strconv.ParseUint(strings.TrimSuffix(name, suffix), 10, 63)
		if err == nil && name == padded(n)+suffix { // Only our own spelling counts, such as 000007 but not 7.
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	return numbers
}

// Size returns the size of a file, or 0 if it does not exist.
func (d Dir) Size(name string) (int64, error) {
	info, err := d.FS.Stat(d.Path(name))
	switch {
	case NotExist(err):
		return 0, nil
	case err != nil:
		return 0, err
	}
	return info.Size(), nil
}

// Missing reports whether it is certain that a file does not exist.
func (d Dir) Missing(name string) bool {
	_, err := d.FS.Stat(d.Path(name))
	return isAbsent(err)
}

// IsFolder reports whether it is certain that a name is that of a directory.
func (d Dir) IsFolder(name string) bool {
	info, err := d.FS.Stat(d.Path(name))
	return err == nil && info.IsDir()
}

// Replaced reports whether name no longer refers to the open file f.
func (d Dir) Replaced(name string, f vfs.File) bool {
	var opened, named unix.Stat_t
	if unix.Fstat(int(f.Fd()), &opened) != nil || unix.Stat(d.Path(name), &named) != nil { // A simulated file system has no inodes.
		return d.Missing(name)
	}
	return opened.Dev != named.Dev || opened.Ino != named.Ino
}

// Remove deletes a file if it exists. It refuses a journal, a segment or a snapshot, which need Drop.
func (d Dir) Remove(name string) error {
	if err := d.checkNotStored(name); err != nil {
		return err
	}
	return d.unlink(name)
}

func (d Dir) unlink(name string) error {
	if err := d.FS.Remove(d.Path(name)); !NotExist(err) {
		return err
	}
	return nil
}

// Mkdir creates a directory with its parents, but never in the place of an
// archive that was removed or unmounted.
func (d Dir) Mkdir(name string) error {
	if d.Missing(RecordingsDir) { // Each archive has this directory.
		return d.RemovedError(".")
	}
	return d.FS.MkdirAll(d.Path(name), 0o755)
}

// RemovedError says that a file has vanished while it was written.
func (d Dir) RemovedError(name string) error {
	return fmt.Errorf("%s was removed, moved or unmounted while it was written (%w); mount its disk or run `moldtape restore`, and start again", d.Path(name), fs.ErrNotExist)
}

// Sync makes a file or the entries of a directory durable.
func (d Dir) Sync(name string) error {
	f, err := d.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// SyncParents makes the path from the root to a file durable.
func (d Dir) SyncParents(name string) error {
	for name != "." {
		name = path.Dir(name)
		if err := d.Sync(name); err != nil {
			return err
		}
	}
	return nil
}

// Publish gives a synced file its final name, durably.
func (d Dir) Publish(temp, name string) error {
	if err := d.Rename(temp, name); err != nil {
		return err
	}
	return d.SyncParents(name)
}

// WriteFile creates or replaces a file, durably and at once. The caller must keep other
// writers of that name away.
func (d Dir) WriteFile(name string, content io.Reader) error {
	temp := name + TempSuffix
	f, err := d.Create(temp)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return d.Publish(temp, name)
}

// OpenReadWrite opens a file, and creates it if necessary.
func (d Dir) OpenReadWrite(name string) (vfs.File, error) {
	return d.FS.OpenReadWrite(d.Path(name), vfs.WriteCategoryUnspecified)
}

// Rename gives a file another name. Unlike Publish, it does not sync.
func (d Dir) Rename(from, to string) error {
	if err := d.checkNotStored(to); err != nil {
		return err
	}
	return d.FS.Rename(d.Path(from), d.Path(to))
}

// A Status says how large a file is, and when it was last altered. It is zero for a missing file.
type Status struct {
	Size     int64
	Modified moldcast.Stamp // the mtime, which a copy of the file may keep
	Placed   moldcast.Stamp // the ctime: when the file was last written, copied or moved
}

// Status describes a file or a directory. It ignores errors, because the use of the file reports them.
func (d Dir) Status(name string) Status {
	info, err := d.FS.Stat(d.Path(name))
	if err != nil {
		return Status{}
	}
	s := Status{Size: info.Size(), Modified: moldcast.Stamp(max(info.ModTime().Sub(time.Unix(0, 0)), 0))}
	if stat, isOfHost := info.Sys().(*syscall.Stat_t); isOfHost {
		s.Placed = moldcast.Stamp(stat.Ctim.Nano())
	}
	return s
}

// WriteCache replaces a file at once. It does not sync, because a cache can be computed again. So a crash may tear the file,
// and the content needs a checksum. Several processes may write the same name at the same time, because each uses its own
// temporary file.
func (d Dir) WriteCache(name string, content []byte) error {
	temp := name + "." + rand.Text()[:8] + TempSuffix
	f, err := d.Create(temp)
	if err != nil {
		return err
	}
	defer d.Remove(temp)
	f = WithSteadyWriteback(f)
	_, err = f.Write(content)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return d.Rename(temp, name)
}

// ReadFile returns the content of a file, up to a limit in bytes.
func (d Dir) ReadFile(name string, limit int64) ([]byte, error) {
	f, err := d.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	data := make([]byte, min(info.Size(), limit))
	_, err = io.ReadFull(f, data)
	return data, err
}
