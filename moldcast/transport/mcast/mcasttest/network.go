// Package mcasttest replaces the sockets of package mcast in tests. A [Network]
// carries datagrams in memory, and can delay, lose, repeat and reorder them.
package mcasttest

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// Config describes a Network.
type Config struct {
	Latency    time.Duration // one way
	Multi, Uni impair.Config // impair multicast and unicast, separately for each receiver
	Queue      int           // unread datagrams that an endpoint holds; default 65536
	Clock      mcast.Clock   // default: a new SystemClock
}

// Network carries datagrams between Endpoints in memory. In a testing/synctest
// bubble it runs in virtual time.
type Network struct {
	cfg       Config
	mu        sync.Mutex // also guards the endpoints
	endpoints []*Endpoint
}

// Endpoint is an mcast.Socket of a Network.
type Endpoint struct {
	net     *Network
	local   netip.AddrPort // where it receives; may be a group
	src     netip.AddrPort // the sender that its datagrams show
	dst     netip.AddrPort // the target of Send
	only    []netip.Addr   // the senders that it accepts; empty for all
	changed chan struct{}  // wakes ReadBatch

	multi, uni *impair.Line     // lose, repeat, reorder and delay what it receives
	flushAt    moldcast.Instant // when reordered datagrams stop waiting for later ones
	queue      []inFlight
	counters   mcast.Counters
	closed     bool
}

// An inFlight is a datagram that can be read when the latency has passed.
type inFlight struct {
	mcast.Datagram
	due moldcast.Instant
}

// NewNetwork returns a network without endpoints.
func NewNetwork(c Config) *Network {
	c.Queue = cmp.Or(c.Queue, 65536)
	if c.Clock == nil {
		c.Clock = mcast.NewClock()
	}
	return &Network{cfg: c}
}

// Listen opens an endpoint. It uses only c.Addr and c.Senders.
func (n *Network) Listen(c mcast.ListenConfig) (*Endpoint, error) {
	return n.bind(&Endpoint{only: c.Senders}, c.Addr)
}

// Dial opens an endpoint. It uses only c.Addr and c.Bind.
func (n *Network) Dial(c mcast.SendConfig) (*Endpoint, error) {
	return n.bind(&Endpoint{dst: c.Addr}, c.Bind)
}

// bind adds an endpoint. Without a unicast address it gets one in 10.0.0.0/16.
func (n *Network) bind(e *Endpoint, at netip.AddrPort) (*Endpoint, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	number := len(n.endpoints) + 1
	freePort := uint16(40000 + number%20000)
	e.local = netip.AddrPortFrom(at.Addr(), cmp.Or(at.Port(), freePort))
	e.src = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(number >> 8), byte(number)}), e.local.Port())
	// Only a member of a group has two addresses: it receives at the group, and sends from the invented one.
	if !at.Addr().IsValid() || at.Addr().IsUnspecified() {
		e.local = e.src
	} else if !at.Addr().IsMulticast() {
		e.src = e.local
	}
	if slices.ContainsFunc(n.endpoints, func(o *Endpoint) bool { return !o.closed && o.src == e.src }) {
		return nil, fmt.Errorf("binding %v: address already in use", e.src)
	}
	newLine := func(c impair.Config) *impair.Line {
		c.Seed += uint64(number) // Each endpoint loses other datagrams.
		return impair.New(c)
	}
	e.net = n
	e.changed = make(chan struct{}, 1)
	e.multi = newLine(n.cfg.Multi)
	e.uni = newLine(n.cfg.Uni)
	n.endpoints = append(n.endpoints, e)
	return e, nil
}

// LocalAddr implements mcast.Socket.
func (e *Endpoint) LocalAddr() netip.AddrPort { return e.local }

// Counters returns the totals of e. A full queue counts as KernelDropped.
func (e *Endpoint) Counters() mcast.Counters {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	return e.counters
}

