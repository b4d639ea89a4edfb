// Package node assembles the running process of "capture", "retransmit" and "publish"
// from a configuration: the channels, the archive, and the servers around them.
package node

import (
	"context"
	"log/slog"
	"slices"
	"sync"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// Options are what a node needs from its command.
type Options struct {
	Config     *config.Config
	Log        *slog.Logger
	Version    string
	User       string        // for the audit log
	LogDropped func() uint64 // counts the log lines that were lost
}

// node is what both kinds of node have. Its sockets open first, and its tasks start later.
type node struct {
	Options
	Archive *store.Archive
	Ready   Ready

	channels capture.Channels // empty if the node only serves
	follower *retransmit.Follower
	requests retransmit.Servers
	streams  retransmit.StreamServers
	live     *live.Server // nil in a capture
	tasks    []func(context.Context) error
}

// start runs the tasks until ctx is done. It reports their errors to failed, and
// closes the returned channel when all have ended.
func (n *node) start(ctx context.Context, failed func(error)) <-chan struct{} {
	var running sync.WaitGroup
	for _, task := range n.tasks {
		running.Go(func() {
			if err := task(ctx); err != nil {
				failed(err)
			}
		})
	}
	ended := make(chan struct{})
	go func() {
		running.Wait()
		close(ended)
	}()
	return ended
}

// addTask adds a task that cannot fail.
func (n *node) addTask(run func(context.Context)) {
	n.tasks = append(n.tasks, func(ctx context.Context) error {
		run(ctx)
		return nil
	})
}

// addServer adds a task that waits until the archive is loaded. Until then,
// requests and logins wait in their socket, and the channels already receive.
func (n *node) addServer(run func(context.Context) error) {
	if n.follower == nil {
		n.follower = retransmit.NewFollower(n.Archive, n.Log)
		n.addTask(n.follower.Run)
	}
	n.tasks = append(n.tasks, func(ctx context.Context) error {
		n.follower.WaitLoaded(ctx)
		return run(ctx)
	})
}

// serveRequests answers requests for the named channels, or for all, unless addr
// is empty. It returns the address that was bound.
func (n *node) serveRequests(addr config.Address, channels []string) (string, error) {
	if addr == "" {
		return "", nil
	}
	cfg := retransmit.Config{Sessions: retransmit.NewCatalog(n.Archive, channels, n.Log), Cores: n.Archive.Workers(), Log: n.Log}
	keys := n.Config.Requests
	keys.RetransmitListen = config.Service(addr)
	cfg.Upstream = slices.DeleteFunc(slices.Clone(n.channels), func(c *capture.Channel) bool {
		return len(channels) > 0 && !slices.Contains(channels, c.Name())
	})
	server, err := ListenRequests(keys, cfg)
	if err != nil {
		return "", err
	}
	n.requests = append(n.requests, server)
	n.addServer(server.Run)
	return server.Addr().String(), nil
}

// serveStreams is like serveRequests, for recovery streams.
func (n *node) serveStreams(addr config.Address, channels []string) (string, error) {
	if addr == "" {
		return "", nil
	}
	catalog := retransmit.NewCatalog(n.Archive, channels, n.Log)
	for _, c := range n.channels {
		catalog.Captured = append(catalog.Captured, c.Name())
	}
	server, err := listenStreams(n.Config, addr, catalog, n.Log)
	if err != nil {
		return "", err
	}
	n.streams = append(n.streams, server)
	n.addServer(server.Run)
	return server.Addr().String(), nil
}

// serveHTTP serves the node, if --http is set. The function describe returns
// the role and the channels.
func (n *node) serveHTTP(describe func(context.Context) (httpd.Document, error), cfg httpd.Config) error {
	if n.Config.HTTP == "" {
		return nil
	}
	port, err := ListenHTTP(n.Config, n.Log, &n.Ready)
	if err != nil {
		return err
	}
	cfg.Port = port
	cfg.Archive = n.Archive
	cfg.Zone = n.Config.Zone.Location()
	cfg.Schemas = n.Config.SchemasFor
	cfg.Version = n.Version
	cfg.LogDropped = n.LogDropped
	cfg.Describe = func(ctx context.Context) (httpd.Document, error) {
		d, err := describe(ctx)
		d.Requests, d.Streams = n.requests.Report(), n.streams.Report()
		if n.live != nil {
			d.Live = new(n.live.Stats())
		}
		return d, err
	}
	if n.live != nil {
		cfg.Live = n.live
		port.Clients = n.Config.LiveClients
	}
	n.addTask(func(ctx context.Context) {
		if err := port.Serve(ctx, httpd.Handler(ctx, cfg)); err != nil {
			n.Log.Error("the HTTP server has stopped; the node continues", "err", err)
		}
	})
	return nil
}
