package capture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/capture/arbiter"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/store"
)

const (
	drainBatch = 64               // datagrams of one ring before the next ring has its turn
	alarmEvery = 10 * time.Second // a trouble that lasts is logged so often
	maxRecent  = 256              // closed sessions remembered for Status

	stopQuiet  = 20 * time.Millisecond
	stopLimit  = 300 * time.Millisecond
	stopRepair = 100 * time.Millisecond

	lookEvery = 500 * time.Millisecond // between two checks of the archive's health
)

// Channel captures one channel. The goroutine in Run owns everything in it
// but the counters of the sockets; Status and Lines may be called from others.
type Channel struct {
	cfg      Config
	archive  *store.Archive // set by Run
	clock    mcast.Clock
	inbox    *mcast.Inbox
	callers  atomic.Int32 // goroutines that wait for the engine
	left     bool         // the lines are ignored
	asks     mcast.Socket // the socket that requests go out of and answers come in; nil without servers
	arb      *arbiter.Arbiter
	ask      chan func() // run by the engine
	wants    chan wanted // taken note of by the engine
	windows  atomic.Pointer[map[moldcast.Session]uint64]
	ended    chan struct{} // the engine takes no more
	cold     *cold
	recovery recovery
	acks     *acker // nil: nothing is acknowledged

	stopped chan struct{} // final is here
	final   Status

	servers    []netip.AddrPort // by the arbiter's number; the stream's source is last, and zero until heard
	sourceSeen moldcast.Instant // when the stream was last heard from that source
	lastPacket moldcast.Instant
	foreign    uint64 // datagrams from senders that no line names or that were not asked: in wrong_session
	request    []byte
	out        []mcast.Datagram

	closing sync.WaitGroup
	mu      struct {
		sync.Mutex
		recent []SessionStatus // sessions that were closed
		failed error           // the first failure to close one
	}

	writeAlarm, openAlarm, holeAlarm moldcast.Instant // when each may be logged again

	openErr      error // why the last session could not be opened
	openErrSince time.Time
	lastStorage  Storage // what was logged
	health       health
	rate         rate
	nextNote     moldcast.Instant // when the lag of sessions is noted next
	nextRecord   moldcast.Instant // when what was measured of them is put on record next
	nextLook     moldcast.Instant
	quietHoles   uint64 // on record since the last that was logged
}

// session is what the engine keeps of one of the arbiter's.
type session struct {
	rec      *store.Recording
	first    moldcast.Seq // where the recording begins
	over     bool         // its sender goes on as another take or session
	lag      lag
	began    moldcast.Stamp // when this capture took it up
	recorded uint64         // packets of lines, when what was measured was put on record
	peers    []peer         // for recovery streams, as in Config.Recovery
	turn     int            // whose turn it is
	acked    *acked
}

// Lines are the addresses that the lines are received on, in their order.
func (c *Channel) Lines() []string {
	out := make([]string, len(c.cfg.Lines))
	for i := range out {
		out[i] = c.inbox.Line(i).Addr.String()
	}
	return out
}

// Run captures into archive until ctx is done, or until Config.UntilEnd or
// EndTimeout ends it. It then makes everything durable, closes the sessions and
// sockets, and returns the last status. It does not seal. The error is
// ErrEndTimeout, or the failure of a socket or of the archive.
func (c *Channel) Run(ctx context.Context, archive *store.Archive) (Status, error) {
	c.archive = archive
	c.cold.start(c)
	c.startRecovery()
	if c.acks != nil {
		go c.acks.run()
	}
	err := c.engine(ctx)
	c.windows.Store(nil) // nobody sees any more what servers have
	c.finishCopies()
	close(c.ended)
	c.stopRecovery()
	c.readOut()
	c.repairLastGaps()
	c.inbox.Close()
	for c.drain() {
	}
	c.arb.Flush()
	for _, s := range c.arb.Sessions() {
		c.release(s)
	}
	c.cold.stop()
	c.closing.Wait()
	c.acks.finish()
	err = cmp.Or(archive.Err(), errors.Join(err, c.mu.failed))
	st := c.status()
	st.State, st.Since, st.Reasons = StateStopped, nil, []Degradation{}
	if err != nil {
		st.State, st.Error = StateFailed, err.Error()
	}
	c.final = st
	close(c.stopped)
	return st, err
}

