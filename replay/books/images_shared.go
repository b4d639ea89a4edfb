package books

import (
	"context"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
)

// A server may offer both live books (package live) and snapshots for a channel. Two sets of books would need twice the
// memory. So the live side follows the recording with one Reader, and Images copies its snapshots (images) from that.
//
// Images has one channelBooks for each channel. Its field reader has the books that were built for snapshots alone, under the
// mutex reading. While its field shared is set, snapshots use the live books instead.

const (
	sharedPoll = 20 * time.Millisecond
	stuckAfter = 5 * time.Second // If live books stand still for this long, a snapshot builds its own.
)

// sharedBooks are live books from which snapshots are copied too. Only the caller of Follow changes them.
type sharedBooks struct {
	inUse  *sync.Mutex // guards reader
	reader *Reader
	since  moldcast.Seq // the position of reader when the sharing began
	origin string       // identifies the files of the messages below since, in case the recording is replaced
}

// Follow shares the caller's live books with the snapshots. It passes a Reader with the newest books that are at hand to
// catchUp, which must bring them up to date. The caller then keeps them at the newest message until ctx is done, and locks
// inUse while it changes them.
func (s *Images) Follow(ctx context.Context, rec *Recording, inUse *sync.Mutex, catchUp func(*Reader) error) error {
	c := s.channelOf(rec.view)
	// Some snapshots cannot use the newest books: a snapshot of Cboe (a spin) is of an earlier moment, and one of CME must
	// lie between two events.
	needsOlderBooks := rec.cfg.Protocol == fields.PITCH || rec.cfg.IsCME()
	if needsOlderBooks || !rec.cfg.HasImages() {
		c = new(channelBooks) // This one is not in s.channels, so no snapshot finds the books that are stored in it below.
	}
	c.reading.Lock()
	defer c.reading.Unlock()
	r, err := c.detachReader(ctx, rec)
	if err != nil {
		return err
	}
	if err := catchUp(r); err != nil {
		return err
	}
	shared := &sharedBooks{inUse: inUse, reader: r, since: r.Seq(), origin: cache.OriginOf(rec.view, r.Seq())}
	c.shared.Store(shared)
	context.AfterFunc(ctx, func() { c.shared.CompareAndSwap(shared, nil) })
	return nil
}

// detachReader hands over the books that c has built for snapshots, if continuing with them is the fastest way to the newest
// message. Otherwise it frees them, and returns a Reader at the last checkpoint, which is a state saved on disk.
func (c *channelBooks) detachReader(ctx context.Context, rec *Recording) (*Reader, error) {
	if c.hasBooksOf(rec.view) && c.reader.isBestStartFor(rec.view.Extent().Next) {
		r := c.reader
		c.reader = nil
		r.readAgain() // What it has read ahead may have been repaired since.
		return r, nil
	}
	c.drop()
	// Index stores the missing checkpoints. The zero Start sets no limit, so the Reader begins at the newest one.
	if err := rec.Index(ctx, Start{}); err != nil {
		return nil, err
	}
	return rec.Reader(Start{}), nil
}

// sharedOf returns the live books of a recording, or nil.
func (c *channelBooks) sharedOf(v *store.View) *sharedBooks {
	b := c.shared.Load()
	if b == nil || b.reader.rec.view != v || b.origin != cache.OriginOf(v, b.since) {
		return nil
	}
	return b
}

// sharedImage copies the live books once they have reached next. It returns nil if they do not get there.
func (c *channelBooks) sharedImage(ctx context.Context, v *store.View, next moldcast.Seq) (*book.Image, error) {
	var last moldcast.Seq
	for movedAt := time.Now(); time.Since(movedAt) < stuckAfter; {
		b := c.sharedOf(v)
		if b == nil {
			break
		}
		image, reached := b.imageFrom(next)
		if image != nil {
			return image, nil
		}
		if reached > last {
			last = reached
			movedAt = time.Now()
		}
		if err := mcast.Sleep(ctx, sharedPoll); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// imageFrom copies the books. It returns no image if they have not reached next, or if messages that they lack have been
// stored since.
func (b *sharedBooks) imageFrom(next moldcast.Seq) (_ *book.Image, reached moldcast.Seq) {
	b.inUse.Lock()
	defer b.inUse.Unlock()
	r := b.reader
	if r.Seq() < next || r.Outdated() {
		return nil, min(r.Seq(), next)
	}
	return r.Books.Image(r.Seq(), r.venue), next
}
