package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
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
	// blockingThreads counts the threads that wait in system calls: for two interfaces, answers, requests and sealing.
	blockingThreads = 5
)

// Capture is the node of "moldtape capture". Package capture records the channels. This type adds the archive, the servers,
// the background jobs and the contact with systemd. Each server or job is a part: it opens and fails on its own, and a
// reload replaces it if the text in its field settings has changed.
//
// The command calls OpenCapture, Start, Wait, Stopped and Close, in that order. A packet that is not received may be lost
// for good, so the recording comes first: the lines (the multicast groups of the feeds) open before the archive, and no failed
// server stops them.
//
// The embedded node runs the parts, and calls this type back through the interface role. n.recorder has the channels, and
// n.planned the parts that the configuration wants. openParts makes the open parts match those and the channelJobs. supervise
// then applies reloads, and retries what has failed. n.problems has the faults that the status shows.
type Capture struct {
	*node
	storeOptions func(*config.Config) bucket.Options
	fdStore      mcast.FDStore // keeps the sockets during a restart; nil outside systemd
	stopping     atomic.Bool

	hasStarted bool          // The channels have begun to record.
	omitted    config.Faults // the settings that are left out, because a file or an interface is missing
	earlier    Stopped       // the summary of the channels that a reload has replaced or removed
	err        error         // is set before ended is closed
}

// OpenCapture joins the lines, opens the archive and binds the servers. The lines come first, so that packets
// are buffered while the archive opens. It fails only for wrong settings, for an unusable or locked archive,
// or if no line opens. Any other fault is a problem in the status, and the node keeps trying.
func OpenCapture(o Options, storeOptions func(*config.Config) bucket.Options) (*Capture, error) {
	RaiseProcs(blockingThreads)
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	n := &Capture{storeOptions: storeOptions}
	if isManaged() {
		n.fdStore = newFDStore(o.Log)
	}
	configs, omitted, err := n.channelConfigs(o.Config, o.Log)
	if err != nil {
		return nil, err
	}
	recorder, err := capture.Open(configs, o.Reloads, o.Log)
	if err != nil {
		return nil, err
	}
	archive, err := o.Config.OpenWriter(storeOptions(o.Config))
	if err != nil {
		recorder.Channels().Close()
		return nil, err
	}
	n.node = newNode(o, archive, n)
	n.recorder = recorder
	if err = recorder.Lock(archive); err == nil {
		n.planned, err = n.plan(o.Config)
	}
	if err != nil {
		n.Close()
		return nil, err
	}
	n.reportOmitted(omitted)
	n.reportFaults(n.openParts(context.Background(), updateAll))
	return n, nil
}

// channelConfigs returns the configuration of each channel, and the settings that are left out. It adds the log and what a
// restart under systemd needs.
func (n *Capture) channelConfigs(c *config.Config, log *slog.Logger) ([]capture.Config, config.Faults, error) {
	configs, omitted, err := c.Capture()
	for i := range configs {
		configs[i].Receiver.Log = log
		configs[i].FDStore = n.fdStore
		if isManaged() { // The kernel must buffer the packets of a whole restart.
			configs[i].RingSize = cmp.Or(configs[i].RingSize, mcast.KeptRingSize)
		}
	}
	return configs, omitted, err
}

// reloadChannels implements role. It applies c to the channels and the archive. After an error, nothing has changed.
func (n *Capture) reloadChannels(c *config.Config) error {
	configs, omitted, err := n.channelConfigs(c, n.Log)
	if err != nil {
		return err
	}
	stopped, err := n.recorder.Reload(configs)
	if err != nil {
		return err
	}
	bucket.Tune(n.Archive, c.WriterOptions(n.storeOptions(c)))
	c.UseRequestRate()
	n.earlier = n.earlier.add(stopped)
	n.reportOmitted(omitted)
	return nil
}

// retryChannels implements role. It does nothing unless the set of missing files and interfaces has changed, or a line that
// has not found its feed now has a route to another interface.
func (n *Capture) retryChannels() {
	omissionsChanged := len(n.omitted) > 0 && !slices.Equal(n.omitted, n.Config.Omitted())
	if !omissionsChanged && !slices.ContainsFunc(n.recorder.Channels(), (*capture.Channel).IsRerouted) {
		return
	}
	configs, omitted, err := n.channelConfigs(n.Config, n.Log)
	var stopped []capture.Status
	if err == nil {
		stopped, err = n.recorder.Retry(configs)
	}
	if err != nil {
		omitted = config.Faults{{Text: err.Error()}}
	}
	n.earlier = n.earlier.add(stopped)
	n.reportOmitted(omitted)
}

