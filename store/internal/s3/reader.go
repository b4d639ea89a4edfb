package s3

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
)

// This file reads an object as if it were a local file. A segment is read at many small offsets, and a request for each would
// be too slow. So the reader fetches whole chunks through the Cache, and fetches ahead once it sees sequential reads.

// An object is fetched in chunks. The last one is larger, so that one request
// yields all that describes a segment, which lies at its end.
const (
	chunkSize = 320 << 10 // more than a compressed block of a segment, which therefore touches at most two chunks
	tailSize  = 512 << 10
	readAhead = 8 // chunks; at 20 ms for a request, that is over 100 MB/s

	// After a failed read, the next ones fail at once for this long. Otherwise they
	// would occupy the goroutines that also answer requests from the local disk.
	pauseAfterFailure = 2 * time.Second
)

// MaxSmall is the size up to which an object is read into memory. Of a larger one, ReadAll and
// ReadNow return only so many bytes.
const MaxSmall = 256 << 20

// A failure is the last read that could not reach the store; see pauseAfterFailure.
type failure struct {
	err error
	at  time.Time
}

// reader reads one object. It is safe for concurrent use.
type reader struct {
	ctx    context.Context
	bucket *Bucket
	Object
	id   string // of this content, in the cache
	tail int64  // the offset of the last chunk
	last int64  // its number

	stored atomic.Pointer[Object] // the version that was read last; a copied bucket has other version IDs than Object
}

func (b *Bucket) reader(ctx context.Context, o Object) *reader {
	o.Stored = 0 // Only a listing sets this time, and the key in the cache must not depend on that.
	r := &reader{ctx: ctx, bucket: b, Object: o, tail: max(0, o.Size-tailSize)}
	r.stored.Store(&o)
	r.id = fmt.Sprintf("%.16x", sha256.Sum256(fmt.Append(nil, b.client.EndpointURL(), b.URL(""), o)))
	r.last = (r.tail + chunkSize - 1) / chunkSize
	return r
}

// Open fetches the end of an object and returns a reader for all of it. Its reads
// end with ctx. Errors are *Error, or they wrap fs.ErrNotExist.
func (b *Bucket) Open(ctx context.Context, o Object) (*io.SectionReader, error) {
	r := b.reader(ctx, o)
	_, err := b.cache.get(r.cacheKey(r.last), r.fetcher(r.last))
	return io.NewSectionReader(r, 0, o.Size), err
}

// ReadAll returns the content of a small object. A caller that finds it damaged calls Forget,
// because the object may be restored. Errors are those of Open.
func (b *Bucket) ReadAll(ctx context.Context, o Object) ([]byte, error) {
	// One read takes all, because many parallel ones may push the chunk out of the cache before a second read.
	content := make([]byte, min(o.Size, MaxSmall))
	n, err := b.reader(ctx, o).ReadAt(content, 0)
	if err == io.EOF { // The object was truncated, which the checksums of its lines show.
		err = nil
	}
	return content[:n], err
}

// ReadNow is ReadAll without the cache. Its failure does not make other reads pause.
func (b *Bucket) ReadNow(ctx context.Context, o Object) ([]byte, error) {
	content, err := b.reader(ctx, o).fetch(0, min(o.Size, MaxSmall))
	return content, b.explain("read", o.Key, err)
}

// Forget removes an object from the cache, so that the next read sees the store.
func (b *Bucket) Forget(o Object) {
	r := b.reader(context.Background(), o)
	for i := range r.last + 1 {
		b.cache.remove(r.cacheKey(i))
	}
}

func (r *reader) cacheKey(chunk int64) string { return fmt.Sprintf("%s-%d", r.id, chunk) }

// start returns the offset of a chunk. The one before the last may be short.
func (r *reader) start(chunk int64) int64 { return min(chunk*chunkSize, r.tail) }

