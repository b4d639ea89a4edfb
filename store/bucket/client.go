package bucket

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
)

// A client connects an archive with its buckets. It implements store.Remote, through which a directory reads the segments whose
// local copies were removed. It also owns the uploader and the cache of downloads.
//
// It keeps one connection for each URL, because the manifests may name buckets that the node has used earlier.
type client struct {
	opts     Options                 // as at the start
	tuned    atomic.Pointer[Options] // for the fields that Tune changes
	uploader *uploader               // nil unless opts.URL is set

	ctx    context.Context // ends when the archive is closed or interrupted
	cancel context.CancelFunc
	cache  *s3.Cache

	buckets  sync.Map // from a URL to its *s3.Bucket
	rejected sync.Map // from a history.Upload to the time at which its object was read back, and found damaged
}

func newClient(o Options) *client {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Interrupt == nil {
		o.Interrupt = context.Background()
	}
	c := &client{opts: o, cache: s3.NewCache(o.CacheDir, o.CacheSize, o.Log)}
	c.opts.Remote = c
	c.tuned.Store(&o)
	c.ctx, c.cancel = context.WithCancel(o.Interrupt)
	if o.URL != "" {
		c.uploader = &uploader{client: c, announcing: make(chan struct{}, 1)}
	}
	return c
}

// clientOf returns nil unless this package has opened the archive.
func clientOf(a *store.Archive) *client {
	c, _ := a.Options().Remote.(*client)
	return c
}

func (c *client) bucket(url string) (*s3.Bucket, error) {
	known, ok := c.buckets.Load(url)
	if !ok {
		b, err := s3.Open(url, c.cache, c.protection(), c.opts.Dial)
		if err != nil {
			return nil, err
		}
		b.HidesVersions = sync.OnceFunc(func() {
			c.opts.Log.Warn("only the newest versions are read, so a deleted or replaced object may go unnoticed; allow GetBucketVersioning", "bucket", url)
		})
		known, _ = c.buckets.LoadOrStore(url, b)
	}
	return known.(*s3.Bucket), nil
}

// protection returns the object lock and the encryption that new objects get.
func (c *client) protection() s3.Protection {
	o := c.tuned.Load()
	return s3.Protection{Lock: o.ObjectLock, Encryption: o.Encryption}
}

// Tune is store.Tune for an archive of OpenWriter. It also applies KeepLocal, ObjectLock,
// CacheSize and Encryption, which must have passed CheckEncryption.
func Tune(a *store.Archive, o Options) {
	a.Tune(o.Options)
	c := clientOf(a)
	c.tuned.Store(&o)
	c.cache.Resize(o.CacheSize)
	for _, b := range c.buckets.Range {
		_ = b.(*s3.Bucket).Protect(c.protection()) // The caller has checked the encryption.
	}
}

// Reach returns an error unless this process can list a bucket. It writes nothing.
func Reach(ctx context.Context, url string) error {
	b, err := s3.Open(url, nil, s3.Protection{}, nil)
	if err == nil {
		_, err = b.List(ctx, disk.IdentityFile+"/") // No archive has this folder, so the answer is short.
	}
	return err
}

func (c *client) Target() string { return c.opts.URL }

func (c *client) Close() {
	c.cancel()
	if c.uploader != nil {
		c.uploader.running.Wait()
	}
}

func (c *client) Open(u history.Upload) (vfs.File, error) {
	b, err := c.bucket(u.URL)
	if err != nil {
		return nil, err
	}
	content, err := b.Open(c.ctx, objectOf(u))
	return objectFile{content: content}, err
}

// Forget removes an object from the cache.
func (c *client) Forget(u history.Upload) {
	if b, err := c.bucket(u.URL); err == nil { // Otherwise the next read reports the error.
		b.Forget(objectOf(u))
	}
}

// Pruned reports whether a segment was deleted from the bucket on purpose. A prune leaves a small object that says so.
func (c *client) Pruned(u history.Upload) (bool, error) {
	b, err := c.bucket(u.URL)
	if err != nil {
		return false, err
	}
	_, err = b.Stat(c.ctx, s3.Object{Key: sibling(u.Key, removedSuffix)})
	if disk.NotExist(err) {
		return false, nil
	}
	return err == nil, err
}

// Secure fails unless the bucket has a verified copy of a segment, or has pruned it. Then the local file may be deleted.
func (c *client) Secure(ctx context.Context, f store.File) error {
	_, err := c.secure(ctx, f)
	return err
}

// anyAge makes abortUploads remove all unfinished uploads, whatever the clock of the object store says.
const anyAge = 0

// abortUploads removes the unfinished multipart uploads of segments below a prefix that have reached an age. A failure costs
// only space, so it stops nothing.
func (c *client) abortUploads(ctx context.Context, b *s3.Bucket, prefix string, age time.Duration) {
	err := b.AbortUploads(ctx, prefix, func(key string, began time.Time) bool {
		return keyPattern.MatchString(key) && (age == anyAge || time.Since(began) >= age)
	})
	if err != nil && ctx.Err() == nil {
		c.opts.Log.Warn("unfinished uploads may remain in the bucket", "err", err)
	}
}

// objectFile lets the readers of a segment use an object as a file. It has only the methods that they call; the embedded File
// is nil.
type objectFile struct {
	vfs.File
	content *io.SectionReader
}

func (f objectFile) Read(p []byte) (int, error) { return f.content.Read(p) }

func (f objectFile) ReadAt(p []byte, at int64) (int, error) { return f.content.ReadAt(p, at) }

func (f objectFile) Stat() (vfs.FileInfo, error) { return objectInfo{size: f.content.Size()}, nil }

func (objectFile) Fd() uintptr { return vfs.InvalidFd }

func (objectFile) Close() error { return nil }

type objectInfo struct {
	vfs.FileInfo
	size int64
}

func (i objectInfo) Size() int64 { return i.size }

// readLines returns a small object that consists of lines with checksums. Damage does not stay
// in the cache, because the object may be restored.
func readLines(ctx context.Context, b *s3.Bucket, o s3.Object) ([]byte, error) {
	content, err := b.ReadAll(ctx, o)
	if !hasIntactLines(content) {
		b.Forget(o)
	}
	return content, err
}
