package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
)

const (
	// The uploader looks for work every uploadEvery. After a failure it waits twice
	// as long each time, up to maxUploadDelay.
	uploadEvery    = time.Second
	maxUploadDelay = 30 * time.Second

	// lockedEvery is the pause while another pass is running, perhaps in another process.
	lockedEvery = 20 * time.Millisecond
)

// The uploader copies the sealed segments, the audit log and the statements of a directory to Options.URL. It also removes the
// local copies that are older than Options.KeepLocal.
//
// It works in passes, each of which does all that is due. It has no queue: the manifests say what is left to do, also after a
// crash or a long outage of the bucket. The order within a pass matters to readers, who may list the bucket at any moment:
//
//  1. the audit log, so that each segment is logged before it appears
//  2. the segments, and then the lines of the log that confirm them
//  3. the legal holds of the objects
//  4. the statements, which list the messages of these segments
//
// A local copy is removed only after its object was read back and compared.
//
// A node is one archive that uploads. It writes below its own ID in the bucket. A hold forbids the deletion of a recording, and a
// statement is a signed list of hashes for an auditor.
type uploader struct {
	client       *client
	running      sync.WaitGroup
	started      bool // it runs in the background
	lastFailure  background.LastFailure
	lostByBucket sync.Map // the uploaded segments that the bucket has lost, as a set of their names and their store.Refs

	announcing  chan struct{} // a lock for announceErr; it is a channel so that the wait for it can be interrupted
	announceErr error         // the result of the last attempt to create the node's directory in the bucket

	// mu guards the fields below, and allows one pass at a time in this process.
	// The lock of disk.UploadDir does the same among processes.
	mu         sync.Mutex
	bucket     *s3.Bucket
	node       string // the ID under which the bucket is known to be writable
	audit      auditCopy
	statements statementCopy
	restored   restoredFiles

	hasUntriedID bool // the node has taken a new ID, and no pass has succeeded since
}

// hasWork reports whether a recording may have a segment to upload, or a local copy to remove.
func (u *uploader) hasWork(a *store.Archive, x *store.CachedInfo) bool {
	_, hasLost := u.lostByBucket.Load(x.Ref())
	// Targets has the URLs to which the local segments were uploaded, and "" for a segment without a copy.
	lacksCopy := slices.ContainsFunc(x.OnDisk.Targets, func(url string) bool { return url != u.client.opts.URL })
	return hasLost || lacksCopy || u.isOld(a, x.OnDisk.Oldest.Time())
}

// uploaderOf returns nil unless the archive was opened with Options.URL.
func uploaderOf(a *store.Archive) *uploader {
	if c := clientOf(a); c != nil {
		return c.uploader
	}
	return nil
}

// start runs passes in the background until the client is closed.
func (u *uploader) start(a *store.Archive) {
	ctx := u.client.ctx
	u.started = true
	u.running.Go(func() {
		background.Schedule{Every: uploadEvery, Longest: maxUploadDelay}.Run(ctx, func() (failed bool) {
			err := u.uploadOnce(ctx, a, nil)
			isClosing := ctx.Err() != nil || errors.Is(err, store.ErrClosed)
			if err == nil || err == store.ErrLocked || isClosing {
				return false
			}
			u.client.opts.Log.Warn("an upload failed and is retried; the local copies are kept", "err", err)
			return true
		})
	})
}

// Upload waits until Options.URL holds all sealed segments and the audit log. It does
// nothing without that URL. The function progress may be nil. After an error, nothing is lost.
func Upload(ctx context.Context, a *store.Archive, progress func(store.Progress)) error {
	u := uploaderOf(a)
	if u == nil {
		return nil
	}
	for {
		if err := u.uploadOnce(ctx, a, progress); err != store.ErrLocked {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return err
		}
		if err := mcast.Sleep(ctx, lockedEvery); err != nil {
			return err
		}
	}
}

// uploadOnce runs one pass. It returns store.ErrLocked if another pass is running.
func (u *uploader) uploadOnce(ctx context.Context, a *store.Archive, progress func(store.Progress)) error {
	if !u.mu.TryLock() {
		return store.ErrLocked
	}
	defer u.mu.Unlock()
	dir, _ := a.Disk() // Only a directory has an uploader.
	lock, err := dir.Claim(disk.UploadDir)
	if err == store.ErrLocked {
		return err
	}
	if err == nil {
		defer lock.Release()
		err = u.uploadAll(ctx, a, progress)
	}
	u.lastFailure.Set(err, a.Now())
	return err
}