// Close implements mcast.Socket.
func (e *Endpoint) Close() error {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	e.closed = true
	e.queue = nil
	e.wake()
	return nil
}

// Send implements mcast.Socket.
func (e *Endpoint) Send(batch [][]byte) (int, error) {
	ds := make([]mcast.Datagram, len(batch))
	for i, data := range batch {
		ds[i] = mcast.Datagram{Data: data, Dst: e.dst}
	}
	return e.WriteBatch(ds)
}

// WriteBatch implements mcast.Socket.
func (e *Endpoint) WriteBatch(ds []mcast.Datagram) (int, error) {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	if e.closed {
		return 0, net.ErrClosed
	}
	now := e.net.cfg.Clock.Now()
	// The sender's address precedes the payload, because an impair.Line carries only bytes,
	// and may release a reordered datagram during the call of another sender.
	sender := binary.BigEndian.AppendUint16(e.src.Addr().AsSlice(), e.src.Port())
	for _, d := range ds {
		for _, to := range e.net.endpoints {
			if to.receives(e.src.Addr(), d.Dst) {
				to.line().Offer(now, slices.Concat(sender, d.Data), to.enqueue)
				to.flushAt = now + moldcast.Instant(5*time.Millisecond) // After this silence, no datagram is held back for reordering.
				to.wake()
			}
		}
	}
	return len(ds), nil
}

func (e *Endpoint) receives(from netip.Addr, to netip.AddrPort) bool {
	return !e.closed && e.local == to && (len(e.only) == 0 || slices.Contains(e.only, from))
}

// wake ends the wait of ReadBatch.
func (e *Endpoint) wake() {
	select {
	case e.changed <- struct{}{}:
	default:
	}
}

func (e *Endpoint) line() *impair.Line {
	if e.local.Addr().IsMulticast() {
		return e.multi
	}
	return e.uni
}

// enqueue takes what has passed the impairments: the sender's address (4 bytes), its port (2) and the payload.
func (e *Endpoint) enqueue(frame []byte) {
	c := &e.net.cfg
	if len(e.queue) >= c.Queue {
		e.counters.KernelDropped++
		return
	}
	src := netip.AddrPortFrom(netip.AddrFrom4([4]byte(frame)), binary.BigEndian.Uint16(frame[4:]))
	d := mcast.Datagram{Data: slices.Clone(frame[6:]), Src: src, Stamp: c.Clock.Wall() + moldcast.Stamp(c.Latency)}
	e.queue = append(e.queue, inFlight{d, c.Clock.Now() + moldcast.Instant(c.Latency)})
}

// ReadBatch implements mcast.Socket.
func (e *Endpoint) ReadBatch(ds []mcast.Datagram) (int, error) {
	for {
		n, wait, err := e.read(ds)
		if n > 0 || err != nil {
			return n, err
		}
		select {
		case <-e.changed:
		case <-time.After(wait):
		}
	}
}

// read takes the datagrams that are due, and returns the time until the next.
func (e *Endpoint) read(ds []mcast.Datagram) (n int, wait time.Duration, err error) {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	if e.closed {
		return 0, 0, net.ErrClosed
	}
	now, line := e.net.cfg.Clock.Now(), e.line()
	if now >= e.flushAt || line.Waiting() == 0 {
		line.Settle(now, e.enqueue) // releases the reordered datagrams
		e.flushAt = moldcast.Never
	}
	line.Poll(now, e.enqueue) // releases the delayed ones that are due
	for ; n < len(ds) && len(e.queue) > 0 && e.queue[0].due <= now; n++ {
		d := e.queue[0].Datagram
		d.Data = append(ds[n].Data[:0], d.Data...)
		ds[n] = d
		e.queue = e.queue[1:]
	}
	next := min(e.flushAt, line.Deadline())
	if len(e.queue) > 0 {
		next = min(next, e.queue[0].due)
	}
	return n, min(max(next, now).Sub(now), time.Hour), nil
}
