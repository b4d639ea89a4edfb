package mcast

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"time"
)

// A line is one input of an Inbox. Its datagrams wait in two places, and the queued ones are the older ones:
//
//	queue    copies, which any goroutine of the receiver can pop
//	listed   the datagrams of the Loop's current round, which still lie in a receive ring; only a Turn can pop them
type line struct {
	inbox  *Inbox
	number int

	// The mutex of its pump guards these.
	listed        []listed // what is left of them
	arrived       int      // counts the datagrams that the current round has found in the rings
	isTouched     bool     // it is in pump.touched
	closed        bool     // set by Inbox.Close
	wantsHandOver bool
	prefetched    byte // keeps the compiler from removing prefetch

	queue
	inPlace atomic.Uint64 // counts the datagrams that were popped without being queued

	// The mutex of its pump guards these too.
	keepAlives uint64    // the value of Inbox.keepAlives that watchReceiver saw last
	aliveAt    time.Time // when it saw that value change

	config    ListenConfig // with the interface that was chosen
	origin    origin
	state     atomic.Pointer[lineState]
	isRemoved atomic.Bool // set by Hub.Remove; nothing more is pushed

	isRouted    bool       // The routing table has chosen the interface.
	routeSource netip.Addr // of that route; invalid if there was none
}

// A listed is a datagram in a receive ring.
type listed struct {
	arrival
	data []byte
}

// origin fills the queue of a line.
type origin interface {
	// collect moves datagrams from the kernel to the queue. If it returns true and the queue is
	// still empty, the kernel held none at the time of the call.
	collect() (isComplete bool)
	// detach ends the delivery to the line.
	detach(*line) error
}

// prefetch loads the listed datagrams into the processor's cache. Those of one line are scattered over the ring. These loads
// overlap, whereas the receiver would wait for each one.
func (l *line) prefetch() {
	var sum byte
	for i := range l.listed {
		if data := l.listed[i].data; len(data) > 0 {
			sum += data[0] + data[len(data)/2] + data[len(data)-1]
		}
	}
	l.prefetched = sum
}

// queueListed copies the listed datagrams that were not popped into the queue.
func (l *line) queueListed() {
	if l.arrived > 0 {
		l.inPlace.Add(uint64(l.arrived - len(l.listed)))
		l.arrived = 0
	}
	if len(l.listed) == 0 {
		return
	}
	l.watchReceiver(time.Now())
	for _, d := range l.listed {
		const isUnknownSender = false // A ring delivers no such datagram.
		l.push(d.arrival, d.data, isUnknownSender)
	}
	l.listed = nil
	l.publish()
}

// stallLimit is the time without KeepAlive after which a receiver counts as stalled.
const stallLimit = time.Second

// watchReceiver notes whether KeepAlive was called within stallLimit. Only then does the pump wait for room in the queue.
func (l *line) watchReceiver(now time.Time) {
	if turns := l.inbox.keepAlives.Load(); turns != l.keepAlives {
		l.keepAlives = turns
		l.aliveAt = now
	}
	l.isReceiverAlive = now.Sub(l.aliveAt) < stallLimit
}

// received counts the datagrams that were read from the kernel.
func (l *line) received() uint64 { return l.published.Load() + l.dropped.Load() + l.inPlace.Load() }

// count adds the line's counters to c.
func (l *line) count(c *RXCounters) {
	socket := l.state.Load().own.value()
	c.Queued += l.len()
	c.Received += l.received()
	c.QueueDropped += l.dropped.Load()
	c.KernelDropped += socket.KernelDropped
	c.Errors += socket.ReadErrors
	c.Invalid += socket.Invalid
}

// fail reports a permanent failure. It ignores the error of a closed socket.
func (l *line) fail(err error) {
	if !errors.Is(err, net.ErrClosed) {
		failure := fmt.Errorf("receiving on %v: %w", l.state.Load().addr, err)
		l.inbox.err.CompareAndSwap(nil, &failure)
		l.inbox.Kick()
	}
}
