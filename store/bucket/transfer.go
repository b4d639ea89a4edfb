package bucket

import (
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
// listing shows another version. Each read costs the whole segment.
const rejectionLasts = time.Hour

var errDiffers = errors.New("differs from its SHA-256 in the manifest")

// A transfer uploads one segment of a directory, and checks the uploaded copy before the local file is deleted.
//
// The file goes first and its seal object second, because the seal makes the segment visible to readers. Each step first looks
// at what the bucket has, so a transfer can be repeated after a crash or a failure. It never replaces another segment, and
// never uploads one again that a prune of the bucket has deleted.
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
		t.file.Info = new(*f.Info) // The Info is shared, so only a copy may be changed.
		t.file.SHA256, _, err = disk.HashFile(ctx, t.open)
	}
	return t, err
}

// secure makes sure that nothing is lost when the local file of an uploaded segment is
// deleted. The result has the version that it has compared.
func (c *client) secure(ctx context.Context, f store.File) (*transfer, error) {
	t, err := c.newTransfer(ctx, f, *f.Upload)
	if err != nil {
		return nil, err
	}
	err = t.send(ctx) // The upload may be days old, and the bucket may have lost it.
	if err == nil && !t.pruned {
		err = t.readBack(ctx)
	}
	return t, err
}

// send makes sure that the bucket holds the segment and then its seal, unless it was
// pruned there. It believes the size of an existing object.
func (t *transfer) send(ctx context.Context) error {
	key := t.upload.Key
	withOurNumber := fmt.Sprintf("%s/%06d-", path.Dir(key), t.file.Number) // the prefix of all objects of such a segment
	l, err := t.bucket.List(ctx, withOurNumber)
	if err != nil {
		return err
	}
	if err := t.checkSeals(ctx, l); err != nil {
		return err
	}
	t.pruned = isPruned(l, key)
	if t.pruned {
		return nil
	}
	exists := l[key] != nil
	if exists {
		t.upload = withObject(t.upload, readersVersion(l[key], t.file.Size))
	}
	if !exists || t.upload.Size != t.file.Size {
		if err := t.sendFile(ctx, exists); err != nil {
			return err
		}
	}
	if l[sibling(key, sealSuffix)] != nil {
		return nil
	}
	return t.sendSeal(ctx)
}

// withoutOutage wraps the error of a read that has failed although the bucket has just been listed. So the fault lies with that
// one object. The result no longer matches store.ErrUnavailable, which would stop the work on all later segments.
func withoutOutage(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return fmt.Errorf("the local copy is kept: %v", err)
}

// checkSeals fails with errOtherSegment if the bucket has another segment under our number. That happens after the disk has
// gone back in time; see diverged.go.
func (t *transfer) checkSeals(ctx context.Context, l listing) error {
	files := map[string]bool{} // the keys of the segments that have any object
	for key := range l {
		files[sibling(key, disk.SegmentSuffix)] = true
	}
	readNow := func(o s3.Object) ([]byte, error) { return t.bucket.ReadNow(ctx, o) }
	for key := range files {
		seal, err := t.client.sealOf(t.bucket, l, key, readNow)
		if err != nil {
			return withoutOutage(ctx, err)
		}
		// The magic is a random number that identifies a segment.
		if seal != nil && (seal.Magic != t.file.Magic || seal.Totals != t.file.Totals) {
			return fmt.Errorf("%s %w %d, so both are kept; run `moldtape verify` here and on the bucket", t.bucket.URL(path.Dir(key)), errOtherSegment, t.file.Number)
		}
	}
	return nil
}

// sendFile uploads the local file. It uploads a damaged file too, because most of its blocks are intact, but not over an
// existing object, which may be the better copy. If the file is missing, sendFile succeeds: the bucket then gets only the seal,
// so that its readers see the loss.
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
		tag = "" // The metadata of the object gets the hash only if the file is intact.
	}
	f, err := t.open()
	if err != nil {
		return t.unlessLost(err)
	}
	defer f.Close()
	// An earlier attempt may be unfinished. MinIO lists such uploads only by their whole key, so connect may have missed it.
	t.client.abortUploads(ctx, t.bucket, t.upload.Key, anyAge)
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
		// The archive of a repair (OpenPatch) begins with the bucket's segments, and the seal names their directories.
		if isOfBucket := f.Rank > 0; isOfBucket {
			seal.Patches = append(seal.Patches, path.Dir(f.Name))
		}
	}
	seal.Patches = slices.Compact(seal.Patches) // The segments of one directory follow each other.
	content, _ := json.Marshal(seal)            // These values can be encoded, because they were read from JSON.
	return t.bucket.Create(ctx, sibling(t.upload.Key, sealSuffix), append(history.WithChecksum(content), '\n'))
}

// readBack compares the content of the object with the SHA-256 of the segment. A size and
// an ETag prove nothing: they survive damage. An object that differs is uploaded once more.
func (t *transfer) readBack(ctx context.Context) error {
	url := t.bucket.URL(t.upload.Key)
	rejection := fmt.Errorf("%s %w, so the local copy is kept; delete the damaged versions of that object unless they are locked, and run verify", url, errDiffers)
	if at, ok := t.client.rejected.Load(t.upload); ok && time.Since(at.(time.Time)) < rejectionLasts {
		return rejection
	}
	err := t.compare(ctx)
	// A new upload helps only in a bucket without versioning. Otherwise readers would still use the oldest, damaged version.
	if err == errDiffers && t.upload.Version == "" {
		t.client.opts.Log.Warn("an uploaded segment is damaged; an intact local copy replaces it", "object", url)
		const objectExists = true
		if err := t.sendFile(ctx, objectExists); err != nil {
			return err
		}
		err = t.compare(ctx)
	}
	if err != errDiffers {
		return err
	}
	t.client.rejected.Store(t.upload, time.Now())
	return rejection
}

// compare returns errDiffers if the local file may hold something that the readers of
// the bucket do not get.
func (t *transfer) compare(ctx context.Context) error {
	uploaded, err := t.bucket.Hash(ctx, objectOf(t.upload))
	if err != nil && !disk.NotExist(err) {
		return withoutOutage(ctx, err)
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
