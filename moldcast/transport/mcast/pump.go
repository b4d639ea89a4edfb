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

// pump is a goroutine that moves datagrams from the sockets and rings of one interface to
// the queues of their lines. Its work follows the datagrams, and not the number of lines.
type pump struct {
	backend  Backend
	bindings []*binding
	sockets  []*binding     // those with a UDP socket: all, or none for a tap
	rings    []*receiveRing // none with UDPBackend
	epoll    int
	running  sync.WaitGroup
	isBehind atomic.Bool // the last turn has left datagrams in the kernel

	mu      sync.Mutex // held while datagrams are between the kernel and the queues
	link    *link      // nil for unicast, or if the interface cannot be watched
	reader  reader     // of all sockets
	batch   []Datagram
	turn    turn
	waker   waker
	stopped bool
}

// A turn is one look at the sockets and rings.
type turn struct {
	now     time.Time
	wakeIn  time.Duration // until delayed receivers are due, or 0
	hasRead bool
	hasMore bool // the next turn can read at once
	isHeld  bool // datagrams wait in the kernel for room in a queue
}

// Tags of epoll events. Other values are indexes of pump.sockets.
const (
	linkEvent = -1
	ringEvent = -2 // of the first ring; the others count down
)

// A pump reads its rings at these intervals: the longer one while nothing arrives.
// Each wake-up costs as much CPU time as some dozen packets.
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

func (p *pump) open(inherited inheritance) error {
	c := p.bindings[0].config()
	ifi, err := lookupInterface(c.Interface)
	if err != nil {
		return err
	}
	if p.backend == RingBackend {
		// Check this first, so that a fallback does not join each group twice.
		if err := checkPacketAccess(ifi); err != nil {
			return err
		}
	}
	if c.Timestamps == moldcast.FromNIC {
		if err := checkCard(ifi.Name); err != nil {
			return err
		}
	}
	p.waker.delay = c.Delay
	p.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("epoll_create1", err)
	}
	for i, b := range p.sockets {
		if err := b.listen(p.backend, ifi, inherited); err != nil {
			return err
		}
		if err := p.watch(b.conn.fd, i, unix.EPOLLIN); err != nil {
			return err
		}
	}
	for _, b := range p.bindings {
		b.pump = p
		b.ring = nil // It may remain from a failed attempt.
	}
	if p.backend == RingBackend {
		if err := p.openRingsAndJoin(ifi, inherited); err != nil {
			return err
		}
	}
	if ifi == nil || !c.suitsRing() {
		return nil
	}
	p.link, err = newLink(ifi, c.Log)
	if err != nil {
		c.Log.Warn("cannot watch the interface: its lines may stay silent after an outage", "interface", ifi.Name, "err", err)
		return nil
	}
	return p.watch(p.link.fd, linkEvent, unix.EPOLLIN)
}

// openRingsAndJoin joins last, because a ring takes many milliseconds to open. Packets that
// follow the join would be lost meanwhile.
func (p *pump) openRingsAndJoin(ifi *net.Interface, inherited inheritance) error {
	for i, set := range p.ringSets(inherited) {
		p.rings = append(p.rings, newReceiveRing(p.bindings[0].config(), set))
		if err := p.openRing(i, ifi, inherited); err != nil {
			return err
		}
	}
	for _, b := range p.sockets {
		if b.adopted {
			continue
		}
		if err := b.conn.join(ifi); err != nil {
			return fmt.Errorf("line %s: %w", b.config().Name, err)
		}
	}
	return nil
}

