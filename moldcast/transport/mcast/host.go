package mcast

import (
	"context"
	"net"
	"time"
)

// A Host provides the clocks and sockets of a process. It is System, or a simulated machine
// that runs in the virtual time of testing/synctest. It is safe for concurrent use.
type Host interface {
	// Now returns the time of day. It may step, so it must not measure a duration.
	Now() time.Time

	// NewClock returns a Clock whose time of day is that of Now.
	NewClock() Clock

	// NewLines returns the Lines of a process, of which none is open yet. replaces says that a reload of the configuration
	// may replace receivers. A new receiver loads what has been stored before it reads, so the queues get more memory to hold
	// the datagrams that arrive meanwhile.
	NewLines(backend Backend, replaces bool) Lines

	// Listen opens a UDP socket, as the function Listen does.
	Listen(ListenConfig) (Socket, error)

	// DialStream and ListenStream are net.Dialer.DialContext and net.Listen, for TCP.
	DialStream(ctx context.Context, network, address string) (net.Conn, error)
	ListenStream(network, address string) (net.Listener, error)
}

// Lines opens and removes the lines of all channels of a process. A line is one copy of a feed, such as A or B, and a
// channel receives its lines through one Inbox. On a real host, Lines is a *Hub.
type Lines interface {
	// Open returns one Inbox for each channel. replaced are the inboxes that a reload is about to remove. The new ones may repeat
	// their lines, and take those over at the next Remove, so that each datagram reaches exactly one inbox.
	Open(channels [][]ListenConfig, replaced []*Inbox) ([]*Inbox, error)

	// Remove ends the delivery to some inboxes. Their receivers can still read what has arrived before.
	Remove([]*Inbox)

	// SetDelay sets how long datagrams may accumulate in a receive ring. Fewer wake-ups save CPU time.
	SetDelay(Delay)
}

// System is the Host on which this process runs.
type System struct{}

// HostOrSystem returns System if h is nil.
func HostOrSystem(h Host) Host {
	if h == nil {
		return System{}
	}
	return h
}

// Now implements Host.
func (System) Now() time.Time { return time.Now() }

// NewClock implements Host.
func (System) NewClock() Clock { return NewClock() }

// NewLines implements Host.
func (System) NewLines(backend Backend, replaces bool) Lines {
	return &Hub{Backend: backend, Replaces: replaces}
}

// Listen implements Host.
func (System) Listen(c ListenConfig) (Socket, error) {
	conn, err := Listen(c)
	if err != nil {
		return nil, err // A nil *Conn would not be a nil Socket.
	}
	return conn, nil
}

// DialStream implements Host.
func (System) DialStream(ctx context.Context, network, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, address)
}

// ListenStream implements Host.
func (System) ListenStream(network, address string) (net.Listener, error) {
	return net.Listen(network, address)
}
