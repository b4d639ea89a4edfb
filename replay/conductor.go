package replay

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/replay/pace"
)

const (
	maxLogs   = 20               // bounds the log lines about holes, and those about recorded times
	longPause = 10 * time.Minute // of real time; a user may take it for a hang
)

// The conductor is the main loop of a replay. It takes items (packets, holes, heartbeats and ends) from the read-ahead,
// waits until each is due, and sends it. In between, it runs the user's commands, such as pause and seek.
//
// A stream is one recording with its destination, and a hole is a range of messages that the recording lacks. The
// read-ahead is the goroutine that reads all streams, and passes their items on in chunks, ordered by time. A loop is one
// pass through all streams; see Config.Loop.
//
// One goroutine with a thread of its own owns the conductor. It never reads the disk, because that would make packets late.
// Other goroutines reach it only through Player.commands, and see its progress in Player.status.
//
// Times of type Instant are real time, and those of type Stamp are recorded time. This file has the loop, and outlet.go has
// the sending for a single stream. Each stream has a window, which tracks what it has published, in order to answer requests.
type conductor struct {
	player   *Player
	cfg      *Config
	streams  []Stream // as they are sent in this loop
	clock    Waiter
	schedule *pace.Schedule   // the clock of the replay: it says when a recorded time is due
	limiter  pace.Limiter     // bounds the rate at which a late replay catches up
	startAt  moldcast.Instant // No packet is due before it.

	ahead   *readAhead
	chunk   chunk
	items   []item // the part of chunk that is not played yet
	drained bool   // no further chunk follows

	outlets []*outlet                          // by stream: its state of sending
	now     moldcast.Instant                   // when the current runOnce began
	beats   ordered.Earliest[moldcast.Instant] // by stream: the earliest time at which a heartbeat may be due
	delays  ordered.Earliest[moldcast.Instant] // by stream: when a packet that was delayed on purpose (impaired) is due
	ended   int                                // how many streams have ended in this loop

	batch         [][]byte                    // the datagrams of the next Send
	sockets       mcast.Sockets               // the outlet.socket of each
	dues          [batchSize]moldcast.Instant // when each packet of batch was due
	controlPacket []byte                      // the buffer for a heartbeat or End of Session

	status  Status
	steps   steps         // what the user has requested from a paused replay, and is not sent yet
	settled chan struct{} // closed when the commands and steps have taken effect; nil if no Player.Settled waits

	loggedPauseEnd moldcast.Stamp // the recorded time at which the last logged pause ends
	offset         moldcast.Stamp // what was added to the recorded times to correct steps of their clock
	firstTime      moldcast.Stamp // recorded time of the first packet

	tally
}

// A tally is what the conductor counts for its report and its status.
type tally struct {
	counts              Report
	timing              timingMeter
	holesMet            int              // for maxLogs; unlike counts.Holes, it includes those that were waited for
	passed, total       float64          // sequence numbers of all streams in this loop, for Status.Percent
	firstSent, firstDue moldcast.Instant // when the first packet was sent, and when it was due
}

func newConductor(p *Player, s *pace.Schedule) *conductor {
	return &conductor{player: p, cfg: &p.cfg, clock: p.cfg.Waiter, schedule: s, status: p.Status(),
		limiter: pace.NewLimiter(p.cfg.CatchUp), timing: newTimingMeter(!p.cfg.Pace.Max),
		batch: make([][]byte, 0, batchSize), sockets: make(mcast.Sockets, 0, batchSize)}
}

// run plays all loops, until the replay is over, fails or is interrupted.
func (c *conductor) run() (err error) {
	now := c.clock.Now()
	if c.cfg.StartAt != 0 && c.cfg.StartAt < c.clock.Wall() {
		c.cfg.Log.Warn("the start time has passed, so the replay starts now", "start_at", c.cfg.StartAt.Time())
	}
	c.startAt = now + moldcast.Instant(max(0, c.cfg.StartAt-c.clock.Wall()))
	c.beginLoop(now)
	for done := false; !done && err == nil; {
		done, err = c.runOnce()
	}
	for _, o := range c.outlets { // Packets that impaired lines hold back count as published, so they must be sent.
		if o.lines == nil {
			continue
		}
		o.lines.settle()                                        // releases those that wait for reordering
		if err := o.lines.advance(moldcast.Never); err != nil { // By Never, all delayed ones are due.
			c.counts.SendErrors++
		}
		c.scheduleLines(o)
	}
	c.ahead.close()
	if err == ErrInterrupted && c.status.Over() { // All was played. Only the repetition of End of Session was cut short.
		return nil
	}
	return err
}

