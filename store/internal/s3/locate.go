package s3

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"

	"github.com/minio/minio-go/v7"
)

// Unlisted is the size for CheckListed of an object that the listing lacks.
const Unlisted = math.MinInt64

var (
	errUnsteady   = errors.New("two reads return different bytes; check the store and any proxy")
	errAbsent     = errors.New("the object does not exist")
	errOtherBytes = errors.New("the answer is not the requested range of the object; the store and any proxy must support ranged reads")
)

// withStored makes a request for an object. If the answer says that the object is absent or
// another one, only a listing is believed. The request is then repeated for what that shows,
// because version IDs change when a bucket is copied. Errors include errAbsent.
func (b *Bucket) withStored(ctx context.Context, o Object, request func(Object) error) error {
	err := request(o)
	status := minio.ToErrorResponse(err).StatusCode
	refusesVersion := o.Version != "" && (status/100 == 4 || status == http.StatusNotImplemented)
	hasOtherSize := err == errOtherBytes || hasCode(err, minio.InvalidRange)
	if !refusesVersion && !hasOtherSize && !hasCode(err, absent...) {
		return err
	}
	listing, err := b.List(ctx, o.Key)
	if err != nil {
		return err
	}
	if listing[o.Key] == nil {
		if err := b.CheckListed(ctx, Object{Key: o.Key, Size: Unlisted}); err != nil {
			return err
		}
		return errAbsent
	}
	return request(Closest(listing[o.Key], o))
}

// CheckListed returns an *Error if the object exists with another size than a listing has shown.
func (b *Bucket) CheckListed(ctx context.Context, o Object) error {
	s, err := b.stat(ctx, o)
	switch {
	case hasCode(err, absent...):
		return nil
	case hasCode(err, minio.AccessDenied) && o.Size == Unlisted: // Some policies hide that a key is absent.
		return nil
	case err == nil && s.Size != o.Size:
		err = fmt.Errorf("the object exists with %d bytes, but the listing disagrees; try again, and check the store and any proxy", s.Size)
	}
	return b.explain("check", o.Key, err)
}

// Closest returns the version that stands for o: itself, or the oldest one with its ETag or
// its size, or else the newest one. There must be at least one.
func Closest(versions []Object, o Object) Object {
	rules := []func(Object) bool{
		func(v Object) bool { return o.Version != "" && v.Version == o.Version },
		func(v Object) bool { return o.ETag != "" && v.ETag == o.ETag },
		func(v Object) bool { return v.Size == o.Size },
	}
	for _, fits := range rules {
		if i := slices.IndexFunc(versions, fits); i >= 0 {
			return versions[i]
		}
	}
	return versions[len(versions)-1]
}
