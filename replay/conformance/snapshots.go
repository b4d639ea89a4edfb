package conformance

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

// This file decides which snapshot services a conformance test offers to the handler, and supplies their order books. A
// handler that builds books may start from a snapshot, or recover from a gap with one.
//
// The handler is the program under test, and the suite is the state that all scenarios share. s.View is the recording from
// which their messages come, and s.command is the handler's command line, in which placeholders stand for the addresses of the
// servers. offerSnapshots leaves its decision for the scenarios in s.snapshotParameters and s.expectsSnapshots.

// snapshotNames has, for each kind of snapshot service, the placeholders that give the handler its addresses.
var snapshotNames = map[recovery.SnapshotService][]parameter{
	recovery.SnapshotPorts:   {snapshotName},
	recovery.SnapshotRefresh: {snapshotGroupName},
	recovery.SnapshotLoop:    {snapshotGroupName, ordersGroupName, definitionGroupName},
}

// Images is the source of snapshots for the servers. The servers know only the tape, which is the short run of messages
// that a scenario sends. But a snapshot must also have the earlier orders, so Images ignores their view, and reads the
// whole recording.
type Images struct {
	source   *books.Images
	view     *store.View
	earliest moldcast.Seq // A snapshot includes the messages below it, even before they are sent.
	latest   moldcast.Seq // From this message on, a snapshot gets a new number but keeps its books; 0 is no limit.

	beginRound func(next moldcast.Seq) // is called before each round of CME's loop, and may delay it; may be nil
}

// At returns the books after all messages below next.
func (i Images) At(ctx context.Context, _ *store.View, next moldcast.Seq) (*book.Image, error) {
	if i.beginRound != nil {
		i.beginRound(moldcast.MinNonZero(next, i.latest))
	}
	next = max(next, i.earliest)
	isFrozen := i.latest > 0 && next > i.latest
	if !isFrozen {
		return i.source.At(ctx, i.view, next)
	}
	image, err := i.source.At(ctx, i.view, i.latest)
	if err == nil {
		image.Next = next
	}
	return image, err
}

// Prepare does nothing, because prepareBooks has done the slow work before the handler started.
func (Images) Prepare(context.Context, *store.View, moldcast.Seq) error { return nil }

func (r *run) imagesForServers() Images {
	s := r.suite
	images := Images{source: s.images, view: s.View}
	if r.isControl() {
		images.latest = r.withheld.First // Otherwise a snapshot would supply what the control run withholds.
	}
	if s.hasLoop() && s.takesSnapshotsAsRepairs() {
		images.beginRound = func(next moldcast.Seq) {
			r.sender.tap.awaitRelease() // A round is an answer, which a scenario may hold back.
			r.handler.requests.beginRound(next)
		}
	}
	if s.snapshotService() == recovery.SnapshotRefresh {
		// NYSE's refresh has no packet if it has no symbols, so a handler would wait for ever. A snapshot therefore always
		// includes the first messages of the day, which map the symbols. The faults come later.
		const opening = 20 // messages, but at most a fifth of s.sample, the tape of most scenarios
		images.earliest = s.View.Extent().First + moldcast.Seq(min(opening, s.sample.Len()/5))
	}
	return images
}

// offerSnapshots selects the snapshot services to offer: those that the feed has, for which books can be built, and whose
// address the handler's command can receive. It fails if the command names any other.
func (s *suite) offerSnapshots() error {
	s.images = books.NewImages(s.Opener, slog.New(slog.DiscardHandler))
	s.noBooks = s.images.Prepare(s.ctx, s.View, 1)
	switch {
	case s.Book && s.hasLoop():
		return fmt.Errorf("%w: --book: this test needs single orders, which the books of CME lack; use --against-clean", ErrConfig)
	case s.Book && s.noBooks != nil:
		return fmt.Errorf("%w: --book: %w; use --against-clean", ErrConfig, s.noBooks)
	case s.noBooks == nil:
		s.snapshotParameters = slices.DeleteFunc(slices.Clone(snapshotNames[s.snapshotService()]), func(p parameter) bool { return !s.command.mayUse(p) })
	}
	for _, p := range []parameter{snapshotName, snapshotGroupName, ordersGroupName, definitionGroupName} {
		if s.command.mentions(p) && !slices.Contains(s.snapshotParameters, p) {
			why := cmp.Or(s.noBooks, fmt.Errorf("the feed %s has no such service", s.Feed))
			return fmt.Errorf("%w: %s in the command cannot be served: %w", ErrConfig, p.placeholder(), why)
		}
	}
	// A command without placeholders reads all addresses from environment variables, so it does not show whether it wants
	// snapshots. Unless it has an output format of its own, it must write each message, and so has little use for them.
	isLikely := s.anyFormat() || !s.command.readsVariables()
	offersBooks := slices.ContainsFunc(s.snapshotParameters, func(p parameter) bool { return p != definitionGroupName })
	s.expectsSnapshots = offersBooks && isLikely
	// This is assumed until a scenario shows otherwise. The rounds of a loop are followed only if they can repair a gap.
	s.startsWithSnapshot = s.expectsSnapshots && (s.anyFormat() || !s.hasLoop())
	return nil
}

func (s *suite) snapshotService() recovery.SnapshotService { return recovery.SnapshotServiceOf(s.Feed) }

// hasLoop reports whether the feed's snapshots are repeated in a loop without a request, as at CME.
func (s *suite) hasLoop() bool { return s.snapshotService() == recovery.SnapshotLoop }

// noteMissingLoop explains a failure without a fault, if the handler may have waited for a loop that could not be built. A
// command that names the loop was refused at once.
func (r *run) noteMissingLoop() {
	s := r.suite
	if r.scenario == clean && s.hasLoop() && s.noBooks != nil && s.command.readsVariables() {
		r.notef("No snapshot loop was sent: %v.", s.noBooks)
	}
}

// loopsInCommand returns the groups of CME's loops of books that the handler's command names.
func (s *suite) loopsInCommand() (loops []netip.AddrPort) {
	if s.hasLoop() && s.command.mentions(snapshotGroupName) {
		loops = append(loops, s.groups.snapshots)
	}
	if s.command.mentions(ordersGroupName) {
		loops = append(loops, s.groups.orders)
	}
	return loops
}

// prepareBooks builds the books for a tape before the handler starts, so that the handler does not have to wait for them.
func (s *suite) prepareBooks(t *tape) (err error) {
	if s.Book && t.book == nil { // With --book, the output is compared with the books at the end of the tape.
		t.book, err = s.finalBookOf(t)
		if err != nil {
			return err
		}
	}
	if !s.expectsSnapshots {
		return nil
	}
	if err := s.images.Prepare(s.ctx, s.View, t.First); err != nil {
		return err
	}
	_, err = s.images.At(s.ctx, s.View, t.First) // Unlike Prepare, At also moves the books back from an earlier scenario's position.
	return err
}
