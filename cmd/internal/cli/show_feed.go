package cli

import (
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/recovery"
	"github.com/moldtape/moldtape/store/report"
)

var (
	restartTexts = map[feed.Restart]string{
		feed.RestartSession:  "a new session name",
		feed.RestartSequence: "numbers that begin again",
	}
	heartbeatTexts = map[feed.Heartbeats]string{
		feed.HeartbeatNext: "the number of the next message",
		feed.HeartbeatLast: "the number of the last message",
		feed.HeartbeatOwn:  "a number of its own",
	}
)

// printFeed names the feed and explains its six properties.
func printFeed(t term.Table, f report.FeedInfo) {
	switch {
	case f.LineCopy:
		t.Rowf("feed", "%s, a copy of line %s as it was received", f.Name, moldcast.LineName(int(f.Unit)-1))
	case f.Covers == feed.CoversUnit:
		t.Rowf("feed", "%s, unit %d", f.Name, f.Unit)
	default:
		t.Row("feed", f.Name)
	}
	t.Rowf("  the numbers count", "%s, in each %s", f.Counts, f.Covers)
	if f.Counts == feed.CountsArrivals {
		return // Nothing else is known.
	}
	t.Row("  a restart shows as", restartTexts[f.Restart])
	t.Row("  a heartbeat has", heartbeatTexts[f.Heartbeats])
	if _, isSpoken := recovery.Published(f.Name); f.Requests || isSpoken {
		t.Row("  the venue repairs by", f.Retransmission)
	} else {
		t.Row("  the venue repairs by", f.Retransmission+" (moldtape does not use this)")
	}
	t.Row("  the venue's snapshots", f.Snapshot)
}
