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

// backgroundImages builds the images for the snapshot servers of a node with a list of channels. An image is the state of
// all order books at one message, and building one takes much CPU time. With hundreds of channels that could starve the
// recording, so each build runs in a pool of limited size.
//
// It stores no checkpoints of the books. That is left to books.Keep, which also deletes them.
type backgroundImages struct {
	source   *books.Images
	problems *problems

	// There are three pools, so that a client waits neither for the preparation of other channels nor for CME's snapshot
	// loops. Each pool limits how many builds run at the same time.
	forClients, forLoops, preparing books.Builders
}

func newBackgroundImages(source *books.Images, p *problems) backgroundImages {
	return backgroundImages{source, p, books.NewBuilders(2), books.NewBuilders(2), books.NewBuilders(1)}
}

// forLoops returns images whose method At uses the pool of the snapshot loops, which keep sending images to a multicast group.
// Images without pools are returned as they are.
func forLoops(images venue.Images) venue.Images {
	if b, isBackground := images.(backgroundImages); isBackground {
		b.forClients = b.forLoops
		return b
	}
	return images
}

// At builds the image of the recording v after all messages below next.
func (b backgroundImages) At(ctx context.Context, v *store.View, next moldcast.Seq) (image *book.Image, err error) {
	err = b.forClients.Run(ctx, func() error {
		image, err = b.source.At(ctx, v, next)
		return err
	})
	return image, err
}

// Prepare advances the books of v to next ahead of time, so that a later At is fast. The node's status shows a failure.
func (b backgroundImages) Prepare(ctx context.Context, v *store.View, next moldcast.Seq) error {
	err := b.preparing.Run(ctx, func() error { return b.source.Advance(ctx, v, next) })
	b.problems.set(ctx, "books of "+v.Ref().Channel, health.NotServing, err)
	return err
}
