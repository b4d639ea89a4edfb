package capture

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/calendar"
)

// retryEvery is the pause before a job of a node tries again what has failed, such as a peer or a write to a full disk.
const retryEvery = 10 * time.Second

// A Node records many channels into one archive. A channel or a line that fails does not stop the
// others, and neither does one that a reload adds, changes or removes.
//
// Call Open, Lock and Start in this order. After that, the Node is safe for concurrent use, but only one goroutine may call
// Wait.
type Node struct {
	log      *slog.Logger
	hub      mcast.Lines // has the sockets and receive rings, which the channels share
	clock    mcast.Clock // With one clock, the idle channels share their wake-ups.
	archive  *store.Archive
	problems health.Log
	channels atomic.Pointer[Channels]
	names    atomic.Pointer[[]string]
	lastSeal atomic.Int64            // the last request for a seal; see repairConn.Seal
	ackNode  atomic.Pointer[AckNode] // our identity in acknowledgements; nil until the archive has recorded this start

	// All channels stop together, because they share their receive rings. So a stop first waits until a reload has finished.
	changing  chan struct{}   // the lock that a reload or a stop holds; see lockChanges
	receiving context.Context // ends all channels
	stop      context.CancelFunc
	ends      chan struct{} // gets a value when a channel has ended
}

// Open opens the lines of one or more channels, and keeps trying those that the host cannot open yet.
// Lines with the same group and port must differ in sender or interface. It fails if no line opens.
// All channels must have the same Receiver.Host. Nothing is open after an error.
// Set mayReload if Reload may be called: the queues are then large enough for the packets that arrive during it.
func Open(cfgs []Config, mayReload bool, log *slog.Logger) (*Node, error) {
	host := mcast.HostOrSystem(cfgs[0].Receiver.Host)
	n := newNode(log, host.NewClock())
	n.hub = host.NewLines(cfgs[0].RX, mayReload)
	channels, err := n.open(cfgs, len(cfgs) > 1, nil) // At the start, there are no channels to replace.
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(channels, func(c *Channel) bool { return c.openErr() == nil }) {
		defer channels.Close()
		return nil, channels[0].openErr()
	}
	n.use(channels)
	return n, nil
}

func newNode(log *slog.Logger, clock mcast.Clock) *Node {
	return &Node{log: log, clock: clock, problems: health.Log{To: log}, changing: make(chan struct{}, 1), ends: make(chan struct{}, 1)}
}

// lockChanges excludes other reloads and stops. The lock is a Go channel, because its holder waits for timers, and a goroutine
// that waits for a mutex would keep the virtual time of a test from advancing.
func (n *Node) lockChanges() (unlock func()) {
	n.changing <- struct{}{}
	return func() { <-n.changing }
}

// open returns new channels that do not run yet. They take over the unchanged lines of the channels that a reload replaces. Set
// several if the node has more than one channel, so that the errors of a line name its channel.
func (n *Node) open(cfgs []Config, several bool, replaced Channels) (channels Channels, err error) {
	var lines [][]mcast.ListenConfig
	for _, cfg := range cfgs {
		lines = append(lines, cfg.listen(several))
	}
	inboxes, err := n.hub.Open(lines, replaced.inboxes())
	if err != nil {
		return nil, err
	}
	for i, cfg := range cfgs {
		cfg.Receiver.Clock = cmp.Or(cfg.Receiver.Clock, n.clock)
		c, err := New(cfg, inboxes[i])
		if err != nil {
			n.hub.Remove(inboxes)
			channels.Close()
			for _, inbox := range inboxes {
				inbox.Close()
			}
			return nil, fmt.Errorf("channel %s: %w", cfg.Channel, err)
		}
		channels = append(channels, c)
	}
	return channels, nil
}

// openErr returns the fault of the first line if no line of c is open, and else nil.
func (c *Channel) openErr() error {
	for i := range c.cfg.Lines {
		if c.inbox.LineErr(i) == nil {
			return nil
		}
	}
	return fmt.Errorf("line %s/%s: %w", c.Name(), moldcast.LineName(0), c.inbox.LineErr(0))
}

