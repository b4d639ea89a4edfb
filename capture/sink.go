package capture

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
)

const (
	maxClosed  = 256         // recordings that Status still lists
	statsEvery = time.Minute // A killed capture loses the statistics of at most this time.

	// A read can be slow or fail, because a segment may be only in a bucket.
	readRetry    = 100 * time.Millisecond
	stopReadWait = 500 * time.Millisecond // for all comparisons at the end of a channel
)

// A sink is the arbiter.Sink of a live channel. The arbiter calls Load for the first packet of a session, to continue what an
// earlier process has stored. It calls Create to begin a take, which is one recording of the session; a sender that
// restarts its numbers begins another.
//
// The arbiter runs on the Loop that all channels share, which must keep reading packets. So loading, comparing with old messages and
// closing happen in the background. The call returns "pending" meanwhile, and the arbiter repeats it:
//
//	arbiter       Load: pending    Load: pending    Load: the stored take
//	background    reads the archive ............... wakes the channel
//
// Only Create waits for the disk, so it steps aside first. Once the channel stops, it has left the Loop, and everything may wait.
type sink struct {
	channel *Channel
	feed    feed.Properties
	archive *store.Archive

	loads         map[arbiter.ID]chan loaded // the results of the calls of Load that are pending
	closed        []*recording               // for Status; the archive may still be closing them
	stoppingSince time.Time                  // when the channel began to stop, or zero

	// These serve Status and the log.
	loadBegan    map[arbiter.ID]time.Time // of each pending Load
	openErr      error
	openErrSince time.Time
	holeWarning  rate.Sometimes
	readWarning  rate.Sometimes
	lastLoss     moldcast.Stamp // when messages were last lost
	messagesLost uint64         // the arbiter's counter at lastLoss

	sessionOf  sync.Map // from each open *recording to its session name, for Channel.Want
	background sync.WaitGroup
	reading    atomic.Bool // a comparison reads the disk
	closeErr   atomic.Pointer[error]
}

// loaded is the result of sink.load: the current take of a session. rec is nil if there is none.
type loaded struct {
	rec       *store.Recording // open for writing
	held      moldcast.Held    // its bounds, holes and doubts
	idleUntil moldcast.Stamp   // see sink.idleUntil
	err       error
}

func newSink(c *Channel, f feed.Properties) *sink {
	return &sink{
		channel: c, feed: f, loads: map[arbiter.ID]chan loaded{},
		loadBegan:   map[arbiter.ID]time.Time{},
		holeWarning: rate.Sometimes{Interval: warnEvery},
		readWarning: rate.Sometimes{Interval: warnEvery},
	}
}

// channelAndFeed returns the channel and the feed of the recordings of a unit, which is a partition of a feed with its own
// sequence numbers.
func (s *sink) channelAndFeed(unit uint32) (channel string, f moldcast.Feed) {
	f = s.feed.Feed(unit)
	f.LineCopy = s == s.channel.lineCopies
	return s.feed.Channel(s.channel.Name(), unit), f
}

// Load returns the current take of a session, if the archive has one. It returns arbiter.ErrPending while it works in the
// background, because it may have to scan a whole journal.
func (s *sink) Load(id arbiter.ID) ([]arbiter.Stored, error) {
	if s.feed.Counts == feed.CountsArrivals {
		return nil, nil // A raw feed is numbered by arrival, so it continues no take.
	}
	result := s.loads[id]
	if result == nil {
		result = make(chan loaded, 1)
		s.loads[id] = result
		closing := slices.Clone(s.closed)
		s.loadBegan[id] = time.Now()
		s.background.Go(func() {
			result <- s.load(id, closing)
			s.channel.inbox.Kick()
		})
	}
	isReady := len(result) > 0
	if !isReady && s.stoppingSince.IsZero() {
		return nil, arbiter.ErrPending
	}
	l := <-result
	delete(s.loads, id)
	delete(s.loadBegan, id)
	s.noteOpen(l.err)
	if l.rec == nil {
		return nil, l.err
	}
	r := s.newRecording(l.rec, id, l.held)
	s.channel.acks.follow(l.rec)
	v := l.rec.View()
	senders := v.Senders()
	return []arbiter.Stored{{
		Writer: r, Session: v.Ref().Session, Held: l.held, IdleUntil: l.idleUntil,
		Senders: senders.Addrs, StaleSenders: senders.StaleSenders, SeqRegressions: senders.SeqRegressions,
	}}, nil
}

