package store

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
)

// Archive is an open archive: a directory, or a bucket. It is safe for concurrent use.
//
// To read, call [Archive.Load] and use the Views that it returns. To write, open the archive with [OpenWriter],
// and call [Archive.Record]. Any number of processes may read and write one directory at the same time.
type Archive struct {
	*settings           // the options (opts), and the flags closed and isCapture
	views     *Registry // the Views that are loaded
	backend   Backend
	local     *directory // the backend, or nil if that is no directory
	distant   Distant    // the backend, or nil if that is a directory
	writer    *writer    // nil unless the archive was opened with OpenWriter

	resident  Resident      // see Archive.Resident
	decisions decisionCache // see Archive.Decisions
	schemas   schemaCache   // the venues' message schemas that were read from the audit log
	closeOnce sync.Once
}

// Open opens an existing archive in a directory, for everything except Record and Seal.
// Reading changes only caches, and finishes an interrupted backup into dir. Errors wrap ErrNotArchive if dir is no archive.
func Open(dir string, o Options) (*Archive, error) {
	a, err := newLocalArchive(dir, o)
	if err != nil {
		return nil, err
	}
	// A backup commits its files in a side folder, and then moves them into place. MergeIncoming finishes that move.
	if err := a.local.disk.MergeIncoming(); err != nil {
		a.opts.Log.Warn("the newest files may seem to be missing", "err", err)
	}
	if err := identity.CheckRoot(a.local.disk); err != nil {
		return nil, err
	}
	return a, nil
}

// OpenWriter opens an archive for recording. It creates the archive if dir is
// empty or does not exist. Journals that other processes left behind are sealed
// in the background. Errors wrap ErrNotArchive if dir contains other files.
func OpenWriter(dir string, o Options) (*Archive, error) {
	a, err := newLocalArchive(dir, o)
	if err != nil {
		return nil, err
	}
	if err := a.local.disk.MergeIncoming(); err != nil {
		return nil, err
	}
	if err := a.local.identity.Initialize(); err != nil {
		return nil, err
	}
	// This may read the whole audit log, for which the first message must not wait.
	if _, err := a.local.lastUncounted(); err != nil {
		return nil, err
	}
	root, err := a.local.disk.Anchor() // With it, the writer notices if the directory is removed.
	if err != nil {
		return nil, err
	}
	a.isCapture = !a.opts.Batch
	a.writer = newWriter(a.local, a.holdNewRecordings)
	a.writer.start(root)
	return a, nil
}

// CheckOwner fails if this process runs as root and dir belongs to another user, who could not write the files that root
// creates.
func CheckOwner(dir string) error { return disk.Dir{FS: vfs.Default, Root: dir}.CheckOwner() }

// OpenBackend returns an Archive that lies in another place than a directory; package bucket uses it.
// It does not call the backend, which later puts the recordings that it finds into the Registry.
func OpenBackend(b Distant, o Options) (*Archive, *Registry) {
	a := newArchive(o)
	a.backend = b
	a.distant = b
	return a, a.views
}

func newLocalArchive(dir string, o Options) (*Archive, error) {
	if strings.HasPrefix(dir, "s3://") { // It is a valid path, but nobody means it as one.
		return nil, fmt.Errorf("%s: %w", dir, ErrInBucket)
	}
	a := newArchive(o)
	a.local = newDirectory(a.views, dir)
	a.backend = a.local
	return a, nil
}

func newArchive(o Options) *Archive {
	a := &Archive{settings: newSettings(o)}
	a.views = newRegistry(newViewEnv(a.settings, a))
	a.resident.archive = a
	a.resident.followed = map[moldcast.Session]Ref{}
	return a
}

// Dir returns the directory of the archive, or the URL of its bucket.
func (a *Archive) Dir() string { return a.backend.Name() }

// Options returns the options with their defaults.
func (a *Archive) Options() Options { return *a.tuned.Load() }

// Now returns the time of Options.Clock. Only this time may be compared with stored ones.
func (a *Archive) Now() time.Time { return a.opts.Clock() }

// Backend returns the directory or the bucket in which the archive lies. It is for the jobs below package store, such as
// retention.
func (a *Archive) Backend() Backend { return a.backend }

// Disk returns the files of the archive, for the jobs below package store. It returns ErrInBucket if the archive is no
// directory.
func (a *Archive) Disk() (disk.Dir, error) {
	if a.local == nil {
		return disk.Dir{}, ErrInBucket
	}
	return a.local.disk, nil
}

// Close makes everything durable and releases all files and locks. It does not
// seal, and it interrupts a running seal or upload. It returns Err.
func (a *Archive) Close() error {
	a.closeOnce.Do(func() {
		a.closed.Store(true)
		a.opts.Remote.Close()
		if a.writer != nil {
			a.writer.stop()
		}
		if a.local != nil {
			a.local.close()
		}
		a.views.env.tables.Purge() // This closes the open segments.
	})
	return a.Err()
}

// Audit appends an entry to the audit log, durably. It sets Prev, Time and Node.
func (a *Archive) Audit(e AuditEntry) error { return a.backend.Write(new(a.stamped(e)), nil, nil) }

// AuditLog returns the intact entries of the audit log and the breaks of its
// chain. The chain cannot show that whole lines were removed from its end.
func (a *Archive) AuditLog() ([]AuditEntry, []Break, error) { return a.backend.AuditLog(nil) }

// Workers returns the number of cores that a job on the archive may use. In the
// process of a capture that is one, so that the job does not delay the capture.
func (a *Archive) Workers() int { return a.workers() }

// KeepLogInMemory makes later loads read the whole audit log once and then only its new lines, even with the check OwnLines.
// That is faster for a job with many channels. One line of the log may name all channels, and would be read again for each.
func (a *Archive) KeepLogInMemory() {
	if a.local != nil {
		a.local.audit.isRead.Store(true)
	}
}

// Uploads reports whether the archive relies on uploaded copies. That is also so if
// this process lacks the configuration of the one that uploads.
func (a *Archive) Uploads() bool {
	return a.local != nil && a.local.uploads()
}

// BasePatchOn makes a new, empty directory show the segments of a recording in a bucket. A repair into that directory then
// stores only what the recording lacks, which is the patch. Only package bucket calls it.
func (a *Archive) BasePatchOn(v *View) {
	a.views.Show(v.ref, Sealed{Files: v.Segments(), Facts: v.Sealed().Facts})
}

// Archive returns the archive of the recording, for a job that was given only the View. The view layer itself never uses it.
func (v *View) Archive() *Archive { return v.env.owner.(*Archive) }

// The following methods implement viewOwner, the interface through which a View reloads itself and changes its files.

func (a *Archive) refresh(views ...*View) error {
	_, err := a.backend.Load(views, FilesOnly)
	return err
}

func (a *Archive) refreshHolds() error {
	if a.local == nil {
		return nil // Each refresh of a bucket reads its holds.
	}
	return a.local.audit.read(a.local.disk)
}

// loggedHolds returns the holds that the audit log had for a recording when it was last read.
func (a *Archive) loggedHolds(recording string) Holds {
	return (*a.local.audit.holds.Load())[recording]
}

func (a *Archive) write(e *AuditEntry, v *View, line *history.Entry) error {
	return a.backend.Write(e, v, line)
}

func (a *Archive) remove(ctx context.Context, f File, e AuditEntry, why disk.Reason) error {
	return a.backend.Remove(ctx, f, e, why)
}