// reportOmitted shows the settings that are left out as problems in the status, and logs the new ones.
func (n *Capture) reportOmitted(omitted config.Faults) {
	var problems []health.Problem
	for _, fault := range omitted {
		if !slices.Contains(n.omitted, fault) {
			n.Log.Error("a setting cannot be used, but the node records; it is tried again", "err", fault.String())
		}
		key := fault.Path[strings.LastIndex(fault.Path, ".")+1:]
		problems = append(problems, health.Problem{Kind: health.NotInUse, Cause: causeOf(key, fault.MissingInterface), Text: fault.String()})
	}
	if len(omitted) == 0 && len(n.omitted) > 0 {
		n.Log.Info("all settings of the channels are in use now")
	}
	n.omitted = omitted
	n.problems.setAll("omitted", problems)
}

// channelJobs implements role. The settings of these jobs are the pointers to their channels, so a job is replaced whenever
// its channel is.
func (n *Capture) channelJobs() (jobs []part) {
	channels := n.recorder.Channels()
	// Storing new trading hours costs a sync of the disk for each channel, so it waits until the recording has begun.
	// Its settings are the pointer to the configuration, so it is repeated after each reload.
	if n.hasStarted {
		storeHours := func(*Services) error { return n.recorder.StoreHours(n.Config.Source) }
		jobs = append(jobs, part{name: "hours", kind: health.NoHours, settings: fmt.Sprintf("%p", n.Config), open: storeHours})
	}
	for _, c := range channels {
		serve := func(ctx context.Context) { n.recorder.ServeRepairs(ctx, c) } // for "moldtape repair" in another process
		jobs = append(jobs, newJob("repairs of "+c.Name(), fmt.Sprintf("%p", c), serve))
	}
	// Healing fetches what the archive lacks from the peers and request servers of the channels that have any.
	healed := channels.WithSources()
	heal := func(ctx context.Context) { healed.Heal(ctx, n.Archive, remote.DialerOf(n.Archive), n.User) }
	jobs = append(jobs, newJob("heal", settingsOf(healed), heal))
	settle := func(ctx context.Context) { channels.SettleStrays(ctx, n.Archive, remote.DialerOf(n.Archive)) }
	jobs = append(jobs, newJob("strays", settingsOf(channels), settle))
	// A channel with the key ack reports to its publisher which messages are on disk.
	if slices.ContainsFunc(n.Config.Channels, func(c config.Channel) bool { return len(c.Ack) > 0 }) {
		acknowledge := func(ctx context.Context) { n.recorder.Acknowledge(ctx, channels) }
		jobs = append(jobs, newJob("ack", settingsOf(channels), acknowledge))
	}
	return jobs
}

// plan implements role. It returns the servers and jobs that c configures, and opens nothing.
func (n *Capture) plan(c *config.Config) ([]part, error) {
	// Requests are answered from all recordings of the archive. Recovery streams have their own catalog, which is limited to
	// the node's channel if it has only one.
	all, streamed := n.catalogOf(), n.catalogOf()
	streamed.Channels = func() []string {
		if names := n.recorder.Names(); len(names) == 1 { // A login then needs no session name.
			return names
		}
		return nil
	}
	servers, err := n.archiveParts(c, n.offerOf(c.Shared(), all, currentSession), streamed)
	if err != nil {
		return nil, err
	}
	web := site{pages: httpd.Config{Describe: n.describe, Captures: true}, settings: settingsOf(c.Serve)}
	if c.Serve { // The key serve also adds live order books to the HTTP port.
		web.books = n.liveBooksOf(all)
	}
	jobs := []part{n.retentionJob(c), newJob("unload", "", n.unloadIdle)}
	return slices.Concat(n.schemaParts(c), jobs, servers, n.webParts(c, web)), nil
}

// retentionJob returns the job that deletes old segments. It also runs if no limit is configured, to note that the limits
// of an earlier configuration have ended.
func (n *Capture) retentionJob(c *config.Config) part {
	rules, _ := c.Retention()
	return newJob("retention", settingsOf(rules), func(ctx context.Context) {
		r := capture.Retention{Rules: rules, By: n.User, Log: n.Log}
		r.OnWait = func(why error) { n.problems.set(ctx, "retention", health.LimitsWait, why) }
		r.OnResult = func(err error) { n.problems.set(ctx, "retention run", health.Retention, err) }
		r.Run(ctx, n.Archive)
	})
}

// schemaParts returns the jobs that copy each channel's schemas, which describe its messages, into the archive. Their settings
// are the pointer c, so each reload repeats them, because the files may have changed.
func (n *Capture) schemaParts(c *config.Config) (parts []part) {
	for i, channel := range c.Channels {
		name, venue := string(channel.Name), channel.Framing.Properties().Feed(0).Venue().Name
		storeSchemas := func(*Services) error {
			schemas, err := c.ChannelSchemas(i)
			if err != nil {
				return err
			}
			return n.Archive.StoreSchemas(name, venue, schemas)
		}
		parts = append(parts, part{channel: name, name: "schema", kind: health.NoSchema, settings: fmt.Sprintf("%p", c), open: storeSchemas})
	}
	return parts
}