// loading reports whether a call of Load still waits for the disk.
func (s *sink) loading() bool {
	if len(s.loads) == 0 { // Even an empty map is slow to iterate over, and this runs for each batch.
		return false
	}
	for _, result := range s.loads {
		if len(result) == 0 {
			return true
		}
	}
	return false
}

// load opens the current take. It first waits for those of the closing recordings that may be that take. A dated feed has no
// session names, and its takes are named after the day on which they began. So there any take of the channel may be current.
func (s *sink) load(id arbiter.ID, closing []*recording) loaded {
	channel, f := s.channelAndFeed(id.Unit)
	for _, r := range closing {
		if r.Ref().Channel == channel && (r.Ref().Session == id.Session || s.feed.Dated()) {
			<-r.released
		}
	}
	current, err := currentView(s.archive, channel, id.Session)
	// The session may have begun on an earlier day. And a reload names the day of a take that its predecessor may have
	// replaced while it stopped.
	hasCurrent := current != nil && !current.Activity().Superseded
	if s.feed.Dated() && !hasCurrent && err == nil {
		current, err = newestTake(s.archive, channel, f)
	}
	// A spec is the user's description of the packet format. A recording is read with one spec, so a changed one begins a take.
	if current == nil || current.Feed().Spec != f.Spec {
		return loaded{err: err}
	}
	rec, err := s.archive.TakeOver(current.Ref())
	if err != nil {
		return loaded{err: err}
	}
	held := s.heldForReceiver(rec)
	return loaded{rec: rec, held: held, idleUntil: s.idleUntil(rec.View(), held)}
}

// idleUntil returns until when stored heartbeats show that the take was still running. That matters after a long time without
// messages, which would otherwise begin a new take. Packets wait while it reads the heartbeats. So it returns 0 without reading
// if the highest message is more recent than moldcast.ShortestNight.
func (s *sink) idleUntil(v *store.View, held moldcast.Held) moldcast.Stamp {
	if time.Duration(s.channel.clock.Wall()+held.Skew-held.HeadTime) < moldcast.ShortestNight {
		return 0
	}
	return IdleUntil(v, held)
}

// IdleUntil returns until when a stored take is known to have been alive, for arbiter.Stored. That is the time of its highest
// message, or of the last heartbeat that continues it. held must describe v. It reads the heartbeats from the disk.
func IdleUntil(v *store.View, held moldcast.Held) moldcast.Stamp {
	cursor := v.Controls(held.HighWaterMark)
	isUnreadable := false
	last := continuity.IdleUntil(held, func(yield func(moldcast.ControlPacket) bool) {
		for {
			m, err := cursor.Next()
			isUnreadable = err != nil && err != io.EOF
			if err != nil || !yield(m) {
				return
			}
		}
	})
	if !isUnreadable || held.Ended {
		return last
	}
	// The files may be in a bucket that is down, which must not begin a take. Their totals still show one heartbeat each.
	// They cannot show a silence within a file, so these heartbeats count without the 12-hour rule of IdleUntil.
	for file := range v.Files() {
		if announced := file.Controls.Announced; announced.Next == held.HighWaterMark {
			last = max(last, announced.Time)
		}
	}
	return last
}

