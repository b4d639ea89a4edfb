package mcast

import (
	"errors"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// An Inbox lets one receiver read all lines of its channel as one stream, in order of arrival. Pop merges the lines by the
// kernel's timestamps, and does not allocate.
//
// A receiver that never waits lets the Loop run it (Serve), and reads its datagrams in place. Any other has a goroutine of its
// own, which calls Wait and Pop. It reads copies, which wait in a bounded queue for each line.
//
// Only the receiver may call Pop, Wait, Pause, Idle, Serve, StepAside and Close. Any goroutine may call the other methods
// once the last Attach has returned.
type Inbox struct {
	// These belong to the receiver.
	lines   []*line
	worker  *worker  // runs the current turn; nil outside a turn, and after StepAside
	popped  uint64   // counts the datagrams
	current Datagram // the result of Pop
	turn    Turn

	// These belong to the Loop.
	due              time.Time
	isReady, isTimed bool // it is in the Loop's list of that name

	isServed   atomic.Bool   // The Loop runs the receiver, and no turn has stepped aside.
	isWoken    atomic.Bool   // it is in Loop.woken
	keepAlives atomic.Uint64 // counts the calls of KeepAlive
	err        atomic.Pointer[error]

	loop   *Loop
	left   chan bool // gets a value when a turn has left the Loop: whether the receiver goes on
	pool   *pool
	wake   chan struct{} // ends a wait; it has capacity 1
	kicked atomic.Bool
	timer  *time.Timer
	closed bool
}

// RXCounters count datagrams since the inbox was opened. Received is the sum of
// the popped datagrams, Queued and QueueDropped.
type RXCounters struct {
	Received      uint64 // read from the kernel
	Queued        uint64 // waiting for Pop now
	QueueDropped  uint64 // discarded because the queue was full
	KernelDropped uint64 // discarded because the socket buffer or the receive ring was full
	Errors        uint64 // reads that failed temporarily
	Invalid       uint64 // packets in a receive ring with a wrong checksum or length
}

// LineInfo describes one line of an Inbox. The kernel does not report which line of a shared socket or ring lost a datagram.
// So only the first line of that socket or ring counts it in KernelDropped.
type LineInfo struct {
	Addr      netip.AddrPort // the group, or the bound address
	Interface string         // empty if the line is not tied to an interface
	Backend   Backend        // UDPBackend or RingBackend
	RXCounters

	// SharedDropped is KernelDropped of that first line. This line has lost at most as many.
	SharedDropped uint64
}

// NewInbox returns an inbox without sockets, on a Loop of its own. With the sockets of mcasttest it works in a
// testing/synctest bubble.
func NewInbox() *Inbox { return NewLoop().NewInbox() }

// NewInbox returns an inbox without sockets that l can serve.
func (l *Loop) NewInbox() *Inbox { return newInbox(l, newPool(2*DefaultRingSize)) }

func newInbox(l *Loop, p *pool) *Inbox {
	return &Inbox{loop: l, pool: p, left: make(chan bool, 1), wake: make(chan struct{}, 1), timer: time.NewTimer(time.Hour)}
}

func (in *Inbox) addLine(number int, c ListenConfig) *line {
	l := &line{inbox: in, number: number, config: c}
	l.queue.init(in.pool)
	l.state.Store(&lineState{addr: c.Addr, backend: UDPBackend})
	in.lines = append(in.lines, l)
	return l
}

// Attach adds a socket whose datagrams get the given line number. It must be
// called before the first Pop. The inbox reads s and closes it in Close. The
// caller may still write to s.
func (in *Inbox) Attach(s Socket, line int) {
	a := &attached{socket: s, line: in.addLine(line, ListenConfig{Addr: s.LocalAddr()}), batch: newBatch(BatchSize / 4)}
	a.line.origin = a
	if conn, ok := s.(interface{ Counters() Counters }); ok {
		// The line has the socket to itself, so its own drops equal the shared ones.
		a.line.state.Store(&lineState{addr: s.LocalAddr(), backend: UDPBackend, own: tally{source: conn}, shared: tally{source: conn}})
	}
	a.running.Go(a.run)
}

// Pop returns the waiting datagram that arrived first, or nil. It never blocks.
// The datagram is valid until the next Pop, and not beyond the end of a Turn.
func (in *Inbox) Pop() *Datagram {
	var from *line
	var oldest moldcast.Stamp
	var queued *entry // the oldest datagram, unless that is a listed one
	for _, l := range in.lines {
		var stamp moldcast.Stamp
		e := l.peek()
		switch {
		case e != nil:
			stamp = e.stamp
		case in.worker != nil && len(l.listed) > 0:
			stamp = l.listed[0].stamp
		default:
			continue
		}
		if from == nil || stamp < oldest {
			from = l
			oldest = stamp
			queued = e
		}
	}
	if from == nil {
		return nil
	}
	in.popped++
	d := &in.current
	d.Line = from.number
	if queued == nil {
		d.set(from.listed[0].arrival, from.listed[0].data)
		from.listed = from.listed[1:]
		return d
	}
	if queued.isUnknownSender { // No line of its socket accepts that sender.
		d.Line = -1
	}
	from.pop(d)
	return d
}

// Wait returns when a datagram waits, Kick was called, or d has passed.
func (in *Inbox) Wait(d time.Duration) { in.waitFor(in.ready, d) }

// Pause is like Wait, but a datagram does not end it.
func (in *Inbox) Pause(d time.Duration) { in.waitFor(in.wasKicked, d) }

func (in *Inbox) waitFor(isDone func() bool, d time.Duration) {
	if isDone() || d <= 0 {
		return
	}
	in.timer.Reset(d)
	for !isDone() {
		select {
		case <-in.wake:
		case <-in.timer.C:
			return
		}
	}
}

func (in *Inbox) wasKicked() bool { return in.kicked.Swap(false) }

func (in *Inbox) ready() bool { return in.wasKicked() || !in.empty() }

func (in *Inbox) empty() bool {
	for _, l := range in.lines {
		if l.len() > 0 {
			return false
		}
	}
	return true
}

// KeepAlive tells the pump that the receiver is making progress. For the next second, a full queue makes further datagrams
// wait in the kernel, also those of other lines in the same ring. Without it, the pump drops what does not fit into the
// queue, so that one stalled receiver cannot block the others.
func (in *Inbox) KeepAlive() { in.keepAlives.Add(1) }

// IsBehind reports whether a line has a backlog, in its queue or in the kernel.
func (in *Inbox) IsBehind() bool {
	return slices.ContainsFunc(in.lines, func(l *line) bool {
		const minBacklog = 4 * BatchSize // datagrams
		b, hasPump := l.origin.(*binding)
		return l.len() >= minBacklog || hasPump && !l.isRemoved.Load() && b.pump.isBehind.Load()
	})
}

// Kick ends the current Wait, or else the next one. During Serve, it causes a turn.
func (in *Inbox) Kick() {
	in.kicked.Store(true)
	in.notify()
}

// notify makes the receiver look at its inbox.
func (in *Inbox) notify() {
	if in.isServed.Load() {
		in.loop.wakeFor(in)
	} else {
		signal(in.wake)
	}
}

// signal fills a channel of capacity 1 without blocking.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Idle reports whether everything that the kernel received before the call was
// popped. It does not see unread datagrams of an attached socket other than a *Conn. It calls StepAside.
func (in *Inbox) Idle() bool {
	in.StepAside()
	for _, l := range in.lines {
		receives := !in.closed && !l.isRemoved.Load()
		// An empty queue proves nothing while the kernel holds datagrams, so those are collected first.
		if receives && in.empty() && !l.origin.collect() {
			return false
		}
	}
	return in.empty()
}

// Err returns the first permanent failure of a socket. A failure also ends Wait.
func (in *Inbox) Err() error {
	if err := in.err.Load(); err != nil {
		return *err
	}
	return nil
}

// Counters returns the totals of all lines, also after Close. It makes one short
// system call for each socket.
func (in *Inbox) Counters() (c RXCounters) {
	for _, l := range in.lines {
		l.count(&c)
	}
	return c
}

// Line describes one line. It returns zeros if no line has the given number.
func (in *Inbox) Line(number int) (info LineInfo) {
	for _, l := range in.lines {
		if l.number == number {
			state := l.state.Load()
			info.Addr = state.addr
			info.Interface = l.config.Interface
			info.Backend = state.backend
			l.count(&info.RXCounters)
			info.SharedDropped = info.KernelDropped
			// They are equal for the first line of a socket, which saves a second system call.
			if state.shared != state.own {
				info.SharedDropped = state.shared.value().KernelDropped
			}
		}
	}
	return info
}

// Dropped counts the datagrams that a line may have lost on this host, which is LineInfo.SharedDropped plus QueueDropped. In a
// Turn, it needs no system call for a ring. Only the receiver may call it.
func (in *Inbox) Dropped(number int) (dropped uint64) {
	for _, l := range in.lines {
		if l.number != number {
			continue
		}
		shared := l.state.Load().shared
		if ring, isRing := shared.source.(*receiveRing); isRing && in.worker != nil { // The round has just fetched its drops.
			dropped = shared.offset.KernelDropped + ring.reported().KernelDropped
		} else {
			dropped = shared.value().KernelDropped
		}
		dropped += l.dropped.Load()
	}
	return dropped
}

// LineErr says why a line is not open yet. It is nil, wraps ErrNoRing, or is an error of Listen.
func (in *Inbox) LineErr(number int) error {
	for _, l := range in.lines {
		if l.number == number {
			return l.state.Load().err
		}
	}
	return nil
}

// Close closes the sockets. A shared socket or ring closes with its last inbox.
// Waiting datagrams can still be popped. A second call does nothing.
func (in *Inbox) Close() (err error) {
	if in.closed {
		return nil
	}
	in.closed = true
	for _, l := range in.lines {
		err = errors.Join(err, l.origin.detach(l))
		in.pool.release(&l.queue)
	}
	return err
}
