package s3

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/minio/minio-go/v7"
)

// This file decides whether an object is really missing. A missing segment counts as damage, so a status such as 404 is not
// enough: a proxy or a wrong endpoint answers that too, and so does a copied bucket, whose versions have other IDs.

var (
	errAbsent     = errors.New("the object does not exist")
	errOtherBytes = errors.New("the answer is not the requested range of the object; the store and any proxy must support ranged reads")
)

// isRefusal reports whether a server has answered that it will not serve this very request.
func isRefusal(err error) bool {
	status := minio.ToErrorResponse(err).StatusCode
	isClientError := status/100 == 4
	return isClientError || status == http.StatusNotImplemented || err == errOtherBytes
}

// withStored makes a request for an object. After a refusal, a listing decides whether the object exists, because only a real
// store can produce one. If it does not, the error is errAbsent. Otherwise the request is repeated for the closest version.
func (b *Bucket) withStored(ctx context.Context, o Object, request func(Object) error) error {
	if err := request(o); !isRefusal(err) {
		return err
	}
	listing, err := b.List(ctx, o.Key)
	if err != nil {
		return err
	}
	if listing[o.Key] == nil {
		return errAbsent
	}
	return request(Closest(listing[o.Key], o))
}

// Closest returns the version that stands for o: itself, or the oldest one with its ETag or
// its size, or else the newest one. There must be at least one.
func Closest(versions []Object, o Object) Object {
	rules := []func(Object) bool{
		func(v Object) bool { return v.Version == o.Version },
		func(v Object) bool { return v.ETag == o.ETag },
		func(v Object) bool { return v.Size == o.Size },
	}
	for _, fits := range rules {
		if i := slices.IndexFunc(versions, fits); i >= 0 {
			return versions[i]
		}
	}
	return versions[len(versions)-1]
}