// heldForReceiver returns what rec holds, but hides one kind of hole from the receiver. If a repair has split rec off a
// recording that mixed two takes (IsPart), rec begins with a hole. The receiver would fill that from a peer (another moldtape
// node) that has the same mix. So the hole is left to the automatic repair in heal.go, which compares all takes first.
func (s *sink) heldForReceiver(rec *store.Recording) moldcast.Held {
	held := rec.Held()
	beginsWithHole := len(held.Holes) > 0 && held.Holes[0].Range.First == held.First
	if !beginsWithHole || !s.channel.hasOnlyPeers() {
		return held
	}
	if r := listing.Describe(rec.View()); r.IsPart() && len(r.Held) > 0 {
		held.First = r.Held[0].First
		held.Next = r.Held[0].Next
		held.Holes = slices.DeleteFunc(held.Holes, func(h moldcast.Hole) bool { return h.Range.First < held.First })
	}
	return held
}

// Create begins a new take of a session. cause says why an earlier take is not continued, or is empty.
func (s *sink) Create(id arbiter.ID, cause string) (merge.TakeWriter, error) {
	channel, _ := s.channelAndFeed(id.Unit)
	s.channel.receiver.StepAside()
	s.channel.isCreating.Store(true)
	rec, err := s.archive.RecordNew(channel, id.Session)
	s.channel.isCreating.Store(false)
	s.noteOpen(err)
	if err != nil {
		return nil, err
	}
	if cause != "" && rec.Ref().Take > 1 {
		s.logOf(rec).Warn("NEW TAKE: the session name is used again, so a new recording begins", "why", cause)
	}
	return s.newRecording(rec, id, moldcast.Held{}), nil
}

// logOf returns the log of a recording.
func (s *sink) logOf(rec *store.Recording) *slog.Logger {
	return s.channel.log.With("session", rec.Ref().Session, "take", rec.Ref().Take)
}

// noteOpen remembers for Status whether the last attempt to open a recording has failed, and since when they fail.
func (s *sink) noteOpen(err error) {
	if s.openErr == nil {
		s.openErrSince = time.Now()
	}
	s.openErr = err
}

func (s *sink) newRecording(rec *store.Recording, id arbiter.ID, held moldcast.Held) *recording {
	c := s.channel
	rec.SetLines(c.Lines())
	_, f := s.channelAndFeed(id.Unit)
	rec.SetFeed(f)
	rec.SetQuiet(s.feed.Quiet)
	rec.SetTimestamps(c.cfg.Receiver.Timestamps)
	s.closed = slices.DeleteFunc(s.closed, func(o *recording) bool { return o.Ref() == rec.Ref() })
	log := s.logOf(rec)
	log.Info("recording a session", "stored", moldcast.Range{First: held.First, Next: held.HighWaterMark}.String(), "holes", len(held.Holes))
	r := &recording{
		Adapter: Adapter{rec, s.archive}, sink: s, log: log, ended: held.Ended,
		began: c.clock.Wall(), released: make(chan struct{}),
		statsAt: c.clock.Now().Add(-statsEvery), // The first statistics are due at once, because they mark a restart.
	}
	r.noteDrop()
	s.sessionOf.Store(r, rec.Ref().Session)
	return r
}

// close closes all recordings and waits until they are durable. s may be nil.
func (s *sink) close(arb *arbiter.Arbiter) error {
	if s == nil {
		return nil
	}
	s.stoppingSince = time.Now()
	arb.Close(s.channel.clock.Now())
	s.background.Wait()
	if err := s.closeErr.Load(); err != nil {
		return *err
	}
	return nil
}