// uploadAll uploads what is new, and then removes old local copies. It continues after a failure that concerns only one file.
func (u *uploader) uploadAll(ctx context.Context, a *store.Archive, progress func(store.Progress)) error {
	fileErr, err := u.uploadNew(ctx, a, progress)
	if err != nil {
		return err
	}
	uploaded := time.Now()
	removalErr, err := eachFile(ctx, a, func(f store.File) (stop bool, err error) {
		if !u.isDueForRemoval(f) {
			return false, nil
		}
		// Reading many objects back takes long, and must not delay new segments and holds.
		if time.Since(uploaded) >= uploadEvery {
			fileErr, err = u.uploadNew(ctx, a, nil)
			if err != nil {
				return true, err
			}
			uploaded = time.Now()
		}
		err = u.removeLocalCopy(ctx, f.Current())
		return errors.Is(err, store.ErrUnavailable), err
	})
	return cmp.Or(err, fileErr, removalErr)
}

// uploadUnderID uploads the audit log, the waiting segments, changed legal holds and the statements below the node's current
// ID. fileErr is the first failure after which it has continued, and err is one that has stopped it.
func (u *uploader) uploadUnderID(ctx context.Context, a *store.Archive, progress func(store.Progress)) (fileErr, err error) {
	// The statements are listed first and uploaded last, so that none arrives before its segments.
	dir, _ := a.Disk()
	statements, statementErr := statementFiles(dir)
	// Load the recordings that have work. The steps below see only the recordings that are in memory (resident).
	if err := a.Resident().UpdateNeeded(func(x *store.CachedInfo) bool { return u.hasWork(a, x) }); err != nil {
		return nil, err
	}
	if err := u.connect(ctx, a); err != nil {
		return nil, err
	}
	// The audit log comes first, because it has the holds, and the hashes of these segments.
	due := u.dueSegments(a)
	auditErr := u.uploadAudit(ctx, a)
	// If the bucket's copy of the log has other lines than ours, nothing may be uploaded under this ID. The caller takes a new one.
	if isOutage(auditErr) || u.hasOtherHistory(a, auditErr) {
		return nil, auditErr
	}
	for _, v := range a.Resident().Views() {
		holdErr := checkHoldIsLogged(v)
		if auditErr == nil {
			auditErr = holdErr
		}
	}
	fileErr, err = u.uploadSegments(ctx, a, due, progress)
	if err != nil {
		return cmp.Or(auditErr, fileErr), err
	}
	// The log has gained the lines that confirm these segments.
	if auditErr == nil {
		auditErr = u.uploadAudit(ctx, a)
	}
	holdErr, err := eachFile(ctx, a, func(f store.File) (stop bool, err error) {
		err = u.updateLegalHold(ctx, f)
		return isOutage(err), err
	})
	if err == nil && statementErr == nil {
		statementErr = u.statements.update(ctx, dir, statements)
	}
	return cmp.Or(auditErr, fileErr, holdErr, statementErr), err
}

// isOutage reports whether the bucket cannot be reached. It is false for a refused request. A missing permission
// for the audit log or for holds must not stop the uploads of segments.
func isOutage(err error) bool {
	return errors.Is(err, store.ErrUnavailable) && !s3.IsForbidden(err)
}

// filesOf lists the files of the loaded recordings.
func filesOf(a *store.Archive) iter.Seq[store.File] {
	return slices.Values(store.FilesOf(a.Resident().Views()))
}

// eachFile calls step for all files. It returns the first error that concerns only one
// file, and the error with which step or ctx has stopped it.
func eachFile(ctx context.Context, a *store.Archive, step func(store.File) (stop bool, err error)) (fileErr, err error) {
	for f := range filesOf(a) {
		switch stop, err := step(f); {
		case ctx.Err() != nil:
			return fileErr, ctx.Err()
		case stop:
			return fileErr, err
		case err != nil && err != store.ErrStale: // A stale file was sealed or pruned meanwhile, which is no failure.
			if fileErr == nil {
				fileErr = fmt.Errorf("%s: %w", f.Name, err)
			}
		}
	}
	return fileErr, nil
}

