package bucket

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/store/internal/s3"
)

// A node uploads its audit log in small objects, the pieces, and after years there are thousands. Reading each of them would
// make every command slow. A bundle is an object that repeats a long range of the log, so that a reader needs few requests.
//
// A bundle is only a cache, and is never trusted. Its bytes stand in for a piece only if their MD5 equals the ETag that the
// listing shows for that piece. If a bundle is missing or wrong, the reader fetches the pieces.
//
// An auditCopy is the uploader of one node's log, and c.end is how many bytes of it the bucket has. A backend is the reader of a
// bucket, and a logObject is one piece in its listing.

// smallestBundle is in bytes. A shorter rest of the log is read from its pieces.
const smallestBundle = 4 << 10

// A bundle is a range of bytes in an audit log.
type bundle struct{ offset, size int64 }

func (b bundle) key(node string) string {
	return fmt.Sprintf("bundles/%s-%012d-%d.bundle", node, b.offset, b.size)
}

// bundlesOf covers a log of the given size, except for its last few bytes, with sizes that are powers of two. For example, 45
// KiB give bundles of 32, 8 and 4 KiB. So a log needs few bundles at a time, and the large ones rarely change.
func bundlesOf(logSize int64) (list []bundle) {
	var offset int64
	for size := int64(s3.MaxSmall); size >= smallestBundle; size /= 2 {
		for ; offset+size <= logSize; offset += size {
			list = append(list, bundle{offset, size})
		}
	}
	return list
}

// createBundles uploads the bundles that a log needs since it has grown from an earlier size.
func (c *auditCopy) createBundles(ctx context.Context, log io.ReaderAt, before int64) {
	for _, b := range bundlesOf(c.end) {
		if isNew := b.offset+b.size > before; isNew {
			_ = c.bucket.CreateFrom(ctx, b.key(c.node), io.NewSectionReader(log, b.offset, b.size)) // After an error, readers use the pieces.
		}
	}
}

// readBundles returns the beginning of the log that has these pieces, as far as bundles have it.
// It returns nil unless they would save more than half of the requests.
func (c *backend) readBundles(l listing, pieces []logObject) (log []byte) {
	var size int64
	for _, p := range pieces {
		size += p.object.Size
	}
	// MaxSmall is the most that is read into memory at once.
	if size > s3.MaxSmall || len(pieces) <= 2*len(bundlesOf(size)) {
		return nil
	}
	for _, b := range bundlesOf(size) {
		versions := l[b.key(pieces[0].node)]
		if len(versions) == 0 {
			break
		}
		content, err := c.bucket.ReadAll(c.client.ctx, versions[0])
		if err != nil {
			break
		}
		log = append(log, content...)
	}
	return log
}

// within cuts the content of an object out of the bundled log. It returns nil if the bundles lack it, or have other bytes.
func (s logObject) within(log []byte) []byte {
	if s.end() > int64(len(log)) {
		return nil
	}
	content := slices.Clip(log[s.offset:s.end()])
	sum := md5.Sum(content)
	if hex.EncodeToString(sum[:]) != strings.Trim(s.object.ETag, `"`) {
		return nil
	}
	return content
}
