package mcast

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
)

// This file opens and closes what a pump reads. It uses these terms:
//
//	line     one copy of a feed, such as A or B; an Inbox holds the lines of one receiver
//	binding  one address on the interface, with its socket and the lines that receive it
//	ring     memory shared with the kernel, from which many bindings receive without system calls
//
// A reload may add or remove lines while the pump runs, and the other lines must lose nothing. So the sockets are changed
// in short steps under the mutex of the pump, and the Loop reads between them.
//
// The Hub, which owns all pumps, calls add, removeLines and connect. An Inbox that closes calls detach. All of them hold
// the Hub's mutex. The parameter "inherited" holds the open sockets that the previous process has left for this one.
//
// A line is in one of these states:
//
//	waiting    a reload has added it to a binding from before; it is in b.waiting, and receives nothing until removeLines
//	receiving  it is in b.lines
//	closed     its Inbox has closed (detach); it stays in b.lines, but gets no datagrams and keeps no socket open
//	removed    removeLines has taken it from its binding; its receiver can still read what is queued
//
// A binding is created with its first line, opened by connect, and deleted when its last line is removed. It is in use while
// b.lines has a line that is not closed. It has no socket while it is unused, or after a failure until connect succeeds.
//
// p.isRunning says that the Loop has the pump. p.stopped says that nothing more is read, because the pump closes or has
// handed its sockets over to the next process. b.disconnect(err) closes the socket of a binding, and keeps err as the reason.

func newPump(h *Hub, c ListenConfig) *pump {
	return &pump{
		hub: h, config: c, backend: UDPBackend, epoll: -1, sockets: map[int32]*binding{},
		batch: newBatch(BatchSize), events: make([]unix.EpollEvent, 1024),
	}
}

// locked runs change while the pump does not read. Only in this way may a line stop receiving.
func (p *pump) locked(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	for _, ring := range p.rings {
		ring.forgetRoutes()
	}
}

func (p *pump) isInUse() bool { return slices.ContainsFunc(p.bindings, (*binding).isInUse) }

// add gives a line the binding of its address, and opens nothing. The replaced inboxes are those that the reload is about
// to remove, so the line may repeat one of theirs.
func (p *pump) add(l *line, replaced []*Inbox) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := &l.config
	for _, b := range p.bindings {
		// Port 0 means any free port, so two such lines share no socket. The exception is a line that replaces one of the
		// same name: it keeps the port that the kernel has chosen.
		isSuccessor := b.config.Name == c.Name && slices.Contains(replaced, b.lines[0].inbox)
		if b.config.Addr == c.Addr && (c.Addr.Port() != 0 || isSuccessor) {
			return b.add(l, replaced)
		}
	}
	b := &binding{pump: p, config: *c, addr: c.Addr}
	p.bindings = append(p.bindings, b)
	return b.add(l, replaced)
}

// removeLines removes the lines of some inboxes, and closes the sockets that no line needs any more. A line that a reload
// has added to an existing binding waits in b.waiting until now. It starts to receive under the same lock, so each
// datagram reaches either an old or a new line.
func (p *pump) removeLines(inboxes []*Inbox) {
	markIfRemoved := func(l *line) bool {
		l.isRemoved.Store(slices.Contains(inboxes, l.inbox))
		return l.isRemoved.Load()
	}
	p.locked(func() {
		for _, b := range p.bindings {
			b.lines = slices.DeleteFunc(append(b.lines, b.waiting...), markIfRemoved)
			b.waiting = nil
			if len(b.lines) == 0 {
				b.disconnect(nil)
			}
		}
		p.bindings = slices.DeleteFunc(p.bindings, func(b *binding) bool { return len(b.lines) == 0 })
	})
	p.closeIfUnused()
}

