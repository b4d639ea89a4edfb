package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/store/bucket"
)

const (
	// The uploader looks for work every uploadEvery. After a failure it waits twice
	// as long each time, up to maxUploadDelay.
	uploadEvery    = time.Second
	maxUploadDelay = 30 * time.Second
)

// The uploader copies the sealed segments and the audit log to Options.Bucket. It
// has no queue: the manifests say what is left to do, also after a crash.
type uploader struct {
	archive *Archive
	done    chan struct{}
	trouble atomic.Pointer[trouble]

	// The lock of uploadDir guards the rest.
	bucket  *bucket.Bucket
	node    string // the ID under which the bucket is known to be writable
	audited int64  // bytes of the audit log that the bucket holds
}

func (u *uploader) run() {
	defer close(u.done)
	a := u.archive
	for delay := uploadEvery; a.buckets.ctx.Err() == nil; {
		if err := u.pass(a.buckets.ctx, nil); err == nil || err == ErrLocked || a.closed.Load() {
			delay = uploadEvery
		} else {
			delay = min(2*delay, maxUploadDelay)
			a.opts.Log.Warn("an upload failed and is retried; the local copies are kept", "err", err)
		}
		select {
		case <-time.After(delay):
		case <-a.buckets.ctx.Done():
		}
	}
}

