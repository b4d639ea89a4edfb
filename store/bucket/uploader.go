package bucket

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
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

// The uploader copies the sealed segments and the audit log to Options.URL. It has no
// queue: the manifests say what is left to do, also after a crash.
type uploader struct {
	client  *client
	running sync.WaitGroup
	started bool // it runs in the background
	trouble background.Trouble
	lost    sync.Map // the names of the segments that were uploaded, but that the bucket lacks

	// mu orders the passes of this process, and the lock of disk.UploadDir the processes.
	mu     sync.Mutex
	bucket *s3.Bucket
	node   string // the ID under which the bucket is known to be writable
	audit  auditCopy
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
			err := u.pass(ctx, a, nil)
			if err == nil || err == store.ErrLocked || ctx.Err() != nil || errors.Is(err, store.ErrClosed) {
				return false
			}
			u.client.opts.Log.Warn("an upload failed and is retried; the local copies are kept", "err", err)
			return true
		})
	})
}

// Upload waits until Options.URL holds all sealed segments and the audit log. On an
// empty archive it proves that the bucket can be written. It does nothing without that
// URL. The function progress may be nil. After an error, nothing is lost.
func Upload(ctx context.Context, a *store.Archive, progress func(store.Progress)) error {
	u := uploaderOf(a)
	if u == nil {
		return nil
	}
	for {
		if err := u.pass(ctx, a, progress); err != store.ErrLocked {
			return cmp.Or(ctx.Err(), err)
		}
		select {
		case <-time.After(lockedEvery):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// pass does all that is due. It returns store.ErrLocked if another pass is running.
func (u *uploader) pass(ctx context.Context, a *store.Archive, progress func(store.Progress)) error {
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
		defer disk.Unlock(lock)
		err = u.uploadAll(ctx, a, progress)
	}
	u.trouble.Set(err, a.Options().Clock())
	return err
}

// uploadAll continues after a failure that concerns only one file.
func (u *uploader) uploadAll(ctx context.Context, a *store.Archive, progress func(store.Progress)) error {
	if err := a.Refresh(); err != nil {
		return err
	}
	if err := a.Backend().ReadHolds(); err != nil {
		return err
	}
	if err := u.connect(ctx, a); err != nil {
		return err
	}
	// The audit log comes first, because it has the holds.
	failure := u.uploadAudit(ctx, a)
	if errors.Is(failure, store.ErrUnavailable) {
		return failure
	}
	m := background.Meter{Progress: store.Progress{Total: u.backlog(a).Bytes}, Report: progress}
	for _, v := range a.Views() {
		holdErr := checkHoldIsLogged(v)
		failure = cmp.Or(failure, holdErr)
		for f := range v.Files() {
			switch err := u.update(ctx, f, &m); {
			case ctx.Err() != nil:
				return ctx.Err()
			case err == nil || err == store.ErrStale:
			case u.stopsThePass(err, f.Current()):
				return err
			default:
				failure = cmp.Or(failure, fmt.Errorf("%s: %w", f.Name, err))
			}
		}
	}
	return failure
}

// stopsThePass reports whether the next segments would fail too. A missing permission for
// legal holds must not stop the uploads.
func (u *uploader) stopsThePass(err error, f store.File) bool {
	request, failed := errors.AsType[*s3.Error](err)
	return failed && (!request.Forbidden || u.awaits(f))
}

// connect creates the directory of this node, which shows that the bucket can be written.
func (u *uploader) connect(ctx context.Context, a *store.Archive) error {
	dir, _ := a.Disk()
	id, err := identity.Read(dir)
	if err != nil {
		return fmt.Errorf("%s: %w", dir.Path(disk.IdentityFile), err)
	}
	node := hex.EncodeToString(id.ID)
	if node == u.node {
		return nil
	}
	u.bucket, err = u.client.bucket(u.client.opts.URL)
	if err != nil {
		return err
	}
	content, _ := json.Marshal(map[string]any{"format": identity.Format, "host": a.Options().Node}) // These values can be encoded.
	if err := u.bucket.Create(ctx, node+"/"+disk.IdentityFile, append(content, '\n')); err != nil {
		return err
	}
	l, err := u.bucket.List(ctx, node+"/")
	if err != nil {
		return err
	}
	u.node = node
	u.audit = auditCopy{bucket: u.bucket, node: node}
	u.findLost(a, l)
	u.client.abortUploads(ctx, u.bucket, node+"/", 0)
	return nil
}

// findLost makes the segments wait again that are not below the ID of this node. The
// bucket may have been emptied, or the endpoint or the ID may be another one.
func (u *uploader) findLost(a *store.Archive, l listing) {
	for _, v := range a.Views() {
		for f := range v.Files() {
			if f.Upload == nil || f.Upload.URL != u.client.opts.URL || f.Rank > 0 {
				continue
			}
			key := f.Upload.Key
			switch {
			case isPruned(l, key):
			case l[key] != nil && l[sibling(key, sealSuffix)] != nil:
			case f.State == store.Moved:
				u.client.Forget(*f.Upload) // The cache would hide the loss from an import.
			default:
				u.lost.Store(f.Name, true)
			}
		}
	}
}

func (u *uploader) uploadAudit(ctx context.Context, a *store.Archive) error {
	dir, _ := a.Disk()
	f, err := dir.Open(disk.AuditFile)
	if disk.NotExist(err) {
		return u.audit.update(ctx, io.NewSectionReader(strings.NewReader(""), 0, 0))
	}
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

// checkHoldIsLogged fails for a hold that the audit log cannot bring to the bucket.
func checkHoldIsLogged(v *store.View) error {
	if !v.Protection().Unlogged {
		return nil
	}
	return v.Change(func(c *store.Change) error { // Another process may be in the middle of a release.
		if !c.Protection().Unlogged {
			return nil
		}
		return fmt.Errorf("%s lacks the hold of %v, so the bucket may not have it; run `moldtape hold %[2]v` again", disk.AuditFile, v.Ref())
	})
}

// awaits reports whether a segment has yet to be uploaded.
func (u *uploader) awaits(f store.File) bool {
	_, isLost := u.lost.Load(f.Name)
	return isLost || f.AwaitsUpload(u.client.opts.URL)
}

// update takes the steps that are due for a segment: the upload, a change of its
// legal hold, and the removal of its local copy.
func (u *uploader) update(ctx context.Context, f store.File, m *background.Meter) error {
	if u.awaits(f) {
		if err := u.upload(ctx, f); err != nil {
			return err
		}
		m.Add(uint64(f.Size))
		f = f.Current()
	}
	o := &u.client.opts
	if f.Upload == nil || f.Upload.URL != o.URL || f.Rank > 0 {
		return nil
	}
	p := f.View.Protection()
	onHold := p.Hold != nil
	if f.Upload.Held != onHold {
		return u.setLegalHold(ctx, f, onHold)
	}
	isOld := o.KeepLocal > 0 && f.View.Archive().Options().Clock().Sub(f.Sealed) >= o.KeepLocal
	if f.State == store.Uploaded && isOld && !onHold && p.Damaged == nil {
		return u.removeLocalCopy(ctx, f)
	}
	return nil
}

func (u *uploader) upload(ctx context.Context, f store.File) error {
	target := history.Upload{Number: f.Number, URL: u.client.opts.URL, Key: segmentKey(u.node, f), Size: f.Size}
	t, err := u.client.newTransfer(ctx, f, target)
	if err != nil {
		return err
	}
	if err := t.send(ctx); err != nil {
		return err
	}
	if err := noteUpload(f, t.upload); err != nil {
		return err
	}
	u.lost.Delete(f.Name)
	return nil
}

func noteUpload(f store.File, upload history.Upload) error {
	return f.View.Change(func(c *store.Change) error { return c.Append(history.Entry{Uploaded: &upload}) })
}

func (u *uploader) setLegalHold(ctx context.Context, f store.File, on bool) error {
	upload := *f.Upload
	upload.Held = on
	if err := u.bucket.SetLegalHold(ctx, on, heldObjects(upload)...); err != nil {
		return err
	}
	return noteUpload(f, upload)
}

func (u *uploader) removeLocalCopy(ctx context.Context, f store.File) error {
	upload, err := u.client.secure(ctx, f)
	if err != nil {
		return err
	}
	dir, _ := f.View.Archive().Disk()
	return f.View.Change(func(c *store.Change) error {
		if c.Protection().Hold != nil {
			return nil
		}
		// The file goes first, which works on a full disk. Readers then use the bucket.
		if err := dir.RemoveDurably(f.Name); err != nil {
			return err
		}
		upload.Moved = true
		return c.Append(history.Entry{Uploaded: &upload})
	})
}
