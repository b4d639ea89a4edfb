package mcast

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A pump reads the sockets and receive rings of one interface, and passes each datagram to its line. It may serve hundreds of
// lines, so it touches only those that have traffic. The Loop calls it in each round, and pump_open.go opens and closes it.
//
// If the queue of a working receiver is full, the pump leaves the datagrams in the kernel's buffer. If that receiver has
// stalled, the pump drops them, so that the other lines of the ring continue.
type pump struct {
	hub       *Hub
	config    ListenConfig // of its first line
	backend   Backend
	epoll     int
	isRunning bool        // The Loop has it. The mutex of the Hub guards this.
	isBehind  atomic.Bool // the last round has left datagrams in the kernel
	following sync.Mutex  // held by followAddress, so that the newest address wins

	mu       sync.Mutex // held while datagrams are between the kernel and the queues, and so for a whole round
	bindings []*binding
	sockets  map[int32]*binding // those with a UDP socket, by its descriptor
	rings    []*receiveRing     // none with UDPBackend
	link     *link              // watches the interface for outages; nil for unicast, or if that is not possible
	stopped  bool               // nothing more may be read, because the pump has failed, closes or has handed its sockets over

	reader  reader // the arguments of recvmmsg, shared by all sockets
	batch   []Datagram
	events  []unix.EpollEvent
	pass    pass     // the current one
	found   []found  // the datagrams of the rings in this pass, in order of arrival
	listed  []listed // the same, sorted by their line
	touched []*line  // the lines that have got a datagram in this pass
}

// A found is a datagram of a ring with its line.
type found struct {
	listed
	line *line
}

// A pass is one reading of the sockets and rings.
type pass struct {
	now     time.Time
	inPlace bool // The datagrams of the rings are listed, and not queued.
	hasMore bool // the next pass can read at once
	isHeld  bool // datagrams wait in the kernel for room in a queue
}

// ringEvent tags the epoll events of the first ring, and the others count down. Other tags are keys of pump.sockets.
const ringEvent = -1

// blocksPerPass is how much of a backlog one pass reads from each ring. A larger batch for each channel saves CPU time, as long
// as the blocks stay in the processor's cache.
const blocksPerPass = 16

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

// readRound reads a bounded amount from each socket and ring, so that no line runs far ahead. The caller holds the mutex until it
// has called endRound.
func (p *pump) readRound(now time.Time, o *outlook) {
	if p.stopped {
		p.isBehind.Store(false)
		return
	}
	// The decoder of a tap reuses its memory for reassembled fragments.
	p.pass = pass{now: now, inPlace: !p.config.Tap}
	if err := p.readSockets(); err != nil {
		p.fail(err)
	}
	for _, ring := range p.rings {
		p.readRing(ring)
		ring.Counters() // for Inbox.Dropped
	}
	p.listByLine()
	p.isBehind.Store(p.pass.hasMore || p.pass.isHeld)
	o.hasMore = o.hasMore || p.pass.hasMore
	o.isHeld = o.isHeld || p.pass.isHeld
	switch {
	case p.backend == RingBackend:
		o.busyLines += len(p.touched)
		for _, ring := range p.rings {
			o.addRing(ring.size())
		}
	case !p.pass.isHeld: // A socket with datagrams would end the wait at once.
		o.addSockets(p.epoll)
		if len(p.touched) > 0 && !p.config.IsPrompt {
			o.pause = max(o.pause, udpPause+time.Duration(len(p.sockets))*pausePerSocket)
		}
	}
}

// listByLine shows the datagrams of this pass to the turns. Each line gets its own part of p.listed.
func (p *pump) listByLine() {
	p.listed = slices.Grow(p.listed[:0], len(p.found))
	free := p.listed[:len(p.found)]
	for _, l := range p.touched {
		l.publish()
		l.listed = free[:0:l.arrived]
		free = free[l.arrived:]
	}
	for i := range p.found {
		f := &p.found[i]
		f.line.listed = append(f.line.listed, f.listed)
	}
	p.found = p.found[:0]
}

// endRound queues what no turn has popped, and returns the blocks that were read to the kernel.
func (p *pump) endRound() {
	for _, l := range p.touched {
		l.queueListed()
	}
	for _, ring := range p.rings {
		ring.release()
	}
	p.pass.inPlace = false
	// A receiver merges its lines by time, so it wakes only now that it can see all of them.
	for _, l := range p.touched {
		l.isTouched = false
		if !l.inbox.isServed.Load() {
			signal(l.inbox.wake)
		}
	}
	p.touched = p.touched[:0]
}

