package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

const (
	// gcPercent is low, because the heap consists mostly of buffers, which cost the collector little.
	gcPercent = 40
	// serverGrace is how long a slow client may delay an urgent exit.
	serverGrace = 600 * time.Millisecond
)

// Capture is a node that records.
type Capture struct {
	node
	stopping atomic.Bool
}

// OpenCapture joins the lines, opens the archive and binds the servers. The lines
// come first, so that packets are buffered while the archive opens.
func OpenCapture(o Options, openArchive func() (*store.Archive, error)) (*Capture, error) {
	configs, err := o.Config.Capture()
	if err != nil {
		return nil, err
	}
	var sockets mcast.FDStore
	if isManaged() {
		sockets = &fdStore{Log: o.Log}
	}
	for i := range configs {
		configs[i].Receiver.Log = o.Log
		configs[i].FDStore = sockets
		configs[i].Delay = capture.DelayFor(len(configs), o.Config.Sync)
	}
	RaiseProcs(5) // Two interfaces, answers, requests and sealing have threads.
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	n := &Capture{node: node{Options: o}}
	n.channels, err = capture.Open(configs...)
	if err != nil {
		return nil, err
	}
	n.Archive, err = openArchive()
	if err != nil {
		n.channels.Close()
		return nil, err
	}
	if err := n.prepare(); err != nil {
		n.Close()
		return nil, err
	}
	return n, nil
}

// prepare locks the channels, stores their schemas, and adds the tasks.
func (n *Capture) prepare() (err error) {
	c := n.Config
	for _, channel := range n.channels {
		if err := n.Archive.LockChannel(channel.Name()); err != nil {
			return err
		}
		n.Ready.Channels = append(n.Ready.Channels, ReadyChannel{Channel: channel.Name(), Lines: channel.Lines()})
	}
	n.channels.StoreSchemas(n.Archive, n.Log)
	n.addTask(func(ctx context.Context) { n.channels.ServeRepairs(ctx, n.Archive) })
	n.addTask(func(ctx context.Context) { n.channels.Heal(ctx, n.Archive, remote.DialerOf(n.Archive), n.User) })
	n.addTask(n.unloadIdle)
	var only []string // With one channel, a login needs no session name.
	if len(c.Channels) == 1 {
		only = []string{string(c.Channels[0].Name)}
	}
	n.Ready.Retransmit, err = n.serveRequests(c.RetransmitListen.Address(), nil)
	if err != nil {
		return err
	}
	n.Ready.Recovery, err = n.serveStreams(c.RecoveryListen, only)
	if err != nil {
		return err
	}
	for i, channel := range c.Channels {
		if err := n.serveChannel(channel, &n.Ready.Channels[i]); err != nil {
			return fmt.Errorf("channel %s: %w", channel.Name, err)
		}
	}
	served := httpd.Config{Pprof: c.Pprof}
	served.Signs = c.EvidenceKey != ""
	served.Stamps = c.EvidenceTSA != ""
	if rules, ok := c.Retention(); ok {
		served.Retention = &rules
		r := capture.Retention{Rules: rules, By: n.User, Log: n.Log}
		n.addTask(func(ctx context.Context) { r.Run(ctx, n.Archive) })
	}
	if slices.ContainsFunc(c.Channels, func(c config.Channel) bool { return len(c.Ack) > 0 }) {
		n.addTask(func(ctx context.Context) { n.channels.Acknowledge(ctx, n.Archive, n.Log) })
	}
	return n.serveHTTP(n.describe, served)
}

// unloadIdle frees the recordings of past days, until ctx is done.
func (n *Capture) unloadIdle(ctx context.Context) {
	for mcast.Sleep(ctx, time.Hour) == nil {
		store.UnloadIdle(n.Archive)
	}
}

// serveChannel binds the addresses that serve only this channel.
func (n *Capture) serveChannel(channel config.Channel, ready *ReadyChannel) (err error) {
	names := []string{string(channel.Name)}
	ready.Retransmit, err = n.serveRequests(channel.RetransmitListen.Address(), names)
	if err != nil {
		return err
	}
	ready.Recovery, err = n.serveStreams(channel.RecoveryListen, names)
	return err
}