// readOut takes what the kernel had received when the stop came: until the
// receive threads have found nothing for a while, stopQuiet, and their sockets
// are empty, or stopLimit has passed on a line that never falls silent. Time in
// which the machine stood still is not time in which they could read.
func (c *Channel) readOut() {
	for spent := time.Duration(0); spent < stopLimit; {
		began := time.Now()
		c.inbox.Wait(stopQuiet)
		if c.inbox.Idle() {
			return
		}
		c.drain()
		c.requests(c.clock.Now())
		spent += min(time.Since(began), stopLimit/10)
	}
}

// repairLastGaps leaves the lines and requests the open gaps for stopRepair at
// most. Otherwise every stop on a lossy line would leave holes.
func (c *Channel) repairLastGaps() {
	for n := c.inbox.Counters().Queued/drainBatch + 1; n > 0 && c.drain(); n-- {
	}
	c.left = true
	for deadline := time.Now().Add(stopRepair); c.asks != nil && time.Now().Before(deadline); {
		if c.drain() {
			continue
		}
		if !slices.ContainsFunc(c.arb.Sessions(), func(s *arbiter.Session) bool { return s.Missing() > 0 }) {
			return
		}
		c.requests(c.clock.Now())
		time.Sleep(time.Millisecond)
	}
}

// Close releases the sockets of a Channel that is not, or no longer, run.
func (c *Channel) Close() {
	c.inbox.Close()
	c.acks.shut()
}

// Status is a snapshot, taken by the engine between two packets, or the last
// one, once Run has returned. ctx bounds the wait for it.
func (c *Channel) Status(ctx context.Context) (Status, error) {
	defer c.call()()
	got := make(chan Status, 1)
	select {
	case c.ask <- func() {
		c.look(c.storage()) // what is shown is in the log
		got <- c.status()
	}:
		return c.withSegments(<-got), nil
	case <-c.ended:
	case <-ctx.Done():
		return Status{}, ctx.Err()
	}
	select {
	case <-c.stopped:
		return c.withSegments(c.final), nil
	case <-ctx.Done():
		return Status{}, fmt.Errorf("channel %s is stopping: %w", c.cfg.Channel, ctx.Err())
	}
}

func (c *Channel) engine(ctx context.Context) error {
	defer context.AfterFunc(ctx, c.inbox.Kick)()
	c.lastPacket = c.clock.Now()
	c.health = newHealth(len(c.cfg.Lines), c.lastPacket)
	for {
		busy := c.drain()
		now := c.clock.Now()
		c.takeWants(now)
		c.requests(now)
		c.watchGaps(now)
		final := c.cfg.UntilEnd && c.arb.Final(now) && !c.storage().Failing()
		owed := final && c.owed(now)
		switch {
		case ctx.Err() != nil, final && !owed:
			return nil
		case c.cfg.EndTimeout > 0 && !busy && !owed && now-c.lastPacket >= moldcast.Instant(c.cfg.EndTimeout) && c.inbox.Idle():
			return fmt.Errorf("channel %s: %w %v", c.cfg.Channel, ErrEndTimeout, c.cfg.EndTimeout)
		}
		if err := c.inbox.Err(); err != nil {
			return err
		}
		if now >= c.nextLook {
			if err := c.review(now); err != nil {
				return err
			}
		}
		c.noteLag(now)
		c.scan(now)
		if c.callers.Load() > 0 {
			c.runQueued()
			c.inbox.Wait(50 * time.Microsecond)
		} else {
			c.inbox.Wait(c.sleep(now, !owed))
		}
	}
}