// use publishes the current list of channels.
func (n *Node) use(channels Channels) {
	n.channels.Store(&channels)
	n.names.Store(new(channels.names()))
	// The heartbeats of the channels are up to a second apart, so they notice one cause at different times.
	// The log waits a few reviews (each channel's periodic check), and then reports them in one line.
	const maxReviews = 4
	n.problems.SetGather(time.Duration(min(len(channels)-1, maxReviews)) * reviewEvery)
}

// Channels returns the current channels, in the order of their configurations. The caller must not change the list.
func (n *Node) Channels() Channels { return *n.channels.Load() }

// Names is like Channels, but returns their names.
func (n *Node) Names() []string { return *n.names.Load() }

// Lock reserves the channels in the archive into which they will record. The error may wrap store.ErrLocked.
func (n *Node) Lock(archive *store.Archive) error {
	n.archive = archive
	for _, name := range n.Names() {
		if err := archive.LockChannel(name); err != nil {
			return err
		}
	}
	return nil
}

// Start runs the channels until ctx is done or each has ended; see Channel.Run.
func (n *Node) Start(ctx context.Context) {
	// The end of ctx stops the channels only indirectly. A reload must finish first, and a slower line must pass a sequence
	// reset that another line has passed.
	n.receiving, n.stop = context.WithCancel(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, func() {
		unlock := n.lockChanges()
		defer unlock()
		n.Channels().awaitSlowLines()
		n.stop()
	})
	n.setDelay(n.Channels()[0].cfg.Delay)
	for _, c := range n.Channels() {
		n.start(c)
	}
}

func (n *Node) setDelay(longest time.Duration) {
	n.hub.SetDelay(mcast.Delay{Longest: longest, Ended: n.archive.SyncSoon})
}

func (n *Node) start(c *Channel) {
	var ctx context.Context
	ctx, c.stop = context.WithCancel(n.receiving)
	c.health.log = &n.problems
	go func() {
		_, err := c.Run(ctx, n.archive)
		// If it is the only channel, or if the archive has failed, the node ends, and Wait reports the error.
		if err != nil && len(n.Channels()) > 1 && n.archive.Err() == nil {
			n.log.Error("a channel has stopped; the others continue", "channel", c.Name(), "err", err)
		}
		select {
		case n.ends <- struct{}{}:
		default:
		}
	}()
}

// StoreHours stores the trading hours of the channels. Call it after Start and after each Reload,
// and again if it fails, as on a full disk. source names the configuration that has listed the channels.
func (n *Node) StoreHours(source string) error {
	calendars := map[string]hours.Calendar{}
	for _, c := range n.Channels() {
		calendars[c.Name()] = *c.calendar.Load()
	}
	return calendar.StoreForCapture(n.archive, calendars, source)
}

func (c *Channel) isRunning() bool {
	select {
	case <-c.stopped:
		return false
	default:
		return true
	}
}

// stopIfEnded reports whether all channels have ended. No reload can start one afterwards.
func (n *Node) stopIfEnded() bool {
	unlock := n.lockChanges()
	defer unlock()
	if slices.ContainsFunc(n.Channels(), (*Channel).isRunning) {
		return false
	}
	n.stop()
	return true
}

// Wait waits until all channels have ended, and returns their failures.
func (n *Node) Wait() error {
	for !n.stopIfEnded() {
		<-n.ends
	}
	var errs []error
	for _, c := range n.Channels() {
		if c.err != nil {
			errs = append(errs, c.err)
		}
	}
	if len(errs) > 1 {
		return fmt.Errorf("%d of %d channels failed: %w", len(errs), len(n.Channels()), errors.Join(errs...))
	}
	return errors.Join(errs...)
}

// Channels are channels of one node.
type Channels []*Channel

// NeverOpened names the channels that have had no open line. They must have stopped.
func (cs Channels) NeverOpened() []string {
	return slices.DeleteFunc(slices.Clone(cs), func(c *Channel) bool { return c.hasOpened }).names()
}

