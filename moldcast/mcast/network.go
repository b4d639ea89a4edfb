package mcast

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
	"github.com/moldtape/moldtape/moldcast/impair"
)

// NetworkConfig describes a Network.
type NetworkConfig struct {
	Latency    time.Duration // one way
	Multi, Uni impair.Config // impair multicast and unicast, separately for each receiver
	Queue      int           // unread datagrams that an endpoint holds; default 65536
	Clock      Clock         // default: a new SystemClock
}

// Network carries datagrams between Endpoints in memory. In a testing/synctest
// bubble it runs in virtual time.
type Network struct {
	cfg       NetworkConfig
	mu        sync.Mutex // also guards the endpoints
	endpoints []*Endpoint
}

// Endpoint is a Socket of a Network.
type Endpoint struct {
	net             *Network
	local, src, dst netip.AddrPort
	only            netip.Addr // ListenConfig.Source
	changed         chan struct{}

	multi, uni *impair.Line
	flushAt    moldcast.Instant // when reordered datagrams stop waiting for later ones
	queue      []inFlight
	counters   Counters
	closed     bool
}

type inFlight struct {
	Datagram
	due moldcast.Instant
}

// NewNetwork returns a network without endpoints, or an error of impair.Config.
func NewNetwork(c NetworkConfig) (*Network, error) {
	if err := cmp.Or(c.Multi.Validate(), c.Uni.Validate()); err != nil {
		return nil, err
	}
	c.Queue, c.Clock = cmp.Or(c.Queue, 65536), cmp.Or[Clock](c.Clock, NewClock())
	return &Network{cfg: c}, nil
}

// Listen opens an endpoint. It uses only c.Addr and c.Source.
func (n *Network) Listen(c ListenConfig) (*Endpoint, error) {
	if err := c.prepare(); err != nil {
		return nil, err
	}
	return n.bind(&Endpoint{only: c.Source}, c.Addr)
}

// Dial opens an endpoint. It uses only c.Addr and c.Bind.
func (n *Network) Dial(c SendConfig) (*Endpoint, error) {
	if err := c.prepare(); err != nil {
		return nil, err
	}
	return n.bind(&Endpoint{dst: c.Addr}, c.Bind)
}

// bind adds an endpoint. Without a unicast address it gets one in 10.0.0.0/16.
func (n *Network) bind(e *Endpoint, at netip.AddrPort) (*Endpoint, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	number := len(n.endpoints) + 1
	e.local = netip.AddrPortFrom(at.Addr(), cmp.Or(at.Port(), uint16(40000+number%20000)))
	e.src = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(number >> 8), byte(number)}), e.local.Port())
	if at.Addr().IsUnspecified() {
		e.local = e.src
	} else if !at.Addr().IsMulticast() {
		e.src = e.local
	}
	if slices.ContainsFunc(n.endpoints, func(o *Endpoint) bool { return !o.closed && o.src == e.src }) {
		return nil, fmt.Errorf("binding %v: address already in use", e.src)
	}
	newLine := func(c impair.Config) *impair.Line {
		c.Seed += uint64(number)
		l, _ := impair.New(c) // NewNetwork has validated c.
		return l
	}
	e.net, e.changed = n, make(chan struct{}, 1)
	e.multi, e.uni = newLine(n.cfg.Multi), newLine(n.cfg.Uni)
	n.endpoints = append(n.endpoints, e)
	return e, nil
}

// LocalAddr implements Socket.
func (e *Endpoint) LocalAddr() netip.AddrPort { return e.local }

// Counters returns the totals of e. A full queue counts as KernelDropped.
func (e *Endpoint) Counters() Counters {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	return e.counters
}

// Close implements Socket.
func (e *Endpoint) Close() error {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	e.closed, e.queue = true, nil
	signal(e.changed)
	return nil
}

// Send implements Socket.
func (e *Endpoint) Send(batch [][]byte) (int, error) {
	ds := make([]Datagram, len(batch))
	for i, data := range batch {
		ds[i] = Datagram{Data: data, Dst: e.dst}
	}
	return e.WriteBatch(ds)
}

// WriteBatch implements Socket.
func (e *Endpoint) WriteBatch(ds []Datagram) (int, error) {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	if e.closed {
		return 0, net.ErrClosed
	}
	now := e.net.cfg.Clock.Now()
	// The source precedes the payload, because a reordered datagram may be released
	// by another sender.
	source := binary.BigEndian.AppendUint16(e.src.Addr().AsSlice(), e.src.Port())
	for _, d := range ds {
		for _, to := range e.net.endpoints {
			if !to.closed && to.local == d.Dst && (!to.only.IsValid() || to.only == e.src.Addr()) {
				to.line().Offer(now, slices.Concat(source, d.Data), to.enqueue)
				to.flushAt = now + moldcast.Instant(5*time.Millisecond)
				signal(to.changed)
			}
		}
	}
	e.counters.Sent += uint64(len(ds))
	return len(ds), nil
}

func (e *Endpoint) line() *impair.Line {
	if e.local.Addr().IsMulticast() {
		return e.multi
	}
	return e.uni
}

func (e *Endpoint) enqueue(frame []byte) {
	c := &e.net.cfg
	if len(e.queue) >= c.Queue {
		e.counters.KernelDropped++
		return
	}
	src := netip.AddrPortFrom(netip.AddrFrom4([4]byte(frame)), binary.BigEndian.Uint16(frame[4:]))
	d := Datagram{Data: slices.Clone(frame[6:]), Src: src, Stamp: c.Clock.Wall() + moldcast.Stamp(c.Latency)}
	e.queue = append(e.queue, inFlight{d, c.Clock.Now() + moldcast.Instant(c.Latency)})
}

// ReadBatch implements Socket.
func (e *Endpoint) ReadBatch(ds []Datagram) (int, error) {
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
func (e *Endpoint) read(ds []Datagram) (n int, wait time.Duration, err error) {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	if e.closed {
		return 0, 0, net.ErrClosed
	}
	now, line := e.net.cfg.Clock.Now(), e.line()
	if now >= e.flushAt || line.Waiting() == 0 {
		line.Settle(now, e.enqueue)
		e.flushAt = moldcast.Never
	}
	line.Poll(now, e.enqueue)
	for ; n < len(ds) && len(e.queue) > 0 && e.queue[0].due <= now; n++ {
		d := e.queue[0].Datagram
		d.Data = append(ds[n].Data[:0], d.Data...)
		ds[n], e.queue = d, e.queue[1:]
	}
	next := min(e.flushAt, line.Deadline())
	if len(e.queue) > 0 {
		next = min(next, e.queue[0].due)
	}
	return n, until(now, next), nil
}
