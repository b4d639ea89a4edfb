package node

import (
	"cmp"
	"context"
	"errors"
	"os"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/health"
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
	*node
	openArchive func() (*store.Archive, error)
	kept        mcast.FDStore // may be nil
	stopping    atomic.Bool

	stopWatchdog, abandonServers context.CancelFunc

	tried   []capture.Config // see Try
	earlier Stopped          // of the nodes that this one has replaced
}

// OpenCapture joins the lines, opens the archive and binds the servers. The lines
// come first, so that packets are buffered while the archive opens.
func OpenCapture(o Options, openArchive func() (*store.Archive, error)) (*Capture, error) {
	configs, err := o.Config.Capture()
	if err != nil {
		return nil, err
	}
	RaiseProcs(5) // Two interfaces, answers, requests and sealing have threads.
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	n := &Capture{node: newNode(o, nil, ifUnresolved), openArchive: openArchive}
	if o.Reloads || isManaged() {
		n.kept = newFDStore(o.Log)
	}
	if err := n.openLines(configs); err != nil {
		return nil, err
	}
	return n, n.open()
}

func (n *Capture) openLines(configs []capture.Config) (err error) {
	for i := range configs {
		configs[i].Receiver.Log = n.Log
		configs[i].FDStore = n.kept
		if isManaged() { // The kernel must buffer the packets of a whole restart. A reload is much shorter.
			configs[i].RingSize = cmp.Or(configs[i].RingSize, mcast.KeptRingSize)
		}
	}
	n.channels, err = capture.Open(configs...)
	return err
}

// open opens all but the lines. It closes those too after an error.
func (n *Capture) open() (err error) {
	n.Archive, err = n.openArchive()
	if err != nil {
		n.channels.Close()
		return err
	}
	if err := n.prepare(); err != nil {
		n.Close()
		return err
	}
	return nil
}

// prepare locks the channels, stores their schemas, and adds the tasks.
func (n *Capture) prepare() error {
	for _, channel := range n.channels {
		if err := n.Archive.LockChannel(channel.Name()); err != nil {
			return err
		}
	}
	n.channels.StoreSchemas(n.Archive, n.Log)
	n.addTask(func(ctx context.Context) { n.channels.ServeRepairs(ctx, n.Archive) })
	n.addTask(func(ctx context.Context) { n.channels.Heal(ctx, n.Archive, remote.DialerOf(n.Archive), n.User) })
	n.addTask(n.unloadIdle)
	return n.serve()
}

// serve binds the servers and adds their tasks. It changes nothing in the archive.
func (n *Capture) serve() error {
	c := n.Config
	all := n.catalogOf()
	shared, streamed := n.offerOf(c.Shared(), all, ""), all
	shared.mold.Upstream = n.channels
	if len(n.channels) == 1 { // A login then needs no session name.
		streamed = n.catalogOf(n.channels.Names()...)
	}
	if err := n.serveArchive(shared, streamed); err != nil {
		return err
	}
	if c.Serve {
		n.serveBooks(all)
	}
	served := httpd.Config{Pprof: c.Pprof, Captures: true}
	served.Signs = c.EvidenceKey != ""
	served.Stamps = c.EvidenceTSA != ""
	rules, hasLimits := c.Retention()
	if hasLimits {
		served.Retention = &rules
	}
	r := capture.Retention{Rules: rules, By: n.User, Log: n.Log, OnWait: func(why error) { n.problems.set("retention", health.LimitsWait, why) }}
	r.OnResult = func(err error) { n.problems.set("retention run", health.Retention, err) }
	n.addTask(func(ctx context.Context) { r.Run(ctx, n.Archive) }) // Without limits, it notes that earlier ones have ended.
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

// Start records until ctx is done or every channel has ended. It then stops the
// servers, but does not wait long for them once hurry is done. It does not seal.
//
// It feeds the watchdog of systemd until hurry is done. Each channel must
// first answer from its own loop, so a channel that hangs causes a restart.
func (n *Capture) Start(ctx, hurry context.Context) {
	watched, stopWatchdog := context.WithCancel(hurry)
	n.stopWatchdog = stopWatchdog
	go feedWatchdog(watched, n.Log, n.channels.Alive)
	hurry, n.abandonServers = context.WithCancel(watched)
	n.begin(ctx, func(ctx context.Context) error { return n.run(ctx, hurry) })
}

func (n *Capture) run(ctx, hurry context.Context) error {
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
	n.services.Close()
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

// Stopped returns the summary after Wait. It does not use the disk.
func (n *Capture) Stopped() Stopped {
	s := Stopped{Event: "stopped", Counters: n.earlier.Counters, Upload: bucket.BacklogOf(n.Archive)}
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
	for _, r := range n.earlier.Recordings {
		if !slices.ContainsFunc(s.Recordings, func(later store.Summary) bool { return later.Ref() == r.Ref() }) {
			s.Recordings = append(s.Recordings, r)
			s.NeverRecorded += r.NeverRecorded
		}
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
