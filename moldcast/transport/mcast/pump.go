package mcast

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
)

// A pump is a goroutine that moves datagrams from the sockets and receive rings of one interface to the queues of their
// lines. A line is one copy of a channel's feed, and the channel's receiver empties its queue through an Inbox. One pump
// may serve hundreds of lines, so it touches only those that have traffic.
//
// It works in turns. Each turn waits in epoll, reads a bounded amount from each source, and wakes the receivers. Between
// turns it pauses, because one wake-up for many datagrams costs far less CPU time than one for each.
//
// If the queue of a working receiver is full, the pump leaves the datagrams in the kernel's buffer. If that receiver has
// stalled, the pump drops them, so that the other lines of the ring continue. pump_open.go opens and closes a pump.
//
// A binding is one address with its socket and its lines. A receive ring is a circle of blocks into which the kernel writes
// the packets of many bindings. The kernel finishes a block when it is full or after a timeout. An FDStore holds sockets and
// rings open for the next process.
type pump struct {
	hub       *Hub
	config    ListenConfig // of its first line
	backend   Backend
	epoll     int
	isRunning bool // guarded by the mutex of the Hub
	running   sync.WaitGroup
	isBehind  atomic.Bool // the last turn has left datagrams in the kernel

	mu       sync.Mutex // held while datagrams are between the kernel and the queues
	bindings []*binding
	sockets  map[int32]*binding // those with a UDP socket, by its descriptor
	rings    []*receiveRing     // none with UDPBackend
	link     *link              // watches the interface for outages; nil for unicast, or if that is not possible
	reader   reader             // the arguments of recvmmsg, shared by all sockets
	batch    []Datagram
	turn     turn  // the current one
	waker    waker // shows new datagrams to the receivers, and wakes them at once or after a delay
	stopped  bool  // nothing more may be read, because the pump closes or its sockets were handed over
}

// A turn is the result of one pass over the sockets and rings. It decides how long the pump pauses before the next.
type turn struct {
	now     time.Time
	wakeIn  time.Duration // until delayed receivers are due, or 0
	sockets int           // the number of open sockets
	hasRead bool          // a datagram was queued
	hasMore bool          // the next turn can read at once
	isHeld  bool          // datagrams wait in the kernel for room in a queue
}

// Tags of epoll events. Other values are keys of pump.sockets.
const (
	linkEvent = -1
	ringEvent = -2 // of the first ring; the others count down
)

// A pump polls its rings on a timer, and uses the longer interval while nothing arrives. It does not poll more often,
// because each wake-up costs as much CPU time as some dozen packets.
const (
	busyRingWait = 2 * time.Millisecond
	idleRingWait = 4 * time.Millisecond
)

// udpPause lets datagrams accumulate after the sockets were emptied, so that a
// busy line does not wake the pump for each one. The kernel adds up to 50 µs.
// Many sockets share the datagrams, so they can wait longer.
const (
	udpPause       = 50 * time.Microsecond
	pausePerSocket = 500 * time.Nanosecond
)

// openRing adopts the ring of the previous process, or else opens one.
func (p *pump) openRing(number int, ifi *net.Interface, inherited inheritance) (err error) {
	c := &p.config
	ring, name := p.rings[number], c.ringName(number)
	fd, adopted := inherited.take(name)
	if adopted {
		if err = ring.adopt(fd, ifi); err != nil {
			c.Log.Warn("the receive ring of the previous process cannot be used and is replaced", "interface", ifi.Name, "err", err)
			ring.close()
		}
	}
	if !adopted || err != nil {
		if err = ring.open(ifi); err == nil && c.FDStore != nil {
			ring.kept = true
			c.FDStore.Keep(name, ring.fd)
		}
	}
	if err == nil {
		err = p.watch(ring.fd, ringEvent-number, unix.EPOLLERR) // Only for errors, since a timer polls the data.
	}
	if err != nil {
		ring.close()
		return fmt.Errorf("interface %s: %w", ifi.Name, err)
	}
	return nil
}

