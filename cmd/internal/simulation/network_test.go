package simulation

import (
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// latency is the time of a datagram, and of the bytes between the two sites.
const latency = 700 * time.Microsecond

// A socket is a UDP socket of a process. The mutex of the plant guards it.
type socket struct {
	process *process
	addr    netip.AddrPort
	queue   chan mcast.Datagram
	closed  chan struct{}
	close   func()

	// isMuted is set for a line that waits for its predecessor, and for one that was replaced; see mcast.Hub.Open.
	isMuted bool
}

// Listen implements mcast.Host.
func (p *process) Listen(c mcast.ListenConfig) (mcast.Socket, error) { return p.listen(c.Addr), nil }

func (p *process) listen(addr netip.AddrPort) *socket {
	w := p.plant
	w.mu.Lock()
	defer w.mu.Unlock()
	if addr.Port() == 0 {
		addr = p.freePort()
	}
	const buffered = 1024
	s := &socket{process: p, addr: addr, queue: make(chan mcast.Datagram, buffered), closed: make(chan struct{})}
	s.close = sync.OnceFunc(func() { close(s.closed) })
	p.sockets = append(p.sockets, s)
	return s
}

func (p *process) freePort() netip.AddrPort {
	const first, count = 32768, 28000
	p.plant.ports++
	return netip.AddrPortFrom(p.machine.addr, uint16(first+p.plant.ports%count))
}

func (s *socket) LocalAddr() netip.AddrPort { return s.addr }

func (s *socket) Close() error {
	s.close()
	p := s.process
	p.plant.locked(func() { p.sockets = slices.DeleteFunc(p.sockets, func(o *socket) bool { return o == s }) })
	return nil
}

func (s *socket) ReadBatch(ds []mcast.Datagram) (int, error) {
	select {
	case d := <-s.queue:
		d.Data = append(ds[0].Data[:0], d.Data...)
		ds[0] = d
		return 1, nil
	case <-s.closed:
		return 0, net.ErrClosed
	}
}

func (s *socket) Send([][]byte) (int, error) { return 0, syscall.EDESTADDRREQ }

func (s *socket) WriteBatch(ds []mcast.Datagram) (int, error) {
	w := s.process.plant
	for _, d := range ds {
		d := mcast.Datagram{Data: slices.Clone(d.Data), Src: s.addr, Dst: d.Dst}
		w.after(latency, func() {
			if s.process.isDead.Load() {
				return
			}
			if d.Dst == serverAddr {
				w.venue.answer(s.process.machine, d)
			} else if m := w.machineAt(d.Dst.Addr()); m != nil {
				m.deliver(d)
			}
		})
	}
	return len(ds), nil
}

// deliver queues a datagram at the sockets with its address, and reports whether there is one.
func (m *machine) deliver(d mcast.Datagram) (isReceived bool) {
	d.Stamp = moldcast.StampOf(m.now())
	for _, p := range m.processes {
		for _, s := range p.sockets {
			if s.addr == d.Dst && !s.isMuted && len(s.queue) < cap(s.queue) {
				s.queue <- d
				isReceived = true
				p.wasAnswered = true
			}
		}
	}
	return isReceived
}

// lines are the mcast.Lines of a process.
type lines struct {
	process *process
	loop    *mcast.Loop
	sockets map[*mcast.Inbox][]*socket
}

// NewLines implements mcast.Host.
func (p *process) NewLines(mcast.Backend, bool) mcast.Lines {
	return &lines{process: p, loop: mcast.NewLoop(), sockets: map[*mcast.Inbox][]*socket{}}
}

func (l *lines) SetDelay(mcast.Delay) {} // It concerns only receive rings.

func (l *lines) Open(channels [][]mcast.ListenConfig, replaced []*mcast.Inbox) (inboxes []*mcast.Inbox, _ error) {
	for _, configs := range channels {
		inbox := l.loop.NewInbox()
		for number, c := range configs {
			s := l.process.listen(c.Addr)
			l.process.plant.locked(func() { s.isMuted = len(replaced) > 0 })
			l.sockets[inbox] = append(l.sockets[inbox], s)
			inbox.Attach(s, number)
		}
		inboxes = append(inboxes, inbox)
	}
	return inboxes, nil
}

func (l *lines) Remove(inboxes []*mcast.Inbox) {
	l.process.plant.locked(func() {
		for inbox, sockets := range l.sockets {
			isRemoved := slices.Contains(inboxes, inbox)
			for _, s := range sockets {
				s.isMuted = isRemoved
			}
			if isRemoved {
				delete(l.sockets, inbox)
			}
		}
	})
}

// A stream is one end of a connection. Unlike net.Pipe, it has a buffer, and no mutex
// that is held while it waits. The mutex of the plant guards it.
type stream struct {
	plant   *plant
	process *process // nil for the venue and the bucket
	peer    *stream
	local   netip.AddrPort
	delay   time.Duration
	changed chan struct{}

	unread           []chunk
	deadline         time.Time
	isClosed, isDeaf bool // A deaf end receives nothing more, not even the close of its peer.
}

// A chunk is the bytes of one write. Without any, it is the close.
type chunk struct {
	data []byte
	due  time.Time
}

func (w *plant) newStream(p *process, local netip.AddrPort, delay time.Duration) *stream {
	s := &stream{plant: w, process: p, local: local, delay: delay, changed: make(chan struct{}, 1)}
	if p != nil {
		p.streams[s] = true
	}
	return s
}

func (s *stream) wake() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

func (s *stream) Read(b []byte) (int, error) {
	for {
		n, retryAt, err := s.tryRead(b)
		if n > 0 || err != nil || len(b) == 0 {
			return n, err
		}
		var retry <-chan time.Time
		if !retryAt.IsZero() {
			retry = time.After(time.Until(retryAt))
		}
		select {
		case <-s.changed:
		case <-retry:
		}
	}
}

func (s *stream) tryRead(b []byte) (n int, retryAt time.Time, err error) {
	s.plant.mu.Lock()
	defer s.plant.mu.Unlock()
	now := time.Now()
	switch {
	case s.isClosed:
		return 0, now, net.ErrClosed
	case !s.deadline.IsZero() && !now.Before(s.deadline):
		return 0, now, os.ErrDeadlineExceeded
	case len(s.unread) == 0:
		return 0, s.deadline, nil
	case s.unread[0].due.After(now):
		return 0, s.unread[0].due, nil
	case s.unread[0].data == nil:
		return 0, now, io.EOF
	}
	first := &s.unread[0]
	n = copy(b, first.data)
	if isRemote := s.peer.process == nil || s.delay > 0; isRemote && s.process != nil {
		s.process.wasAnswered = true
	}
	first.data = first.data[n:]
	if len(first.data) == 0 {
		s.unread = s.unread[1:]
	}
	return n, now, nil
}

func (s *stream) Write(b []byte) (int, error) {
	s.plant.mu.Lock()
	defer s.plant.mu.Unlock()
	if s.isClosed {
		return 0, net.ErrClosed
	}
	if s.peer.isClosed && !s.isDeaf {
		return 0, syscall.EPIPE
	}
	if len(b) > 0 {
		s.send(slices.Clone(b))
	}
	return len(b), nil
}

func (s *stream) send(data []byte) {
	if !s.peer.isDeaf {
		s.peer.unread = append(s.peer.unread, chunk{data, time.Now().Add(s.delay)})
		s.peer.wake()
	}
}

func (s *stream) Close() error {
	s.plant.locked(s.close)
	return nil
}

func (s *stream) close() {
	s.isClosed = true
	s.send(nil)
	s.wake()
	if s.process != nil {
		delete(s.process.streams, s)
	}
}

// sever ends a connection without a word to either end.
func (s *stream) sever() {
	s.isDeaf = true
	s.peer.isDeaf = true
}

func (s *stream) SetDeadline(t time.Time) error { return s.SetReadDeadline(t) }

func (s *stream) SetReadDeadline(t time.Time) error {
	s.plant.locked(func() { s.deadline = t })
	s.wake()
	return nil
}

func (s *stream) SetWriteDeadline(time.Time) error { return nil }
func (s *stream) LocalAddr() net.Addr              { return net.TCPAddrFromAddrPort(s.local) }
func (s *stream) RemoteAddr() net.Addr             { return net.TCPAddrFromAddrPort(s.peer.local) }

// A listener accepts streams at an address, or at the path of a Unix socket.
type listener struct {
	plant   *plant
	process *process // nil for the bucket
	name    string
	addr    netip.AddrPort
	waiting chan *stream
	closed  chan struct{}
}

func (w *plant) listen(p *process, name string, addr netip.AddrPort) (net.Listener, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.listeners[name] != nil || p != nil && p.isDead.Load() {
		return nil, syscall.EADDRINUSE
	}
	const backlog = 128
	l := &listener{plant: w, process: p, name: name, addr: addr, waiting: make(chan *stream, backlog), closed: make(chan struct{})}
	w.listeners[name] = l
	return l, nil
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case s := <-l.waiting:
		return s, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.plant.locked(l.close)
	return nil
}

func (l *listener) close() {
	if l.plant.listeners[l.name] != l {
		return
	}
	delete(l.plant.listeners, l.name)
	close(l.closed)
	for len(l.waiting) > 0 {
		(<-l.waiting).close()
	}
}

// ListenStream implements mcast.Host.
func (p *process) ListenStream(_, address string) (net.Listener, error) {
	return p.plant.listen(p, address, netip.MustParseAddrPort(address))
}

// DialStream implements mcast.Host.
func (p *process) DialStream(ctx context.Context, _, address string) (net.Conn, error) {
	w := p.plant
	to := netip.MustParseAddrPort(address)
	var delay time.Duration
	if w.machineAt(to.Addr()) != nil {
		delay = latency
		for isApart := true; isApart; {
			w.locked(func() { isApart = w.partitions > 0 })
			pause := map[bool]time.Duration{false: 2 * latency, true: time.Second}[isApart]
			if err := mcast.Sleep(ctx, pause); err != nil {
				return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
			}
		}
	}
	return p.connect(address, delay)
}

func (p *process) connect(name string, delay time.Duration) (net.Conn, error) {
	w := p.plant
	w.mu.Lock()
	defer w.mu.Unlock()
	refused := &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	isBucketDown := name == bucketAddr.String() && w.bucketOutages > 0 && !p.isOracle
	if p.isDead.Load() || isBucketDown {
		return nil, refused
	}
	pair := func(server *process, addr netip.AddrPort) (ours, theirs *stream) {
		ours = w.newStream(p, p.freePort(), delay)
		theirs = w.newStream(server, addr, delay)
		ours.peer = theirs
		theirs.peer = ours
		return ours, theirs
	}
	if name == serverAddr.String() && w.venue.serverOutages == 0 {
		ours, theirs := pair(nil, serverAddr)
		go w.venue.servers[p.machine].Serve(theirs)
		return ours, nil
	}
	l := w.listeners[name]
	if l == nil || len(l.waiting) == cap(l.waiting) {
		return nil, refused
	}
	ours, theirs := pair(l.process, l.addr)
	l.waiting <- theirs
	return ours, nil
}

// eachStreamTo calls do for the open connections of the sites to some addresses.
func (w *plant) eachStreamTo(selects func(from *machine, to netip.AddrPort) bool, do func(*stream)) {
	for _, s := range w.sites {
		for _, p := range s.machine.processes {
			for conn := range p.streams {
				if selects(s.machine, conn.peer.local) {
					do(conn)
				}
			}
		}
	}
}