func (n *Capture) describe(ctx context.Context) (d httpd.Document, err error) {
	if n.stopping.Load() {
		return d, errors.New("the node is stopping")
	}
	d.Role = httpd.RoleCapture
	d.Upload = bucket.BacklogOf(n.Archive)
	d.Clock = n.Archive.Health().Clock
	d.Captured, err = n.channels.Status(ctx)
	return d, err
}

// FeedWatchdog feeds the watchdog of systemd until ctx is done. Each channel must
// first answer from its own loop, so a channel that hangs causes a restart.
func (n *Capture) FeedWatchdog(ctx context.Context) {
	feedWatchdog(ctx, n.Log, n.channels.Alive)
}

// Run records until ctx is done or every channel has ended. It then stops the
// servers, but does not wait long for them once hurry is done. It does not seal.
func (n *Capture) Run(ctx, hurry context.Context) error {
	defer context.AfterFunc(ctx, func() { n.stopping.Store(true) })()
	abandon := make(chan struct{})
	defer context.AfterFunc(hurry, func() { time.AfterFunc(serverGrace, func() { close(abandon) }) })()
	serving, stopServing := context.WithCancel(context.Background())
	ended := n.start(serving, func(err error) { n.Log.Error("a server has stopped; the capture continues", "err", err) })
	err := n.channels.Run(ctx, n.Archive, n.Config.Source, n.Log)
	n.stopping.Store(true)
	stopServing()
	select {
	case <-ended:
	case <-abandon:
	}
	return err
}

// Close closes the lines and the archive. It returns the first failure of the archive.
func (n *Capture) Close() error {
	n.channels.Close()
	failure, err := n.Archive.Err(), n.Archive.Close()
	if failure != nil {
		return failure
	}
	return err
}

// Stopped is the event at the end of a capture. Its counters are the sums of all channels.
type Stopped struct {
	Event   string        `json:"event"`
	Verdict store.Verdict `json:"verdict"`
	merge.Counters
	Holes         int              `json:"holes"`
	NeverRecorded uint64           `json:"never_recorded"` // messages before a late join
	Channels      []capture.Status `json:"channels"`
	Upload        *bucket.Backlog  `json:"upload,omitempty"`

	// These are set if exactly one session was recorded.
	FirstSeq   *moldcast.Seq `json:"first_seq,omitempty"`
	NextSeq    *moldcast.Seq `json:"next_seq,omitempty"`
	DurableSeq *moldcast.Seq `json:"durable_seq,omitempty"`
	HeadSeq    *moldcast.Seq `json:"head_seq,omitempty"`

	Recordings []store.Summary `json:"-"`
}

// Stopped returns the summary after Run. It does not use the disk.
func (n *Capture) Stopped() Stopped {
	s := Stopped{Event: "stopped", Upload: bucket.BacklogOf(n.Archive)}
	s.Channels, _ = n.channels.Status(context.Background()) // It fails only if the context ends.
	var sessions []capture.SessionStatus
	for _, c := range s.Channels {
		s.Counters.Add(c.Counters)
		s.Holes += c.Holes()
		sessions = append(sessions, c.Sessions...)
		for _, line := range c.LineCopies {
			s.Recordings = append(s.Recordings, line.Summary())
		}
	}
	for _, session := range sessions {
		summary := session.Summary()
		s.Recordings = append(s.Recordings, summary)
		s.NeverRecorded += summary.NeverRecorded
	}
	s.Verdict = store.WorstOf(s.Recordings)
	if len(sessions) == 1 {
		only := &sessions[0]
		s.FirstSeq = &only.FirstSeq
		s.NextSeq = &only.NextSeq
		s.DurableSeq = &only.DurableSeq
		s.HeadSeq = &only.HeadSeq
	}
	return s
}
