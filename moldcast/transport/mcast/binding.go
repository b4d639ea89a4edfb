package mcast

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// A binding receives one address on one interface, for all lines that are configured with that address. A line is one copy
// of a feed, such as A or B. Lines can share an address if their senders differ, so the binding has one UDP socket and
// chooses the line of each datagram by its sender.
//
// A binding outlives its socket. If the socket cannot be opened, the binding keeps the error, and the Hub tries again. If
// the pump uses a receive ring, the socket mainly holds the group's membership,
// and the ring delivers the datagrams.
//
// A tap is a passive line, which reads a ring and has no socket. An FDStore holds sockets open from one process to the next.
// A binding implements origin, and is changed only under the mutex of its pump.
type binding struct {
	pump    *pump
	config  ListenConfig // of its first line
	lines   []*line
	waiting []*line // added by a reload; they receive nothing until Hub.Remove completes that reload

	addr netip.AddrPort // has the port that the kernel chose, if config has port 0
	conn *Conn          // nil for a tap, and while the binding is closed
	ring *receiveRing   // nil with UDPBackend
	name string         // the name under which an FDStore holds conn
	err  error          // why the binding could not be opened

	wasTried bool // the pump has tried to open it at least once
	isOpen   bool
	adopted  bool // conn was inherited from the previous process
}

// ShareSenders reports whether two lines on one socket would claim the same datagram.
// A line without senders gets only those that no other line names.
func ShareSenders(a, b []netip.Addr) bool {
	isInB := func(sender netip.Addr) bool { return slices.Contains(b, sender) }
	return len(a)+len(b) == 0 || slices.ContainsFunc(a, isInB)
}

// add adds a line, unless it would claim the datagrams of another one. The lines of the replaced inboxes do not count,
// because they are about to be removed.
func (b *binding) add(l *line, replaced []*Inbox) error {
	isReplaced := func(other *line) bool { return slices.Contains(replaced, other.inbox) }
	staying := slices.DeleteFunc(slices.Concat(b.lines, b.waiting), isReplaced)
	for _, other := range staying {
		if c := other.config; ShareSenders(c.Senders, l.config.Senders) {
			return fmt.Errorf("%w: %s and %s are both %v on one interface, with the same source= or none", ErrSameLine, c.Name, l.config.Name, c.Addr)
		}
	}
	// Refuse too many senders now. When updateSenders runs, the change can no longer be undone, and a failure
	// would close a socket that works.
	if b.conn != nil {
		if err := checkSenders(b.addr.Addr(), sendersOf(append(staying, l))); err != nil {
			return err
		}
	}
	if b.wasTried { // The lines that l replaces may still receive, and a datagram must reach only one inbox.
		b.waiting = append(b.waiting, l)
	} else {
		b.lines = append(b.lines, l)
	}
	l.origin = b
	return nil
}

func (b *binding) isInUse() bool {
	return slices.ContainsFunc(b.lines, func(l *line) bool { return !l.closed })
}

func (b *binding) needsOpening() bool { return b.isInUse() && !b.isOpen }

func (b *binding) senders() []netip.Addr { return sendersOf(b.lines) }

// sendersOf returns the senders to join, in order, or nil if a line accepts every sender.
func sendersOf(lines []*line) (senders []netip.Addr) {
	for _, l := range lines {
		if len(l.config.Senders) == 0 {
			return nil
		}
		senders = append(senders, l.config.Senders...)
	}
	slices.SortFunc(senders, netip.Addr.Compare)
	return slices.Compact(senders)
}

// listen adopts the socket of the previous process, or else opens one. A tap needs none.
func (b *binding) listen(ifi *net.Interface, inherited inheritance) (err error) {
	c, p := b.config, b.pump
	if c.Tap {
		return nil
	}
	c.Senders = b.senders()
	c.ring = p.backend == RingBackend
	b.name = b.socketName()
	fd, adopted := inherited.take(b.name)
	if adopted {
		b.conn, err = adopt(fd, c, ifi)
		if err != nil {
			c.Log.Warn("a socket of the previous process cannot be used and is replaced", "line", c.Name, "err", err)
		}
	}
	b.adopted = adopted && err == nil
	if !b.adopted {
		listen := listenWhenFree // The FDStore may still be closing an old socket with this port.
		if p.isRunning {         // Waiting for the port would delay the pump's other lines.
			listen = Listen
		}
		b.conn, err = listen(c)
		if err != nil {
			return err
		}
	}
	b.addr = b.conn.local
	p.sockets[int32(b.conn.fd)] = b // The pump finds b by the descriptor in an epoll event.
	return p.watch(b.conn.fd, b.conn.fd, unix.EPOLLIN)
}

// becomeOpen is the second half of listen, and runs when the pump's rings are ready. It joins the group for a ring. Only
// then does it give a new socket to the FDStore, so that the next process never inherits one that has not joined.
func (b *binding) becomeOpen(ifi *net.Interface) {
	isNewSocket := b.conn != nil && !b.adopted
	if isNewSocket && b.ring != nil {
		if err := b.conn.join(ifi); err != nil {
			b.disconnect(err)
			return
		}
	}
	if store := b.config.FDStore; isNewSocket && store != nil {
		b.conn.kept = true
		store.Keep(b.name, b.conn.fd)
	}
	b.isOpen = true
	b.err = nil
}

// updateSenders adapts an open socket to lines that were added or removed. The other lines lose nothing.
func (b *binding) updateSenders(ifi *net.Interface) {
	senders := b.senders()
	if b.conn == nil || slices.Equal(senders, b.conn.senders) {
		return
	}
	if err := b.conn.setSenders(ifi, senders); err != nil {
		b.disconnect(err) // The Hub then opens a new socket.
		return
	}
	// If the FDStore holds the socket, it must also get it under its new name. The name depends on the senders, and the next
	// process looks for the new one.
	if name := b.socketName(); b.conn.kept && name != b.name {
		if fd, err := unix.FcntlInt(uintptr(b.conn.fd), unix.F_DUPFD_CLOEXEC, 0); err == nil {
			b.config.FDStore.Keep(name, fd)
		}
	}
}

// disconnect closes the socket, unless an FDStore holds it. The cause may be nil.
func (b *binding) disconnect(cause error) {
	if b.conn != nil {
		delete(b.pump.sockets, int32(b.conn.fd))
		b.pump.unwatch(b.conn.fd)
		b.conn.Close()
		b.conn = nil
	}
	if b.ring != nil {
		b.ring.remove(b)
	}
	b.name = ""
	b.isOpen = false
	b.err = cause
}

// counterSource returns the ring or the socket that may drop the datagrams of b, or nil.
func (b *binding) counterSource() counterSource {
	switch {
	case b.ring != nil:
		return b.ring
	case b.conn != nil:
		return b.conn
	}
	return nil
}

// lineFor returns the line that names src, else the line that accepts every
// sender, else nil.
func (b *binding) lineFor(src netip.Addr) (fallback *line) {
	for _, l := range b.lines {
		switch {
		case slices.Contains(l.config.Senders, src):
			return l
		case len(l.config.Senders) == 0:
			fallback = l
		}
	}
	return fallback
}

func (b *binding) collect() (isComplete bool) { return b.pump.collect(b) }

func (b *binding) detach(l *line) error {
	b.pump.hub.mu.Lock()
	defer b.pump.hub.mu.Unlock()
	b.pump.detach(b, l)
	return nil
}
