package mcast

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// An Inbox lets one receiver goroutine read all lines of its channel as one stream, in order of arrival. A line is one copy
// of the feed, such as A or B. Each line has its own queue, which another goroutine fills: a pump for the lines of a Hub,
// or one that Attach starts. Pop merges the queues by the kernel's timestamps, and does not allocate.
//
// A Hub shares sockets and receive rings (memory into which the kernel writes packets) among channels, and a pump is its
// goroutine that reads them. Whoever fills a queue first pushes a batch of datagrams, and then publishes it to the receiver.
//
// Only the receiver may call Pop, Wait, Pause, Idle and Close. Any goroutine may call the other methods once the last
// Attach has returned.
type Inbox struct {
	pool  *pool
	lines []*line

	wake       chan struct{} // ends a wait; it has capacity 1
	kicked     atomic.Bool
	keepAlives atomic.Uint64 // counts the calls of KeepAlive
	err        atomic.Pointer[error]

	timer   *time.Timer
	current Datagram // the result of Pop
	closed  bool
}

// line is one input of an Inbox.
type line struct {
	*queue
	inbox *Inbox

	// The mutex of its pump guards these.
	isTouched, isUrgent, isDelayed bool      // has unpublished datagrams; must wake its receiver now; will wake it later
	wantsHandOver, closed          bool      // set by Inbox.HandOver and Inbox.Close
	keepAlives                     uint64    // the value of Inbox.keepAlives that the pump saw last
	aliveAt                        time.Time // when the pump saw that value change

	number    int
	config    ListenConfig // with the interface that was chosen
	origin    origin
	state     atomic.Pointer[lineState]
	isRemoved atomic.Bool // set by Hub.Remove; nothing more is pushed

	isRouted    bool       // The routing table has chosen the interface.
	routeSource netip.Addr // of that route; invalid if there was none
}

// origin fills the queue of a line.
type origin interface {
	// collect moves datagrams from the kernel to the queue. If it returns true and the queue is
	// still empty, the kernel held none at the time of the call.
	collect() (isComplete bool)
	// detach ends the delivery to the line.
	detach(*line) error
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

// NewInbox returns an inbox without sockets. With those of mcasttest it works in a
// testing/synctest bubble.
func NewInbox() *Inbox { return newInbox(newPool(2 * DefaultRingSize)) }

func newInbox(p *pool) *Inbox {
	return &Inbox{pool: p, wake: make(chan struct{}, 1), timer: time.NewTimer(time.Hour)}
}

func (in *Inbox) addLine(number int, c ListenConfig) *line {
	l := &line{queue: newQueue(in.pool), inbox: in, number: number, config: c}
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
// The datagram is valid until the next Pop.
func (in *Inbox) Pop() *Datagram {
	var from *line
	var oldest *entry
	for _, l := range in.lines {
		if e := l.peek(); e != nil && (oldest == nil || e.stamp < oldest.stamp) {
			from, oldest = l, e
		}
	}
	if from == nil {
		return nil
	}
	d := &in.current
	from.pop(d)
	d.Line = from.number
	if oldest.isUnknownSender { // No line of its socket accepts that sender.
		d.Line = -1
	}
	return d
}

// Wait returns when a datagram waits, Kick was called, or d has passed. To save CPU time, a datagram may end it only after
// ListenConfig.Delay.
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

// stallLimit is the time without KeepAlive after which a receiver counts as stalled.
const stallLimit = time.Second

// KeepAlive tells the pump that the receiver is making progress. For the next second, a full queue makes further datagrams
// wait in the kernel, also those of other lines in the same ring. Without it, the pump drops what does not fit into the
// queue, so that one stalled receiver cannot block the others.
func (in *Inbox) KeepAlive() { in.keepAlives.Add(1) }

// watchReceiver notes whether KeepAlive was called within stallLimit. Only then does the pump wait for room in the queue.
func (l *line) watchReceiver(now time.Time) {
	if turns := l.inbox.keepAlives.Load(); turns != l.keepAlives {
		l.keepAlives = turns
		l.aliveAt = now
	}
	l.isReceiverAlive = now.Sub(l.aliveAt) < stallLimit
}

// IsBehind reports whether a line has a backlog, in its queue or in the kernel.
func (in *Inbox) IsBehind() bool {
	return slices.ContainsFunc(in.lines, func(l *line) bool {
		const minBacklog = 4 * BatchSize // datagrams
		b, hasPump := l.origin.(*binding)
		return l.len() >= minBacklog || hasPump && !l.isRemoved.Load() && b.pump.isBehind.Load()
	})
}

// Kick ends the current Wait, or else the next one.
func (in *Inbox) Kick() {
	in.kicked.Store(true)
	signal(in.wake)
}

// signal fills a channel of capacity 1 without blocking.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Idle reports whether everything that the kernel received before the call was
// popped. It does not see unread datagrams of an attached socket other than a *Conn.
func (in *Inbox) Idle() bool {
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
		in.pool.release(l.queue)
	}
	return err
}

// count adds the line's counters to c.
func (l *line) count(c *RXCounters) {
	socket := l.state.Load().own.value()
	dropped := l.dropped.Load()
	c.Queued += l.len()
	c.Received += l.published.Load() + dropped // published counts all that were ever queued.
	c.QueueDropped += dropped
	c.KernelDropped += socket.KernelDropped
	c.Errors += socket.ReadErrors
	c.Invalid += socket.Invalid
}

// flush hands the pushed datagrams to the receiver.
func (l *line) flush() {
	if l.publish() {
		signal(l.inbox.wake)
	}
}

// fail reports a permanent failure. It ignores the error of a closed socket.
func (l *line) fail(err error) {
	if !errors.Is(err, net.ErrClosed) {
		failure := fmt.Errorf("receiving on %v: %w", l.state.Load().addr, err)
		l.inbox.err.CompareAndSwap(nil, &failure)
		l.inbox.Kick()
	}
}

// attached is the origin of a line that was added by Attach.
type attached struct {
	socket  Socket
	line    *line
	running sync.WaitGroup

	mu    sync.Mutex // held while datagrams are between the socket and the queue
	batch []Datagram
}

func (a *attached) run() {
	conn, ok := a.socket.(*Conn)
	if !ok {
		for a.move(a.socket.ReadBatch) {
		}
		return
	}
	// A Conn waits without the lock, so that collect can read it, too.
	for a.move(conn.TryReadBatch) {
		conn.waitReadable()
	}
}

// move queues one batch. It returns false if the socket failed or is closed.
func (a *attached) move(read func([]Datagram) (int, error)) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	n, err := read(a.batch)
	for i := range n {
		const isUnknownSender = false // An attached socket accepts every sender.
		a.line.pushDatagram(&a.batch[i], isUnknownSender)
	}
	a.line.flush()
	if err != nil {
		a.line.fail(err)
	}
	return err == nil
}

func (a *attached) collect() (isComplete bool) {
	if conn, ok := a.socket.(*Conn); ok {
		a.move(conn.TryReadBatch)
	}
	return true
}

func (a *attached) detach(*line) error {
	defer a.running.Wait()
	return a.socket.Close()
}

// newBatch returns n buffers for ReadBatch, each large enough for an Ethernet frame.
func newBatch(n int) []Datagram {
	batch := make([]Datagram, n)
	for i := range batch {
		batch[i].Data = make([]byte, 0, 1536)
	}
	return batch
}
