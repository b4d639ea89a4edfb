package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// Server is a node that only serves: an archive, or the live books of another node.
type Server struct {
	*node
	selection Selection
}

// Selection says what the servers of the top level serve.
type Selection struct {
	Channels []string // empty for all
	Feed     string   // the protocol of requests; empty for MoldUDP64
	Session  string   // SESSION[@TAKE] for snapshots and a venue's protocol; empty for the current one
}

func usagef(format string, args ...any) error {
	return config.Faults{{Text: fmt.Sprintf(format, args...)}}
}

// OpenServer loads the archive and binds the servers. With the key relay, it needs no archive.
func OpenServer(o Options, archive *store.Archive, selection Selection) (*Server, error) {
	n := &Server{newNode(o, archive, never), selection}
	return n, n.serve()
}

func (n *Server) serve() error {
	if n.Config.Relay != "" {
		return n.serveRelay()
	}
	if err := n.Archive.Follow(); err != nil {
		return err
	}
	s := n.selection
	keys, catalog := n.Config.Shared(), n.catalogOf(s.Channels...)
	keys.Feed = cmp.Or(s.Feed, keys.Feed)
	shared := n.offerOf(keys, catalog, s.Session)
	for _, name := range s.Channels {
		if !slices.ContainsFunc(n.Archive.Views(), func(v *store.View) bool { return v.InChannel(name) }) {
			n.Log.Warn("the archive has no recording of a channel yet", "channel", name, "archive", n.Archive.Dir())
			shared.venue.MayBeEmpty = true
		}
	}
	if err := n.checkSelection(keys, catalog); err != nil {
		return err
	}
	if err := n.serveArchive(shared, catalog); err != nil {
		return err
	}
	if keys.HasAny() {
		catalog.WarnOfSharedNames()
	}
	n.serveBooks(catalog)
	describe := func(context.Context) (httpd.Document, error) {
		return httpd.Document{Role: httpd.RoleRetransmit, Served: catalog.Report(), Error: n.follower.Problem()}, nil
	}
	log := n.Log
	if n.Ready.Retransmit != "" {
		log = log.With("protocol", keys.Feed, "listen", n.Ready.Retransmit)
	}
	log.Info("serving", "archive", n.Archive.Dir(), "recordings", len(catalog.Views()))
	return n.serveHTTP(describe, httpd.Config{Channels: s.Channels})
}

// checkSelection compares the flags with each other and with the archive.
func (n *Server) checkSelection(keys config.Services, catalog *retransmit.Catalog) error {
	s := n.selection
	needsRecording := keys.Feed != moldcast.DefaultFeed || keys.Snapshots.IsSet() // Only the requests of MoldUDP64 name their session.
	switch {
	case keys.Protocol() != keys.Feed:
		return usagef("--feed %s: want cboe-pitch, nyse-pillar, cme-mdp3 or iex-tp; without --feed, any recording is served as MoldUDP64", s.Feed)
	case !needsRecording && (s.Session != "" || keys.Requests.Options().String() != ""):
		return usagef("--session and the options of --listen are for a venue's protocol; add --feed NAME")
	case !needsRecording:
		return nil
	case !keys.IsSet() || len(s.Channels) != 1:
		return usagef("--feed and snapshots need exactly one --channel NAME, with --listen ADDR, --snapshot-listen ADDR or --snapshot-group G:P")
	}
	if s.Session != "" { // These servers cannot load a recording when it is requested.
		if _, err := n.Archive.During(s.Channels[0], 0, store.Forever); err != nil {
			return err
		}
	}
	all := catalog.Views()
	switch hasFeed := slices.ContainsFunc(all, func(v *store.View) bool { return v.Feed().Name == keys.Feed }); {
	case len(all) > 0 && !hasFeed:
		return usagef("%v is of the feed %s, not %s; want --feed %[2]s", all[0].Ref(), all[0].Feed().Name, keys.Feed)
	case s.Session != "" && len(catalog.OfFeed(keys.Feed, s.Session)) == 0:
		return fmt.Errorf("%w: %s/%s; `moldtape sessions` lists the recordings", store.ErrNotFound, s.Channels[0], s.Session)
	}
	return nil
}

// serveRelay passes on the live books of another node.
func (n *Server) serveRelay() error {
	address, err := live.ParseUpstream(n.Config.Relay)
	if err != nil {
		return n.Config.Wrong("relay", err)
	}
	upstream := &live.Upstream{URL: address}
	upstream.Header, upstream.TLS, err = n.Config.HTTPClient(address)
	if err != nil {
		return err
	}
	n.live = live.New(live.Config{Upstream: upstream, Clients: n.Config.LiveClients, Log: n.Log})
	n.addTask(func(ctx context.Context) {
		go n.live.TryUpstream(ctx) // A silent upstream must not delay a stop.
		n.live.Run(ctx)
	})
	describe := func(context.Context) (httpd.Document, error) {
		return httpd.Document{Role: httpd.RoleRetransmit, Relay: upstream.String()}, nil
	}
	return n.serveHTTP(describe, httpd.Config{})
}

// AddFileFault shows a fault of the files from which the archive was imported. The recordings alone may look sound.
func (n *Server) AddFileFault(fault error) { n.problems.set(fault.Error(), health.FileFault, fault) }

// Start serves until ctx is done or a server fails.
func (n *Server) Start(ctx context.Context) { n.begin(ctx, n.run) }

func (n *Server) run(ctx context.Context) error {
	serving, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	ended := n.start(serving, fail)
	<-serving.Done() // A reload may have left no server.
	<-ended
	if err := context.Cause(serving); !errors.Is(err, context.Cause(ctx)) {
		return err
	}
	return nil
}

// Counters returns the totals of the servers by their names in JSON.
func (n *Server) Counters() map[string]uint64 {
	totals := n.services.Servers.Stats().Totals()
	for _, s := range n.services.Servers {
		totals["kernel_dropped"] += s.KernelDropped()
	}
	for _, s := range n.streams {
		for name, total := range s.Stats().Totals() {
			totals["recovery_"+name] += total
		}
	}
	if n.live != nil {
		for name, total := range measure.Totals(n.live.Stats()) {
			totals["live_"+name] = total
		}
	}
	return totals
}