// Upload waits until Options.Bucket holds all sealed segments and the audit log. On
// an empty archive it proves that the bucket can be written. It does nothing without
// a bucket. The function progress may be nil. After an error, nothing is lost.
func (a *Archive) Upload(ctx context.Context, progress func(Progress)) error {
	u := cmp.Or(a.uploader, &uploader{archive: a}) // Without a writer, nothing runs in the background.
	for a.opts.Bucket != "" {
		if err := u.pass(ctx, progress); err != ErrLocked {
			return cmp.Or(ctx.Err(), err)
		}
		select {
		case <-time.After(20 * time.Millisecond): // Another pass is running, perhaps in another process.
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// pass does all that is due. It returns ErrLocked if another pass is running.
func (u *uploader) pass(ctx context.Context, progress func(Progress)) (failure error) {
	a := u.archive
	if !a.uploadMu.TryLock() {
		return ErrLocked
	}
	defer a.uploadMu.Unlock()
	lock, err := a.dir.claim(uploadDir)
	if err == ErrLocked {
		return err
	}
	defer func() { setTrouble(&u.trouble, failure, a.opts.Clock()) }()
	if err != nil {
		return err
	}
	defer unlock(lock)
	if err := cmp.Or(a.Refresh(), a.readHolds(), u.connect(ctx)); err != nil {
		return err
	}
	// The audit log comes first, because it has the holds.
	if u.audited, err = a.uploadAudit(ctx, u.bucket, u.node, u.audited); err != nil {
		return err
	}
	m := meter{Progress{Total: u.backlog().Bytes}, progress}
	for _, v := range a.Views() {
		for _, s := range v.contents().segments {
			err := u.update(ctx, s, &m)
			// A missing permission for legal holds must not stop the uploads.
			if e, failed := errors.AsType[*bucket.Error](err); failed && (s.waiting() || !e.Forbidden) || ctx.Err() != nil {
				return cmp.Or(err, ctx.Err())
			} else if err != nil && err != errStale {
				failure = cmp.Or(failure, fmt.Errorf("%s: %w", s.name(), err)) // It does not stop the others.
			}
		}
	}
	return failure
}

// connect creates the directory of this node, which shows that the bucket can be written.
func (u *uploader) connect(ctx context.Context) error {
	a := u.archive
	id, err := a.readIdentity()
	node := hex.EncodeToString(id.ID)
	if err != nil {
		return fmt.Errorf("%s: %w", a.dir.path(identityFile), err)
	} else if node == u.node {
		return nil
	}
	if u.bucket, err = a.bucket(a.opts.Bucket); err != nil {
		return err
	}
	content, _ := json.Marshal(map[string]any{"format": formatVersion, "host": a.opts.Node}) // These values can be encoded.
	if err := u.bucket.Create(ctx, node+"/"+identityFile, append(content, '\n')); err != nil {
		return err
	}
	listing, err := u.bucket.List(ctx, node+"/")
	if err == nil {
		u.node, u.audited = node, 0
		u.findLost(listing)
		a.abortUploads(ctx, u.bucket, node+"/", 0)
	}
	return err
}

// findLost makes the segments wait again that are not below the ID of this node. The
// bucket may have been emptied, or the endpoint or the ID may be another one.
func (u *uploader) findLost(listing map[string][]bucket.Object) {
	for _, v := range u.archive.Views() {
		for _, s := range v.contents().segments {
			switch r := s.remote.Load(); {
			case r == nil || r.Bucket != u.archive.opts.Bucket:
			case listing[r.sibling(removedSuffix).Key] != nil:
			case listing[r.Key] != nil && listing[r.sibling(sealSuffix).Key] != nil:
			case r.Moved:
				s.forget() // The cache would hide the loss from an import.
			default:
				s.remote.Store(nil)
			}
		}
	}
}

// abortUploads removes the unfinished uploads of segments below a prefix that have
// reached an age. A failure costs only space, so it stops nothing.
func (a *Archive) abortUploads(ctx context.Context, b *bucket.Bucket, prefix string, age time.Duration) {
	err := b.AbortUploads(ctx, prefix, func(key string, began time.Time) bool {
		return keyPattern.MatchString(key) && (age == 0 || time.Since(began) >= age)
	})
	if err != nil && ctx.Err() == nil {
		a.opts.Log.Warn("unfinished uploads may remain in the bucket", "err", err)
	}
}

// uploadAudit uploads the whole lines of the audit log that the bucket lacks as one
// more piece. The bucket is known to hold the first bytes. It returns their new number.
func (a *Archive) uploadAudit(ctx context.Context, b *bucket.Bucket, node string, known int64) (int64, error) {
	size, err := a.dir.size(auditFile)
	if err != nil || size <= known {
		return known, err
	}
	pieces, err := b.List(ctx, node+"/"+auditPrefix) // Another process may have added one.
	if err != nil {
		return known, err
	}
	name := func(offset int64) string { return fmt.Sprintf("%s/%s%012d.log", node, auditPrefix, offset) }
	for len(pieces[name(known)]) > 0 && pieces[name(known)][0].Size > 0 {
		known += pieces[name(known)][0].Size
	}
	f, err := a.dir.open(auditFile)
	if err != nil {
		return known, err
	}
	defer f.Close()
	lines, err := io.ReadAll(io.NewSectionReader(f, known, max(0, size-known)))
	if lines = lines[:bytes.LastIndexByte(lines, '\n')+1]; err == nil && len(lines) > 0 {
		err = b.Create(ctx, name(known), lines) // Only the next listing counts it: a shorter attempt may arrive first.
	}
	return known, err
}

// waiting reports whether the segment has yet to be uploaded to Options.Bucket.
func (s *segment) waiting() bool {
	url, r := s.view.archive.opts.Bucket, s.remote.Load()
	return url != "" && s.origin == nil && (r == nil || r.Bucket != url && !r.Moved)
}

// update takes the steps that are due for a segment: the upload, a change of its
// legal hold, and the removal of its local copy.
func (u *uploader) update(ctx context.Context, s *segment, m *meter) error {
	a, v := u.archive, s.view
	if s.waiting() {
		key := fmt.Sprintf("%s/%06d-%d-%d%s", sourceDir(u.node, v.ref), s.Number, s.Bounds.First, s.Bounds.Next, segmentSuffix)
		r := remote{Number: s.Number, Bucket: a.opts.Bucket, Object: bucket.Object{Key: key, Size: s.Size}}
		if err := u.send(ctx, s, &r); err != nil {
			return err
		}
		if err := v.appendManifest(manifestEntry{Uploaded: &r}); err != nil {
			return err
		}
		m.add(uint64(s.Size))
	}
	r := *s.remote.Load()
	switch hold, damaged := v.protection(); {
	case r.Bucket != a.opts.Bucket:
		return nil
	case r.Held != (hold != nil):
		r.Held = hold != nil
		if err := u.bucket.SetLegalHold(ctx, r.Held, r.Object, r.sibling(sealSuffix)); err != nil {
			return err
		}
		return v.appendManifest(manifestEntry{Uploaded: &r})
	case r.Moved || r.Held || damaged != nil || a.opts.KeepLocal == 0 || a.opts.Clock().Sub(s.Sealed) < a.opts.KeepLocal:
		return nil
	}
	// The upload may be days old, so the bucket is checked again.
	if err := u.send(ctx, s, &r); err != nil {
		return err
	}
	return v.change(func() error {
		if hold, _ := v.protection(); hold != nil {
			return nil
		}
		// The file goes first, which works on a full disk. Readers then use the bucket.
		if err := cmp.Or(a.dir.remove(s.name()), a.dir.sync(v.ref.dir())); err != nil {
			return err
		}
		r.Moved = true
		return v.appendManifest(manifestEntry{Uploaded: &r})
	})
}

// send makes sure that the bucket holds a segment and then its seal, unless it was
// pruned there. It sets the version in r.
func (u *uploader) send(ctx context.Context, s *segment, r *remote) (err error) {
	seal := sealObject{sealedFile: s.sealedFile}
	if seal.SHA256 == "" { // Its line in the manifest is damaged.
		if seal.SHA256, _, err = hashFile(ctx, s.open); err != nil {
			return err
		}
	}
	status, err := u.bucket.Stat(ctx, bucket.Object{Key: r.Key})
	if err != nil && !notExist(err) {
		return err
	}
	listing, err := u.bucket.List(ctx, fmt.Sprintf("%s/%06d-", path.Dir(r.Key), s.Number))
	otherRange := len(listing) > 0 && listing[r.Key] == nil && listing[r.sibling(sealSuffix).Key] == nil
	switch {
	case err != nil:
		return err
	case otherRange || status.Tag != "" && status.Tag != seal.SHA256:
		return fmt.Errorf("%s has another segment %d, so this archive is a copy or was restored; stop it, and delete its %s", u.bucket.URL(path.Dir(r.Key)), s.Number, identityFile)
	case status.Tag != "" && status.Size == s.Size:
		r.Object = status.Object
	case listing[r.sibling(removedSuffix).Key] != nil:
		return nil
	default:
		if err := u.sendFile(ctx, s, r); err != nil {
			return err
		}
	}
	seal.Tail = s.view.tailHash(ctx, s.Bounds.Next)
	for _, src := range s.view.contents().sources {
		seal.Patches = append(seal.Patches, src.dir)
	}
	content, _ := json.Marshal(seal) // It was read from JSON.
	return u.bucket.Create(ctx, r.sibling(sealSuffix).Key, append(withChecksum(content), '\n'))
}

// sendFile also uploads a damaged file, because most of its blocks are intact. Of a
// missing file the bucket gets only the seal, so that its readers see the loss.
func (u *uploader) sendFile(ctx context.Context, s *segment, r *remote) error {
	open := u.archive.dir.opener(s.name())
	tag, size, err := hashFile(ctx, open)
	if notExist(err) {
		if err = s.explain(err); notExist(err) {
			return nil
		}
	}
	if err != nil {
		return err
	}
	if tag != cmp.Or(s.SHA256, tag) {
		u.archive.opts.Log.Error("a damaged segment is uploaded; run verify and repair", "file", s.name())
		tag = ""
	}
	f, err := open()
	if err != nil {
		return s.explain(err)
	}
	defer f.Close()
	u.archive.abortUploads(ctx, u.bucket, r.Key, 0) // MinIO lists them only by their whole key.
	r.Object, err = u.bucket.Put(ctx, bucket.Object{Key: r.Key, Size: size}, io.NewSectionReader(f, 0, size), tag)
	return err
}

// Backlog describes the sealed segments that the bucket does not hold yet.
type Backlog struct {
	Bucket   string     `json:"bucket"`
	Segments int        `json:"segments"`
	Bytes    uint64     `json:"bytes"`
	Oldest   *time.Time `json:"oldest_sealed_time"`
	Error    string     `json:"error,omitempty"` // of the last attempt
	Since    *time.Time `json:"error_since,omitempty"`
}

// Uploads reports whether any process has tried to upload the archive to a bucket.
func (a *Archive) Uploads() bool { return !a.dir.missing(uploadDir) }

// Backlog returns nil unless the archive uploads to a bucket. It does no I/O.
func (a *Archive) Backlog() *Backlog {
	if a.uploader == nil {
		return nil
	}
	return a.uploader.backlog()
}

func (u *uploader) backlog() *Backlog {
	a := u.archive
	b := &Backlog{Bucket: a.opts.Bucket}
	for _, v := range a.Views() {
		for _, s := range v.contents().segments {
			if !s.waiting() {
				continue
			}
			b.Segments, b.Bytes = b.Segments+1, b.Bytes+uint64(s.Size)
			if b.Oldest == nil || s.Sealed.Before(*b.Oldest) {
				b.Oldest = new(s.Sealed)
			}
		}
	}
	if t := u.trouble.Load(); t != nil {
		b.Error, b.Since = t.err.Error(), new(t.since.UTC())
	}
	return b
}
