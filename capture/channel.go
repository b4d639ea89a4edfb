package capture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/store"
)

const (
	reviewEvery = 500 * time.Millisecond // between two calls of Channel.review
	warnEvery   = 10 * time.Second       // A lasting problem is logged at this interval.

	// catchUpLimit is how long packets wait in the inbox for a disk that makes no room. After that they are read again, and
	// the archive refuses their messages.
	catchUpLimit = 30 * time.Second

	// minPause is the time between two batches from which the process counts as having been paused.
	minPause = time.Second
)

// A Channel captures one channel, which is one feed with all its lines (the venue's redundant copies, A and B). It connects a
// receiver, whose arbiter decides what is new and what is missing, to the archive. It reads the datagrams from its inbox.
// Each session is stored as a take, which is one recording. If the sender restarts its numbers, another take begins.
//
// A feed does not wait, and all channels of a node share one mcast.Loop. So a channel waits for nothing unless it has stepped
// aside from that Loop. Each of its turns has these steps:
//
//	congested   If the archive has no room, the packets stay in the inbox and the kernel, which can hold far more.
//	a batch     inbox ─► receiver ─► arbiter ─► recording.Append, which only copies into the archive's write buffer
//	step        stores possible losses that a kill would otherwise hide (doubts.go), and decides whether to stop
//	review      every 500 ms: finds problems (rules.go), samples the rates, and stores the statistics of the lines
//
// The turns own all fields that are not atomic, so the path of a datagram needs no lock of the channel. Any goroutine
// may call the other exported methods. Those that need this state pass a function to a turn with receiver.Do or
// receiver.Post.
type Channel struct {
	cfg        Config
	clock      mcast.Clock
	log        *slog.Logger
	inbox      *mcast.Inbox
	receiver   *receiver.Receiver
	feed       feed.Properties
	sink       *sink  // opens the recordings for the arbiter
	lineCopies *sink  // stores each line as received; nil without Config.RecordLines
	acks       *acker // nil without Config.Acks

	calendar atomic.Pointer[hours.Calendar] // replaces cfg.Calendar, because a reload may change it

	// The watch is the period in which the channel could receive. It starts when a line is first open. The verdict on a day's
	// completeness counts the time before it as an outage.
	watchStart atomic.Int64 // a moldcast.Stamp
	hasOpened  bool         // any line has been open

	// These let congested limit its wait, and keep our own pauses from counting as a silence of the lines.
	batchAt     moldcast.Instant // of the last batch
	resumedAt   moldcast.Instant // of the first batch after the last pause; see minPause
	congestedAt moldcast.Instant // when packets were last left in the inbox
	hadRoomAt   moldcast.Instant // when the archive last had room

	// These serve step and review.
	began, nextReview moldcast.Instant
	health            healthState
	units             unitState
	samples           []sample
	lineSamples       lineSamples
	drops             drops

	// Other goroutines read these.
	silences     atomic.Uint64 // counts the silences of all lines that have ended; each makes the healer (heal.go) search again
	strays       atomic.Uint64 // the arbiter's counter at the last review
	splitAt      atomic.Int64  // when a take began that a slower line has not reached yet, or 0; see awaitSlowLines
	isRecovering atomic.Bool   // a recovery stream was delivering at the last review
	isCreating   atomic.Bool   // a turn has stepped aside until the disk has created a recording

	// These describe the end of Run. If a reload replaces the channel, the new one continues from watchEnd and handover.
	watchEnd moldcast.Stamp
	handover arbiter.Handover   // the sessions that were open at the end
	stop     context.CancelFunc // ends Run; a Node sets it
	err      error              // of Run
	stopped  chan struct{}      // is closed when err and final are set
	final    Status
}

// New returns a channel for lines that are open already. It owns the inbox.
func New(cfg Config, inbox *mcast.Inbox) (_ *Channel, err error) {
	cfg.Receiver.EnsureDefaults()
	problems := &health.Log{To: cfg.Receiver.Log}
	cfg.Receiver.Log = cfg.Receiver.Log.With("channel", cfg.Channel)
	c := &Channel{cfg: cfg, clock: cfg.Receiver.Clock, log: cfg.Receiver.Log, inbox: inbox, stopped: make(chan struct{})}
	c.calendar.Store(&c.cfg.Calendar)
	c.watchStart.Store(int64(c.clock.Wall()))
	c.noteOpening()
	cfg.Receiver.Lines = len(cfg.Lines)
	cfg.Receiver.Peers.Channel = cfg.Channel
	cfg.Receiver.Peers.AreWatched = true // The channel reports unusable peers, so the receiver need not log them.
	c.feed = cfg.Receiver.Framing.Properties()
	c.sink = newSink(c, c.feed)
	c.health = healthState{conditions: newConditions(cfg), log: problems}
	c.units.received = map[string]receivedUnit{}
	c.units.expected.Store(new(expectedUnits))
	// Other feeds than MoldUDP64 are requested from a peer (another moldtape node) as whole packets of a named recording.
	if c.feed.Name != moldcast.DefaultFeed {
		cfg.Receiver.Peers.Take = func(req fill.Request) soup.Take {
			channel, f := c.sink.channelAndFeed(req.Unit)
			return soup.Take{Channel: channel, Feed: f, From: req.From, To: req.To}
		}
	}
	cfg.Receiver.Arbiter.PeriodAt = c.periodAt
	cfg.Receiver.Congested = c.congested
	cfg.Receiver.NeverWaits = true
	cfg.Receiver.StepEvery = reviewEvery / 2
	if cfg.RecordLines {
		c.lineCopies = newSink(c, feed.Raw{}.Properties())
		cfg.Receiver.LineCopies = c.lineCopies
	}
	c.receiver, err = receiver.New(cfg.Receiver, inbox, c.sink)
	if err == nil && len(cfg.Acks.To) > 0 {
		c.acks, err = newAcker(cfg.Acks, c.log)
	}
	return c, err
}

