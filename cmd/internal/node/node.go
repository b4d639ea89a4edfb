// Package node assembles a running process from a configuration. The commands "capture" and "retransmit" run a node: an
// archive, the channels that record into it, and the servers around them. The commands "replay", "conformance" and
// "publish" use only its servers.
//
// A node must keep recording whatever else fails. So each server and each background job is a part (parts.go), which opens,
// fails and is replaced on its own. What cannot open appears as a problem in the status, and is tried again every two seconds.
package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// retryEvery is the pause before a node tries again what it could not open.
const retryEvery = 2 * time.Second

// Options are what a node needs from its command.
type Options struct {
	Config     *config.Config
	Log        *slog.Logger
	Version    string
	Reloads    bool          // The node has a configuration file, which it can reload.
	User       string        // for the audit log
	LogDropped func() uint64 // counts the log lines that were lost

	CommandFlags string // for httpd.Config

	// HTTPSocket is nil, or the result of ServeEarly's handOver. The node then serves HTTP on it, and opens no other port for that.
	HTTPSocket net.Listener

	Console *httpd.Subject // nil unless the node is "moldtape console"
}

// A role has the steps in which the two kinds of node, Capture and Server, differ.
type role interface {
	// plan returns the parts of a configuration. It changes nothing. An error means that the configuration is wrong.
	plan(c *config.Config) ([]part, error)

	// reloadChannels applies a new configuration to the channels and the archive. After an error, nothing has changed.
	reloadChannels(c *config.Config) error

	// retryChannels applies the settings that were left out because a file or an interface was missing, if it exists now.
	retryChannels()

	// channelJobs returns the parts that depend on the running channels.
	channelJobs() []part
}

// node is the core that Capture and Server share. It runs the parts, and applies reloads of the configuration.
//
// Its sockets open first, and its tasks start later. From then on, only the goroutine of supervise changes it, so it needs
// no mutex. A reload replaces Config, so other goroutines must read the field current instead.
type node struct {
	Options
	Archive *store.Archive

	role           role
	recorder       *capture.Node        // nil if the node only serves
	follower       *retransmit.Follower // loads the archive for the servers, and notices its changes
	followerNeeded chan struct{}        // is closed when a server needs the follower
	startFollower  func()               // closes followerNeeded; it may be called many times
	shared         *shared              // the order books and the limits that all parts share
	problems       problems
	current        atomic.Pointer[config.Config] // Config, for other goroutines

	planned []part // the parts of the configuration
	wanted  []part // planned, and the jobs of the running channels
	open    atomic.Pointer[[]*openPart]
	faults  map[string]error // of the last reconcile, by the ID of the part
	running sync.WaitGroup   // the goroutines of the parts

	reloads chan reload
	ended   chan struct{}
}

// A reload passes a new configuration to the goroutine of supervise.
type reload struct {
	config *config.Config
	result chan error
}

func newNode(o Options, archive *store.Archive, r role) *node {
	n := &node{Options: o, Archive: archive, role: r, reloads: make(chan reload), ended: make(chan struct{})}
	n.follower = retransmit.NewFollower(archive, o.Log)
	n.followerNeeded = make(chan struct{})
	n.startFollower = sync.OnceFunc(func() { close(n.followerNeeded) })
	n.current.Store(o.Config)
	n.open.Store(new([]*openPart))
	n.shared = newShared(nil)
	n.renewBooks()
	return n
}

// renewBooks begins without any order books: at the start, and when a reload has changed the keys that decode them.
// Config.BookChanges counts such reloads. The parts that use books have it among their settings, so they are replaced too.
func (n *node) renewBooks() {
	n.shared.opener = books.NewOpener(func(v *store.View) (books.Settings, error) { return n.current.Load().BookSettings(v) })
	images := books.NewImages(n.shared.opener, n.Log)
	n.shared.books = images
	n.shared.images = images
	if len(n.Config.Channels) > 0 { // Building the books of many channels at once could starve the recording.
		n.shared.images = newBackgroundImages(images, &n.problems)
	}
}

