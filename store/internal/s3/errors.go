package s3

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// This file turns the errors of the S3 client into ones that say what to do. It also keeps two cases apart: an object that
// does not exist is damage to the archive, while any other failure only means that the store cannot be reached now.

func hasCode(err error, codes ...string) bool {
	return slices.Contains(codes, minio.ToErrorResponse(err).Code)
}

// Error is a request that failed. It says nothing about the stored data.
type Error struct {
	Forbidden bool // the store has refused it
	canceled  bool
	text      string
}

func (e *Error) Error() string { return e.text }

// Is matches disk.ErrUnavailable, and a cancellation. It hides all other causes. Otherwise a missing file of credentials would
// match fs.ErrNotExist, and pass for a missing object.
func (e *Error) Is(target error) bool {
	return target == disk.ErrUnavailable || e.canceled && target == context.Canceled
}

// IsForbidden reports whether the store has refused a request.
func IsForbidden(err error) bool {
	request, ok := errors.AsType[*Error](err)
	return ok && request.Forbidden
}

// explain adds the URL of the object and some advice to an error of the client.
func (b *Bucket) explain(action, key string, err error) error {
	if _, isExplained := err.(*Error); isExplained || err == nil {
		return err
	}
	if err == errAbsent { // A listing has confirmed that the object does not exist.
		return fmt.Errorf("%s: %w", b.URL(key), fs.ErrNotExist)
	}
	response := minio.ToErrorResponse(err)
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err // Its URL would repeat the key.
	}
	cause := strings.TrimSuffix(err.Error(), ".")
	text := fmt.Sprintf("cannot %s %s at %s: %s%s", action, b.URL(key), b.client.EndpointURL().Host, cause, advice(response))
	return &Error{response.StatusCode == http.StatusForbidden, errors.Is(err, context.Canceled), text}
}

// advice returns "", or a text that begins with a semicolon.
func advice(response minio.ErrorResponse) string {
	if response.Code == minio.NoSuchBucket {
		return "; create the bucket, or check its name and AWS_ENDPOINT_URL"
	}
	switch response.StatusCode {
	case http.StatusForbidden, http.StatusUnauthorized:
		return "; check the credentials and their permissions; if a policy demands encrypted writes, set the key encryption"
	case http.StatusBadRequest, http.StatusMethodNotAllowed, http.StatusNotImplemented: // Stores rarely name the feature that they lack.
		return "; the bucket must support ListObjectsV2, conditional writes, multipart uploads, and the configured object lock and encryption"
	}
	return ""
}
