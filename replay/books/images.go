package books

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/mdp"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
)

// progressEvery is the time between two log lines of a long preparation.
const progressEvery = 5 * time.Second

// Images is the source of the snapshots of all venues. It is safe for concurrent use.
//
// It keeps the books of each channel in memory. To move them forwards, it applies the messages
// between the two positions. It uses one core for that, because more would delay the packets of
// a replay. To move them backwards, it begins again at a checkpoint.
type Images struct {
	opener   *Opener
	log      *slog.Logger
	channels sync.Map // *channelBooks by name
}

// channelBooks has the books of one channel.
type channelBooks struct {
	opener *Opener

	shared atomic.Pointer[sharedBooks] // replaces reader, or is nil

	reading  sync.Mutex
	reader   *Reader        // may be nil
	origin   string         // of the messages that reader has applied
	later    []mdp.Snapshot // see lookAhead
	nextLook moldcast.Seq
	warning  rate.Sometimes // A loop takes ten images a second.
	noting   sync.Once

	indexing sync.Mutex
	indexer  indexer
	workers  int // of the indexer; only its first run may use all cores
}

// NewImages returns a source that logs an image that is in doubt, and the progress of a long preparation.
func NewImages(o *Opener, log *slog.Logger) *Images { return &Images{opener: o, log: log} }

// At returns the books of a recording after all messages below next, or at CME after the last whole event.
// The books of Follow may have later messages too; see Image.Next.
// Errors wrap ErrNoBooks unless the messages are ITCH, PITCH, Pillar or MDP 3.0.
func (s *Images) At(ctx context.Context, v *store.View, next moldcast.Seq) (*book.Image, error) {
	if v.Extent().Empty() {
		return &book.Image{Next: 1}, nil // The day has not begun.
	}
	c := s.channelOf(v)
	c.reading.Lock()
	defer c.reading.Unlock()
	image, err := s.imageOf(ctx, c, v, next)
	if err != nil {
		return nil, err
	}
	if image.Fault != "" {
		s.log.Warn("a snapshot has degraded books, which may differ from the venue's", "recording", v.Ref().String(), "next", image.Next, "reason", image.Fault)
	}
	if held := (moldcast.Range{First: 1, Next: image.Next}); v.UpToDiscontinuity(held) != held {
		c.warning.Do(func() {
			s.log.Warn("a snapshot may mix two takes, because the sender may have restarted", "recording", v.Ref().String(),
				"messages", v.DiscontinuitiesIn(held).String(), "help", "`moldtape repair` can rule that out")
		})
	}
	return image, nil
}

func (s *Images) imageOf(ctx context.Context, c *channelBooks, v *store.View, next moldcast.Seq) (*book.Image, error) {
	if image, err := c.sharedImage(ctx, v, next); image != nil || err != nil {
		return image, err
	}
	if err := c.move(ctx, v, next); err != nil {
		return nil, err
	}
	if err := c.lookAhead(ctx); err != nil {
		return nil, err
	}
	r := c.reader
	image := r.Books.Image(min(next, r.Seq()), r.venue)
	image.Instruments = mdp.WithLater(image.Instruments, c.later)
	if r.rec.cfg.Depth == 0 && len(r.rec.directory.lacking) > 0 {
		c.noting.Do(func() { s.log.Warn(fmt.Sprintf(DepthNote, mdp.UsualDepth), "recording", v.Ref().String()) })
	}
	return image, nil
}

// Prepare does the work that makes At fast for next and for later messages. It has the same errors.
// It also stores the checkpoints up to there, so that an earlier position is not slow.
func (s *Images) Prepare(ctx context.Context, v *store.View, next moldcast.Seq) error {
	if v.Extent().Empty() {
		return nil
	}
	if err := s.channelOf(v).index(ctx, v, next, s.log); err != nil {
		return err
	}
	return s.Advance(ctx, v, next)
}

// Advance is Prepare without storing checkpoints.
func (s *Images) Advance(ctx context.Context, v *store.View, next moldcast.Seq) error {
	if v.Extent().Empty() {
		return nil
	}
	c := s.channelOf(v)
	c.reading.Lock()
	defer c.reading.Unlock()
	if c.sharedOf(v) != nil {
		c.drop()
		return nil
	}
	if c.isOf(v) && c.reader.Seq() > next {
		return nil // A snapshot has moved the books further.
	}
	return c.move(ctx, v, next)
}