func (p *pump) watch(fd, tag int, events uint32) error {
	event := unix.EpollEvent{Events: events, Fd: int32(tag)}
	return os.NewSyscallError("epoll_ctl", unix.EpollCtl(p.epoll, unix.EPOLL_CTL_ADD, fd, &event))
}

// unwatch must precede a close, which has no effect on epoll while an FDStore holds the socket.
func (p *pump) unwatch(fd int) { _ = unix.EpollCtl(p.epoll, unix.EPOLL_CTL_DEL, fd, nil) }

func (p *pump) run() {
	defer p.isBehind.Store(false)
	events := make([]unix.EpollEvent, 1024) // If more sockets are ready, the kernel reports them in turn.
	for last := (turn{hasMore: true}); ; {
		timeout := (p.pause(last) + time.Millisecond - 1).Milliseconds() // rounded up
		n, err := unix.EpollWait(p.epoll, events, int(timeout))
		if err == unix.EINTR {
			n, err = 0, nil
		}
		if err == nil {
			last, err = p.handle(events[:n])
		}
		if err != nil {
			p.locked(func() { p.fail(err) })
			return
		}
	}
}

// pause lets datagrams accumulate, and returns how long the pump may then wait for an event.
func (p *pump) pause(last turn) time.Duration {
	switch {
	case last.hasMore:
		return 0
	case last.isHeld:
		time.Sleep(time.Millisecond) // A socket with datagrams would end the wait at once.
		return 0
	case p.backend == UDPBackend:
		// The woken receivers wait for this processor. Hand it over before blocking.
		runtime.Gosched()
		if !p.config.IsPrompt {
			pause := unix.NsecToTimespec(int64(udpPause + time.Duration(last.sockets)*pausePerSocket))
			_ = unix.Nanosleep(&pause, nil)
		}
		return cmp.Or(last.wakeIn, linkRetry) // Without delayed receivers, it still wakes to retry a failed join.
	case last.hasRead:
		runtime.Gosched()
		return busyRingWait
	}
	return idleRingWait
}

func (p *pump) fail(err error) {
	for _, b := range p.bindings {
		for _, l := range b.lines {
			l.fail(err)
		}
	}
}

// handle reads one batch from each ready socket and one block from each ring, so that no line runs far ahead.
func (p *pump) handle(events []unix.EpollEvent) (_ turn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped {
		return turn{}, net.ErrClosed
	}
	p.turn = turn{now: time.Now(), sockets: len(p.sockets)}
	checkLink := p.link != nil && p.link.retryIsDue()
	for _, e := range events {
		switch {
		case e.Fd == linkEvent:
			checkLink = true
		case e.Fd <= ringEvent:
			p.rings[ringEvent-e.Fd].clearError() // The interface went down. The ring resumes by itself.
		case p.sockets[e.Fd] != nil: // It may have been closed since the event.
			err = errors.Join(err, p.readSocket(p.sockets[e.Fd])) // The other sockets are read even after a failure.
		}
	}
	for _, ring := range p.rings {
		p.readRing(ring)
	}
	if checkLink {
		p.link.update(p)
	}
	p.turn.hasRead = p.waker.publish()
	p.turn.wakeIn = p.waker.wakeDelayed(p.turn.now)
	p.isBehind.Store(p.turn.hasMore || p.turn.isHeld)
	return p.turn, err
}

// holdsBack reports whether the datagrams of b stay in the kernel, because a receiver is about to make room for them.
func (p *pump) holdsBack(b *binding) bool {
	for _, l := range b.lines {
		l.watchReceiver(p.turn.now)
		if l.isReceiverAlive && l.pool.isUsedUp(l.queue) { // The queue is full, but its receiver is working.
			p.turn.isHeld = true
			return true
		}
	}
	return false
}

