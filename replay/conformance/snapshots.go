package conformance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/moldcast/recovery"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

// snapshotFeeds has the feeds for which each parameter exists.
var snapshotFeeds = []struct {
	parameter parameter
	feeds     []string
}{
	{snapshotName, []string{moldcast.DefaultFeed, recovery.Cboe}},
	{snapshotGroupName, []string{recovery.NYSE, recovery.CME}},
	{definitionGroupName, []string{recovery.CME}},
}

// Images is the source of snapshots for the servers. They know only a tape, which may begin
// within its recording. So it ignores their view, and uses the recording.
type Images struct {
	source *books.Images
	view   *store.View
}

// At returns the books after all messages below next.
func (i Images) At(ctx context.Context, _ *store.View, next moldcast.Seq) (*book.Image, error) {
	return i.source.At(ctx, i.view, next)
}

// Prepare does nothing. The suite has done that if the handler is known to take snapshots.
func (Images) Prepare(context.Context, *store.View, moldcast.Seq) error { return nil }

// offerSnapshots selects the services that the messages allow and that the command may use.
func (s *suite) offerSnapshots() error {
	s.images = books.NewImages(slog.New(slog.DiscardHandler))
	noBooks := s.images.Prepare(s.ctx, s.View, 1)
	if noBooks != nil && !errors.Is(noBooks, books.ErrNoBooks) {
		return noBooks
	}
	if s.Book && noBooks != nil {
		return fmt.Errorf("%w: --book: %w; use --against-clean", ErrConfig, noBooks)
	}
	s.offers = map[parameter]bool{}
	for _, row := range snapshotFeeds {
		p := row.parameter
		var whyNot error
		switch {
		case !slices.Contains(row.feeds, s.Feed):
			whyNot = fmt.Errorf("it exists only for the feeds %v, and not for %s", row.feeds, s.Feed)
		case !s.hasLoop():
			whyNot = noBooks
		}
		if whyNot != nil && s.command.names(p) {
			return fmt.Errorf("%w: remove %s from the command: %w", ErrConfig, p.placeholder(), whyNot)
		}
		s.offers[p] = whyNot == nil && s.command.mayUse(p)
	}
	return nil
}

// hasLoop reports whether the feed's snapshots come without a request. They then have no orders.
func (s *suite) hasLoop() bool { return s.Feed == recovery.CME }

// offersBooks reports whether the handler can request the books.
func (s *suite) offersBooks() bool {
	hasRefresh := s.offers[snapshotGroupName] && !s.hasLoop() && s.command.mayUse(requestsName)
	return s.offers[snapshotName] || hasRefresh
}

// expectsSnapshots reports whether the handler probably does. Any that reads variables could.
func (s *suite) expectsSnapshots() bool {
	return s.offersBooks() && (s.Book || s.command.names(snapshotName) || s.command.names(snapshotGroupName))
}

// prepareBooks does the slow work before the handler starts.
func (s *suite) prepareBooks(t *tape) (err error) {
	if s.Book && t.First > s.View.Extent().First && !s.offersBooks() {
		return skipped(fmt.Sprintf("the book has orders from before message %d, and the command cannot get a snapshot", t.First))
	}
	if !s.Book && !s.expectsSnapshots() {
		return nil
	}
	if err := s.images.Prepare(s.ctx, s.View, t.First); err != nil {
		return err
	}
	if s.Book && t.book == nil {
		t.book, err = s.finalBookOf(t)
		if err != nil {
			return err
		}
	}
	_, err = s.images.At(s.ctx, s.View, t.First) // Unlike Prepare, it also goes back.
	return err
}
