package disk

import (
	"fmt"
	"io/fs"
	"os/user"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// This file creates the root directory of an archive, and guards against mistakes of an operator: a path that names another
// folder, a command that is run as root, and a disk that is unmounted while the archive is in use.
//
// A Dir gives access to the files below d.Root. All names are relative to that, so "." is the root and ".." is its parent.

// IsForeign reports whether the root seems to be a folder of something else, in which no archive may be created. It is false
// for an archive, for an empty folder, and for what an interrupted creation leaves.
func (d Dir) IsForeign() (bool, error) {
	names, err := d.List(".")
	if err != nil || slices.Contains(names, JournalDir) && slices.Contains(names, RecordingsDir) {
		return false, err
	}
	harmless := []string{JournalDir, RecordingsDir, LocksDir, IdentityFile + TempSuffix, ownerProbe, "lost+found"}
	return slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(harmless, name) }), nil
}

// IsOurs reports whether the root is an archive, or a backup of one.
func (d Dir) IsOurs() bool {
	return !d.Missing(RecordingsDir) && (!d.Missing(AuditFile) || !d.Missing(IdentityFile))
}

// CreateRoot creates the root with its parents, durably, and the directories in it. New ones get the mode.
func (d Dir) CreateRoot(mode fs.FileMode) error {
	if err := d.CheckOwner(); err != nil {
		return err
	}
	var changed []string // directories above the root that get a new entry
	// Walk up to the first directory that exists. The length of the path bounds the steps, in case none does.
	for dir := "."; d.Missing(dir) && len(changed) < len(d.Root); dir += "/.." {
		changed = append(changed, dir+"/..")
	}
	for _, dir := range []string{RecordingsDir, JournalDir} {
		if err := d.FS.MkdirAll(d.Path(dir), mode); err != nil {
			return err
		}
	}
	for _, dir := range changed {
		if err := d.Sync(dir); err != nil {
			return err
		}
	}
	if len(changed) == 0 {
		// An operator or an interrupted command may have created the root just now. A power failure would then lose the whole archive.
		// The error is ignored, because a service may not be allowed to read the parent.
		_ = d.Sync("..")
	}
	return nil
}

// CheckOwner keeps the user root from writing to the archive of another user, even to an empty one. The new files would belong
// to root, and the service could no longer write them.
func (d Dir) CheckOwner() error {
	if !d.isOfHost() || unix.Geteuid() != 0 { // The simulated file systems of tests have no owners.
		return nil
	}
	for _, name := range []string{IdentityFile, RecordingsDir, "."} {
		var st unix.Stat_t
		// All is well if the name is missing, belongs to root, or belongs to the user who gets the files that root creates.
		if unix.Stat(d.Path(name), &st) != nil || st.Uid == 0 || d.createsFilesOf(st.Uid) {
			continue
		}
		owner := fmt.Sprintf("'#%d'", st.Uid)
		if u, err := user.LookupId(fmt.Sprint(st.Uid)); err == nil {
			owner = u.Username
		}
		return fmt.Errorf("%s belongs to %s, who could not write the files that root creates; run `sudo -u %[2]s moldtape …`", d.Root, owner)
	}
	return nil
}

// ownerProbe is the file that createsFilesOf creates and deletes.
const ownerProbe = "owner" + TempSuffix

// createsFilesOf reports whether our new files belong to a user. NFS with root_squash gives those of root to another one.
func (d Dir) createsFilesOf(uid uint32) bool {
	fd, err := unix.Open(d.Path(ownerProbe), unix.O_CREAT|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return false
	}
	defer d.Remove(ownerProbe)
	defer unix.Close(fd)
	var st unix.Stat_t
	return unix.Fstat(fd, &st) == nil && st.Uid == uid
}

// CheckPresent returns an error if the whole archive is missing. A missing file
// is then not damage, because the archive may be mounted again.
func (d Dir) CheckPresent() error {
	if d.Missing(RecordingsDir) && d.Missing(IdentityFile) {
		return fmt.Errorf("%w: %s was removed, moved or unmounted", ErrWrongRoot, d.Root)
	}
	return nil
}

// PresentNumbers lists the numbered files of a directory, as Numbers does, but fails if the whole archive is missing. It is for a
// caller that would take missing files for damage.
func (d Dir) PresentNumbers(name, suffix string) ([]uint64, error) {
	numbers, err := d.Numbers(name, suffix)
	if err != nil {
		return nil, err
	}
	return numbers, d.CheckPresent()
}

// An Anchor notices that the root or LockFile was removed or replaced. A writer must then
// stop, because its writes are lost or its locks exclude nobody.
type Anchor struct {
	dir  Dir
	name string
	file vfs.File
}

// Anchor remembers LockFile, which vanishes together with the root. If there is none, it
// remembers the root. The caller closes the result.
func (d Dir) Anchor() (*Anchor, error) {
	name := LockFile
	if d.Missing(name) {
		name = "."
	}
	f, err := d.Open(name)
	if err != nil {
		return nil, err
	}
	return &Anchor{d, name, f}, nil
}

// Check returns an error if the file was removed or replaced.
func (a *Anchor) Check() error {
	if a.dir.Replaced(a.name, a.file) {
		return fmt.Errorf("%w; if the archive is there, its file %s was deleted", a.dir.RemovedError("."), LockFile)
	}
	return nil
}

// Close closes the file.
func (a *Anchor) Close() { a.file.Close() }
