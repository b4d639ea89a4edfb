package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/bucket"
)

// Names in a bucket; see the package comment.
const (
	sealSuffix    = ".seal"
	removedSuffix = ".removed"
	auditPrefix   = "audit-"
)

// remote says where a bucket holds a segment. It is a line of the manifest, and
// the last one of a segment counts.
type remote struct {
	Number uint64 `json:"number"`
	Bucket string `json:"bucket"`
	bucket.Object
	Held  bool `json:"held,omitempty"`  // the legal hold of the objects is set
	Moved bool `json:"moved,omitempty"` // there is no local copy
}

// sibling names another object of the same segment.
func (r *remote) sibling(suffix string) bucket.Object {
	return bucket.Object{Key: strings.TrimSuffix(r.Key, segmentSuffix) + suffix}
}

// sealObject is the content of the object that makes a segment visible.
type sealObject struct {
	sealedFile
	Tail    string   `json:"tail,omitempty"`    // see View.tailHash
	Patches []string `json:"patches,omitempty"` // directories; see View.OpenPatch
}

// sourceDir is the directory of a recording in a bucket.
func sourceDir(node string, r Ref) string { return node + strings.TrimPrefix(r.dir(), recordingsDir) }

// buckets are those that an archive uses. Its manifests may name earlier ones.
type buckets struct {
	ctx    context.Context // ends when the archive is closed or interrupted
	cancel context.CancelFunc
	cache  *bucket.Cache
	opened sync.Map // from URL to *bucket.Bucket
}

func (a *Archive) bucket(url string) (*bucket.Bucket, error) {
	known, ok := a.buckets.opened.Load(url)
	if !ok {
		b, err := bucket.Open(url, a.buckets.cache, a.opts.ObjectLock)
		if err != nil {
			return nil, err
		}
		known, _ = a.buckets.opened.LoadOrStore(url, b)
	}
	return known.(*bucket.Bucket), nil
}

// failedRequest reports whether a bucket did not answer, or refused. That is never damage.
func failedRequest(err error) bool { return errors.As(err, new(*bucket.Error)) }

// open opens the local file of a segment, or else its object.
func (s *segment) open() (vfs.File, error) {
	a := s.view.archive
	f, err := a.dir.open(s.name())
	if notExist(err) && s.remote.Load() == nil {
		_ = s.view.readManifest() // Another process may have moved it. An error is in Info.Fault.
	}
	if r := s.remote.Load(); notExist(err) && r != nil && !s.removed.Load() {
		return a.openObject(r)
	}
	return f, err
}

func (a *Archive) openObject(r *remote) (vfs.File, error) {
	b, err := a.bucket(r.Bucket)
	if err != nil {
		return nil, err
	}
	content, err := b.Open(a.buckets.ctx, r.Object)
	return objectFile{content: content}, err
}

// forget removes the object of a segment from the cache.
func (s *segment) forget() {
	if r := s.remote.Load(); r != nil {
		if b, err := s.view.archive.bucket(r.Bucket); err == nil { // The next read reports an error.
			b.Forget(r.Object)
		}
	}
}

// occupied returns the bytes that a segment takes in its archive. A local archive
// does not count what only a bucket holds.
func (s *segment) occupied() uint64 {
	if r := s.remote.Load(); r != nil && r.Moved && s.origin == nil {
		return 0
	}
	return uint64(s.Size)
}

// noteRemoval finds out whether the missing object of a segment was pruned.
func (s *segment) noteRemoval() error {
	r, v := s.remote.Load(), s.view
	if r == nil || s.removed.Load() {
		return nil
	}
	b, err := v.archive.bucket(r.Bucket)
	if err == nil {
		_, err = b.Stat(v.archive.buckets.ctx, r.sibling(removedSuffix))
	}
	if err == nil {
		v.apply(manifestEntry{Removed: &s.sealedFile})
	} else if !notExist(err) {
		return err
	}
	return nil
}

// removeObject deletes every version of a segment in a bucket, or says why that is
// not allowed. The seal stays, so that readers can tell pruned messages from lost ones.
func (s *segment) removeObject(ctx context.Context, e AuditEntry, dryRun bool) (locked string, err error) {
	a, r := s.view.archive, s.remote.Load()
	b := a.catalog.bucket
	var versions []bucket.Object
	for _, o := range s.origin.versions {
		status, err := b.Stat(ctx, o)
		if err != nil && !notExist(err) || status.Locked != "" {
			return status.Locked, err
		} else if err == nil {
			versions = append(versions, status.Object)
		}
	}
	if dryRun {
		return "", nil
	}
	// A reader ignores this object while the segment exists, so it hides nothing.
	note := fmt.Appendf(nil, "%s by %s: %s\n", a.opts.Clock().UTC().Format("2006-01-02 15:04:05Z"), e.By, e.Reason)
	if err = b.Create(ctx, r.sibling(removedSuffix).Key, note); err == nil {
		err = a.Audit(e) // It comes first, so that nothing is deleted without an entry.
	}
	for i := 0; err == nil && i < len(versions); i++ {
		err = b.Remove(context.WithoutCancel(ctx), versions[i]) // What is logged is also done.
	}
	if err == nil {
		s.view.apply(manifestEntry{Removed: &s.sealedFile})
	}
	return "", err
}

// label is the short name of a segment for tables.
func (s *segment) label() string {
	if s.origin == nil {
		return segmentName(s.Number)
	}
	return s.name()[:8] + "/" + path.Base(s.name())
}

// objectFile has the methods of a file that the readers of a table use.
type objectFile struct {
	vfs.File
	content *io.SectionReader
}

func (f objectFile) Read(p []byte) (int, error)             { return f.content.Read(p) }
func (f objectFile) ReadAt(p []byte, at int64) (int, error) { return f.content.ReadAt(p, at) }
func (f objectFile) Stat() (vfs.FileInfo, error)            { return objectInfo{size: f.content.Size()}, nil }
func (objectFile) Fd() uintptr                              { return vfs.InvalidFd }
func (objectFile) Close() error                             { return nil }

type objectInfo struct {
	vfs.FileInfo
	size int64
}

func (i objectInfo) Size() int64 { return i.size }

// OpenPatch creates an archive in the empty directory dir, so that a recording of a
// bucket can be repaired. The archive begins with the segments of v. What is added is
// uploaded under a new node ID, and readers join it with v.
func (v *View) OpenPatch(dir string, o Options) (*Archive, error) {
	o.Bucket = v.archive.catalog.bucket.URL("")
	a, err := OpenWriter(dir, o)
	if err != nil {
		return nil, err
	}
	if err := a.dir.mkdir(v.ref.dir()); err != nil {
		return nil, errors.Join(err, a.Close())
	}
	a.view(v.ref).fill(v.contents().sources)
	return a, nil
}
