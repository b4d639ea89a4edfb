package bucket

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
)

// rejectionLasts is the time until an object that differed is read again, unless the
// listing shows a change. Each read costs the whole segment.
const rejectionLasts = time.Hour

var errDiffers = errors.New("differs from its SHA-256 in the manifest")

// A rejection is the failure of the last read-back of a segment.
type rejection struct {
	versions []s3.Object
	err      error
	at       time.Time
}

// A transfer brings one segment of a directory to one key.
type transfer struct {
	client *client
	bucket *s3.Bucket
	file   store.File
	open   disk.Opener    // of the local file
	upload history.Upload // its version is set as soon as it is known
	pruned bool           // the bucket has deleted the segment on purpose
}

func (c *client) newTransfer(ctx context.Context, f store.File, u history.Upload) (*transfer, error) {
	dir, err := f.View.Archive().Disk()
	if err != nil {
		return nil, err
	}
	t := &transfer{client: c, file: f, open: dir.Opener(f.Name), upload: u}
	t.bucket, err = c.bucket(u.URL)
	if err == nil && f.SHA256 == "" { // Its line in the manifest is damaged.
		t.file.Info = new(*f.Info)
		t.file.SHA256, _, err = disk.HashFile(ctx, t.open)
	}
	return t, err
}

// secure makes sure that nothing is lost when the local file of an uploaded segment is
// deleted. It returns the version that it has compared.
func (c *client) secure(ctx context.Context, f store.File) (history.Upload, error) {
	t, err := c.newTransfer(ctx, f, *f.Upload)
	if err != nil {
		return history.Upload{}, err
	}
	err = t.send(ctx) // The upload may be days old, and the bucket may have lost it.
	if err == nil && !t.pruned {
		err = t.readBack(ctx)
	}
	return t.upload, err
}

// send makes sure that the bucket holds the segment and then its seal, unless it was
// pruned there. It believes the size and the tag of an existing object.
func (t *transfer) send(ctx context.Context) error {
	key, f := t.upload.Key, t.file
	status, statErr := t.bucket.Stat(ctx, s3.Object{Key: key})
	exists := statErr == nil
	if !exists && !disk.NotExist(statErr) && !s3.IsForbidden(statErr) {
		return statErr
	}
	l, err := t.bucket.List(ctx, fmt.Sprintf("%s/%06d-", path.Dir(key), f.Number))
	if err != nil {
		return err
	}
	if s3.IsForbidden(statErr) {
		return ofOneObject(ctx, statErr)
	}
	hasSeal := l[sibling(key, sealSuffix)] != nil
	hasOtherRange := len(l) > 0 && l[key] == nil && !hasSeal
	hasOtherContent := status.Tag != "" && status.Tag != f.SHA256
	hasOtherSeal, err := t.isOtherSeal(ctx, l[sibling(key, sealSuffix)])
	switch {
	case err != nil:
		return ofOneObject(ctx, err)
	case hasOtherRange || hasOtherContent || hasOtherSeal:
		return fmt.Errorf("%s has another segment %d, so this archive is a copy or was restored; stop it, and delete its %s", t.bucket.URL(path.Dir(key)), f.Number, disk.IdentityFile)
	case isPruned(l, key):
		t.pruned = true
		return nil
	case exists:
		t.upload = withObject(t.upload, status.Object)
	}
	if looksRight := status.Tag != "" && status.Size == f.Size; !looksRight {
		if err := t.sendFile(ctx, exists || l[key] != nil); err != nil {
			return err
		}
	}
	if hasSeal {
		return nil
	}
	return t.sendSeal(ctx)
}

// ofOneObject is for a read that has failed although the bucket has just been listed. Its
// error must not pass for an outage, which would stop the work on all later segments.
func ofOneObject(ctx context.Context, err error) error {
	return cmp.Or(ctx.Err(), fmt.Errorf("the local copy is kept: %v", err))
}

// isOtherSeal reports whether readers would get the seal of another segment. A damaged
// seal is none, because they then use its copy in the table.
func (t *transfer) isOtherSeal(ctx context.Context, versions []s3.Object) (bool, error) {
	if len(versions) == 0 {
		return false, nil
	}
	if versions[0].Size > maxSmallObject {
		return true, nil
	}
	content, err := t.bucket.ReadNow(ctx, versions[0])
	seal, f := parseSeal(content), t.file
	if err != nil || seal == nil {
		return false, err
	}
	isSameJournal := seal.Recording == f.Recording && seal.Number == f.Number && seal.Magic == f.Magic
	return !isSameJournal || seal.Totals != f.Totals, nil
}

