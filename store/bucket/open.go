package bucket

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path"
	"strings"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
)

// Options configure an archive that lies in a bucket, or uploads to one.
type Options struct {
	store.Options

	// URL is s3://BUCKET/PREFIX, to which a directory uploads its segments, or "".
	URL string

	// KeepLocal is the age at which the local copy of an uploaded segment is
	// removed. Readers then fetch it from the bucket. With 0 it stays.
	KeepLocal time.Duration

	// ObjectLock is the time for which the bucket must retain each new object.
	ObjectLock time.Duration

	// Encryption is the server-side encryption of each new object; see CheckEncryption.
	Encryption string

	// Names are the only recordings that the caller needs, in the forms of span.Request. A bucket
	// may then hide the others, which saves one request for each of their segments.
	Names []string

	// OnDemand is for a server, in place of Names. Of a large bucket, only the newest sessions of each channel are read at once.
	// The others are read when store.Resident or a query needs them.
	OnDemand bool

	// What is read from a bucket is kept in CacheDir, up to CacheSize bytes.
	// Without them, only memory is used.
	CacheDir  string
	CacheSize int64

	// ChecksLogs reads the audit logs, seals and statements from their own objects. The cache, or an object that repeats
	// many of them (bundles.go), would hide their damage.
	ChecksLogs bool

	// UploadsHaveEnded says that no node will finish its uploads. A segment that is in an audit log but not in the bucket
	// is then a hole, instead of being awaited.
	UploadsHaveEnded bool

	// Interrupt ends all reads from a bucket, as Archive.Close does. It may be nil.
	Interrupt context.Context

	// Dial opens the connections to the object store. The default is TCP of this machine.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// IsURL reports whether the name of an archive means a bucket.
func IsURL(name string) bool { return s3.IsURL(name) }

// CheckURL returns an error unless address has the form s3://BUCKET or s3://BUCKET/PREFIX.
func CheckURL(address string) error { return s3.CheckURL(address) }

// CheckEncryption returns an error unless text is empty, sse-s3, sse-kms or sse-kms:KEY.
func CheckEncryption(text string) error {
	_, err := s3.ParseEncryption(text)
	return err
}

// Endpoint returns the URL of the object store that the environment selects.
func Endpoint() string { return s3.Endpoint() }

// Open is store.Open for a directory whose segments may lie in buckets. The name may also
// be s3://BUCKET/PREFIX. The archive then combines the segments of all nodes, unless the
// URL ends with the ID of one.
func Open(name string, o Options) (*store.Archive, error) {
	if !IsURL(name) {
		return openDirectory(name, o, store.Open)
	}
	c, err := openBackend(name, o)
	if err != nil {
		return nil, err
	}
	return c.archive, nil
}

// OpenWriter is store.OpenWriter with uploads to o.URL, which run in the background until
// the archive is closed.
func OpenWriter(dir string, o Options) (*store.Archive, error) {
	return openDirectory(dir, o, func(dir string, local store.Options) (*store.Archive, error) {
		c := local.Remote.(*client) // openDirectory has set it.
		if c.uploader == nil {      // No URL is set.
			return store.OpenWriter(dir, local)
		}
		if _, err := c.bucket(c.opts.URL); err != nil {
			return nil, err // This makes no request, so the settings are wrong, and no retry would help.
		}
		a, err := store.OpenWriter(dir, local)
		if err == nil {
			c.uploader.start(a)
		}
		return a, err
	})
}

// openDirectory calls open with options whose Remote is a new client, through which the archive reaches its uploaded segments.
func openDirectory(dir string, o Options, open func(string, store.Options) (*store.Archive, error)) (*store.Archive, error) {
	o.URL = strings.TrimSuffix(o.URL, "/")
	if nodePattern.MatchString(path.Base(o.URL)) {
		return nil, fmt.Errorf("%s names one node, which can only be read; remove its ID", o.URL)
	}
	c := newClient(o)
	a, err := open(dir, c.opts.Options)
	if err != nil {
		c.Close()
	}
	return a, err
}

// OpenPatch creates an archive in the empty directory dir, so that a recording of a
// bucket can be repaired. The archive begins with the segments of v. What is added is
// uploaded under a new node ID, and readers join it with v.
func OpenPatch(v *store.View, dir string, o Options) (*store.Archive, error) {
	c, ok := v.Archive().Backend().(*backend)
	if !ok {
		return nil, fmt.Errorf("%s is no bucket, so it can be repaired in place", v.Archive().Dir())
	}
	o.URL = c.bucket.URL("")
	a, err := OpenWriter(dir, o)
	if err != nil {
		return nil, err
	}
	local, _ := a.Disk() // A writer has one.
	if err := local.Mkdir(v.Ref().Dir()); err != nil {
		return nil, errors.Join(err, a.Close())
	}
	// This entry tells readers of the bucket that the new node is a repair, and not a capture.
	if err := a.Audit(store.AuditEntry{Event: history.AuditPatch, Session: v.Ref().String()}); err != nil {
		return nil, errors.Join(err, a.Close())
	}
	a.BasePatchOn(v)
	return a, nil
}