// openRing adopts the ring of the previous process, or else opens one.
func (p *pump) openRing(number int, ifi *net.Interface, inherited inheritance) (err error) {
	c := p.bindings[0].config()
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
		err = p.watch(ring.fd, ringEvent-number, unix.EPOLLERR)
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
	events := make([]unix.EpollEvent, len(p.sockets)+len(p.rings)+1)
	for last := (turn{hasMore: true}); ; {
		timeout := (p.pause(last) + time.Millisecond - 1).Milliseconds()
		n, err := unix.EpollWait(p.epoll, events, int(timeout))
		if err == unix.EINTR {
			n, err = 0, nil
		}
		if err == nil {
			last, err = p.handle(events[:n])
		}
		if err != nil {
			p.fail(err)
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
		pause := unix.NsecToTimespec(int64(udpPause + time.Duration(len(p.sockets))*pausePerSocket))
		_ = unix.Nanosleep(&pause, nil)
		return cmp.Or(last.wakeIn, linkRetry)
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
	p.turn = turn{now: time.Now()}
	checkLink := p.link != nil && p.link.retryIsDue()
	for _, e := range events {
		switch {
		case e.Fd == linkEvent:
			checkLink = true
		case e.Fd <= ringEvent:
			p.rings[ringEvent-e.Fd].clearError()
		default:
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
		if l.isAwaited && l.pool.isUsedUp(l.queue) {
			p.turn.isHeld = true
			return true
		}
	}
	return false
}

// readRing reads at most one block. The lines are examined only once for each block.
func (p *pump) readRing(r *receiveRing) {
	if r.blocks() == 0 || r.isFinished() && slices.ContainsFunc(r.bindings, p.holdsBack) {
		return
	}
	if r.readBlock() {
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
		if l := cmp.Or(named, b.lines[0]); !l.closed {
			l.pushDatagram(d, named == nil)
			p.waker.note(l, d.Data)
		}
	}
	return err
}

// deliver queues a datagram from the receive ring.
func (b *binding) deliver(a arrival, data []byte) {
	switch l := b.lineFor(a.src.ip.addr()); {
	case l == nil || l.closed: // A UDP socket would not receive it either.
	case len(data) > moldcast.MaxDatagram:
		b.ring.invalid.Add(1)
	default:
		l.push(a, data, false)
		b.pump.waker.note(l, data)
	}
}

// collect implements origin.collect. It reads on the caller's goroutine, since
// the pump may not have been scheduled for a long time.
func (p *pump) collect(b *binding) (isComplete bool) {
	for withheld := 0; ; {
		last, block := p.readNow(b)
		isNewer := withheld != 0 && block != withheld
		if last.isHeld || block == 0 || isNewer {
			return !last.isHeld
		}
		withheld = block
		time.Sleep(time.Millisecond) // The kernel finishes the block after blockTimeout.
	}
}

// readNow reads the socket of b, and at most once around its ring. For withheld, see receiveRing.withheldBlock.
func (p *pump) readNow(b *binding) (_ turn, withheld int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped {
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

// detach closes a line. A socket closes with its last line, and the pump with
// its last socket.
func (p *pump) detach(b *binding, l *line) {
	inUse := func(b *binding) bool {
		return slices.ContainsFunc(b.lines, func(l *line) bool { return !l.closed })
	}
	p.mu.Lock()
	l.closed = true
	last := !slices.ContainsFunc(p.bindings, inUse)
	p.stopped = p.stopped || last
	switch {
	case b.conn == nil: // The pump of a tap wakes by itself, to read its ring.
	case last:
		// This wakes the pump, because the socket is always writable.
		_ = unix.EpollCtl(p.epoll, unix.EPOLL_CTL_MOD, b.conn.fd, &unix.EpollEvent{Events: unix.EPOLLOUT})
	case !inUse(b):
		p.unwatch(b.conn.fd)
		b.conn.Close()
	}
	p.mu.Unlock()
	if last {
		p.running.Wait()
		p.close()
	}
}

func (p *pump) close() {
	for _, b := range p.bindings {
		if b.conn != nil {
			b.conn.Close()
		}
	}
	for _, ring := range p.rings {
		ring.close()
	}
	p.reader.close()
	if p.link != nil {
		unix.Close(p.link.fd)
	}
	unix.Close(p.epoll)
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
		for n := ring.blocks(); n > 0 && ring.readBlock(); n-- {
		}
		p.unwatch(ring.fd)
		ring.close()
		err = errors.Join(err, p.openRing(i, ifi, nil))
	}
	for _, b := range p.sockets {
		joinErr := b.conn.join(ifi) // One group must not keep the others from being joined.
		if err == nil {
			err = joinErr
		}
	}
	return err
}