// call keeps the engine awake until the result is called.
func (c *Channel) call() func() {
	c.callers.Add(1)
	c.inbox.Kick()
	return func() { c.callers.Add(-1) }
}

// review does the periodic work of the engine. It returns the archive's failure.
func (c *Channel) review(now moldcast.Instant) error {
	c.nextLook = now + moldcast.Instant(lookEvery)
	c.look(c.storage())
	c.watch(now)
	c.recordDue(now)
	c.retain(now)
	c.noteWindows(now)
	n := c.arb.Counters()
	c.rate.note(ratePoint{now, n.Packets, n.Messages, n.Bytes})
	return c.archive.Err()
}

// runQueued runs at most one function that another goroutine has queued.
func (c *Channel) runQueued() {
	bulk := c.recovery.bulk
	if c.overloaded() {
		bulk = nil
	}
	select {
	case fn := <-c.ask:
		fn()
	case fn := <-bulk:
		fn()
	default:
	}
}

// retain drops what is missing below what retention left.
func (c *Channel) retain(now moldcast.Instant) {
	for _, s := range c.arb.Sessions() {
		x, ok := s.Ref.(*session)
		if !ok {
			continue
		}
		floor := x.rec.Floor()
		if n := c.arb.Retain(now, s, floor); n > 0 {
			c.cfg.Log.Info("retention removed what lies around open gaps: they are no longer asked for", "channel", c.cfg.Channel, "session", s.Name(),
				"below", floor, "messages", n)
		}
	}
}

// noteLag notes up to where sessions are held and durable.
func (c *Channel) noteLag(now moldcast.Instant) {
	if now < c.nextNote {
		return
	}
	c.nextNote = now + lagStep
	for _, s := range c.arb.Sessions() {
		if x, ok := s.Ref.(*session); ok {
			_, durable, head := x.rec.Watermarks()
			x.lag.note(now, durable, head)
		}
	}
}

// sleep is how long the engine may sleep if nothing arrives.
// timesOut: Config.EndTimeout holds.
func (c *Channel) sleep(now moldcast.Instant, timesOut bool) time.Duration {
	at := min(c.arb.Deadline(), c.nextLook, c.recovery.nextScan)
	if c.cfg.EndTimeout > 0 && timesOut {
		at = min(at, c.lastPacket+moldcast.Instant(c.cfg.EndTimeout))
	}
	if at == moldcast.Never {
		return time.Hour
	}
	return max(0, min(time.Duration(at-now), time.Hour))
}

// drain offers some waiting datagrams. It reports whether there may be more.
func (c *Channel) drain() bool {
	now := c.clock.Now()
	for range drainBatch {
		switch d := c.inbox.Pop(); {
		case d == nil:
			return false
		case d.Line < 0, d.Line == moldcast.AnswerLine && c.server(d.Src) < 0:
			c.foreign++
		case d.Line == moldcast.AnswerLine:
			c.arb.OfferAnswer(now, d.Stamp, c.server(d.Src), d.Data)
		case !c.left || len(d.Data) == 20: // a heartbeat
			c.lastPacket = now
			c.heardFrom(now, d.Src.Addr())
			if server := slices.Index(c.servers, d.Src); server >= 0 {
				c.arb.HeardAnswer(now, server, d.Data)
			}
			c.arb.Offer(now, d.Stamp, d.Line, d.Src.Addr(), d.Data)
		}
	}
	return true
}

// heardFrom follows the address of the stream for RerequestSource: another
// one is believed when the last has been silent for three heartbeats.
func (c *Channel) heardFrom(now moldcast.Instant, src netip.Addr) {
	if !c.cfg.RerequestSource {
		return
	}
	last := &c.servers[len(c.servers)-1]
	switch {
	case last.Addr() == src:
	case last.IsValid() && now-c.sourceSeen < moldcast.Instant(3*time.Second):
		return
	default:
		*last = netip.AddrPortFrom(src, c.cfg.RerequestPort)
		c.cfg.Log.Info("requests go to the stream's source", "channel", c.cfg.Channel, "server", *last)
	}
	c.sourceSeen = now
}