// A recording is the merge.TakeWriter for one take of a live channel. New messages go straight to the embedded
// store.Recording. The other methods add the log, the statistics and the doubts (doubts.go).
type recording struct {
	Adapter
	sink     *sink
	log      *slog.Logger
	released chan struct{} // is closed when the archive has closed it

	ended           bool             // it has an End of Session
	replaced        bool             // another take or session has followed it
	undecided       bool             // packets wait for a decision; see noteUndecided
	unreportedSince moldcast.Stamp   // the time of the oldest possible restart that is not logged yet, or 0
	began           moldcast.Stamp   // when this process opened it
	statsAt         moldcast.Instant // when storeStats last ran
	stats           []byte           // the statistics that were stored last
	statsLines      int              // how many lines had delivered by then
	lag             lag              // how long its messages wait until they are durable
}

func recordingOf(t *merge.Take) *recording { return t.Writer.(*recording) }

// Compare compares with the stored messages. If they are not in memory, it reads them into the archive's cache in the
// background, and returns merge.Pending. Only a channel that stops waits for them, up to stopReadWait.
func (r *recording) Compare(first moldcast.Seq, m moldcast.Messages) merge.Match {
	for s := r.sink; ; time.Sleep(time.Millisecond) {
		const onlyInMemory = false
		c, err := compare.Messages(r.View(), first, m, onlyInMemory)
		if err != store.ErrCold {
			return merge.MatchOf(c.Same, c.Different)
		}
		if s.reading.CompareAndSwap(false, true) {
			go r.read(first, m.Clone()) // The end of the channel does not wait for it.
		}
		if s.stoppingSince.IsZero() || time.Since(s.stoppingSince) > stopReadWait {
			return merge.Pending
		}
	}
}

// read fills the archive's cache for a comparison.
func (r *recording) read(first moldcast.Seq, m moldcast.Messages) {
	defer r.sink.channel.inbox.Kick()
	defer r.sink.reading.Store(false)
	if _, err := compare.Messages(r.View(), first, m, mayReadDisk); err != nil && !errors.Is(err, store.ErrClosed) {
		r.sink.readWarning.Do(func() { r.log.Warn("stored messages cannot be read for a comparison", "err", err) })
		time.Sleep(readRetry)
	}
}

// Sample returns the first stored packet. It implements fill.Sampler.
func (r *recording) Sample() (moldcast.Piece, error) { return r.View().Cursor(1).NextHeld() }

func (r *recording) AddControl(m moldcast.ControlPacket) {
	r.Recording.AddControl(m)
	if m.Kind == moldcast.End && !r.ended {
		r.ended = true
		r.log.Info("end of session", "end", m.Next, "holes", len(r.View().Holes()))
	}
}

// Refuse does nothing, because the counters and a stored doubt already report a stray.
func (r *recording) Refuse(*merge.Packet) {}

// Withdraw cancels the End of Session.
func (r *recording) Withdraw() {
	r.Recording.Withdraw()
	if r.ended {
		r.ended = false
		r.log.Warn("the session continues after its End of Session")
	}
}

func (r *recording) SetCurrent(current bool) {
	r.Recording.SetCurrent(current)
	r.replaced = !current
	if c := r.sink.channel; current && r.sink == c.sink { // The copies of single lines are not acknowledged.
		c.acks.follow(r.Recording)
	}
}

// Lose stores a gap that is no longer requested as a hole, with the most exact reason, and logs it.
func (r *recording) Lose(lost moldcast.Range, reason moldcast.HoleReason) {
	hasVenue := len(r.sink.channel.cfg.Receiver.Venues) > 0 // a request server with the venue's own protocol
	if r.sink.feed.Counts == feed.CountsArrivals {
		reason = moldcast.NotCaptured // This host has dropped them.
	} else if !r.sink.feed.Requests && !hasVenue { // The feed has no MoldUDP64 requests either.
		reason = moldcast.NoRetransmission
	}
	r.AddHole(moldcast.Hole{Range: lost, Reason: reason})
	// After a restart, Lose is called again for the old holes, but the counter does not rise. They must not raise another alert.
	c := r.sink.channel
	if total := c.receiver.Arbiter.Counters.MessagesLost; total > r.sink.messagesLost {
		r.sink.messagesLost = total
		r.sink.lastLoss = c.clock.Wall()
	}
	r.sink.holeWarning.Do(func() {
		args := []any{"range", lost, "messages", lost.Len()}
		if hint := r.hintFor(lost, reason); hint != "" {
			args = append(args, "hint", hint)
		}
		r.log.Warn("messages are lost; the hole is filled if they still arrive", args...)
	})
}

