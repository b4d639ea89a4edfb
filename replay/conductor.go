package replay

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/replay/pace"
)

const (
	maxLogs   = 20               // bounds the log lines about holes, and those about recorded times
	longPause = 10 * time.Minute // of real time; a user may take it for a hang
)

// The conductor sends each item at its time. One thread owns it.
type conductor struct {
	player   *Player
	cfg      *Config
	clock    Waiter
	schedule *pace.Schedule
	limiter  pace.Limiter
	startAt  moldcast.Instant

	ahead   *readAhead
	chunk   chunk
	items   []item // the rest of chunk
	drained bool   // no further chunk follows

	outlets []*outlet
	now     moldcast.Instant                   // when this turn began
	beats   ordered.Earliest[moldcast.Instant] // by stream: no heartbeat is due earlier
	delays  ordered.Earliest[moldcast.Instant] // by stream: when its lines have something to send
	ended   int                                // streams

	batch         [][]byte
	dues          [batchSize]moldcast.Instant // of the packets in batch
	controlPacket []byte

	status  Status
	steps   steps
	settled chan struct{} // closed when the steps are done; nil if nobody waits

	announced moldcast.Stamp // the end of the last long pause
	offset    moldcast.Stamp // the schedule is this much ahead of the recorded times
	firstTime moldcast.Stamp // recorded time of the first packet

	tally
}

// A tally is what the conductor counts for its report and its status.
type tally struct {
	rep                 Report
	recorder            recorder
	holesMet            int
	passed, total       float64 // sequence numbers of all streams in this loop
	firstSent, firstDue moldcast.Instant
}

func newConductor(p *Player, s *pace.Schedule) *conductor {
	return &conductor{player: p, cfg: &p.cfg, clock: p.cfg.Waiter, schedule: s, status: p.Status(),
		limiter: pace.NewLimiter(p.cfg.CatchUp), tally: tally{recorder: newRecorder(!p.cfg.Pace.Max)}, batch: make([][]byte, 0, batchSize)}
}

func (c *conductor) run() (err error) {
	now := c.clock.Now()
	if c.cfg.StartAt != 0 && c.cfg.StartAt < c.clock.Wall() {
		c.cfg.Log.Warn("the start time has passed, so the replay starts now", "start_at", c.cfg.StartAt.Time())
	}
	c.startAt = now + moldcast.Instant(max(0, c.cfg.StartAt-c.clock.Wall()))
	c.beginLoop(now)
	for done := false; !done && err == nil; {
		done, err = c.turn()
	}
	for _, o := range c.outlets { // Packets that are held back count as published.
		if o.lines == nil {
			continue
		}
		o.lines.settle()
		if err := o.lines.advance(moldcast.Never); err != nil {
			c.rep.SendErrors++
		}
		c.scheduleLines(o)
	}
	c.ahead.close()
	if err == ErrInterrupted && c.status.Over() {
		return nil
	}
	return err
}

func (c *conductor) beginLoop(now moldcast.Instant) {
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
	for i, s := range c.cfg.Streams {
		o := &outlet{stream: i, sender: s.Sender, window: (*c.player.windows.Load())[i], next: s.Range.First}
		c.outlets = append(c.outlets, o)
		c.total += float64(s.Range.Len())
		o.lines, _ = s.Sender.(*Impaired)
		c.beats.Set(i, now)
		c.findTurn(o, &s)
		o.venue, _ = s.newEncoder() // New has checked the feed.
		if o.venue == nil {
			c.heartbeat(o, s.Range.First, now) // Receivers then notice a lost first packet.
		} else {
			o.recordedEnd, _ = s.View.Ended()
		}
	}
	c.read(c.beginning)
}

// findTurn lets only one take of a session send at a time.
func (c *conductor) findTurn(o *outlet, s *Stream) {
	for i := range c.cfg.Streams {
		switch other := &c.cfg.Streams[i]; {
		case !s.takesTurnsWith(other):
		case other.Begins < s.Begins:
			o.earlier = append(o.earlier, (*c.player.windows.Load())[i])
		case other.Begins > s.Begins:
			o.isContinued = true
		}
	}
}