// server is the number of the server that a datagram came from: by address
// and port, else by address, since some answer from another port; -1 when
// nobody there was asked.
func (c *Channel) server(src netip.AddrPort) int {
	if i := slices.Index(c.servers, src); i >= 0 {
		return i
	}
	return slices.IndexFunc(c.servers, func(a netip.AddrPort) bool { return a.IsValid() && a.Addr() == src.Addr() })
}

// requests sends what is due.
func (c *Channel) requests(now moldcast.Instant) {
	c.request, c.out = c.request[:0], c.out[:0]
	for {
		s, r, ok := c.arb.Poll(now)
		if !ok {
			break
		}
		if c.asks == nil || !c.servers[r.Server].IsValid() {
			continue // the stream's source is not known yet; it is asked again
		}
		at := len(c.request)
		c.request = moldcast.AppendRequest(c.request, moldcast.Request{Session: s, First: r.Range.First, Count: uint16(min(r.Range.Len(), moldcast.MaxCount))})
		c.out = append(c.out, mcast.Datagram{Data: c.request[at:len(c.request):len(c.request)], Dst: c.servers[r.Server]})
	}
	if len(c.out) > 0 {
		// A request that the system does not take is one that was lost: the
		// socket counts it, and the schedule repeats it.
		_, _ = c.asks.WriteBatch(c.out)
	}
}

// release closes a session of the arbiter in the background, because that waits
// for a sync.
func (c *Channel) release(s *arbiter.Session) {
	x, ok := s.Ref.(*session)
	if !ok {
		return
	}
	s.Ref = nil
	c.record(s, x, true)
	st := sessionStatus(s, x)
	c.closing.Go(func() {
		err := x.rec.Close()
		c.acks.closed(x.acked)
		st.watermarks(x)
		c.mu.Lock()
		defer c.mu.Unlock()
		// After a full disk the archive writes the rest later, or its Close fails.
		if c.mu.failed == nil && err != nil && !errors.Is(err, store.ErrDiskFull) {
			c.mu.failed = fmt.Errorf("channel %s, session %v: %w", c.cfg.Channel, st.Session, err)
		}
		if len(c.mu.recent) == maxRecent {
			c.mu.recent = slices.Delete(c.mu.recent, 0, 1)
		}
		c.mu.recent = append(c.mu.recent, st)
	})
}

// alarm reports whether a trouble that is due by at is to be logged now.
func (c *Channel) alarm(at *moldcast.Instant) bool {
	now := c.clock.Now()
	if now < *at {
		return false
	}
	*at = now + moldcast.Instant(alarmEvery)
	return true
}

// openTake opens the recording of s. Take 0 is the latest one.
func (c *Channel) openTake(s *arbiter.Session, take int) (*session, error) {
	rec, err := c.archive.Record(store.Ref{Channel: c.cfg.Channel, Session: s.Name(), Take: take})
	if err != nil {
		return nil, err
	}
	rec.Lines(c.Lines())
	rec.Feed(c.cfg.Feed)
	x := &session{rec: rec, began: c.clock.Wall(), acked: c.acks.open(s.Name(), rec)}
	s.Ref = x
	return x, nil
}

// output writes the arbiter's decisions to the archive.
type output struct{ c *Channel }

func (o output) Open(s *arbiter.Session) (moldcast.Held, error) {
	c := o.c
	x, err := c.openTake(s, 0)
	if c.openErr == nil {
		c.openErrSince = time.Now()
	}
	if c.openErr = err; err != nil {
		if c.alarm(&c.openAlarm) {
			c.cfg.Log.Error("session cannot be opened; retried", "channel", c.cfg.Channel, "session", s.Name(), "err", err)
		}
		return moldcast.Held{}, err
	}
	held := x.rec.Held()
	c.cfg.Log.Info("session", "channel", c.cfg.Channel, "session", s.Name(), "take", x.rec.Ref().Take, "held", moldcast.Range{First: held.First, Next: held.Head}.String(), "holes", len(held.Holes))
	c.resume(s, x)
	return held, nil
}