func (c *Channel) periodAt(at moldcast.Stamp) moldcast.Period {
	return hours.Periods{Lasts: cmp.Or(c.cfg.SessionLasts, c.feed.Lasts), Calendar: *c.calendar.Load(), Zone: c.cfg.Zone}.At(at)
}

// started returns the start of the watch.
func (c *Channel) started() moldcast.Stamp { return moldcast.Stamp(c.watchStart.Load()) }

// noteOpening moves the start of the watch to the present for as long as no line has been open.
func (c *Channel) noteOpening() {
	c.hasOpened = c.hasOpened || c.openErr() == nil
	if !c.hasOpened {
		c.watchStart.Store(int64(c.clock.Wall()))
	}
}

// Name returns the name of the channel.
func (c *Channel) Name() string { return c.cfg.Channel }

// Lines returns the addresses on which the lines are received.
func (c *Channel) Lines() (addrs []string) {
	for i := range c.cfg.Lines {
		addrs = append(addrs, c.inbox.Line(i).Addr.String())
	}
	return addrs
}

// silenceLimit is the time without a packet after which a line counts as silent: three heartbeat intervals.
func (c *Channel) silenceLimit() time.Duration {
	return 3 * cmp.Or(c.cfg.Receiver.Arbiter.Heartbeat, c.feed.Quiet, time.Second)
}

// Close closes the sockets. It must not be called during Run.
func (c *Channel) Close() {
	c.inbox.Close()
	c.receiver.Close()
	if c.acks != nil {
		c.acks.socket.Close()
	}
}

// Run captures into archive until ctx is done, or until Config.UntilEnd or
// EndTimeout ends it. It then makes everything durable, closes the recordings
// and sockets, and returns the last status. It does not seal. The error is
// ErrEndTimeout, or the failure of a socket or of the archive.
func (c *Channel) Run(ctx context.Context, archive *store.Archive) (Status, error) {
	defer c.Close()
	c.began = c.clock.Now()
	c.sink.archive = archive
	if c.lineCopies != nil {
		c.lineCopies.archive = archive
	}
	if c.cfg.UntilEnd && c.feed.Endless {
		c.log.Warn("--until-end will not stop the capture, because this feed has no end; set end_timeout, or send a signal", "feed", c.feed.Name)
	}
	var acks sync.WaitGroup
	durable := make(chan struct{}) // is closed after the last sync, so that the last acknowledgement covers it
	if c.acks != nil {
		acks.Go(func() { c.acks.run(durable) })
	}
	err := c.receiver.Run(ctx, c.step)
	c.health.log.Flush()
	c.noteDrops(c.clock.Now())
	if c.receiver.LeavesBacklog {
		c.log.Error("the capture stops before it has stored all received packets; check the disk")
		c.noteUnknownLoss()
	}
	for i := range c.cfg.Lines {
		c.adviseOnSenders(i)
	}
	c.handover = c.receiver.Arbiter.Handover()
	c.noteOpening()
	c.inbox.Close()
	c.watchEnd = c.clock.Wall()
	err = errors.Join(err, c.sink.close(c.receiver.Arbiter), c.lineCopies.close(c.receiver.LineCopies))
	if err != nil {
		err = fmt.Errorf("channel %s: %w", c.Name(), err)
	}
	close(durable)
	acks.Wait()

	if cause := archive.Err(); cause != nil { // A failed archive is the cause of the other errors.
		err = cause
	}
	c.final = c.status(c.receiver.Arbiter.Stats())
	c.final.becomeStopped(err)
	c.err = err
	close(c.stopped)
	return c.final.withCounts(), err
}

