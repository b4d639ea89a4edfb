package mcast

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
)

// pump is a goroutine that moves datagrams from some sockets of one interface to
// the queues of their lines. It never waits for a receiver.
type pump struct {
	backend  Backend
	bindings []*binding
	sockets  []*binding // those with a UDP socket: all, or none for a tap
	ringName string     // for an FDStore
	epoll    int
	running  sync.WaitGroup
	backlog  atomic.Bool // a socket has filled a whole batch
	ringWait int         // ms until the ring is read again; only run uses it

	mu      sync.Mutex   // held while datagrams are between the kernel and the queues
	ring    *receiveRing // nil with UDPBackend
	link    *link        // nil for unicast, or if the interface cannot be watched
	batch   []Datagram
	stopped bool
}

// Tags of epoll events. Other values are indexes of pump.sockets.
const (
	ringEvent = -1
	linkEvent = -2
)

// A pump reads its ring at these intervals, in ms: the longer one while nothing arrives.
// Each wake-up costs as much CPU time as some dozen packets.
const (
	busyRingWait = 2
	idleRingWait = 4
)

// udpPause lets datagrams accumulate after the sockets were emptied, so that a
// busy line does not wake the pump for each one. The kernel adds up to 50 µs.
var udpPause = unix.Timespec{Nsec: 50_000}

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
	var groups []netip.AddrPort
	for _, b := range p.bindings {
		b.pump = p
		groups = append(groups, b.config().Addr)
	}
	if p.backend == RingBackend {
		p.ring = newReceiveRing(groups, c, p.deliver)
		p.ringWait = busyRingWait
		if err := p.openRingAndJoin(ifi, inherited); err != nil {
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

// openRingAndJoin joins last, because a ring takes many milliseconds to open. Packets that
// follow the join would be lost meanwhile.
func (p *pump) openRingAndJoin(ifi *net.Interface, inherited inheritance) error {
	if err := p.openRing(ifi, inherited); err != nil {
		return err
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
func (p *pump) openRing(ifi *net.Interface, inherited inheritance) (err error) {
	c := p.bindings[0].config()
	fd, adopted := inherited.take(p.ringName)
	if adopted {
		if err = p.ring.adopt(fd, ifi); err != nil {
			c.Log.Warn("the receive ring of the previous process cannot be used and is replaced", "interface", ifi.Name, "err", err)
			p.ring.close()
		}
	}
	if !adopted || err != nil {
		if err = p.ring.open(ifi); err == nil && c.FDStore != nil {
			c.FDStore.Keep(p.ringName, p.ring.fd)
		}
	}
	if err == nil {
		err = p.watch(p.ring.fd, ringEvent, unix.EPOLLERR)
	}
	if err != nil {
		p.ring.close()
		return fmt.Errorf("interface %s: %w", ifi.Name, err)
	}
	return nil
}

func (p *pump) watch(fd, tag int, events uint32) error {
	event := unix.EpollEvent{Events: events, Fd: int32(tag)}
	return os.NewSyscallError("epoll_ctl", unix.EpollCtl(p.epoll, unix.EPOLL_CTL_ADD, fd, &event))
}

// unwatch must precede a close, which has no effect on epoll while an FDStore holds a duplicate.
func (p *pump) unwatch(fd int) { _ = unix.EpollCtl(p.epoll, unix.EPOLL_CTL_DEL, fd, nil) }

func (p *pump) run() {
	events := make([]unix.EpollEvent, len(p.sockets)+2)
	for {
		n, err := unix.EpollWait(p.epoll, events, p.timeout())
		if err == unix.EINTR {
			continue
		}
		if err == nil {
			err = p.handle(events[:n])
		}
		if err != nil {
			p.fail(err)
			return
		}
		if p.backlog.Swap(false) {
			continue
		}
		if n == 0 && p.ringWait == idleRingWait {
			continue // No receiver was woken.
		}
		// The woken receivers wait for this processor. Hand it over before blocking.
		runtime.Gosched()
		if p.ring == nil {
			_ = unix.Nanosleep(&udpPause, nil)
		}
	}
}

// timeout returns how many ms the pump may wait for an event, or -1 for no limit.
func (p *pump) timeout() int {
	switch {
	case p.ring != nil:
		return p.ringWait
	case p.link != nil && !p.link.joined:
		return int(linkRetry.Milliseconds())
	}
	return -1
}

func (p *pump) fail(err error) {
	for _, b := range p.bindings {
		for _, l := range b.lines {
			l.fail(err)
		}
	}
}

// handle reads one batch from each ready socket, so that no line runs far ahead.
func (p *pump) handle(events []unix.EpollEvent) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped {
		return net.ErrClosed
	}
	checkLink := p.link != nil && p.link.retryIsDue()
	for _, e := range events {
		switch e.Fd {
		case linkEvent:
			checkLink = true
		case ringEvent:
			p.ring.clearError()
		default:
			readErr := p.readSocket(p.sockets[e.Fd]) // The other sockets are read even after a failure.
			if err == nil {
				err = readErr
			}
		}
	}
	p.flush()
	if p.ring != nil {
		p.pollRing()
	}
	if checkLink {
		p.link.update(p)
	}
	return err
}

func (p *pump) flush() {
	for _, b := range p.bindings {
		for _, l := range b.lines {
			l.flush()
		}
	}
}

func (p *pump) readSocket(b *binding) error {
	if b.conn == nil {
		return nil
	}
	n, err := b.conn.TryReadBatch(p.batch)
	if errors.Is(err, net.ErrClosed) {
		return nil // The other sockets are still in use.
	}
	if n == BatchSize {
		p.backlog.Store(true)
	}
	for i := range n {
		d := &p.batch[i]
		named := b.lineFor(d.Src.Addr())
		if l := cmp.Or(named, b.lines[0]); !l.closed {
			l.pushDatagram(d, named == nil)
		}
	}
	return err
}

// pollRing reads the ring, and decides when to read it again.
func (p *pump) pollRing() {
	before := p.ring.frames
	p.readRing()
	if p.ring.frames == before {
		p.ringWait = idleRingWait
	} else {
		p.ringWait = busyRingWait
	}
}

// readRing reads what has arrived, at most once around the ring.
func (p *pump) readRing() {
	for n := p.ring.blocks(); n > 0 && p.ring.readBlock(); n-- {
		p.flush()
	}
	p.flush()
}

// deliver queues a datagram from the receive ring.
func (p *pump) deliver(group int, a arrival, data []byte) {
	switch l := p.bindings[group].lineFor(a.src.ip.addr()); {
	case l == nil || l.closed: // A UDP socket would not receive it either.
	case len(data) > l.config.MaxDatagram:
		l.truncated.Add(1)
	default:
		l.push(a, data, false)
	}
}

// collect implements origin.collect. It reads on the caller's goroutine, since
// the pump may not have been scheduled for a long time.
func (p *pump) collect(b *binding) {
	withheld := p.readNow(b)
	for withheld != 0 && p.readNow(b) == withheld {
		time.Sleep(time.Millisecond) // The kernel finishes the block after blockTimeout.
	}
}

// readNow reads the socket of b and the ring. For the result, see receiveRing.withheldBlock.
func (p *pump) readNow(b *binding) (withheld int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped {
		return 0
	}
	if err := p.readSocket(b); err != nil {
		p.fail(err)
	}
	p.flush()
	if p.ring == nil {
		return 0
	}
	p.readRing()
	return p.ring.withheldBlock()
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
	if p.ring != nil {
		p.ring.close()
	}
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
	if p.ring != nil && !p.ring.boundTo(ifi.Index) {
		p.readRing()
		p.unwatch(p.ring.fd)
		p.ring.close()
		err = p.openRing(ifi, nil)
	}
	for _, b := range p.sockets {
		joinErr := b.conn.join(ifi) // One group must not keep the others from being joined.
		if err == nil {
			err = joinErr
		}
	}
	return err
}