// unloadIdle frees the memory of the recordings of past days, until ctx is done.
func (n *Capture) unloadIdle(ctx context.Context) {
	for mcast.Sleep(ctx, time.Hour) == nil {
		n.Archive.Resident().UnloadIdle()
	}
}

// describe returns the fields of the status that only a capture has.
func (n *Capture) describe(ctx context.Context) (d httpd.Document, err error) {
	if n.stopping.Load() {
		return d, errors.New("the node is stopping")
	}
	d.Role = httpd.RoleCapture
	d.Upload = bucket.BacklogOf(n.Archive)
	d.Clock = n.Archive.Health().Clock
	d.Captured, err = n.recorder.Channels().Status(ctx)
	return d, err
}

// Start records until ctx is done or every channel has ended, and then stops the servers. hurry is done when the exit becomes
// urgent; the servers then get only serverGrace. Start does not seal, that is, move the journal into segment files.
//
// It feeds the watchdog of systemd until hurry is done. Each channel must
// first answer from its own loop, so a channel that hangs causes a restart.
func (n *Capture) Start(ctx, hurry context.Context) {
	go feedWatchdog(hurry, n.Log, func(ctx context.Context) error { return n.recorder.Channels().Alive(ctx) })
	go func() {
		defer close(n.ended)
		defer n.closeParts()
		n.err = n.run(ctx, hurry)
	}()
}

// Wait waits until the node has stopped, and returns its failure.
func (n *Capture) Wait() error {
	<-n.ended
	return n.err
}

// run records until ctx is done. The servers have their own context, so that they keep answering until the channels have
// stopped.
func (n *Capture) run(ctx, hurry context.Context) error {
	defer context.AfterFunc(ctx, func() { n.stopping.Store(true) })()
	abandon := make(chan struct{})
	defer context.AfterFunc(hurry, func() { time.AfterFunc(serverGrace, func() { close(abandon) }) })()
	serving, stopServing := context.WithCancel(context.Background())
	recording, stopRecording := context.WithCancel(ctx)
	n.recorder.Start(recording)
	var supervising sync.WaitGroup
	supervising.Go(func() {
		n.startParts(serving) // The HTTP port starts first, because openParts now waits for the disk to store the hours.
		n.hasStarted = true
		n.reportFaults(n.openParts(recording, updateFailed))
		n.supervise(recording, serving)
	})
	err := n.recorder.Wait()
	n.stopping.Store(true)
	stopRecording()
	stopServing()
	supervising.Wait()
	ended := make(chan struct{})
	go func() {
		n.running.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-abandon:
	}
	return err
}

// Close closes the lines and the archive. It returns the first failure of the archive.
func (n *Capture) Close() error {
	n.closeParts()
	n.recorder.Channels().Close()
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
	NeverOpened   []string         `json:"never_opened,omitempty"` // the channels that have had no open line
	Upload        *bucket.Backlog  `json:"upload,omitempty"`

	// These are set if exactly one session was recorded.
	FirstSeq   *moldcast.Seq `json:"first_seq,omitempty"`   // the first message that is not pruned
	NextSeq    *moldcast.Seq `json:"next_seq,omitempty"`    // the first missing message, or else HeadSeq
	DurableSeq *moldcast.Seq `json:"durable_seq,omitempty"` // each lower message is on disk, or its loss is
	HeadSeq    *moldcast.Seq `json:"head_seq,omitempty"`    // one past the highest stored message

	Recordings []store.Summary `json:"-"`
}

// Stopped returns the summary after Wait. It does not use the disk.
func (n *Capture) Stopped() Stopped {
	channels, _ := n.recorder.Channels().Status(context.Background()) // It fails only if the context ends.
	s := n.earlier.add(channels)
	s.Upload = bucket.BacklogOf(n.Archive)
	s.NeverOpened = n.recorder.Channels().NeverOpened()
	if len(s.NeverOpened) > 0 && s.Verdict.Sound() { // No recording shows what such a channel has missed.
		s.Verdict = store.Unverified
	}
	return s
}

// add returns the summary after further channels have stopped. If a recording is in earlier and in channels, as after a
// reload, only its later state counts.
func (earlier Stopped) add(channels []capture.Status) Stopped {
	s := Stopped{Event: "stopped", Counters: earlier.Counters, Channels: channels}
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
	for _, r := range earlier.Recordings {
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