// recording returns the recording of s, after updating where it begins.
func (o output) recording(s *arbiter.Session) *store.Recording {
	x := s.Ref.(*session)
	if f := s.First(); f != x.first {
		x.first = f
		x.rec.Start(f)
	}
	return x.rec
}

func (o output) Append(s *arbiter.Session, p moldcast.Piece) bool {
	var err error
	x := s.Ref.(*session)
	if p.First == s.First() && x.first != 0 {
		// Where the lowest is stored is where the session begins: that need not
		// be told apart, message by message of a stream that descends.
		if _, err = x.rec.Append(p); err == nil {
			x.first = p.First
		}
	} else {
		_, err = o.recording(s).Append(p)
	}
	if errors.Is(err, store.ErrBusy) && o.c.alarm(&o.c.writeAlarm) {
		o.c.cfg.Log.Error("messages were dropped; they are requested when the disk has caught up", "channel", o.c.cfg.Channel, "session", s.Name(), "range", p.Range(), "err", err)
	}
	return err == nil
}

func (o output) Room(*arbiter.Session) bool { return o.c.archive.Room() }

func (o output) Covers(s *arbiter.Session, r moldcast.Range) (moldcast.Range, bool) {
	return o.recording(s).View().Covers(r)
}

func (o output) Mark(s *arbiter.Session, m moldcast.Mark) { o.recording(s).Mark(m) }

func (o output) Hole(s *arbiter.Session, h moldcast.Hole) {
	o.recording(s).Hole(h)
	if c := o.c; c.alarm(&c.holeAlarm) {
		args := []any{"channel", c.cfg.Channel, "session", s.Name(), "range", h.Range, "messages", h.Range.Len(), "holes_not_logged", c.quietHoles}
		if h.Range.First == s.First() { // most likely it joined late, what the servers no longer have
			args = append(args, "hint", "a session begins with its first message unless --start live has it begin with what is heard")
		}
		if len(c.servers) == 0 && len(c.cfg.Recovery) == 0 {
			args = append(args, "asked", "nobody: there is no request server (--rerequest), and no recovery peer")
		}
		c.cfg.Log.Warn("hole on record; it is filled if its messages still come", args...)
		c.quietHoles = 0
	} else {
		c.quietHoles++
	}
}

func (o output) Ended(s *arbiter.Session) {
	end, _ := s.End()
	o.c.cfg.Log.Info("end of session", "channel", o.c.cfg.Channel, "session", s.Name(), "end", end, "missing_ranges", s.Missing())
}

func (o output) Withdrawn(s *arbiter.Session) {
	o.c.cfg.Log.Warn("the end of session was withdrawn: others deny it", "channel", o.c.cfg.Channel, "session", s.Name(), "head", s.Head())
	o.recording(s).Withdraw()
}

func (o output) Superseded(was, by *arbiter.Session) {
	x, y := was.Ref.(*session), by.Ref.(*session)
	name := y.rec.Ref().String()
	x.over = true
	x.rec.Supersede(name)
	if was.Name() != by.Name() {
		o.c.cfg.Log.Warn("a session is over without an End of Session: its sender goes on as another", "channel", o.c.cfg.Channel, "session", was.Name(), "by", name)
	}
}

func (o output) Conflict(s *arbiter.Session, at moldcast.Seq, line int) {
	o.c.cfg.Log.Warn("a message came again with other bytes; dropped and counted in conflicts", "channel", o.c.cfg.Channel, "session", s.Name(), "seq", at, "line", moldcast.LineName(line))
}

func (o output) Close(s *arbiter.Session) { o.c.release(s) }
