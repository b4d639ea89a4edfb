// Package node assembles the running process of "capture", "retransmit" and "publish"
// from a configuration: the channels, the archive, and the servers around them.
package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/health"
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
	Reloads    bool          // The node has a configuration file.
	User       string        // for the audit log
	LogDropped func() uint64 // counts the log lines that were lost
}

// node is what both kinds of node have. Its sockets open first, and its tasks start later.
// It has one configuration; a reload replaces it by another node.
type node struct {
	Options
	Archive *store.Archive
	Ready   Ready

	services *Services
	channels capture.Channels // empty if the node only serves
	follower *retransmit.Follower
	streams  retransmit.StreamServers
	live     *live.Server // may be nil
	tasks    []func(context.Context) error

	mayOmit  func(error) bool // reports whether the node runs without a server that cannot be opened
	problems problems

	stop  context.CancelFunc
	ended chan struct{} // is closed when err is set
	err   error
}

func newNode(o Options, archive *store.Archive, mayOmit func(error) bool) *node {
	return &node{Options: o, Archive: archive, services: newServices(o.Config, o.Log), mayOmit: mayOmit, ended: make(chan struct{})}
}

// begin calls run in the background.
func (n *node) begin(ctx context.Context, run func(context.Context) error) {
	ctx, n.stop = context.WithCancel(ctx)
	go func() {
		defer close(n.ended)
		defer n.services.Close()
		n.err = run(ctx)
	}()
}

// Ended is closed when the node has stopped.
func (n *node) Ended() <-chan struct{} { return n.ended }

// Wait waits until the node has stopped, and returns its failure.
func (n *node) Wait() error {
	<-n.ended
	return n.err
}

// omit returns nil if the node can run without the server that has this error.
func (n *node) omit(err error) error {
	if err == nil || !n.mayOmit(err) {
		return err
	}
	n.Log.Error("a server does not start, but the node does; correct the cause, and reload", "err", err)
	n.problems.set(err.Error(), health.NotServing, err)
	return nil
}

// These are the values of node.mayOmit.
func never(error) bool            { return false }
func always(error) bool           { return true }
func ifUnresolved(err error) bool { return errors.As(err, new(*net.DNSError)) }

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

// serveHTTP serves the node, if --http is set. The function describe returns
// the role and the channels.
func (n *node) serveHTTP(describe func(context.Context) (httpd.Document, error), cfg httpd.Config) error {
	if n.Config.HTTP == "" {
		return nil
	}
	port, err := n.services.ListenHTTP(&n.Ready)
	if err != nil {
		return n.omit(err)
	}
	cfg.Port = port
	cfg.Archive = n.Archive
	cfg.Zone = n.Config.Zone.Location()
	cfg.Schemas = n.Config.SchemasFor
	cfg.Opener = n.Config.Opener
	cfg.Version = n.Version
	cfg.LogDropped = n.LogDropped
	cfg.Describe = func(ctx context.Context) (httpd.Document, error) {
		d, err := describe(ctx)
		d.Problems = n.problems.list()
		d.Requests, d.Streams = n.services.Servers.Report(), n.streams.Report()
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