// beginLoop starts one pass through all streams; see Config.Loop. The clock stays paused until the read-ahead is full.
func (c *conductor) beginLoop(now moldcast.Instant) {
	c.streams = *c.player.streams.Load()
	c.outlets = nil
	c.now = now
	c.ended = 0
	c.passed, c.total = 0, 0
	c.status.Ended = false
	c.steps = steps{}
	c.beats = ordered.NewEarliest[moldcast.Instant](len(c.cfg.Streams))
	c.delays = ordered.NewEarliest[moldcast.Instant](len(c.cfg.Streams))
	c.schedule.Pause(now)
	c.schedule.Rewind(now)
	for i, s := range c.streams {
		o := &outlet{stream: i, sender: s.Sender, window: c.player.window(i), next: s.sentRange().First}
		o.window.ended.Store(false)
		c.outlets = append(c.outlets, o)
		c.total += float64(s.sentRange().Len())
		o.lines, _ = s.Sender.(*Impaired) // nil for a plain socket
		o.socket, _ = s.Sender.(*mcast.InOrder)
		c.beats.Set(i, now)
		c.findOtherTakes(o, &s)
		o.venue, _ = s.newEncoder() // New has checked the feed.
		if o.venue == nil {         // MoldUDP64, which needs no encoder
			c.heartbeat(o, s.Range.First, now) // Receivers then notice a lost first packet.
		} else {
			o.recordedEnd, _ = s.View.Ended() // Another feed sends an end only where the venue has sent one.
		}
	}
	c.restartReadAhead(c.beginning)
}

// findOtherTakes finds the other takes of s. Each restart of the recorded sender begins a new take under the same session
// name, and each take is a stream. Only one of them may send at a time, and only the last one ends the session.
func (c *conductor) findOtherTakes(o *outlet, s *Stream) {
	for i := range c.streams {
		switch other := &c.streams[i]; {
		case !s.takesTurnsWith(other): // It is another session.
		case other.Begins < s.Begins:
			o.earlier = append(o.earlier, c.player.window(i))
		case other.Begins > s.Begins:
			o.isContinued = true
		}
	}
}

// beginning returns the sequence number and the recorded time at which a stream starts in each loop.
func (c *conductor) beginning(stream int) (moldcast.Seq, moldcast.Stamp, error) {
	s := &c.cfg.Streams[stream] // The read-ahead calls this, so it must not use c.streams.
	return s.Range.First, s.Since, nil
}

// restartReadAhead discards what was read ahead, and reads the streams from a new position.
func (c *conductor) restartReadAhead(from origin) {
	var spare []chunk
	if c.ahead != nil {
		spare = c.ahead.close()
	}
	c.chunk = chunk{}
	c.items = nil
	c.drained = false
	c.status.Waiting = false
	c.offset = 0
	c.limiter.Forget()
	c.ahead = c.player.startReadAhead(from, c.schedule.Speed(), spare)
}

// runOnce is one round of the main loop. It does what is due now, or waits until something may be due.
func (c *conductor) runOnce() (done bool, err error) {
	for range len(c.player.commands) {
		(<-c.player.commands)(c)
	}
	now := c.clock.Now()
	c.now = now
	it := c.update(now)
	if c.player.quit.Load() {
		return true, ErrInterrupted
	}
	due := moldcast.Never
	busy := -1 // the stream that is about to send a packet, and so needs no heartbeat
	if it != nil {
		due = c.schedule.Due(it.time)
		if it.kind == packet {
			due = c.limiter.Release(due)
			if due <= now {
				busy = int(it.stream)
			}
		}
	}
	c.beat(now, busy)
	err = c.sendDelayed(now)
	switch {
	case err != nil:
		return true, err
	case it != nil && (due <= now || c.playsAtOnce(it)):
		return false, c.play(it, now)
	case c.drained && c.ahead.err != nil: // All that was read before the error is played.
		return true, c.ahead.err
	case !c.drained || !c.lingered(): // Items remain, or a stream still repeats its End of Session.
		c.logLongPause(it, now, due)
		c.clock.Until(min(due, c.delays.Time(), c.beats.Time(), c.nextStatus(now, due)), c.player.wake)
	case c.status.Over(): // This was the last loop.
		return true, nil
	default:
		c.status.Loop++
		c.player.enterLoop(c.status.Loop)
		c.beginLoop(now)
	}
	return false, nil
}

// logLongPause warns once of a long wait for an item. A recorded clock that has jumped forwards looks the same.
func (c *conductor) logLongPause(it *item, now, due moldcast.Instant) {
	isLong := due != moldcast.Never && due.Sub(max(now, c.startAt)) >= longPause
	if isLong && it.time != c.loggedPauseEnd {
		c.loggedPauseEnd = it.time
		c.cfg.Log.Warn("the recording has a long pause, or its clock has jumped forwards", "session", c.outlets[it.stream].window.session.String(),
			"seq", it.First, "wait", due.Sub(now).Round(time.Second), "help", "--max-idle 1s shortens it")
	}
}