// sendFile also uploads a damaged file, because most of its blocks are intact. But that
// never replaces an object, which may be the better copy. Of a missing file the bucket
// gets only the seal, so that its readers see the loss.
func (t *transfer) sendFile(ctx context.Context, objectExists bool) error {
	tag, size, err := disk.HashFile(ctx, t.open)
	if err != nil {
		return t.unlessLost(err)
	}
	if tag != t.file.SHA256 {
		if objectExists {
			return nil
		}
		t.client.opts.Log.Error("a damaged segment is uploaded; run verify and repair", "file", t.file.Name)
		tag = ""
	}
	f, err := t.open()
	if err != nil {
		return t.unlessLost(err)
	}
	defer f.Close()
	t.client.abortUploads(ctx, t.bucket, t.upload.Key, 0) // MinIO lists them only by their whole key.
	o, err := t.bucket.Put(ctx, s3.Object{Key: t.upload.Key, Size: size}, io.NewSectionReader(f, 0, size), tag)
	if err != nil {
		return err
	}
	t.bucket.Forget(o) // The cache may hold damage under the same ETag.
	t.upload = withObject(t.upload, o)
	return nil
}

// unlessLost returns nil for an error that says that the local file is missing for good.
// It returns store.ErrStale if the segment was pruned.
func (t *transfer) unlessLost(err error) error {
	if !disk.NotExist(err) {
		return err
	}
	if err := t.file.View.Refresh(); err != nil { // The whole archive may be missing.
		return err
	}
	if t.file.Current().State == store.Pruned {
		return store.ErrStale
	}
	return nil
}

func (t *transfer) sendSeal(ctx context.Context) error {
	v := t.file.View
	seal := sealObject{Info: *t.file.Info, Tail: tailHash(ctx, v, t.file.Bounds.Next)}
	for _, f := range v.Segments() {
		if dir := path.Dir(f.Name); f.Rank > 0 && !slices.Contains(seal.Patches, dir) {
			seal.Patches = append(seal.Patches, dir)
		}
	}
	content, _ := json.Marshal(seal) // It was read from JSON.
	return t.bucket.Create(ctx, sibling(t.upload.Key, sealSuffix), append(history.WithChecksum(content), '\n'))
}

// readBack compares the content of the object with the SHA-256 of the segment. A size and
// a tag prove nothing: they survive damage. An object that differs is uploaded once more.
func (t *transfer) readBack(ctx context.Context) error {
	url := t.bucket.URL(t.upload.Key)
	versions, err := t.versions(ctx)
	if err != nil {
		return err
	}
	if known, ok := t.client.rejected.Load(url); ok {
		if r := known.(rejection); slices.Equal(r.versions, versions) && time.Since(r.at) < rejectionLasts {
			return r.err
		}
		t.client.rejected.Delete(url)
	}
	err = t.compare(ctx, versions)
	// In a bucket with versions, readers would still use the damaged one.
	if err == errDiffers && len(versions) == 1 && versions[0].Version == "" {
		t.client.opts.Log.Warn("an uploaded segment is damaged; an intact local copy replaces it", "object", url)
		versions, err = t.replace(ctx)
	}
	if err != errDiffers {
		return err
	}
	err = fmt.Errorf("%s %w, so the local copy is kept; delete the damaged versions of that object unless they are locked, and run verify", url, err)
	t.client.rejected.Store(url, rejection{versions, err, time.Now()})
	return err
}

// replace uploads the file again, and compares the result.
func (t *transfer) replace(ctx context.Context) ([]s3.Object, error) {
	if err := t.sendFile(ctx, true); err != nil {
		return nil, err
	}
	versions, err := t.versions(ctx)
	if err != nil {
		return nil, err
	}
	return versions, t.compare(ctx, versions)
}

func (t *transfer) versions(ctx context.Context) ([]s3.Object, error) {
	l, err := t.bucket.List(ctx, t.upload.Key)
	return l[t.upload.Key], err
}

// compare returns errDiffers if the local file may hold something that the readers of
// the bucket do not get.
func (t *transfer) compare(ctx context.Context, versions []s3.Object) error {
	var uploaded string
	if len(versions) > 0 {
		o := readersVersion(versions, t.file.Size)
		sum, err := t.bucket.Hash(ctx, o)
		if err != nil {
			return ofOneObject(ctx, err)
		}
		uploaded = sum
		t.upload = withObject(t.upload, o)
	}
	if uploaded == t.file.SHA256 {
		return nil
	}
	local, _, err := disk.HashFile(ctx, t.open)
	if err != nil {
		return t.unlessLost(err)
	}
	if uploaded != local { // Otherwise both have the same damage.
		return errDiffers
	}
	return nil
}