func (u *uploader) uploadAudit(ctx context.Context, a *store.Archive) error {
	dir, _ := a.Disk()
	f, err := dir.Open(disk.AuditFile)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return u.audit.update(ctx, io.NewSectionReader(f, 0, info.Size()))
}

// checkHoldIsLogged fails if the manifest has a hold that the audit log lacks. Readers of the bucket know holds only from that
// log.
func checkHoldIsLogged(v *store.View) error {
	if len(v.Protection().Unlogged) == 0 {
		return nil
	}
	// Check again under the lock of the recording, because another process may be in the middle of a release.
	return v.Change(func(c *store.Change) error {
		unlogged := c.Protection().Unlogged
		if len(unlogged) == 0 {
			return nil
		}
		return fmt.Errorf("%s lacks the hold of %v for %q, so the bucket may not have it; run `moldtape hold %s` again, with that reason",
			disk.AuditFile, v.Ref(), unlogged[0].Reason, unlogged[0].Origin(v.Ref().String()))
	})
}

// awaitsUpload reports whether a segment has yet to be uploaded.
func (u *uploader) awaitsUpload(f store.File) bool {
	_, isLost := u.lostByBucket.Load(f.Name)
	return isLost || f.AwaitsUpload(u.client.opts.URL)
}

// noteUpload appends the state of a segment's copy to the manifest of its recording.
func noteUpload(f store.File, upload history.Upload) error {
	return f.View.Change(func(c *store.Change) error { return c.Append(history.Entry{Uploaded: &upload}) })
}

// isInTarget reports whether this directory has uploaded a segment to Options.URL.
func (u *uploader) isInTarget(f store.File) bool {
	isOfThisDirectory := f.Rank == 0 // Only files that were listed in a bucket have a rank.
	return f.Upload != nil && f.Upload.URL == u.client.opts.URL && isOfThisDirectory
}

// updateLegalHold makes the object store's own legal hold on an uploaded segment follow the hold of its recording.
func (u *uploader) updateLegalHold(ctx context.Context, f store.File) error {
	on := f.View.Protection().IsHeld()
	if !u.isInTarget(f) || f.Upload.Held == on {
		return nil
	}
	upload := *f.Upload
	upload.Held = on
	if err := u.bucket.SetLegalHold(ctx, on, heldObjects(upload)...); err != nil {
		return err
	}
	return noteUpload(f, upload)
}

// isDueForRemoval reports whether Options.KeepLocal selects the local copy of a segment. It spares a file that a user has
// restored after a prune of the bucket, and a recording that is or may be on hold.
func (u *uploader) isDueForRemoval(f store.File) bool {
	if f.State != store.Uploaded || !u.isInTarget(f) || u.restored.isKept[f.Name] {
		return false
	}
	return u.isOld(f.View.Archive(), f.Sealed) && f.View.Protection().Err() == nil
}

// isOld reports whether a segment that was sealed at this time has outlived Options.KeepLocal. The value 0 keeps all.
func (u *uploader) isOld(a *store.Archive, sealed time.Time) bool {
	keep := u.client.tuned.Load().KeepLocal
	return keep != 0 && a.Now().Sub(sealed) >= keep
}

// removeLocalCopy deletes the local file of a segment after it has checked the copy in the bucket, unless a hold has arrived
// meanwhile.
func (u *uploader) removeLocalCopy(ctx context.Context, f store.File) error {
	t, err := u.client.secure(ctx, f)
	if err != nil {
		return err
	}
	dir, _ := f.View.Archive().Disk()
	// The bucket has deleted its copy on purpose. The local file is deleted too, unless a user has restored it.
	if t.pruned {
		if isKept, err := u.restored.keep(dir, f); isKept || err != nil {
			return err
		}
	}
	upload := t.upload
	return f.View.Change(func(c *store.Change) error {
		if c.Protection().Err() != nil { // A hold has arrived, or may have.
			return nil
		}
		// The file is deleted before the manifest says so, because only that order works on a full disk.
		// Readers that miss the file use the bucket.
		if err := dir.RemoveDurably(f.Name, disk.Copied(nil)); err != nil { // secure has read the copy back.
			return err
		}
		upload.Moved = true // Only the copy in the bucket is left.
		return c.Append(history.Entry{Uploaded: &upload})
	})
}