// openParts makes the open parts match the planned ones and the jobs of the channels. It returns the errors by part.
func (n *node) openParts(ctx context.Context, scope updateScope) map[string]error {
	n.wanted = append(n.role.channelJobs(), n.planned...)
	if scope == updateAll {
		n.reportLoopbackOnly()
	}
	return n.reconcile(ctx, scope)
}

// reportLoopbackOnly shows the servers that refuse all other hosts in the log and in the status.
func (n *node) reportLoopbackOnly() {
	var all []health.Problem
	for _, f := range WarnOfLoopbackOnly(n.Config, n.Log) {
		all = append(all, health.Problem{Kind: health.LoopbackOnly, Cause: "allow", Text: f.String()})
	}
	n.problems.setAll("allow", all)
}

// followIfNeeded runs the follower, which loads the archive, once a server needs it. A node without servers never loads it.
func (n *node) followIfNeeded(ctx context.Context) {
	select {
	case <-n.followerNeeded:
		n.follower.Run(ctx)
	case <-ctx.Done():
	}
}

// supervise runs the parts, applies reloads and repeats what has failed, until ctx is done.
// The parts continue until serving is done.
func (n *node) supervise(ctx, serving context.Context) {
	for {
		n.startParts(serving)
		select {
		case <-ctx.Done():
			return
		case r := <-n.reloads:
			r.result <- n.reload(ctx, r.config)
		case <-time.After(retryEvery):
			n.role.retryChannels()
			n.reportFaults(n.openParts(ctx, updateFailed))
		}
	}
}

// Reload applies another configuration to a node that has started. Channels and servers that have not changed keep
// running, but close the clients that have lost their access. What is new and cannot open is a problem, as at a start.
//
// An error leaves all as it was. It means that c is wrong, or would replace a channel
// or a server that works by one that cannot open.
func (n *node) Reload(c *config.Config) error {
	r := reload{c, make(chan error, 1)}
	select {
	case n.reloads <- r:
		return <-r.result
	case <-n.ended:
		return errors.New("the node has stopped")
	}
}

// reload does all steps that can fail before it changes anything.
func (n *node) reload(ctx context.Context, c *config.Config) error {
	if err := c.PrepareReload(n.Config); err != nil {
		return err
	}
	planned, err := n.role.plan(c)
	if err != nil {
		return err
	}
	if err := n.checkReplacements(ctx, c, planned); err != nil {
		return err
	}
	if err := n.role.reloadChannels(c); err != nil {
		return err
	}
	if c.BookChanges != n.Config.BookChanges {
		n.renewBooks()
	}
	n.Config = c
	n.current.Store(c)
	n.planned = planned
	n.reportFaults(n.openParts(ctx, updateAll))
	n.problems.setAll("reload", nil) // This removes the problem that Reject has set.
	return nil
}

// Reject reports that a reload has failed. The status shows it until one succeeds.
func (n *node) Reject(err error) {
	n.problems.set(context.Background(), "reload", health.Reload, err)
	n.Log.Error("the reload has failed, so the earlier configuration stays in use", "err", err)
}

// Ended is closed when the node has stopped.
func (n *node) Ended() <-chan struct{} { return n.ended }

// Ready returns the addresses that are open now. It must not be called during Reload.
func (n *node) Ready() (ready Ready) {
	ofChannel := map[string]*Ready{"": &ready} // The parts of the whole node have no channel.
	channels := n.current.Load().Channels
	for _, c := range channels {
		ofChannel[string(c.Name)] = new(Ready)
	}
	for _, p := range n.parts() {
		ofChannel[p.channel].add(p.ready)
	}
	for _, c := range channels {
		channel := ofChannel[string(c.Name)].asChannel(string(c.Name))
		if n.recorder != nil {
			channel.Lines = n.recorder.Channels().Named(channel.Channel).Lines()
		}
		ready.Channels = append(ready.Channels, channel)
	}
	return ready
}

// servers returns the servers of all open parts. ofBooks is nil if the node serves no live books.
func (n *node) servers() (requests retransmit.Servers, streams retransmit.StreamServers, ofBooks *live.Server) {
	for _, p := range n.parts() {
		requests = append(requests, p.Servers...)
		streams = append(streams, p.streams...)
		if p.live != nil {
			ofBooks = p.live
		}
	}
	return requests, streams, ofBooks
}
