package node

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// Server is a node that only serves: an archive, or the live books of another node.
type Server struct{ node }

// OpenServer loads the archive and binds the servers.
func OpenServer(o Options, archive *store.Archive, selection Selection) (_ *Server, err error) {
	channels := selection.Channels
	n := &Server{node{Options: o, Archive: archive}}
	if err := archive.Follow(); err != nil {
		return nil, err
	}
	for _, name := range channels {
		if !slices.ContainsFunc(archive.Views(), func(v *store.View) bool { return v.InChannel(name) }) {
			n.Log.Warn("the archive has no recording of a channel yet", "channel", name, "archive", archive.Dir())
		}
	}
	if err := n.serveSelection(selection); err != nil {
		return nil, err
	}
	n.Ready.Recovery, err = n.serveStreams(n.Config.RecoveryListen, channels)
	if err != nil {
		return nil, err
	}
	catalog := retransmit.NewCatalog(archive, channels, n.Log)
	if n.Config.HTTP != "" {
		n.live = n.newLive(catalog.Current, nil)
		n.addServer(func(ctx context.Context) error {
			n.live.Run(ctx)
			return nil
		})
	}
	describe := func(context.Context) (httpd.Document, error) {
		return httpd.Document{Role: httpd.RoleRetransmit, Served: catalog.Report(), Error: n.follower.Problem()}, nil
	}
	log := n.Log
	if n.Ready.Retransmit != "" {
		log = log.With("protocol", cmp.Or(selection.Feed, moldcast.DefaultFeed), "listen", n.Ready.Retransmit)
	}
	log.Info("serving", "archive", archive.Dir(), "recordings", len(catalog.Views()))
	return n, n.serveHTTP(describe, httpd.Config{Channels: channels})
}

// OpenRelay binds a node that passes on the live books of another node.
func OpenRelay(o Options) (*Server, error) {
	address, err := live.ParseUpstream(o.Config.Relay)
	if err != nil {
		return nil, o.Config.Wrong("relay", err)
	}
	upstream := &live.Upstream{URL: address}
	upstream.Header, upstream.TLS, err = o.Config.HTTPClient(address)
	if err != nil {
		return nil, err
	}
	n := &Server{node{Options: o}}
	n.live = n.newLive(nil, upstream)
	n.addTask(func(ctx context.Context) {
		go n.live.TryUpstream(ctx) // A silent upstream must not delay a stop.
		n.live.Run(ctx)
	})
	describe := func(context.Context) (httpd.Document, error) {
		return httpd.Document{Role: httpd.RoleRetransmit, Relay: upstream.String()}, nil
	}
	return n, n.serveHTTP(describe, httpd.Config{})
}

func (n *Server) newLive(current func(channel string) *store.View, upstream *live.Upstream) *live.Server {
	c := n.Config
	return live.New(live.Config{Current: current, Upstream: upstream, Clients: c.LiveClients, Log: n.Log})
}

// Run serves until ctx is done or a server fails.
func (n *Server) Run(ctx context.Context) error {
	serving, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	<-n.start(serving, fail)
	if err := context.Cause(serving); !errors.Is(err, context.Cause(ctx)) {
		return err
	}
	return nil
}

// Counters returns the totals of the servers by their names in JSON.
func (n *Server) Counters() map[string]uint64 {
	totals := n.requests.Stats().Totals()
	for _, s := range n.requests {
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