// step runs between two batches of packets.
func (c *Channel) step(now moldcast.Instant) error {
	arb := c.receiver.Arbiter
	c.noteGaps(now)
	c.splitAt.Store(int64(arb.SplitAt()))
	if now >= c.drops.due {
		c.noteDrops(now)
	}
	if now >= c.nextReview {
		c.nextReview = now.Add(reviewEvery - time.Duration(now)%reviewEvery) // It is aligned with the steps of an idle channel.
		c.review(now)
	}
	if c.cfg.UntilEnd && arb.Ended() && !c.sink.storage().Failing() {
		c.warnOfUnstarted()
		return receiver.ErrDone
	}
	if c.timedOut(now) {
		return fmt.Errorf("%w %v", ErrEndTimeout, c.cfg.EndTimeout)
	}
	return c.sink.archive.Err()
}

// warnOfUnstarted names the sessions for which Config.UntilEnd does not wait, because they may never send.
func (c *Channel) warnOfUnstarted() {
	for t := range c.receiver.Arbiter.Takes {
		if !t.Ended && !t.HasMessages() {
			c.log.Warn("--until-end does not wait for a session without messages, so its later messages are not recorded", "session", t.Name)
		}
	}
}

// timedOut reports whether the lines have been silent for Config.EndTimeout.
func (c *Channel) timedOut(now moldcast.Instant) bool {
	limit := c.cfg.EndTimeout
	if limit <= 0 || now.Sub(c.lastPacket()) < limit {
		return false
	}
	// After an End of Session the lines are rightly silent, and UntilEnd must wait until the open gaps are filled.
	repairsLastGaps := c.cfg.UntilEnd && c.receiver.Arbiter.Ending()
	return !repairsLastGaps && c.inbox.Idle()
}

// congested reports whether the receiver must leave the packets in the inbox. That is so while the archive loads a recording,
// or while its write buffer is full. The inbox and the kernel hold far more packets than the arbiter and that buffer.
func (c *Channel) congested(now moldcast.Instant) bool {
	if now.Sub(c.batchAt) >= minPause {
		c.resumedAt = now
	}
	c.batchAt = now
	// KeepAlive makes a full inbox hold back its receive ring instead of dropping packets, and other channels may share that
	// ring. Until the archive's first write this costs nothing, because all channels wait for the same journal. But a channel
	// that loads while others already write must not delay them.
	isLoading := c.sink.loading()
	if !isLoading || c.sink.archive.Health().Writes == 0 {
		c.inbox.KeepAlive()
	}
	waitsForDisk := isLoading || c.sink.archive.IsCongested()
	if !waitsForDisk {
		c.hadRoomAt = now
		return false
	}
	if now.Sub(max(c.hadRoomAt, c.resumedAt)) > catchUpLimit {
		return false
	}
	c.congestedAt = now
	return true
}

// readingSince is when the channel began to read its lines without interruption.
func (c *Channel) readingSince() moldcast.Instant { return max(c.began, c.resumedAt, c.congestedAt) }

// lastPacket is when any line last delivered a packet, or else readingSince.
func (c *Channel) lastPacket() moldcast.Instant {
	last := c.readingSince()
	for i := range c.cfg.Lines {
		last = max(last, c.receiver.LastPacket(i))
	}
	return last
}

// review does the periodic work that is too costly for each batch.
func (c *Channel) review(now moldcast.Instant) {
	c.noteOpening()
	c.applyRules(now)
	c.sample(now)
	c.strays.Store(c.receiver.Arbiter.Counters.Strays)
	c.isRecovering.Store(len(c.receiver.Recovering()) > 0)
	openedAt, _ := c.expectsPackets(now) // It is 0 outside the trading hours, and if none are configured.
	c.receiver.Arbiter.IsTrading = openedAt != 0
	c.lineSamples.rotate(now, c.receiver.Arbiter)
	// The stored statistics claim that the lines were watched until now. While packets wait unread, a kill would lose them and
	// make that claim false, so nothing is stored then.
	isBehind := c.congestedAt == c.batchAt || c.inbox.IsBehind()
	for t := range c.receiver.Arbiter.Takes {
		rec := recordingOf(t)
		t.NotePruned(rec.Floor()) // What retention has deleted must not be requested again.
		rec.reportDiscontinuitiesIfDue()
		// A verdict needs to know which lines have delivered, so the statistics are stored at once when a further line has.
		isDue := now.Sub(rec.statsAt) >= statsEvery || c.countLinesOf(t) > rec.statsLines
		if isDue && !isBehind {
			rec.storeStats(t)
		}
	}
}

// Want requests missing messages at once, because a client waits for them. It
// does not block, and returns false if too many calls wait.
func (c *Channel) Want(s moldcast.Session, r moldcast.Range) bool {
	for _, name := range c.sink.sessionOf.Range { // A channel without this session is not woken.
		if name == s {
			return c.receiver.Post(func() { c.receiver.Arbiter.Want(c.clock.Now(), s, r) })
		}
	}
	return true
}