// Named returns a channel, or nil.
func (cs Channels) Named(name string) *Channel {
	for _, c := range cs {
		if c.Name() == name {
			return c
		}
	}
	return nil
}

// WithSources returns the channels that have a request server or a peer, from which Heal can fetch missed messages.
func (cs Channels) WithSources() Channels {
	return slices.DeleteFunc(slices.Clone(cs), func(c *Channel) bool { return len(c.cfg.Receiver.Servers)+len(c.cfg.Receiver.Peers.Addrs) == 0 })
}

func (cs Channels) names() (names []string) {
	for _, c := range cs {
		names = append(names, c.Name())
	}
	return names
}

func (cs Channels) inboxes() (inboxes []*mcast.Inbox) {
	for _, c := range cs {
		inboxes = append(inboxes, c.inbox)
	}
	return inboxes
}

// Close closes the sockets. It must not be called during Run.
func (cs Channels) Close() {
	for _, c := range cs {
		c.Close()
	}
}

// Status returns a snapshot of each channel. It fails if ctx ends first.
func (cs Channels) Status(ctx context.Context) ([]Status, error) {
	all := make([]Status, len(cs))
	for i, c := range cs {
		st, err := c.Status(ctx)
		if err != nil {
			return nil, err
		}
		all[i] = st
	}
	return all, nil
}

// Alive fails if ctx ends before the loop of each running channel has answered. A channel
// that waits for the disk is alive: a restart would not help, and would lose its queued packets.
func (cs Channels) Alive(ctx context.Context) error {
	for _, c := range cs {
		if c.isCreating.Load() { // It waits until the disk has created a recording.
			continue
		}
		hasAnswered := c.receiver.Do(ctx, func() {}) // It is also false for a channel that has ended.
		if !hasAnswered && ctx.Err() != nil {
			return fmt.Errorf("channel %s: %w", c.Name(), ctx.Err())
		}
	}
	return nil
}

// An Upstream lets a server in this process tell the capture that a client waits for missing messages. Channel names the
// channel to tell, or is empty for all.
type Upstream struct {
	Node    *Node
	Channel string
}

// Want calls Channel.Want. Only the channels that record the session react.
func (u Upstream) Want(s moldcast.Session, r moldcast.Range) {
	for _, c := range u.Node.Channels() {
		if u.Channel == "" || u.Channel == c.Name() {
			c.Want(s, r)
		}
	}
}

// Acknowledge makes some channels tell their publishers which messages are durable (acks.go). Each acknowledgement names the
// archive and the number of this start, so the archive must first record the start. On a full disk, that is retried until ctx is
// done.
func (n *Node) Acknowledge(ctx context.Context, channels Channels) {
	for n.ackNode.Load() == nil {
		id, err := n.archive.Identify()
		if err == nil {
			n.ackNode.Store(&AckNode{ID: quorum.NodeID(id.ID), Place: placeOf(n.archive.Dir()), Epoch: id.Starts})
			n.log.Info("acknowledgements to the publisher begin", "node", quorum.NodeID(id.ID), "start", id.Starts)
			break
		}
		n.log.Error("nothing is acknowledged until the archive can record this start", "err", err)
		if errors.Is(err, store.ErrUnknown) || mcast.Sleep(ctx, retryEvery) != nil {
			return
		}
	}
	for _, c := range channels {
		c.Acknowledge(n.ackNode.Load())
	}
}

// placeOf identifies a directory on this machine. It is never 0. With it, a
// publisher can distinguish an archive from its copy.
func placeOf(dir string) uint64 {
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real
	}
	machine, _ := os.ReadFile("/etc/machine-id")
	host, _ := os.Hostname()
	sum := sha256.Sum256(fmt.Appendf(nil, "moldtape archive\x00%s\x00%s\x00%s\x00", machine, host, dir))
	return binary.BigEndian.Uint64(sum[:]) | 1
}