// hintFor says how such a loss can be avoided, or returns "".
func (r *recording) hintFor(lost moldcast.Range, reason moldcast.HoleReason) string {
	cfg := &r.sink.channel.cfg.Receiver
	first, _ := r.View().Bounds()
	_, hasOwnProtocol := recovery.Published(r.sink.feed.Name)
	hasServer := r.sink.feed.Requests || hasOwnProtocol
	switch {
	case reason == moldcast.NotCaptured:
		return "this host has dropped the datagrams; raise net.core.rmem_max or rx_ring"
	case reason == moldcast.Quota:
		return "the quota of the login is spent; run repair with another archive, or with another login"
	case !hasServer && len(cfg.Peers.Addrs) == 0:
		return "only another line or another moldtape node (--recovery) can repair this feed"
	case len(cfg.Servers)+len(cfg.Peers.Addrs)+len(cfg.Venues) == 0:
		return "there is no request server (--request-server) and no recovery stream (--recovery)"
	case lost.First == first:
		return "with --start live, a session begins at its first received message"
	}
	return ""
}

// Close stores the last state of t, which next continues unless it is nil. The store's recording is closed in the background,
// because that waits for a sync.
func (r *recording) Close(t, next *merge.Take) {
	s := r.sink
	if next != nil {
		r.replaced = true
		r.Supersede(recordingOf(next).Ref().String())
		if !r.ended && next.Name != t.Name && !s.feed.Dated() {
			r.log.Warn("the sender has begun another session without an End of Session", "next", next.Name)
		}
	}
	s.sessionOf.Delete(r)
	r.noteTail(t)
	r.noteUndecided(false)
	r.AddCaptureStats(s.channel.started(), r.began, s.channel.clock.Wall(), r.encodeStats(t)) // The last statistics mark an orderly stop.
	r.reportDiscontinuities()
	s.closed = append(s.closed[max(0, len(s.closed)+1-maxClosed):], r)
	s.background.Go(func() {
		defer close(r.released)
		// After a full disk the archive writes the rest later, or its Close fails.
		if err := r.Recording.Close(); err != nil && !errors.Is(err, store.ErrDiskFull) {
			s.closeErr.CompareAndSwap(nil, new(fmt.Errorf("recording %v: %w", r.Ref(), err)))
		}
	})
}

func (r *recording) encodeStats(t *merge.Take) []byte {
	measured := t.Stats()
	stats, _ := json.Marshal(CaptureStats{r.sink.channel.lineStatus(measured), secondsOf(&measured.Repair)}) // All fields can be encoded.
	return stats
}

// countLinesOf counts the lines that have delivered a take.
func (c *Channel) countLinesOf(t *merge.Take) (n int) {
	for line := range c.cfg.Lines {
		n += min(len(t.SendersOn(line)), 1)
	}
	return n
}

// storeStats stores the quality of the lines with the recording.
func (r *recording) storeStats(t *merge.Take) {
	c := r.sink.channel
	stats := r.encodeStats(t)
	r.statsLines = c.countLinesOf(t)
	r.statsAt = c.clock.Now()
	if !bytes.Equal(stats, r.stats) {
		r.stats = stats
		r.AddCapture(store.CaptureInfo{Started: c.started().Time(), Began: r.began.Time(), Until: c.clock.Wall().Time(), Stats: stats, IsRunning: true})
	}
	if c.receiver.Arbiter.IsTrading {
		// In the trading hours, even unchanged statistics are stored. They show that the capture ran during a silence.
		r.stats = nil
	}
}