// endPass is endRound for a pass outside the Loop.
func (p *pump) endPass() {
	for _, l := range p.touched {
		l.publish()
	}
	for _, l := range p.touched {
		l.isTouched = false
		l.inbox.notify()
	}
	p.touched = p.touched[:0]
}

func (p *pump) fail(err error) {
	p.stopped = true
	for _, b := range p.bindings {
		for _, l := range b.lines {
			l.fail(err)
		}
	}
}

// readSockets reads one batch from each socket that has datagrams.
func (p *pump) readSockets() (err error) {
	// The call never blocks, so the scheduler need not know about it. If more sockets are ready, the kernel reports them in turn.
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(p.epoll), uintptr(unsafe.Pointer(&p.events[0])), uintptr(len(p.events)), 0, 0, 0)
	if errno != 0 {
		return os.NewSyscallError("epoll_pwait", errno)
	}
	for _, e := range p.events[:n] {
		if e.Fd <= ringEvent {
			p.rings[ringEvent-e.Fd].clearError() // The interface went down. The ring resumes by itself.
		} else {
			err = errors.Join(err, p.readSocket(p.sockets[e.Fd])) // The other sockets are read even after a failure.
		}
	}
	return err
}

// holdsBack reports whether the datagrams of b stay in the kernel, because a receiver is about to make room for them.
func (p *pump) holdsBack(b *binding) bool {
	for _, l := range b.lines {
		l.watchReceiver(p.pass.now)
		if l.isReceiverAlive && l.pool.isUsedUp(&l.queue) { // The queue is full, but its receiver is working.
			p.pass.isHeld = true
			return true
		}
	}
	return false
}

// readRing reads at most blocksPerPass blocks. It checks for full queues only while memory is scarce, because that
// visits every line of the ring.
func (p *pump) readRing(r *receiveRing) {
	if r.blocks() == 0 { // The ring is closed.
		return
	}
	if r.isFinished() && p.hub.memory.isScarce() && slices.ContainsFunc(r.bindings, p.holdsBack) {
		return
	}
	for range blocksPerPass {
		if wasFinished := r.readBlock(); !wasFinished {
			return
		}
	}
	p.pass.hasMore = true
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
		p.pass.hasMore = true
	}
	for i := range n {
		d := &p.batch[i]
		named := b.lineFor(d.Src.Addr())
		isUnknownSender := named == nil // The first line then carries the datagram, with that mark.
		if l := cmp.Or(named, b.lines[0]); !l.closed {
			l.pushDatagram(d, isUnknownSender)
			p.touch(l)
		}
	}
	return err
}

// deliver passes a datagram of a receive ring to its line.
func (p *pump) deliver(l *line, a arrival, data []byte) {
	p.touch(l)
	if !p.pass.inPlace {
		const isUnknownSender = false
		l.push(a, data, isUnknownSender)
		return
	}
	p.found = append(p.found, found{listed{a, data}, l})
	l.arrived++
}

func (p *pump) touch(l *line) {
	if l.isTouched {
		return
	}
	l.isTouched = true
	p.touched = append(p.touched, l)
	if !p.pass.inPlace {
		l.watchReceiver(p.pass.now)
	}
}

// collect moves the datagrams of b that the kernel holds now to their queues. It returns false if a full queue prevents
// that. It reads on the caller's goroutine, since the Loop may not have been scheduled for a long time. On processors that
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
func (p *pump) readNow(b *binding) (_ pass, withheld int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped || !b.isOpen {
		return pass{}, 0
	}
	defer p.endPass()
	p.pass = pass{now: time.Now()}
	if err := p.readSocket(b); err != nil {
		p.fail(err)
	}
	if b.ring == nil {
		return p.pass, 0
	}
	p.pass.hasMore = true
	for n := b.ring.blocks(); n > 0 && p.pass.hasMore; n -= blocksPerPass {
		p.pass.hasMore = false
		p.readRing(b.ring)
		b.ring.release()
	}
	return p.pass, b.ring.withheldBlock()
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
		p.pass = pass{now: time.Now()}
		for n := ring.blocks(); n > 0 && ring.readBlock(); n-- {
			ring.release()
		}
		p.endPass()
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

// followAddress adapts the sockets of the rings to the present address of an interface. It looks that up while the Loop reads.
func (p *pump) followAddress(ifi *net.Interface) {
	if p.backend != RingBackend {
		return
	}
	p.following.Lock()
	defer p.following.Unlock()
	host := lookupOwnAddresses(ifi)
	p.locked(func() {
		for _, b := range p.sockets {
			b.conn.admitOwnPackets(ifi, host)
		}
	})
}
