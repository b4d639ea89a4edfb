package node

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
	framing "github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
	"github.com/moldtape/moldtape/store"
)

// Selection says what a Server serves.
type Selection struct {
	Channels []string // empty for all
	Feed     string   // the protocol of requests; empty for MoldUDP64
	Session  string   // SESSION[@TAKE] for snapshots and a venue's protocol; empty for the current one
}

func usagef(format string, args ...any) error {
	return config.Faults{{Text: fmt.Sprintf(format, args...)}}
}

// serveSelection binds the servers of requests and of snapshots, in the protocols of the selection.
func (n *Server) serveSelection(s Selection) error {
	keys := n.Config.Shared()
	s.Feed = cmp.Or(s.Feed, moldcast.DefaultFeed)
	isOfVenue := s.Feed != moldcast.DefaultFeed
	needsRecording := isOfVenue || keys.Snapshots.IsSet() // Only the requests of MoldUDP64 name their session.
	switch _, supported := recovery.Published(s.Feed); {
	case isOfVenue && !supported:
		return usagef("--feed %s: want cboe-pitch, nyse-pillar, cme-mdp3 or iex-tp; without --feed, any recording is served as MoldUDP64", s.Feed)
	case needsRecording && (!keys.IsSet() || len(s.Channels) != 1):
		return usagef("--feed and snapshots need exactly one --channel NAME, with --listen ADDR, --snapshot-listen ADDR or --snapshot-group G:P")
	case !needsRecording && (s.Session != "" || keys.Requests.Options().String() != ""):
		return usagef("--session and the options of --listen are for a venue's protocol; add --feed NAME")
	}
	catalog := retransmit.NewCatalog(n.Archive, s.Channels, n.Log)
	o := offer{keys: keys, feed: s.Feed, sessions: catalog, cores: n.Archive.Workers(), mayGrow: true}
	if needsRecording {
		list, err := n.recordingsOf(s, catalog)
		if err != nil {
			return err
		}
		o.recordings = venue.Stored(list)
	}
	services := newServices(n.Options)
	bound, err := services.open(o)
	if err != nil {
		return err
	}
	n.Ready.Retransmit = bound.Retransmit
	n.Ready.Snapshot = bound.Snapshot
	n.requests = services.Servers
	for _, task := range services.Tasks {
		n.addServer(task)
	}
	return nil
}

// recordingsOf returns the function that lists the served recordings of a selection with one channel.
func (n *Server) recordingsOf(s Selection, catalog *retransmit.Catalog) (func() []*store.View, error) {
	channel := s.Channels[0]
	// These servers cannot load a recording when it is requested.
	if s.Session != "" || !framing.IsDated(moldcast.Feed{Name: s.Feed}) {
		if _, err := n.Archive.During(channel, 0, store.Forever); err != nil {
			return nil, err
		}
	}
	list := func() []*store.View { return catalog.OfFeed(s.Feed, s.Session) }
	all := catalog.Views()
	switch hasFeed := slices.ContainsFunc(all, func(v *store.View) bool { return v.Feed().Name == s.Feed }); {
	case len(all) > 0 && !hasFeed:
		return nil, usagef("%v is of the feed %s, not %s; want --feed %[2]s", all[0].Ref(), all[0].Feed().Name, s.Feed)
	case s.Session != "" && len(list()) == 0:
		return nil, fmt.Errorf("%w: %s/%s; `moldtape sessions` lists the recordings", store.ErrNotFound, channel, s.Session)
	}
	return list, nil
}
