package node

import (
	"context"
	"log/slog"

	"golang.org/x/sync/semaphore"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

// backgroundImages builds the snapshots of a plant at a low priority, and only a few at one time.
// After a start, hundreds of channels want their books, and the receivers would wait for a processor.
// It leaves the checkpoints to books.Keep, which also deletes them.
type backgroundImages struct {
	source   *books.Images
	problems *problems

	// A client does not wait for the preparation of other channels.
	forClients, preparing *semaphore.Weighted
}

func newBackgroundImages(log *slog.Logger, p *problems) backgroundImages {
	return backgroundImages{books.NewImages(log), p, semaphore.NewWeighted(2), semaphore.NewWeighted(1)}
}

func (b backgroundImages) At(ctx context.Context, v *store.View, next moldcast.Seq) (image *book.Image, err error) {
	if err := b.forClients.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer b.forClients.Release(1)
	store.WithLowPriority(func() { image, err = b.source.At(ctx, v, next) })
	return image, err
}

func (b backgroundImages) Prepare(ctx context.Context, v *store.View, next moldcast.Seq) (err error) {
	if err := b.preparing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer b.preparing.Release(1)
	store.WithLowPriority(func() { err = b.source.Advance(ctx, v, next) })
	b.problems.set(v.Ref().Channel, health.NotServing, err)
	return err
}
