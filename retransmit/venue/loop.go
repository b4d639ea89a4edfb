package venue

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/mdp"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/store"
)

const (
	loopPause = 100 * time.Millisecond // between two rounds
	loopBurst = 2                      // packets that are sent without a pause
)

// Rounds limits how often the loops of a process send a round, and how often they warn. They share one Rounds, so that the
// load does not grow with the number of channels.
type Rounds struct {
	turns             *rate.Limiter  // grants the rounds of all loops
	failures, partial rate.Sometimes // limit the warnings of failed rounds, and of books with unknown levels
}

// NewRounds returns limits with which each of 200 channels has a round every 4 s.
func NewRounds() *Rounds {
	const roundsPerSecond = 50
	return &Rounds{
		turns:    rate.NewLimiter(roundsPerSecond, 1),
		failures: rate.Sometimes{Interval: time.Minute},
		partial:  rate.Sometimes{Interval: time.Minute},
	}
}

// Loop imitates the snapshot loop of one CME channel. CME has no requests for snapshots. Instead it sends the books of all
// instruments to a multicast group again and again, and a feed handler that joins late waits for one whole round.
//
// Books can be built only with the venue's SBE schema. Without it, each round has one empty placeholder, which lets a
// handler start.
type Loop struct {
	Recordings func() []Recording // only the first one is used
	Images     Images             // builds an image, the state of all books, from the stored messages
	Rounds     *Rounds
	Channel    uint32 // the venue's number; 0 if it is unknown
	Log        *slog.Logger

	// These send to the groups for price books, order books and instrument definitions. Only Snapshots is required.
	Snapshots, Orders, Definitions mcast.Socket

	schemaless *store.View // the recording for which the placeholder stands
	partial    int         // the books with an unknown level, as last logged
}

// Run sends until ctx is done.
func (l *Loop) Run(ctx context.Context) error {
	for l.Rounds.turns.Wait(ctx) == nil {
		if err := l.sendRound(ctx); err != nil && ctx.Err() == nil {
			l.Rounds.failures.Do(func() { l.Log.Warn("a round of the snapshot loop could not be sent", "error", err) })
		}
		_ = mcast.Sleep(ctx, loopPause) // The loop checks ctx.
	}
	return nil
}

// sendRound sends all books once, as they are at the present position of the recording.
func (l *Loop) sendRound(ctx context.Context) error {
	present, exists := presentOf(l.Recordings())
	if !exists {
		return nil
	}
	v := present.view
	// This reads the one message before the present position, because it shows the version of the feed's schema.
	sample, err := v.SampleAt(present.recorded-1, 1)
	if len(sample) == 0 {
		return err
	}
	image, err := l.imageAt(ctx, present)
	if err != nil {
		return err
	}
	l.logPartial(v, image.Instruments)
	round := recovery.CMERound{
		Version: mdp.Version(sample[0].Msgs.Next()), Channel: l.Channel, Instruments: image.Instruments,
		Last: recovery.LastOnWire(image.Next), Time: v.EstimateTime(max(present.recorded-1, 1)),
	}
	snapshots := round.Prices
	// round.Prices has the books of price levels. round.Orders adds empty books of single orders, which some handlers need to start,
	// and on which a handler of prices may fail. But no handler keeps a book for the placeholder, so without a schema the group
	// Snapshots can carry both kinds.
	if v == l.schemaless {
		snapshots = round.Orders
	}
	return errors.Join(sendPaced(ctx, l.Snapshots, snapshots), sendPaced(ctx, l.Orders, round.Orders), sendPaced(ctx, l.Definitions, round.Definitions))
}

// imageAt returns the books at m, or the placeholder if the recording has no schema.
func (l *Loop) imageAt(ctx context.Context, m moment) (*book.Image, error) {
	if m.view != l.schemaless {
		image, err := m.image(ctx, l.Images)
		if !errors.Is(err, book.ErrNoSchema) {
			return image, err
		}
		l.schemaless = m.view
		l.Log.Warn("the snapshot loop has only an empty placeholder; real books need the venue's schema", "reason", err)
	}
	return &book.Image{Next: m.next, Instruments: []mdp.Snapshot{recovery.CMEPlaceholder()}}, nil
}

// logPartial warns when the number of books with an unknown level has changed.
func (l *Loop) logPartial(v *store.View, all []mdp.Snapshot) {
	partial := len(slices.DeleteFunc(slices.Clone(all), func(s mdp.Snapshot) bool { return s.IsWhole }))
	if partial == l.partial {
		return
	}
	l.Rounds.partial.Do(func() {
		l.partial = partial
		l.Log.Warn("the snapshot loop has books that may be outdated or lack levels, because the recording begins late or has holes",
			"recording", v.Ref().String(), "books", len(all), "with_unknown_levels", partial)
	})
}

// sendPaced sends packets in small bursts. For a group that is not configured, the socket is nil, and no packet is built.
func sendPaced(ctx context.Context, socket mcast.Socket, packets func() [][]byte) error {
	if socket == nil {
		return nil
	}
	return inBursts(packets(), loopBurst, func(burst [][]byte) (int, error) {
		if err := ctx.Err(); err != nil { // For a channel of options contracts, one round takes seconds.
			return 0, err
		}
		return socket.Send(burst)
	})
}
