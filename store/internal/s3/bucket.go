// Package s3 stores immutable objects in an S3 object store, and reads them through a cache. It knows nothing about their
// content; package bucket decides what is stored under which key.
//
// The objects are evidence, and may be under object lock. But the lock only protects a version: anybody with write access can
// still add a newer version or a delete marker. So this package lists all versions, and reads and deletes by version.
package s3

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// This file lists, writes and deletes the objects of a Bucket. That is the set of keys below b.prefix in the S3 bucket b.name,
// and all keys of callers are relative to that prefix. b.explain adds the URL and some advice to an error, and returns nil
// for nil.

const tagKey = "Moldtape-Sha256" // the user metadata that holds the tag of Put

// Object identifies one version of an object.
type Object struct {
	Key     string `json:"key"` // relative to the prefix
	Size    int64  `json:"bytes"`
	ETag    string `json:"etag,omitempty"`
	Version string `json:"version,omitempty"` // empty if the bucket has no versions

	// Stored is the time of the upload by the store's clock, in Unix nanoseconds. Only List sets it.
	Stored int64 `json:"-"`
}

// List returns all versions of the objects whose keys begin with prefix, oldest
// first. A delete marker hides nothing, because object lock does not prevent one.
func (b *Bucket) List(ctx context.Context, prefix string) (map[string][]Object, error) {
	versioning, err := b.client.GetBucketVersioning(ctx, b.name)
	if err != nil && !hasCode(err, minio.AccessDenied, minio.NotImplemented) {
		return nil, b.explain("list", prefix, err)
	}
	if hasCode(err, minio.AccessDenied) {
		b.HidesVersions() // This callback lets the owner know that only the newest versions are listed.
	}
	objects := map[string][]Object{}
	options := minio.ListObjectsOptions{Prefix: b.prefix + prefix, Recursive: true, WithVersions: versioning.Status != ""}
	for o := range b.client.ListObjectsIter(ctx, b.name, options) {
		if o.Err != nil {
			return nil, b.explain("list", prefix, o.Err)
		}
		if key := strings.TrimPrefix(o.Key, b.prefix); !o.IsDeleteMarker {
			// The store lists the newest version first.
			objects[key] = slices.Insert(objects[key], 0, Object{key, o.Size, o.ETag, o.VersionID, o.LastModified.UnixNano()})
		}
	}
	return objects, b.explain("list", prefix, context.Cause(ctx))
}

// Status describes an object.
type Status struct {
	Object
	Locked string // why the store refuses to delete it, or ""
}

// Stat describes a version of an object, or the newest one if o has no version. After a refusal, withStored lists the key and
// tries the closest version. So the error wraps fs.ErrNotExist only if that listing lacks the object too.
func (b *Bucket) Stat(ctx context.Context, o Object) (s Status, err error) {
	err = b.withStored(ctx, o, func(o Object) (err error) {
		s, err = b.stat(ctx, o)
		return err
	})
	return s, b.explain("check", o.Key, err)
}

func (b *Bucket) stat(ctx context.Context, o Object) (Status, error) {
	info, err := b.client.StatObject(ctx, b.name, b.prefix+o.Key, minio.StatObjectOptions{VersionID: o.Version})
	s := Status{Key: o.Key, Size: info.Size, ETag: info.ETag, Version: info.VersionID}
	until, _ := time.Parse(time.RFC3339, info.Metadata.Get("X-Amz-Object-Lock-Retain-Until-Date"))
	if info.Metadata.Get("X-Amz-Object-Lock-Legal-Hold") == string(minio.LegalHoldEnabled) {
		s.Locked = "legal hold"
	} else if until.After(time.Now()) {
		s.Locked = "locked until " + until.UTC().Format(time.DateOnly)
	}
	return s, err
}

// putOptions gives an upload the configured encryption, and an object lock for the period p.lock if that is set.
func (b *Bucket) putOptions() minio.PutObjectOptions {
	p := b.protection.Load()
	o := minio.PutObjectOptions{SendContentMd5: true, ServerSideEncryption: p.encryption}
	if p.lock > 0 {
		o.Mode, o.RetainUntilDate = minio.Compliance, time.Now().Add(p.lock).UTC()
	}
	return o
}

