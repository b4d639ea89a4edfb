package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
)

// A replay can answer requests and serve snapshots as the venue would, so that a feed handler under test can recover. This
// file connects the servers to the player. They serve only what has been played so far. Unlike the parts of a node, they
// all start and stop together.
//
// Services is that group of servers. Its method serve binds the sockets for one offer, which has the configuration keys of a
// channel's servers and the source of their messages. Nothing runs until the caller calls Services.Run.

// OpenReplay binds the servers of a replay, in the protocols of its packets, and enters them in ready.
// It returns when they can give a snapshot of the first position.
func OpenReplay(ctx context.Context, o Options, player *replay.Player, ready *Ready) (*Services, error) {
	WarnOfLoopbackOnly(o.Config, o.Log)
	s := newServices(o.Config, o.Log)
	for _, line := range replay.LinesOf(player.Config().Streams) {
		s.roles[line] = "a line" // No server may send to a group that the replay uses.
	}
	for _, keys := range o.Config.Services() {
		served := player.Served(keys.Channel)
		if len(served.Streams()) == 0 {
			o.Log.Warn("some servers do not start, because no replayed recording uses them", "channel", cmp.Or(keys.Channel, "all others"))
			continue
		}
		bound, err := s.openReplayed(keys, served)
		if err != nil {
			return nil, err
		}
		if isTopLevel := keys.Channel == ""; isTopLevel { // These servers answer for all channels without their own.
			ready.Retransmit = bound.Retransmit
			ready.Snapshot = bound.Snapshot
		} else {
			ready.Channels = append(ready.Channels, bound)
		}
	}
	// The order books of each recording with a snapshot service are built now, so that the first client need not wait.
	for _, r := range s.snapshotted {
		if err := player.CheckSnapshots(r.View); err != nil {
			return nil, usagef("--loop: %v", err)
		}
		err := s.images.Prepare(ctx, r.View, r.Served.Position())
		if err != nil && !errors.Is(err, book.ErrNoSchema) { // CME's snapshot loop reports a missing schema itself.
			return nil, fmt.Errorf("cannot serve snapshots: %w", err)
		}
	}
	return s, nil
}

// openReplayed binds the servers of one channel. Its offer tells them to answer from served, which is that channel's share of
// the replay. Their hook reports each request to the player.
func (s *Services) openReplayed(keys config.Services, served replay.Served) (_ ReadyChannel, err error) {
	o := offer{keys: keys, mold: retransmit.Config{Sessions: replaySessions{served}}, checkPort: exactlyOne}
	o.venue.Recordings = func() []venue.Recording { return recordingsOf(served.Current()) }
	o.mold.RequestHook = func(x retransmit.Exchange) bool {
		concernsReplay := x.Why != retransmit.UnknownSession && x.Why != retransmit.NotAllowed
		if concernsReplay {
			served.Requested(x.Session, x.Wanted, x.Answered)
		}
		if x.WasLookedUp() {
			served.CheckLate(x.Client, x.Session, x.Wanted, x.Answered)
		}
		return true // The answer is always sent.
	}
	o.venue.RequestHook = o.mold.RequestHook
	o.keys.Feed, err = served.Feed()
	if err != nil {
		return ReadyChannel{}, usagef("%v", err)
	}
	return s.serve(o)
}

// exactlyOne is the offer.checkPort of a replay. Its recordings are known at the start, so a snapshot port without one is a
// mistake.
func exactlyOne(port config.SnapshotPort, served []venue.Recording) error {
	if len(served) == 0 {
		return fmt.Errorf("no replayed recording fits %v; check UNIT@, which is only for Cboe, and do not convert the feed with --as", port)
	}
	return atMostOne(port, served)
}

// recordingsOf converts windows for the servers of a venue's protocol. A window limits a recording to what was played so far.
func recordingsOf(windows []*replay.RetransmitWindow) (recordings []venue.Recording) {
	for _, window := range windows {
		recordings = append(recordings, venue.Recording{View: window.View(), Session: window.Session(), Served: window, IsReplayed: true})
	}
	return recordings
}

// replaySessions finds the sessions for the MoldUDP64 server of a replay.
type replaySessions struct{ replay.Served }

func (p replaySessions) Lookup(s moldcast.Session) (retransmit.View, bool) {
	return p.RetransmitWindow(s)
}
