package node

import (
	"context"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/retransmit/venue"
	"github.com/moldtape/moldtape/store"
)

// backgroundImages builds the snapshots of a plant.
// It leaves the checkpoints to books.Keep, which also deletes them.
type backgroundImages struct {
	source   *books.Images
	problems *problems

	// A client does not wait for the preparation of other channels, nor for their loops.
	forClients, forLoops, preparing books.Builders
}

func newBackgroundImages(source *books.Images, p *problems) backgroundImages {
	return backgroundImages{source, p, books.NewBuilders(2), books.NewBuilders(2), books.NewBuilders(1)}
}

func forLoops(images venue.Images) venue.Images {
	if b, isBackground := images.(backgroundImages); isBackground {
		b.forClients = b.forLoops
		return b
	}
	return images
}

func (b backgroundImages) At(ctx context.Context, v *store.View, next moldcast.Seq) (image *book.Image, err error) {
	err = b.forClients.Run(ctx, func() error {
		image, err = b.source.At(ctx, v, next)
		return err
	})
	return image, err
}

func (b backgroundImages) Prepare(ctx context.Context, v *store.View, next moldcast.Seq) error {
	err := b.preparing.Run(ctx, func() error { return b.source.Advance(ctx, v, next) })
	b.problems.set(ctx, "books of "+v.Ref().Channel, health.NotServing, err)
	return err
}