func (r *reader) ReadAt(p []byte, at int64) (n int, err error) {
	cache := r.bucket.cache
	for n < len(p) {
		i := at / chunkSize
		if at >= r.tail {
			i = r.last
		}
		// A single block touches at most two chunks. A third one means a sequential reader.
		if cache.isInMemory(r.cacheKey(i-1)) && cache.isInMemory(r.cacheKey(i-2)) {
			for next := i + 1; next <= min(i+readAhead, r.last); next++ {
				cache.prefetch(r.cacheKey(next), r.fetcher(next))
			}
		}
		data, err := cache.get(r.cacheKey(i), r.fetcher(i))
		if err != nil {
			return n, err
		}
		if at-r.start(i) >= int64(len(data)) {
			return n, io.EOF // The object was truncated.
		}
		copied := copy(p[n:], data[at-r.start(i):])
		n += copied
		at += int64(copied)
	}
	return n, nil
}

// fetcher returns the function that requests a chunk. Its result is short if the object is.
func (r *reader) fetcher(chunk int64) func() ([]byte, error) {
	return func() ([]byte, error) {
		b := r.bucket
		start, end := r.start(chunk), r.start(chunk+1)
		if chunk == r.last {
			end = r.Size
		}
		if f := b.lastReadFailure.Load(); f != nil && time.Since(f.at) < pauseAfterFailure {
			return nil, f.err
		}
		data, err := r.fetch(start, end)
		isOfObject := err == errAbsent || isRefusal(err) // Such an error says nothing about the other objects.
		unreachable := err != nil && !isOfObject && r.ctx.Err() == nil
		err = b.explain("read", r.Key, err)
		if unreachable {
			b.lastReadFailure.Store(&failure{err, time.Now()})
		}
		return data, err
	}
}

// fetch returns a range of the object. If the store refuses the request, withStored lists the key and repeats it for the
// closest version. The result is short only if that listing shows a shorter object.
func (r *reader) fetch(start, end int64) (data []byte, err error) {
	err = r.bucket.withStored(r.ctx, *r.stored.Load(), func(o Object) (err error) {
		data, err = r.bucket.getRange(r.ctx, o, start, min(end, o.Size))
		if err == nil {
			r.stored.Store(&o)
		}
		return err
	})
	return data, err
}

// getRange returns exactly the bytes [start, end), or an error.
func (b *Bucket) getRange(ctx context.Context, o Object, start, end int64) (_ []byte, err error) {
	if start >= end {
		return nil, nil
	}
	options := minio.GetObjectOptions{VersionID: o.Version}
	_ = options.SetRange(start, end-1) // It fails only for an empty range.
	// A client of moldtape may be waiting for this read, so all attempts share one timeout, which each received byte restarts.
	ctx, progress, stop := whileProgressing(ctx)
	defer stop()
	data := make([]byte, end-start)
	// The S3 client repeats a request that fails, but not one whose body breaks off.
	for range attempts {
		body, info, header, failed := minio.Core{Client: b.client}.GetObject(ctx, b.name, b.prefix+o.Key, options)
		if failed != nil {
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			return nil, failed
		}
		isRange := header.Get("Content-Range") == fmt.Sprintf("bytes %d-%d/%d", start, end-1, o.Size)
		if !isRange && info.Size != end-start { // The answer with a whole object may name no range.
			body.Close()
			return nil, errOtherBytes
		}
		_, err = io.ReadFull(io.TeeReader(body, progressWriter(progress)), data)
		body.Close()
		if err == nil {
			return data, nil
		}
	}
	return nil, err
}

// Hash returns the SHA-256 of what the store holds now, in hexadecimal. It neither uses
// nor fills the cache. Errors are those of Open.
func (b *Bucket) Hash(ctx context.Context, o Object) (string, error) {
	const step = 4 << 20
	r := b.reader(ctx, o)
	h := sha256.New()
	for at := int64(0); at < o.Size; at += step {
		data, err := r.fetch(at, min(at+step, o.Size))
		if err != nil {
			return "", b.explain("read", o.Key, err)
		}
		h.Write(data)
	}
	return hex.EncodeToString(h.Sum(nil)), nil
}
