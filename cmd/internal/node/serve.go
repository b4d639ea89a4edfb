package node

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// Server is the node of "moldtape retransmit". It records nothing, and serves an archive that another process may write.
// With the key relay, it instead passes on the live books of another node.
//
// The embedded node runs parts, which are servers and background jobs. The Server only decides which parts there are (plan).
// The node opens them, retries those that fail, and applies reloads. A catalog selects the recordings that a server offers.
type Server struct {
	*node
	selection Selection
}

// A Selection has the flags that say what the servers at the top level of the configuration serve.
type Selection struct {
	Channels []string // empty for all
	Feed     string   // the protocol of requests; empty for MoldUDP64
	Session  string   // SESSION[@TAKE] for snapshots and a venue's protocol; empty for the current one
}

func usagef(format string, args ...any) error {
	return config.Faults{{Text: fmt.Sprintf(format, args...)}}
}

// OpenServer loads the archive and binds the servers. With the key relay, it needs no archive.
// With a configuration file, it needs only one server that opens, and keeps trying the others.
func OpenServer(o Options, archive *store.Archive, selection Selection) (_ *Server, err error) {
	n := &Server{selection: selection}
	n.node = newNode(o, archive, n)
	n.planned, err = n.plan(o.Config)
	if err != nil {
		return nil, err
	}
	faults := n.openParts(context.Background(), updateAll)
	hasConfigFile := o.Reloads
	mayOmit := hasConfigFile && slices.ContainsFunc(n.parts(), (*openPart).isServer)
	for _, p := range n.wanted {
		if err := faults[p.id()]; err != nil && !mayOmit {
			n.closeParts()
			return nil, err
		}
	}
	n.reportFaults(faults)
	if archive != nil {
		n.logServing()
	}
	return n, nil
}

func (n *Server) logServing() {
	log := n.Log
	if addr := n.Ready().Retransmit; addr != "" {
		log = log.With("protocol", cmp.Or(n.selection.Feed, moldcast.DefaultFeed), "listen", addr)
	}
	log.Info("serving", "archive", n.Archive.Dir(), "recordings", len(n.catalogOf(n.selection.Channels...).Views()))
}

// A Server records no channels, so these methods of role have nothing to do.
func (n *Server) reloadChannels(*config.Config) error { return nil }
func (n *Server) retryChannels()                      {}
func (n *Server) channelJobs() []part                 { return nil }

// plan implements role. It loads the archive, and returns the parts (servers and jobs) that c configures, without opening them.
func (n *Server) plan(c *config.Config) ([]part, error) {
	if c.Relay != "" {
		return n.planRelay(c)
	}
	if err := n.Archive.Resident().Update(); err != nil {
		return nil, err
	}
	s := n.selection
	// keys are the settings of the servers at the top level of the configuration, and shared is what those servers offer.
	keys, catalog := c.Shared(), n.catalogOf(s.Channels...)
	keys.Feed = cmp.Or(s.Feed, keys.Feed)
	shared := n.offerOf(keys, catalog, s.Session)
	for _, name := range s.Channels {
		if !slices.ContainsFunc(n.Archive.Resident().Views(), func(v *store.View) bool { return v.InChannel(name) }) {
			n.Log.Warn("the archive has no recording of a channel yet", "channel", name, "archive", n.Archive.Dir())
			shared.venue.MayBeEmpty = true // The servers need not repeat this warning.
		}
	}
	if err := n.checkSelection(keys, catalog); err != nil {
		return nil, err
	}
	parts, err := n.archiveParts(c, shared, catalog)
	if err != nil {
		return nil, err
	}
	if keys.HasAny() { // The servers of the top level find a session by its name, which several channels may use.
		catalog.WarnOfSharedNames()
	}
	describe := func(context.Context) (httpd.Document, error) {
		return httpd.Document{Role: httpd.RoleRetransmit, Served: catalog.Report(), Error: n.follower.Problem(), Console: n.Console}, nil
	}
	web := site{pages: httpd.Config{Describe: describe, Channels: s.Channels}, books: n.liveBooksOf(catalog)}
	return append(parts, n.webParts(c, web)...), nil
}

// checkSelection compares the flags with each other and with the archive.
func (n *Server) checkSelection(keys config.Services, catalog *retransmit.Catalog) error {
	s := n.selection
	// Only the requests of MoldUDP64 name their session. For all other servers, the flags must select the recording.
	needsRecording := keys.Feed != moldcast.DefaultFeed || keys.Snapshots.IsSet()
	switch {
	case keys.Protocol() != keys.Feed: // The request protocol of this feed is not supported.
		return usagef("--feed %s: want cboe-pitch, nyse-pillar, cme-mdp3 or iex-tp; without --feed, any recording is served as MoldUDP64", s.Feed)
	case !needsRecording && (s.Session != "" || keys.Requests.Options().String() != ""):
		return usagef("--session and the options of --listen are for a venue's protocol; add --feed NAME")
	case !needsRecording:
		return nil
	case !keys.IsSet() || len(s.Channels) != 1:
		return usagef("--feed and snapshots need exactly one --channel NAME, with --listen ADDR, --snapshot-listen ADDR or --snapshot-group G:P")
	}
	// These servers cannot load a recording when it is requested, so the whole channel is loaded now. OwnLines checks it against
	// only its own lines of the audit log.
	if s.Session != "" {
		if _, err := n.Archive.Load(store.Query{Channel: s.Channels[0], Check: store.OwnLines}); err != nil {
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

// planRelay passes on the live books of another node.
func (n *Server) planRelay(c *config.Config) ([]part, error) {
	address, err := live.ParseUpstream(c.Relay)
	if err != nil {
		return nil, c.Wrong("relay", err)
	}
	upstream := &live.Upstream{URL: address}
	upstream.Header, upstream.TLS, err = c.HTTPClient(address)
	if err != nil {
		return nil, err
	}
	trusted, _ := os.ReadFile(c.HTTPCA) // HTTPClient has checked the file, if there is one.
	// A reload replaces the HTTP port if the credentials or the trusted certificates have changed.
	web := site{settings: settingsOf(upstream.Header, string(trusted))}
	web.books = func(s *Services) {
		s.live = live.New(live.Config{Upstream: upstream, Clients: c.LiveClients, Log: s.log})
		s.addJob(func(ctx context.Context) {
			go s.live.TryUpstream(ctx) // It is not awaited, because a node that does not answer must not delay a stop.
			s.live.Run(ctx)
		})
	}
	web.pages.Describe = func(context.Context) (httpd.Document, error) {
		return httpd.Document{Role: httpd.RoleRetransmit, Relay: upstream.String()}, nil
	}
	return n.webParts(c, web), nil
}

// Start serves until ctx is done.
func (n *Server) Start(ctx context.Context) {
	go func() {
		defer close(n.ended)
		n.supervise(ctx, ctx)
		n.running.Wait()
	}()
}

// Counters returns the totals of the servers by their names in JSON.
func (n *Server) Counters() map[string]uint64 {
	requests, streams, ofBooks := n.servers()
	totals := requests.Stats().Totals()
	for _, s := range requests {
		totals["kernel_dropped"] += s.KernelDropped()
	}
	for _, s := range streams {
		for name, total := range s.Stats().Totals() {
			totals["recovery_"+name] += total
		}
	}
	if ofBooks != nil {
		for name, total := range measure.Totals(ofBooks.Stats()) {
			totals["live_"+name] = total
		}
	}
	return totals
}