func (s *Images) channelOf(v *store.View) *channelBooks {
	c, _ := s.channels.LoadOrStore(v.Ref().Channel, &channelBooks{opener: s.opener, warning: rate.Sometimes{Interval: time.Minute}})
	return c.(*channelBooks)
}

// index stores the checkpoints up to next. It builds its own books, so that no snapshot waits for it.
func (c *channelBooks) index(ctx context.Context, v *store.View, next moldcast.Seq, log *slog.Logger) error {
	c.indexing.Lock()
	defer c.indexing.Unlock()
	if c.indexer.view != v {
		c.indexer = indexer{opener: c.opener, view: v}
		c.workers = v.Archive().Workers()
	}
	logged := time.Now()
	// Snapshots work without checkpoints, and move reports the errors that concern them.
	_ = c.indexer.run(ctx, func(rec *Recording) error {
		if err := rec.checkImages(); err != nil {
			return err
		}
		rec.Progress = func(done, _ uint64) {
			if time.Since(logged) > progressEvery {
				log.Info("building the order books for snapshots; later runs use the checkpoints", "recording", v.Ref().String(), "messages", done, "up_to", next)
				logged = time.Now()
			}
		}
		rec.cfg.Workers = c.workers
		c.workers = 1
		err := rec.Index(ctx, Start{Seq: next})
		return errors.Join(err, rec.NotStored)
	})
	return ctx.Err()
}

// isOf has the rule of the checkpoints, because a recording may be replaced under its name.
func (c *channelBooks) isOf(v *store.View) bool {
	return c.reader != nil && c.reader.rec.view == v && c.origin == cache.OriginOf(v, c.reader.Seq())
}

func (rec *Recording) checkImages() error {
	if !rec.cfg.HasImages() {
		return fmt.Errorf("%v: %s has no snapshot service: %w", rec.Ref(), rec.cfg.Protocol.Name, ErrNoBooks)
	}
	return nil
}

// move applies all messages below next to the books of c. At CME, it stops before an incomplete event.
func (c *channelBooks) move(ctx context.Context, v *store.View, next moldcast.Seq) error {
	if c.isOf(v) {
		goal := c.reader.rec.betweenEvents(next)
		if c.reader.leadsTo(goal) {
			c.reader.rec.cfg.Workers = 1
			c.reader.Books.SetWorkers(1)
			c.reader.readAgain() // A hole that it has read ahead may be repaired by now.
			return c.advance(ctx, goal)
		}
	}
	c.drop()
	rec, err := c.opener.Open(v)
	if err != nil {
		return err
	}
	if err := rec.checkImages(); err != nil {
		return err
	}
	goal := rec.betweenEvents(next)
	c.reader = rec.Reader(Start{Seq: goal})
	c.nextLook = 0
	return c.advance(ctx, goal)
}

// drop frees the books of c, because two sets would need twice the memory.
func (c *channelBooks) drop() {
	if c.reader != nil {
		orders := c.reader.Books.Orders()
		c.reader = nil
		book.Reclaim(orders)
	}
}

func (rec *Recording) betweenEvents(next moldcast.Seq) moldcast.Seq {
	if !rec.cfg.IsCME() {
		return next
	}
	return rec.decoderAt(next).BetweenEvents(next)
}

// lookAhead finds the instruments that the books of CME will soon have. A recording shows them
// one by one, but a handler builds only the books that its first snapshot has named.
func (c *channelBooks) lookAhead(ctx context.Context) error {
	const packets = 200_000
	r := c.reader
	if !r.rec.cfg.IsCME() || r.Seq() < c.nextLook {
		return nil
	}
	books, err := book.Load(r.rec.cfg, r.Books.Save())
	if err != nil {
		return err
	}
	err = r.rec.reader(books, Checkpoint{Seq: r.Seq()}).advance(ctx, r.Seq()+packets)
	c.later = books.Image(0, 0).Instruments
	c.nextLook = r.Seq() + packets*3/4
	return err
}

func (c *channelBooks) advance(ctx context.Context, next moldcast.Seq) error {
	err := c.reader.advance(ctx, next)
	c.origin = cache.OriginOf(c.reader.rec.view, c.reader.Seq())
	return err
}

// leadsTo reports whether r is the best way to the books before next.
func (r *Reader) leadsTo(next moldcast.Seq) bool {
	isShortcut := func(c Checkpoint) bool { return r.Seq()+moldcast.Seq(r.rec.Interval) < c.Seq && c.Seq <= next }
	return r.Seq() <= next && !r.Outdated() && !slices.ContainsFunc(Checkpoints(r.rec.view), isShortcut)
}