func (b *Bucket) put(ctx context.Context, o Object, content io.Reader, options minio.PutObjectOptions) (Object, error) {
	info, err := b.client.PutObject(ctx, b.name, b.prefix+o.Key, content, o.Size, options)
	o.ETag, o.Version = info.ETag, info.VersionID
	if err == nil && o.ETag == "" { // Each real store answers an upload with an ETag.
		err = errNotS3
	}
	return o, err
}

// Put uploads o.Size bytes under o.Key, with a tag as user metadata. The store checks the MD5 of each part. Unlike Create, Put
// replaces an existing object, because not every store has conditional writes for an upload in several parts.
func (b *Bucket) Put(ctx context.Context, o Object, content io.Reader, tag string) (Object, error) {
	options := b.putOptions()
	if tag != "" {
		options.UserMetadata = map[string]string{tagKey: tag}
	}
	o, err := b.put(ctx, o, content, options)
	return o, b.explain("write", o.Key, err)
}

// Create stores a small object, unless the key exists.
func (b *Bucket) Create(ctx context.Context, key string, content []byte) error {
	return b.CreateFrom(ctx, key, io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content))))
}

// CreateFrom is Create for content that is not in memory.
func (b *Bucket) CreateFrom(ctx context.Context, key string, content *io.SectionReader) error {
	options := b.putOptions()
	options.DisableMultipart = true
	options.SetMatchETagExcept("*") // This makes the store refuse the write if the key exists.
	_, err := b.put(ctx, Object{Key: key, Size: content.Size()}, content, options)
	if minio.ToErrorResponse(err).StatusCode == http.StatusPreconditionFailed {
		return nil
	}
	return b.explain("write", key, err)
}

// Remove deletes a version for good. Without a version, a versioned bucket would
// only hide the object, even a locked one.
func (b *Bucket) Remove(ctx context.Context, o Object) error {
	return b.explain("delete", o.Key, b.client.RemoveObject(ctx, b.name, b.prefix+o.Key, minio.RemoveObjectOptions{VersionID: o.Version}))
}

// SetLegalHold sets or clears the legal hold of objects. It does nothing if the
// bucket has no object lock, and it skips objects that do not exist.
func (b *Bucket) SetLegalHold(ctx context.Context, on bool, objects ...Object) error {
	enabled, _, _, _, err := b.client.GetObjectLockConfig(ctx, b.name)
	hasNoLock := err == nil && enabled == "" || hasCode(err, "ObjectLockConfigurationNotFoundError", minio.NotImplemented)
	if hasNoLock {
		return nil
	}
	if err != nil {
		return b.explain("read the object lock of", "", err)
	}
	status := minio.LegalHoldDisabled
	if on {
		status = minio.LegalHoldEnabled
	}
	for _, o := range objects {
		err := b.withStored(ctx, o, func(o Object) error {
			return b.client.PutObjectLegalHold(ctx, b.name, b.prefix+o.Key, minio.PutObjectLegalHoldOptions{VersionID: o.Version, Status: &status})
		})
		if err != nil && err != errAbsent {
			return b.explain("set the legal hold of", o.Key, err)
		}
	}
	return nil
}

// AbortUploads removes unfinished multipart uploads, whose parts are invisible but
// take space. It selects those that have a key with the prefix and are abandoned.
func (b *Bucket) AbortUploads(ctx context.Context, prefix string, abandoned func(key string, began time.Time) bool) (err error) {
	const recursive = true
	for u := range b.client.ListIncompleteUploads(ctx, b.name, b.prefix+prefix, recursive) {
		if u.Err == nil && abandoned(strings.TrimPrefix(u.Key, b.prefix), u.Initiated) {
			u.Err = minio.Core{Client: b.client}.AbortMultipartUpload(ctx, b.name, u.Key, u.UploadID)
		}
		// Keep the first error, and go on. An upload that no longer exists is no failure.
		if err == nil && !hasCode(u.Err, minio.NoSuchUpload) {
			err = b.explain("remove the unfinished uploads of", prefix, u.Err)
		}
	}
	return err
}