// beginning is the origin of a loop.
func (c *conductor) beginning(stream int) (moldcast.Seq, moldcast.Stamp, error) {
	s := &c.cfg.Streams[stream]
	return s.Range.First, s.Since, nil
}

// read replaces the read-ahead.
func (c *conductor) read(from origin) {
	if c.ahead != nil {
		c.ahead.close()
	}
	c.chunk = chunk{}
	c.items = nil
	c.drained = false
	c.status.Waiting = false
	c.offset = 0
	c.limiter.Forget()
	c.ahead = c.player.startReadAhead(from, c.schedule.Speed())
}

// turn does what is due now, or waits until something may be due.
func (c *conductor) turn() (done bool, err error) {
	for range len(c.player.commands) {
		(<-c.player.commands)(c)
	}
	now := c.clock.Now()
	c.now = now
	it := c.update(now)
	if c.player.quit.Load() {
		return true, ErrInterrupted
	}
	due, busy := moldcast.Never, -1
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
	case c.drained && c.ahead.err != nil:
		return true, c.ahead.err
	case !c.drained || !c.lingered():
		c.announcePause(it, now, due)
		c.clock.Until(min(due, c.delays.Time(), c.beats.Time(), c.nextStatus(now, due)), c.player.wake)
	case c.status.Over():
		return true, nil
	default:
		c.status.Loop++
		c.player.newWindows(c.status.Loop)
		c.beginLoop(now)
	}
	return false, nil
}

// announcePause logs a long wait for an item once. A clock that has stepped forwards looks the same.
func (c *conductor) announcePause(it *item, now, due moldcast.Instant) {
	isLong := due != moldcast.Never && due.Sub(max(now, c.startAt)) >= longPause
	if isLong && it.time != c.announced {
		c.announced = it.time
		c.cfg.Log.Warn("the recording has a long pause, or its clock has jumped forwards", "session", c.outlets[it.stream].window.session.String(),
			"seq", it.First, "wait", due.Sub(now).Round(time.Second), "help", "--max-idle 1s shortens it")
	}
}

// nextStatus keeps the position moving while a venue's feed is silent. It avoids a
// wake-up just before a packet is due.
func (c *conductor) nextStatus(now, due moldcast.Instant) moldcast.Instant {
	if due == moldcast.Never || due < now.Add(2*time.Second) {
		return moldcast.Never
	}
	return now.Add(time.Second)
}

// playsAtOnce reports whether an item does not wait for its time. It then sends nothing,
// or the user has requested a step.
func (c *conductor) playsAtOnce(it *item) bool {
	return it.kind == hole || it.kind == omitted || c.steps != steps{}
}

// update starts or stops the clock, and publishes the status. It returns the next
// item, or nil if none is ready.
func (c *conductor) update(now moldcast.Instant) (next *item) {
	s, full := &c.status, c.ahead.full.Load()
	if full && c.fetch() {
		next = &c.items[0]
		s.Waiting = false
		c.moveTo(c.outlets[next.stream], next.First)
	}
	if !s.Paused || c.drained {
		c.steps = steps{}
	}
	if full && !s.Paused && !s.Waiting {
		c.schedule.Start(max(now, c.startAt))
	} else {
		c.schedule.Pause(now)
	}
	s.Position = c.position(now)
	if s.Position == 0 && s.Paused {
		s.Position = c.player.firstTime()
	}
	s.Percent = 100 * c.passed / max(c.total, 1)
	s.Packets, s.Messages = c.rep.Packets, c.rep.Messages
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

// moveTo sets the position of a stream.
func (c *conductor) moveTo(o *outlet, seq moldcast.Seq) {
	c.passed += float64(int64(seq - o.next))
	o.next = seq
	o.window.at.Store(uint64(seq))
}

// fetch reports whether an item is ready. It never blocks.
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
		c.drained = c.chunk.items == nil
	default:
		if !c.ahead.starving.Swap(true) && c.schedule.Running() {
			c.rep.Starved++
		}
	}
	return len(c.items) > 0
}