// connect opens the bindings that have a line that is not closed, and reports whether all of them are open. One that fails
// keeps its error, and the Hub tries again later.
func (p *pump) connect(inherited inheritance) (isComplete bool) {
	var err error
	switch {
	case !p.isInUse(): // There is nothing to open.
	case p.isRunning:
		err = p.openBindings(inherited)
	default:
		err = p.start(inherited)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	isComplete = true
	for _, b := range p.bindings {
		b.wasTried = true // From now on, new lines go to b.waiting.
		if b.needsOpening() && err != nil {
			b.disconnect(err)
		}
		isComplete = isComplete && !b.needsOpening()
	}
	p.describeLines()
	return isComplete
}

// start opens and runs the pump, with receive rings if possible.
func (p *pump) start(inherited inheritance) error {
	h, c := p.hub, &p.config
	ifi, err := lookupInterface(c.Interface)
	if err != nil {
		return err
	}
	if h.triesRing(c) {
		switch err := p.startWith(RingBackend, ifi, inherited); {
		case err == nil:
			return nil
		case h.Backend == RingBackend, c.needsRing(): // The settings allow no fallback to UDP sockets.
			return fmt.Errorf("%w: %w", ErrNoRing, err)
		case !h.hasLoggedFallback:
			h.hasLoggedFallback = true
			c.Log.Info("lines are received by UDP sockets, which need more CPU time than a receive ring", "why", err)
		}
	}
	return p.startWith(UDPBackend, ifi, inherited)
}

func (p *pump) startWith(backend Backend, ifi *net.Interface, inherited inheritance) error {
	p.backend = backend
	if err := p.open(ifi, inherited); err != nil {
		p.close()
		return err
	}
	p.locked(func() { p.stopped = false })
	p.isRunning = true
	p.hub.loop.addPump(p)
	if p.link != nil {
		p.link.start(p)
	}
	return nil
}

// open opens all descriptors of the pump. After an error, the caller must call close.
func (p *pump) open(ifi *net.Interface, inherited inheritance) (err error) {
	c := &p.config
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
	if err := p.openBindings(inherited); err != nil {
		return err
	}
	// The link reports changes of the interface, so that the pump can join its groups again after an outage. A unicast socket
	// has joined no group, so it needs no link.
	if isUnicast := !c.suitsRing(); ifi == nil || isUnicast {
		return nil
	}
	p.link, err = newLink(ifi, c.Log)
	if err != nil {
		c.Log.Warn("cannot watch the interface: its lines may stay silent after an outage", "interface", ifi.Name, "err", err)
	}
	return nil
}

// openBindings opens the bindings that need it. It returns an error of the interface or of a ring. The error of a single
// socket stays in its binding, so that the other lines still open. It locks the pump for one socket at a time.
func (p *pump) openBindings(inherited inheritance) error {
	ifi, err := lookupInterface(p.config.Interface)
	var opened []*binding
	for _, b := range p.bindings {
		p.locked(func() {
			b.updateSenders(ifi)
			if !b.needsOpening() || err != nil {
				return
			}
			if err := b.listen(ifi, inherited); err != nil {
				b.disconnect(err)
			} else {
				opened = append(opened, b)
			}
		})
	}
	if err != nil {
		return err
	}
	// The rings open before becomeOpen joins their groups. A ring takes many milliseconds to open, and the packets that
	// followed an earlier join would be lost meanwhile.
	if p.backend == RingBackend {
		if err := p.openRings(opened, ifi, inherited); err != nil {
			return err
		}
	}
	for _, b := range opened {
		p.locked(func() { b.becomeOpen(ifi) })
	}
	p.followAddress(ifi)
	return nil
}

// openRings adds bindings to the rings, and opens or updates each ring whose groups have changed.
func (p *pump) openRings(added []*binding, ifi *net.Interface, inherited inheritance) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if isHandedOver := p.isRunning && p.stopped; isHandedOver { // The next process needs the rings' filters as they are.
		return net.ErrClosed
	}
	p.assignRings(added, inherited)
	// A line counts the drops that are fetched after this call. Each round of the Loop fetches them, so the call must precede
	// the unlock. Otherwise the drops of a whole restart could count for no line.
	p.describeLines()
	for number, ring := range p.rings {
		switch {
		case !ring.hasNewGroups: // Its filter is up to date.
		case ring.blocks() == 0: // It is not open yet.
			err = errors.Join(err, p.openRing(number, ifi, inherited))
		default:
			err = errors.Join(err, ring.setFilter(ifi))
		}
		ring.hasNewGroups = false
	}
	return err
}

// describeLines publishes a new lineState for each line: what its receiver may know about the socket.
//
// The kernel counts drops for a whole socket or ring. Every line that uses it has that count in state.shared, but only the
// first open one has it in state.own, so that a sum over all lines counts each drop once.
//
// continuedWith(source) keeps a line's total, and adds what that socket or ring drops from now on. So the total survives a change
// of the socket. The caller holds p.mu.
func (p *pump) describeLines() {
	isCounted := map[counterSource]bool{}
	for _, b := range p.bindings {
		source := b.counterSource()
		for _, l := range slices.Concat(b.lines, b.waiting) {
			old := l.state.Load()
			state := lineState{addr: b.addr, backend: p.backend, err: b.err, shared: old.shared.continuedWith(source)}
			if l.closed || isCounted[source] {
				state.own = old.own.continuedWith(nil) // Without a source, the total stays as it is.
			} else {
				state.own = old.own.continuedWith(source)
				isCounted[source] = true
			}
			if state != *old {
				l.state.Store(new(state))
			}
		}
	}
}

// detach closes a line. A socket closes with its last line, and the pump with its last socket.
func (p *pump) detach(b *binding, l *line) {
	p.locked(func() {
		l.closed = true
		if !b.isInUse() {
			b.disconnect(b.err)
		}
		p.describeLines()
	})
	p.closeIfUnused()
}

// closeIfUnused takes the pump from the Loop and closes it, if all its lines are closed.
func (p *pump) closeIfUnused() {
	if !p.isRunning || p.isInUse() {
		return
	}
	p.locked(func() { p.stopped = true })
	p.hub.loop.removePump(p)
	p.isRunning = false
	p.close()
}

// close closes all descriptors of a pump that the Loop does not read. The bindings stay, so the pump can start again.
func (p *pump) close() {
	if p.link != nil {
		p.link.close()
		p.link = nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range p.bindings {
		b.disconnect(b.err)
	}
	for _, ring := range p.rings {
		ring.close()
	}
	p.rings = nil
	p.reader.close()
	p.reader = reader{}
	unix.Close(p.epoll)
	p.epoll = -1
}
