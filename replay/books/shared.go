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

const (
	sharedPoll = 20 * time.Millisecond
	stuckAfter = 5 * time.Second // If live books stand still for this long, a snapshot builds its own.
)

// sharedBooks are live books from which snapshots are copied too. Only their follower moves them.
type sharedBooks struct {
	inUse  *sync.Mutex
	reader *Reader
	since  moldcast.Seq
	origin string // of the messages below since
}

// Follow passes the newest books of a recording to catchUp. The caller then keeps them at the newest message until
// ctx is done, and locks inUse while it changes them. Meanwhile the snapshots need no books of their own.
func (s *Images) Follow(ctx context.Context, rec *Recording, inUse *sync.Mutex, catchUp func(*Reader) error) error {
	c := s.channelOf(rec.view)
	// A spin of Cboe is of an earlier moment, and a snapshot of CME must lie between two events.
	if rec.cfg.Protocol == fields.PITCH || rec.cfg.IsCME() || !rec.cfg.HasImages() {
		c = new(channelBooks)
	}
	c.reading.Lock()
	defer c.reading.Unlock()
	r, err := c.takeReader(ctx, rec)
	if err != nil {
		return err
	}
	if err := catchUp(r); err != nil {
		return err
	}
	shared := &sharedBooks{inUse, r, r.Seq(), cache.OriginOf(rec.view, r.Seq())}
	c.shared.Store(shared)
	context.AfterFunc(ctx, func() { c.shared.CompareAndSwap(shared, nil) })
	return nil
}

// takeReader takes the books away from c, or else opens the last checkpoint.
func (c *channelBooks) takeReader(ctx context.Context, rec *Recording) (*Reader, error) {
	if c.isOf(rec.view) && c.reader.leadsTo(rec.view.Extent().Next) {
		r := c.reader
		c.reader = nil
		r.readAgain()
		return r, nil
	}
	c.drop()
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

// imageFrom returns no image if the books lack a stored message below next.
func (b *sharedBooks) imageFrom(next moldcast.Seq) (_ *book.Image, reached moldcast.Seq) {
	b.inUse.Lock()
	defer b.inUse.Unlock()
	r := b.reader
	if r.Seq() < next || r.Outdated() {
		return nil, min(r.Seq(), next)
	}
	return r.Books.Image(r.Seq(), r.venue), next
}
