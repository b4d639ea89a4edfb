package conformance

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// A Tap sits between the servers of a scenario and the handler under test, by wrapping the servers' sockets. It has three
// jobs:
//
//   - It writes the traffic to a pcap file for debugging. Unlike a capture on the interface, that needs no privilege.
//   - It delays or holds back the answers, for scenarios that need a gap to stay open.
//   - It notes where answers were sent, so that a failure can say that the handler has not read them.
//
// It is safe for concurrent use.
type Tap struct {
	delay   atomic.Int64 // ns by which each request is delayed
	answers atomic.Int64 // counts what the servers send, without heartbeats; a rise shows progress

	gate    sync.Mutex // It is locked from hold to release, which blocks awaitRelease.
	isHeld  bool       // Only the goroutine that plays the scenario uses it.
	resumed time.Time  // when the last hold was released

	mu    sync.Mutex
	file  *os.File
	pcap  *capfile.Dialog
	peers map[peer]bool // the handler's sockets to which a server has sent
}

// A peer is a socket of the handler. server is the server's port for TCP, and 0 for UDP.
type peer struct{ port, server uint16 }

func newTap(path string) (*Tap, error) {
	file, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	return &Tap{file: file, pcap: capfile.NewDialog(file), peers: map[peer]bool{}}, nil
}

func (t *Tap) close() error { return errors.Join(t.pcap.Flush(), t.file.Close()) }

func (t *Tap) recordUDP(at time.Time, src, dst netip.AddrPort, payload []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pcap.WriteUDP(moldcast.StampOf(at), src, dst, payload)
}

func (t *Tap) recordTCP(src, dst netip.AddrPort, payload []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pcap.WriteTCP(moldcast.StampOf(time.Now()), src, dst, payload)
}

// noteAnswer records what a server sends, unless it is so short that it is taken for a heartbeat.
func (t *Tap) noteAnswer(to peer, payload []byte) {
	const longestHeartbeat = 16
	if len(payload) <= longestHeartbeat {
		return
	}
	t.answers.Add(1)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.peers[to] = true
}

func (t *Tap) hasAnswered(p peer) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.peers[p]
}

// hold holds back all answers until release, by making awaitRelease wait.
func (t *Tap) hold() {
	t.gate.Lock()
	t.isHeld = true
}

// release ends a hold, if there is one.
func (t *Tap) release() {
	if t.isHeld {
		t.isHeld = false
		t.resumed = time.Now()
		t.gate.Unlock()
	}
}

// awaitRelease is called before each answer. It blocks during a hold, and for the time openGap after it, so that the
// handler can process the packets that it has read meanwhile.
func (t *Tap) awaitRelease() {
	t.gate.Lock()
	due := t.resumed.Add(openGap)
	t.gate.Unlock()
	time.Sleep(time.Until(due))
}

// delayRequest waits until the delay has passed since a request arrived. Counting from the arrival keeps the delays of
// queued requests from adding up.
func (t *Tap) delayRequest(arrival time.Time) {
	delay := time.Duration(t.delay.Load())
	time.Sleep(delay - max(0, time.Since(arrival)))
}

// Socket wraps a UDP socket of a server. For a socket that multicasts with Send, group is its destination.
func (t *Tap) Socket(s mcast.Socket, group netip.AddrPort) mcast.Socket {
	return &tappedSocket{s, t, group}
}

type tappedSocket struct {
	mcast.Socket
	tap   *Tap
	group netip.AddrPort
}

func (s *tappedSocket) ReadBatch(ds []mcast.Datagram) (int, error) {
	n, err := s.Socket.ReadBatch(ds[:1]) // One at a time, so that each request gets its own delay.
	for _, d := range ds[:n] {
		s.tap.recordUDP(d.Stamp.Time(), d.Src, s.LocalAddr(), d.Data)
		s.tap.delayRequest(d.Stamp.Time())
	}
	return n, err
}

func (s *tappedSocket) WriteBatch(ds []mcast.Datagram) (int, error) {
	for _, d := range ds {
		s.tap.recordUDP(time.Now(), s.LocalAddr(), d.Dst, d.Data)
		s.tap.noteAnswer(peer{port: d.Dst.Port()}, d.Data)
	}
	return s.Socket.WriteBatch(ds)
}

func (s *tappedSocket) Send(batch [][]byte) (int, error) {
	for _, packet := range batch {
		s.tap.recordUDP(time.Now(), s.LocalAddr(), s.group, packet)
		s.tap.noteAnswer(peer{port: s.group.Port()}, packet)
	}
	return s.Socket.Send(batch)
}

// Listener wraps the TCP listener of the server.
func (t *Tap) Listener(l net.Listener) net.Listener { return &tappedListener{l, t} }

type tappedListener struct {
	net.Listener
	tap *Tap
}

func (l *tappedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	server := c.LocalAddr().(*net.TCPAddr).AddrPort()
	client := c.RemoteAddr().(*net.TCPAddr).AddrPort()
	return &tappedConn{c.(*net.TCPConn), l.tap, server, client}, nil
}

type tappedConn struct {
	*net.TCPConn
	tap            *Tap
	server, client netip.AddrPort
}

func (c *tappedConn) Read(b []byte) (int, error) {
	n, err := c.TCPConn.Read(b)
	if n > 0 {
		c.tap.recordTCP(c.client, c.server, b[:n])
		c.tap.delayRequest(time.Now())
	}
	return n, err
}

func (c *tappedConn) Write(b []byte) (int, error) {
	c.tap.recordTCP(c.server, c.client, b)
	c.tap.noteAnswer(peer{c.client.Port(), c.server.Port()}, b)
	return c.TCPConn.Write(b)
}
