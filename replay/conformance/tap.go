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

// A Tap writes the traffic of a scenario to a pcap file, which needs no privilege. It can
// also delay requests. It is safe for concurrent use.
type Tap struct {
	delay   atomic.Int64 // ns
	answers atomic.Int64 // counts what the servers send, without heartbeats

	pause   sync.Mutex // It is locked from hold to release.
	isHeld  bool       // Only the run uses it.
	resumed time.Time

	mu    sync.Mutex
	file  *os.File
	pcap  *capfile.Dialog
	peers map[peer]bool // to which a server has sent
}

// A peer is a socket of the handler. Only one of TCP has the port of the server.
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

// hold makes awaitRelease wait.
func (t *Tap) hold() {
	t.pause.Lock()
	t.isHeld = true
}

// release ends a hold, if there is one.
func (t *Tap) release() {
	if t.isHeld {
		t.isHeld = false
		t.resumed = time.Now()
		t.pause.Unlock()
	}
}

// awaitRelease precedes each answer. After a hold, the handler gets time for what it has read.
func (t *Tap) awaitRelease() {
	t.pause.Lock()
	due := t.resumed.Add(openGap)
	t.pause.Unlock()
	time.Sleep(time.Until(due))
}

// holdBack counts the delay from the arrival, so that the delays of queued requests do not add up.
func (t *Tap) holdBack(arrival time.Time) {
	delay := time.Duration(t.delay.Load())
	time.Sleep(delay - max(0, time.Since(arrival)))
}

// Socket wraps a socket of the server. The group is the address of Send, if it has one.
func (t *Tap) Socket(s mcast.Socket, group netip.AddrPort) mcast.Socket {
	return &tappedSocket{s, t, group}
}

type tappedSocket struct {
	mcast.Socket
	tap   *Tap
	group netip.AddrPort
}

func (s *tappedSocket) ReadBatch(ds []mcast.Datagram) (int, error) {
	n, err := s.Socket.ReadBatch(ds[:1])
	for _, d := range ds[:n] {
		s.tap.recordUDP(d.Stamp.Time(), d.Src, s.LocalAddr(), d.Data)
		s.tap.holdBack(d.Stamp.Time())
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
		c.tap.holdBack(time.Now())
	}
	return n, err
}

func (c *tappedConn) Write(b []byte) (int, error) {
	c.tap.recordTCP(c.server, c.client, b)
	c.tap.noteAnswer(peer{c.client.Port(), c.server.Port()}, b)
	return c.TCPConn.Write(b)
}