// nextStatus returns when to wake up only to update the status, so that its position moves while a feed is silent. It
// returns Never if the next item is due soon, because a wake-up just before a packet could delay it.
func (c *conductor) nextStatus(now, due moldcast.Instant) moldcast.Instant {
	if due == moldcast.Never || due < now.Add(2*time.Second) {
		return moldcast.Never
	}
	return now.Add(time.Second)
}

// playsAtOnce reports whether an item need not wait for its time, because it sends nothing or the user has requested a step.
// An omitted item stands for what cannot be converted to MoldUDP64.
func (c *conductor) playsAtOnce(it *item) bool {
	return it.kind == hole || it.kind == omitted || c.steps != steps{}
}

// update starts or stops the clock, and publishes the status. It returns the next
// item, or nil if none is ready.
func (c *conductor) update(now moldcast.Instant) (next *item) {
	s := &c.status
	full := c.ahead.full.Load() // The read-ahead has once read all that it can, so playing may begin.
	if full && c.fetch() {
		next = &c.items[0]
		s.Waiting = false
		c.moveTo(c.outlets[next.stream], next.First)
	}
	if !s.Paused || c.drained { // Steps apply only to a paused replay that has items left.
		c.steps = steps{}
	}
	if full && !s.Paused && !s.Waiting {
		c.schedule.Start(max(now, c.startAt))
	} else {
		c.schedule.Pause(now)
	}
	s.Position = c.position(now)
	if s.Position == 0 && s.Paused { // It was paused before the first packet.
		s.Position = c.player.firstTime()
	}
	s.Percent = 100 * c.passed / max(c.total, 1)
	s.Packets, s.Messages = c.counts.Packets, c.counts.Messages
	if !c.cfg.Pace.Max {
		s.Speed = c.schedule.Speed()
	}
	c.player.mu.Lock()
	c.player.status = *s
	c.player.mu.Unlock()
	if c.settled != nil && full && c.steps == (steps{}) {
		close(c.settled)
		c.settled = nil
	}
	return next
}

// position returns the recorded time at now, or 0 before the first packet.
func (c *conductor) position(now moldcast.Instant) moldcast.Stamp {
	return c.schedule.Position(now) - c.offset
}

// moveTo sets the position of a stream, also for its request servers.
func (c *conductor) moveTo(o *outlet, seq moldcast.Seq) {
	c.advanceTo(o, seq)
	o.window.position.Store(uint64(seq))
}

// advanceTo is moveTo for a packet that was sent. The servers have got its position before that.
func (c *conductor) advanceTo(o *outlet, seq moldcast.Seq) {
	c.passed += float64(int64(seq - o.next)) // negative after a seek backwards
	o.next = seq
}

// fetch takes the next chunk from the read-ahead if the current one is used up. It reports whether an item is ready, and
// never blocks.
func (c *conductor) fetch() bool {
	if len(c.items) > 0 {
		return true
	}
	if c.chunk.items != nil {
		c.ahead.free <- c.chunk
		c.chunk = chunk{}
	}
	select {
	case c.chunk = <-c.ahead.ready:
		c.items = c.chunk.items
		c.drained = c.chunk.items == nil // The channel is closed.
	default:
		// The disk is too slow. The flag makes the read-ahead pass on even a partial chunk. Each such spell counts once.
		if !c.ahead.starving.Swap(true) && c.schedule.Running() {
			c.counts.Starved++
		}
	}
	return len(c.items) > 0
}

// play handles the next item. While the replay is paused, a packet or an end uses up one of the requested steps.
func (c *conductor) play(it *item, now moldcast.Instant) error {
	o := c.outlets[it.stream]
	if c.status.Paused && (it.kind == packet || it.kind == end) {
		c.steps = steps{max(c.steps.packets-1, 0), max(c.steps.messages-int(it.Len()), 0)}
		c.schedule.Step(it.time)
	}
	if it.kind == packet {
		return c.send(o, c.collect(o, now))
	}
	c.items = c.items[1:]
	switch {
	case it.kind == hole:
		return c.handleHole(o, it)
	case it.kind == end:
		return c.end(o, it.First)
	case it.kind == omitted:
		c.counts.Unconverted++
	case o.venue != nil: // Only heartbeats remain. A feed other than MoldUDP64 sends the recorded datagram.
		return c.sendRecorded(o, it)
	case !c.status.Paused: // MoldUDP64 makes its own heartbeat at the recorded time.
		c.heartbeat(o, it.First, now)
	}
	return nil
}