// readRing reads at most one block. It checks for full queues only before a finished block, because that check visits every
// line of the ring.
func (p *pump) readRing(r *receiveRing) {
	if r.blocks() == 0 || r.isFinished() && slices.ContainsFunc(r.bindings, p.holdsBack) { // A closed ring has no blocks.
		return
	}
	if wasFinished := r.readBlock(); wasFinished {
		p.turn.hasMore = true
	}
}

func (p *pump) readSocket(b *binding) error {
	if b.conn == nil || p.holdsBack(b) {
		return nil
	}
	n, err := b.conn.tryRead(&p.reader, p.batch)
	if errors.Is(err, net.ErrClosed) {
		return nil // The other sockets are still in use.
	}
	if n == BatchSize {
		p.turn.hasMore = true
	}
	for i := range n {
		d := &p.batch[i]
		named := b.lineFor(d.Src.Addr())
		isUnknownSender := named == nil // The first line then carries the datagram, with that mark.
		if l := cmp.Or(named, b.lines[0]); !l.closed {
			l.pushDatagram(d, isUnknownSender)
			p.waker.note(l, d.Data)
		}
	}
	return err
}

// deliver queues a datagram from the receive ring.
func (b *binding) deliver(a arrival, data []byte) {
	switch l := b.lineFor(a.src.ip.addr()); {
	case l == nil || l.closed: // No open line accepts this sender, so a UDP socket would not receive it either.
	case len(data) > moldcast.MaxDatagram:
		b.ring.invalid.Add(1)
	default:
		const isUnknownSender = false
		l.push(a, data, isUnknownSender)
		b.pump.waker.note(l, data)
	}
}

// collect moves the datagrams of b that the kernel holds now to their queues. It returns false if a full queue prevents
// that. It reads on the caller's goroutine, since the pump may not have been scheduled for a long time. On processors that
// cannot read an unfinished block of a ring, it waits until the kernel has finished the block that was open at the time of
// the call.
func (p *pump) collect(b *binding) (isComplete bool) {
	for withheld := 0; ; {
		last, block := p.readNow(b)
		isAllRead := block == 0
		isNewer := withheld != 0 && block != withheld // The awaited block was read, and this one began after the call.
		if last.isHeld || isAllRead || isNewer {
			return !last.isHeld
		}
		withheld = block
		time.Sleep(time.Millisecond) // The kernel finishes the block after blockTimeout.
	}
}

// readNow reads the socket of b, and at most once around its ring. withheld identifies a block whose frames cannot be read
// yet, and is 0 if there is none.
func (p *pump) readNow(b *binding) (_ turn, withheld int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped || !b.isOpen {
		return turn{}, 0
	}
	defer p.waker.publish()
	p.turn = turn{now: time.Now(), hasMore: true}
	if err := p.readSocket(b); err != nil {
		p.fail(err)
	}
	if b.ring == nil {
		return p.turn, 0
	}
	for n := b.ring.blocks(); n > 0 && p.turn.hasMore; n-- {
		p.turn.hasMore = false
		p.readRing(b.ring)
	}
	return p.turn, b.ring.withheldBlock()
}

// leave leaves all groups on an interface.
func (p *pump) leave(ifi *net.Interface) {
	for _, b := range p.sockets {
		b.conn.leave(ifi)
	}
}

// join joins all groups on an interface.
func (p *pump) join(ifi *net.Interface) (err error) {
	// A packet socket does not follow an interface that was deleted and created again.
	for i, ring := range p.rings {
		if ring.boundTo(ifi.Index) {
			continue
		}
		// Read what the old ring still holds before it is replaced.
		for n := ring.blocks(); n > 0 && ring.readBlock(); n-- {
		}
		p.unwatch(ring.fd)
		ring.close()
		err = errors.Join(err, p.openRing(i, ifi, nil)) // nil: there is no ring to adopt
	}
	for _, b := range p.sockets {
		joinErr := b.conn.join(ifi) // One group must not keep the others from being joined.
		if err == nil {
			err = joinErr
		}
	}
	return err
}
