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

// Images supplies the snapshot services of all venues, such as Nasdaq's GLIMPSE, with their content. An image is a copy of
// all order books of a channel at one sequence number. Images is safe for concurrent use.
//
// Building books from the start of the day for each request would take too long, so it keeps the books of each channel in
// memory. To move them forwards, it applies the messages between the two positions. It uses one core for that, because more
// would delay the packets of a replay. To move them backwards, it begins again at a checkpoint, which is a state saved on
// disk.
type Images struct {
	opener   *Opener
	log      *slog.Logger
	channels sync.Map // *channelBooks by name
}

// channelBooks has the books of one channel.
type channelBooks struct {
	opener *Opener

	shared atomic.Pointer[sharedBooks] // the live books that are used instead of reader, or nil; see Follow

	reading        sync.Mutex     // guards the fields of this group
	reader         *Reader        // has the books; may be nil
	origin         string         // identifies the files of the messages that reader has applied; see hasBooksOf
	later          []mdp.Snapshot // instruments of CME that will appear soon; see findLaterInstruments
	nextSearch     moldcast.Seq   // the position at which findLaterInstruments must search again
	restartWarning rate.Sometimes // CME's snapshot loop takes ten images a second, and must not flood the log.
	depthWarning   sync.Once

	indexing sync.Mutex // guards the fields of this group
	indexer  indexer
	workers  int // the cores of the indexer; only its first run may use all of them
}

// NewImages returns Images that log a warning for an image that may be wrong, and the progress of a long preparation.
func NewImages(o *Opener, log *slog.Logger) *Images { return &Images{opener: o, log: log} }

// At returns the books of a recording after all messages below next, or at CME after the last whole event. If live books
// are shared through Follow, the image may have later messages too; see Image.Next. Errors wrap ErrNoBooks unless the
// messages are ITCH, PITCH, Pillar or MDP 3.0.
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
	applied := moldcast.Range{First: 1, Next: image.Next}
	// UpToDiscontinuity cuts a range at the first possible restart of the sender. A take is a run of messages without a
	// restart.
	mayHaveRestarted := v.UpToDiscontinuity(applied) != applied
	if mayHaveRestarted {
		c.restartWarning.Do(func() {
			s.log.Warn("a snapshot may mix two takes, because the sender may have restarted", "recording", v.Ref().String(),
				"messages", v.DiscontinuitiesIn(applied).String(), "help", "`moldtape repair` can rule that out")
		})
	}
	return image, nil
}

// imageOf copies the live books if there are any, and otherwise moves the channel's own books to next.
func (s *Images) imageOf(ctx context.Context, c *channelBooks, v *store.View, next moldcast.Seq) (*book.Image, error) {
	if image, err := c.sharedImage(ctx, v, next); image != nil || err != nil {
		return image, err
	}
	if err := c.move(ctx, v, next); err != nil {
		return nil, err
	}
	if err := c.findLaterInstruments(ctx); err != nil {
		return nil, err
	}
	r := c.reader
	// r.venue is the venue's latest time in the applied messages.
	image := r.Books.Image(min(next, r.Seq()), r.venue)
	image.Instruments = mdp.WithLater(image.Instruments, c.later)
	// A book of CME has a fixed depth, which comes from the definition of its instrument, or else from the user.
	assumesDepth := r.rec.cfg.Depth == 0 && len(r.rec.definitions.lacking) > 0
	if assumesDepth {
		c.depthWarning.Do(func() { s.log.Warn(fmt.Sprintf(DepthNote, mdp.UsualDepth), "recording", v.Ref().String()) })
	}
	return image, nil
}

// Prepare builds the books up to next in advance, so that At is fast for next and for later messages. It also stores the
// checkpoints up to there, so that an earlier position is not slow either. Its errors are those of At.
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
		c.drop() // The live books serve the snapshots, so the channel needs none of its own.
		return nil
	}
	if c.hasBooksOf(v) && c.reader.Seq() > next {
		return nil // A snapshot has moved the books further.
	}
	return c.move(ctx, v, next)
}

func (s *Images) channelOf(v *store.View) *channelBooks {
	c, _ := s.channels.LoadOrStore(v.Ref().Channel, &channelBooks{opener: s.opener, restartWarning: rate.Sometimes{Interval: time.Minute}})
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

// hasBooksOf reports whether c has books that were built from the messages that v holds now. A recording may be replaced
// under its name, so the origin of its files is compared, as it is for checkpoints.
func (c *channelBooks) hasBooksOf(v *store.View) bool {
	return c.reader != nil && c.reader.rec.view == v && c.origin == cache.OriginOf(v, c.reader.Seq())
}

// checkImages returns an error unless the venue has a snapshot service.
func (rec *Recording) checkImages() error {
	if !rec.cfg.HasImages() {
		return fmt.Errorf("%v: %s has no snapshot service: %w", rec.Ref(), rec.cfg.Protocol.Name, ErrNoBooks)
	}
	return nil
}

// move applies all messages below next to the books of c. At CME, it stops before an incomplete event.
func (c *channelBooks) move(ctx context.Context, v *store.View, next moldcast.Seq) error {
	if c.hasBooksOf(v) {
		goal := c.reader.rec.betweenEvents(next)
		if c.reader.isBestStartFor(goal) {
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
	c.nextSearch = 0
	return c.advance(ctx, goal)
}

// drop frees the books of c at once. Otherwise the old and the next books would both be in memory.
func (c *channelBooks) drop() {
	if c.reader != nil {
		orders := c.reader.Books.Orders()
		c.reader = nil
		book.Reclaim(orders)
	}
}

// betweenEvents moves next back to the end of the last whole event. Only at CME can an event span several packets.
func (rec *Recording) betweenEvents(next moldcast.Seq) moldcast.Seq {
	if !rec.cfg.IsCME() {
		return next
	}
	return rec.decoderAt(next).BetweenEvents(next)
}

// findLaterInstruments finds the instruments that the books of CME will soon have, by running a copy of the books ahead. A
// recording reveals its instruments one by one, but a handler builds only the books that its first snapshot has named.
func (c *channelBooks) findLaterInstruments(ctx context.Context) error {
	const packets = 200_000 // how far the copy runs ahead
	r := c.reader
	if !r.rec.cfg.IsCME() || r.Seq() < c.nextSearch {
		return nil
	}
	books, err := book.Load(r.rec.cfg, r.Books.Save())
	if err != nil {
		return err
	}
	err = r.rec.reader(books, Checkpoint{Seq: r.Seq()}).advance(ctx, r.Seq()+packets)
	c.later = books.Image(0, 0).Instruments // Only the instruments are used, so the image needs no position and no time.
	c.nextSearch = r.Seq() + packets*3/4    // So the search is always at least a quarter of its length ahead.
	return err
}

func (c *channelBooks) advance(ctx context.Context, next moldcast.Seq) error {
	err := c.reader.advance(ctx, next)
	c.origin = cache.OriginOf(c.reader.rec.view, c.reader.Seq())
	return err
}

// isBestStartFor reports whether continuing with r is the best way to get the books before next. It is not if r is already
// past next, if its books are outdated, or if a checkpoint would save more than one interval of messages.
func (r *Reader) isBestStartFor(next moldcast.Seq) bool {
	isShortcut := func(c Checkpoint) bool { return r.Seq()+moldcast.Seq(r.rec.Interval) < c.Seq && c.Seq <= next }
	return r.Seq() <= next && !r.Outdated() && !slices.ContainsFunc(Checkpoints(r.rec.view), isShortcut)
}
