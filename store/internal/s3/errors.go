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

// Is matches disk.ErrUnavailable, and a cancellation. It hides other causes, because
// a missing file of credentials could pass for damage.
func (e *Error) Is(target error) bool {
	return target == disk.ErrUnavailable || e.canceled && target == context.Canceled
}

// IsForbidden reports whether the store has refused a request.
func IsForbidden(err error) bool {
	request, ok := errors.AsType[*Error](err)
	return ok && request.Forbidden
}

// explain adds the place and some advice to an error of the client.
func (b *Bucket) explain(action, key string, err error) error {
	if _, isExplained := err.(*Error); isExplained || err == nil {
		return err
	}
	if err == errAbsent {
		return fmt.Errorf("%s: %w", b.URL(key), fs.ErrNotExist)
	}
	response := minio.ToErrorResponse(err)
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err // Its URL would repeat the key.
	}
	cause := strings.TrimSuffix(err.Error(), ".")
	text := fmt.Sprintf("cannot %s %s at %s: %s%s", action, b.URL(key), b.client.EndpointURL().Host, cause, advice(action, response))
	return &Error{response.StatusCode == http.StatusForbidden, errors.Is(err, context.Canceled), text}
}

// advice returns "", or a text that begins with a semicolon.
func advice(action string, response minio.ErrorResponse) string {
	const checkAccess = "; check the credentials and their permissions"
	isDenied := response.StatusCode == http.StatusForbidden || response.StatusCode == http.StatusUnauthorized
	isDeniedWrite := action == "write" && response.Code == minio.AccessDenied
	switch {
	case response.Code == minio.NoSuchBucket:
		return "; create the bucket, or check its name and AWS_ENDPOINT_URL"
	case isDeniedWrite:
		return checkAccess + "; if a policy demands server-side encryption, set the key encryption to its kind and key"
	case isDenied:
		return checkAccess
	}
	return ""
}

// needing adds what a request has used to an error that may mean a missing feature. Stores
// rarely say which one they lack.
func needing(err error, features ...string) error {
	response := minio.ToErrorResponse(err)
	refusals := []int{http.StatusBadRequest, http.StatusMethodNotAllowed, http.StatusNotImplemented}
	if !slices.Contains(refusals, response.StatusCode) {
		return err
	}
	response.Message = strings.TrimSuffix(err.Error(), ".") + "; the store must support " + strings.Join(features, ", and ")
	return response
}

// putFeatures lists what a write uses.
func (b *Bucket) putFeatures(own string) (features []string) {
	if b.encryption != nil {
		features = append(features, fmt.Sprintf("server-side encryption with SSE-%s (the key encryption)", b.encryption.Type()))
	}
	if b.lock > 0 {
		features = append(features, "object lock (object_lock needs a bucket that was created with object lock)")
	}
	return append(features, own)
}
