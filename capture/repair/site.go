package repair

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// A Site is another archive or another moldtape node. Unlike a plain server, it lists its recordings, with their times, holes
// and doubts. So a repair can choose the right take if the sender has restarted, and find sessions that we lack altogether.
// The site must use the same channel names as we do.
type Site struct {
	Name string
	List func(context.Context, listing.Query) ([]*listing.Recording, error)
	open func(*listing.Recording) source // returns a listed recording as a source of messages
}

// ArchiveSite returns an open archive as a Site. The name is recorded with each fill.
func ArchiveSite(a *store.Archive, name string) Site {
	return Site{
		Name: name,
		List: func(ctx context.Context, q listing.Query) ([]*listing.Recording, error) {
			return listing.Offered(ctx, a, q)
		},
		open: func(r *listing.Recording) source { return &archiveSource{name, r} },
	}
}

// PeerSite returns another node as a Site, which it reaches through the first recovery stream (a SoupBinTCP server) of cfg. A
// fetch fails if the node is silent for the timeout. The error of List wraps a *soup.RejectedError if the server gives no
// list.
func PeerSite(cfg receiver.Config, timeout time.Duration) Site {
	cfg.EnsureDefaults()
	site := Site{Name: "tcp://" + cfg.Peers.Addrs[0]}
	site.List = func(ctx context.Context, q listing.Query) (list []*listing.Recording, err error) {
		query, _ := json.Marshal(q) // All fields can be encoded.
		text, err := cfg.List(ctx, cfg.Peers.Addrs[0], string(query))
		if err == nil {
			err = json.Unmarshal(text, &list)
		}
		if err != nil {
			return nil, fmt.Errorf("%s has not listed its recordings: %w", site.Name, err)
		}
		return slices.DeleteFunc(list, func(r *listing.Recording) bool { return r == nil }), nil
	}
	site.open = func(r *listing.Recording) source {
		s := &server{session: r.Session, config: cfg, timeout: timeout, listEntry: r}
		// Each login names exactly this recording. Otherwise the node would choose among the takes of the session.
		s.config.Peers.Take = func(fill.Request) soup.Take { return soup.Take{Channel: r.Channel, Feed: r.Feed, Number: r.Take} }
		return s
	}
	return site
}

// queryFor returns the query for a channel within some time. It also requests the packets on both sides of each border: where
// our dates begin, and where the trading hours open and close. A verdict needs both kinds, because a loss fails each date on
// which it may lie.
func queryFor(cs store.Calendars, channel string, within store.Times) listing.Query {
	const longest = moldcast.Stamp(28 * 24 * time.Hour) // The query must fit a login, and the borders of a day add 60 bytes.
	q := listing.Query{Channel: channel, Times: within}
	history := cs.Of(channel) // its time zone and trading hours
	for _, day := range history.Days(max(q.From, q.To-longest).Time(), q.To.Time()) {
		q.Borders = append(q.Borders, moldcast.StampOf(day.Begin))
		if open, closing, trades := history.On(day.Date).Period(day.Date); trades {
			q.Borders = append(q.Borders, moldcast.StampOf(open), moldcast.StampOf(closing))
		}
	}
	return q
}