// collect fills c.batch with the next packet, which is of the stream first, and with those after it that are due and can be
// sent in the same call. It returns their items. During a pause nothing is due, so a step sends exactly one packet.
func (c *conductor) collect(first *outlet, now moldcast.Instant) (batch []item) {
	c.batch = c.batch[:0]
	c.sockets = c.sockets[:0]
	for i := range min(len(c.items), batchSize) {
		it := &c.items[i]
		due := c.schedule.Due(it.time)
		o := c.outlets[it.stream]
		fitsBatch := it.kind == packet && (o == first || o.socket != nil && first.socket != nil)
		if i > 0 && (!fitsBatch || due > now || c.limiter.Release(due) > now) {
			break
		}
		c.dues[i] = min(due, now) // A step sends a packet before it is due.
		c.limiter.Sent(c.dues[i], now)
		c.schedule.Sent(it.time, c.cfg.Pace.Unit.Count(int(it.Len()), len(it.data)))
		c.batch = append(c.batch, it.data)
		c.sockets = append(c.sockets, o.socket)
	}
	batch, c.items = c.items[:len(c.batch)], c.items[len(c.batch):]
	return batch
}

// handleHole applies Config.OnHole to a range of messages that the recording lacks.
func (c *conductor) handleHole(o *outlet, it *item) error {
	text := "a hole was skipped"
	switch c.cfg.OnHole {
	case Stop:
		c.counts.Holes++
		return &StopError{o.window.session, it.Range, it.reason}
	case Wait:
		c.status.Waiting = true
		text = "the replay waits until a hole is filled"
	case Skip:
		c.counts.Holes++
		if it.reason == moldcast.Damaged {
			c.counts.Damaged++
		}
	}
	c.holesMet++
	if c.holesMet <= maxLogs {
		c.cfg.Log.Warn(text, "session", o.window.session.String(), "messages", it.Range.String(), "reason", string(it.reason))
	} else if c.holesMet == maxLogs+1 {
		c.cfg.Log.Warn("further holes are only counted")
	}
	return nil
}

// reportTimeFault counts and logs a packet whose recorded time was corrected.
func (c *conductor) reportTimeFault(o *outlet, it *item) {
	text := "a packet has a wrong time, which is ignored"
	count := &c.counts.TimeOutliers
	if it.fault.Kind == moldcast.StepBack {
		text = "the clock of the recording was set back; the schedule continues from the new time"
		count = &c.counts.ClockSteps
	}
	*count++
	if *count <= maxLogs {
		c.cfg.Log.Warn(text, "session", o.window.session.String(), "seq", it.First, "jump", it.fault.Jump)
	}
}

// account updates the report, the status and the windows for packets that were just sent. The clock is read only
// before the Send (began) and after it, so the packets get times that are spread evenly between the two.
func (c *conductor) account(items []item, dues []moldcast.Instant, began moldcast.Instant) {
	ended := c.clock.Now()
	for i := range items {
		it := &items[i]
		o := c.outlets[it.stream]
		o.lastSent = ended
		c.advanceTo(o, it.Next)
		sent := began + (ended-began)*moldcast.Instant(i+1)/moldcast.Instant(len(items))
		c.counts.Packets++
		if c.counts.Packets == 1 {
			if c.firstTime == 0 {
				c.firstTime = it.time
			}
			c.firstSent = sent
			c.firstDue = dues[i]
		}
		c.counts.Messages += it.Len()
		c.counts.Bytes += uint64(it.size)
		if it.Empty() { // The packet has no numbered message.
			c.counts.Unsequenced++
		}
		c.timing.add(dues[i], sent)
		if !c.cfg.Pace.Max {
			c.status.Late = time.Duration(sent - dues[i])
			c.status.MostLate = max(c.status.MostLate, c.status.Late)
		}
		o.window.sent(it.Range, o.afterSeek)
		o.afterSeek = false
		c.offset = max(c.offset, it.offset)
		if it.fault.Kind != moldcast.NoFault {
			c.reportTimeFault(o, it)
		}
	}
	c.counts.Elapsed = time.Duration(ended - c.firstSent).Seconds()
	c.counts.Scheduled = time.Duration(dues[len(items)-1] - c.firstDue).Seconds()
}

func (c *conductor) report() Report {
	r := c.counts
	r.Losses = c.player.losses()
	r.Impaired = c.player.Impaired()
	if c.status.Waiting { // The hole was never filled, and handleHole has not counted it.
		r.Holes++
	}
	c.timing.fill(&r)
	return r
}
