package books

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/store"
)

// progressEvery is the time between two log lines of a long preparation.
const progressEvery = 5 * time.Second

// Images is the source of the snapshots of all venues. It is safe for concurrent use.
//
// For each channel, it keeps the books of the last call in memory. A later position
// costs only the messages between the two. An earlier one begins at a checkpoint.
type Images struct {
	log      *slog.Logger
	channels sync.Map // *imageReader by name
}

// An imageReader has the books of one channel.
type imageReader struct {
	sync.Mutex
	reader *Reader // may be nil
}

// NewImages returns a source that logs a degraded image, and the progress of a long preparation.
func NewImages(log *slog.Logger) *Images { return &Images{log: log} }

// At returns the books of a recording after all messages below next. Errors wrap
// ErrNoBooks unless the messages are ITCH, PITCH or Pillar.
func (s *Images) At(ctx context.Context, v *store.View, next moldcast.Seq) (*book.Image, error) {
	c := s.lock(v)
	defer c.Unlock()
	if err := c.move(ctx, v, next); err != nil {
		return nil, err
	}
	r := c.reader
	image := r.Books.Image(min(next, r.Seq()), r.venue)
	if image.Fault != "" {
		s.log.Warn("a snapshot has degraded books, which may differ from the venue's", "recording", v.Ref().String(), "next", image.Next, "reason", image.Fault)
	}
	return image, nil
}

// Prepare does the work that makes At fast for next and for later messages. It has the same errors.
// It also stores the checkpoints up to there, so that an earlier position is not slow.
func (s *Images) Prepare(ctx context.Context, v *store.View, next moldcast.Seq) error {
	rec, err := openForImages(v)
	if err != nil {
		return err
	}
	logged := time.Now()
	rec.Progress = func(done, _ uint64) {
		if time.Since(logged) > progressEvery {
			s.log.Info("building the order books for snapshots; later runs use the checkpoints", "recording", v.Ref().String(), "messages", done, "up_to", next)
			logged = time.Now()
		}
	}
	if err := rec.Index(ctx, Start{Seq: next}); err != nil {
		return err
	}
	c := s.lock(v)
	defer c.Unlock()
	if c.isOf(v) && c.reader.Seq() > next {
		return nil // A snapshot has moved the books further.
	}
	return c.move(ctx, v, next)
}

func (s *Images) lock(v *store.View) *imageReader {
	stored, _ := s.channels.LoadOrStore(v.Ref().Channel, new(imageReader))
	c := stored.(*imageReader)
	c.Lock()
	return c
}

func (c *imageReader) isOf(v *store.View) bool { return c.reader != nil && c.reader.rec.view == v }

func openForImages(v *store.View) (*Recording, error) {
	rec, err := Open(v)
	if err != nil {
		return nil, err
	}
	if !book.HasImages(rec.cfg.Protocol) {
		return nil, fmt.Errorf("%v: %s has no snapshot service: %w", v.Ref(), rec.cfg.Protocol.Name, ErrNoBooks)
	}
	return rec, nil
}

// move applies all messages below next to the books of c.
func (c *imageReader) move(ctx context.Context, v *store.View, next moldcast.Seq) error {
	if c.isOf(v) && c.reader.leadsTo(next) {
		c.reader.readAgain() // A hole that it has read ahead may be repaired by now.
		return c.reader.advance(ctx, next)
	}
	c.reader = nil // Two sets of books would need twice the memory.
	rec, err := openForImages(v)
	if err != nil {
		return err
	}
	c.reader = rec.Reader(Start{Seq: next})
	return c.reader.advance(ctx, next)
}

// leadsTo reports whether r is the best way to the books before next.
func (r *Reader) leadsTo(next moldcast.Seq) bool {
	isShortcut := func(c Checkpoint) bool { return r.Seq()+moldcast.Seq(r.rec.Interval) < c.Seq && c.Seq <= next }
	return r.Seq() <= next && !r.Outdated() && !slices.ContainsFunc(Checkpoints(r.rec.view), isShortcut)
}