// play handles the next item. In a pause, that is a step.
func (c *conductor) play(it *item, now moldcast.Instant) error {
	o := c.outlets[it.stream]
	if c.status.Paused && (it.kind == packet || it.kind == end) {
		c.steps = steps{max(c.steps.packets-1, 0), max(c.steps.messages-int(it.Len()), 0)}
		c.schedule.Step(it.time)
	}
	if it.kind == packet {
		return c.send(o, c.collect(now))
	}
	c.items = c.items[1:]
	switch {
	case it.kind == hole:
		return c.meetHole(o, it)
	case it.kind == end:
		return c.end(o, it.First)
	case it.kind == omitted:
		c.rep.Unconverted++
	case o.venue != nil:
		return c.sendRecorded(o, it)
	case !c.status.Paused:
		c.heartbeat(o, it.First, now)
	}
	return nil
}

// collect moves the due packets of one stream to the batch, or one for a step.
func (c *conductor) collect(now moldcast.Instant) (batch []item) {
	c.batch = c.batch[:0]
	for i := range min(len(c.items), batchSize) {
		it := &c.items[i]
		due := c.schedule.Due(it.time)
		fitsBatch := it.kind == packet && it.stream == c.items[0].stream
		if i > 0 && (!fitsBatch || due > now || c.limiter.Release(due) > now) {
			break
		}
		c.dues[i] = min(due, now)
		c.limiter.Sent(c.dues[i], now)
		c.schedule.Sent(it.time, max(1, int(it.Len())))
		c.batch = append(c.batch, it.data)
	}
	batch, c.items = c.items[:len(c.batch)], c.items[len(c.batch):]
	return batch
}

func (c *conductor) meetHole(o *outlet, it *item) error {
	text := "a hole was skipped"
	switch c.cfg.OnHole {
	case Stop:
		c.rep.Holes++
		return &StopError{o.window.session, it.Range, it.reason}
	case Wait:
		c.status.Waiting = true
		text = "the replay waits until a hole is filled"
	case Skip:
		c.rep.Holes++
		if it.reason == moldcast.Damaged {
			c.rep.Damaged++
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

// meetFault reports a packet whose recorded time was corrected.
func (c *conductor) meetFault(o *outlet, it *item) {
	text := "a packet has a wrong time, which is ignored"
	count := &c.rep.TimeOutliers
	if it.fault.Kind == moldcast.StepBack {
		text = "the clock of the recording was set back; the schedule continues from the new time"
		count = &c.rep.ClockSteps
	}
	*count++
	if *count <= maxLogs {
		c.cfg.Log.Warn(text, "session", o.window.session.String(), "seq", it.First, "jump", it.fault.Jump)
	}
}

// account records packets whose Send began at a time and has just returned.
func (c *conductor) account(o *outlet, items []item, dues []moldcast.Instant, began moldcast.Instant) {
	o.lastSent = c.clock.Now()
	for i := range items {
		it := &items[i]
		sent := began + (o.lastSent-began)*moldcast.Instant(i+1)/moldcast.Instant(len(items))
		c.rep.Packets++
		if c.rep.Packets == 1 {
			if c.firstTime == 0 {
				c.firstTime = it.time
			}
			c.firstSent = sent
			c.firstDue = dues[i]
		}
		c.rep.Messages += it.Len()
		c.rep.Bytes += uint64(it.size)
		if it.Empty() {
			c.rep.Unsequenced++
		}
		c.recorder.add(dues[i], sent)
		if !c.cfg.Pace.Max {
			c.status.Late = time.Duration(sent - dues[i])
			c.status.MostLate = max(c.status.MostLate, c.status.Late)
		}
		o.window.sent(it.Range, o.afterSeek)
		o.afterSeek = false
		c.offset = max(c.offset, it.offset)
		if it.fault.Kind != moldcast.NoFault {
			c.meetFault(o, it)
		}
	}
	c.moveTo(o, items[len(items)-1].Next)
	c.rep.Elapsed = time.Duration(o.lastSent - c.firstSent).Seconds()
	c.rep.Scheduled = time.Duration(dues[len(items)-1] - c.firstDue).Seconds()
}

func (c *conductor) report() Report {
	r := c.rep
	r.Losses = c.player.losses()
	r.Impaired = c.player.Impaired()
	if c.status.Waiting {
		r.Holes++
	}
	c.recorder.fill(&r)
	return r
}
