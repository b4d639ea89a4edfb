package books

import (
	"context"
	"errors"
	"log/slog"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/store"
)

// Images is the source of the snapshots of all venues. It is safe for concurrent use.
type Images struct{}

// NewImages returns a source that logs a degraded image, and the progress of a long preparation.
func NewImages(log *slog.Logger) *Images { return &Images{} }

// At returns the books of a recording after all messages below next. Errors wrap
// ErrNoBooks unless the messages are ITCH, PITCH or Pillar.
func (s *Images) At(ctx context.Context, v *store.View, next moldcast.Seq) (*book.Image, error) {
	return nil, errors.ErrUnsupported
}

// Prepare does the work that makes At fast for next and for later messages. It has the same errors.
func (s *Images) Prepare(ctx context.Context, v *store.View, next moldcast.Seq) error {
	return errors.ErrUnsupported
}
