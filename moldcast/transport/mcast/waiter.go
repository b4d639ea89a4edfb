package mcast

import (
	"cmp"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// This file lets a Loop wait between two rounds.

const (
	heldWait    = time.Millisecond // until the next attempt to read an interface that could not be read
	longestWait = time.Hour
)

// udpPause lets datagrams accumulate after the sockets were emptied, so that a busy line does not wake the Loop for each one.
// The kernel adds up to 50 µs. Many sockets share the datagrams, so they can wait longer.
const (
	udpPause       = 50 * time.Microsecond
	pausePerSocket = 500 * time.Nanosecond
)

// An outlook is what a round has found out about the next one.
type outlook struct {
	hasMore bool // The kernel holds more datagrams.
	isHeld  bool // Datagrams may wait in the kernel, but cannot be read now.

	smallestRing int // in bytes; 0 if there is no ring
	busyLines    int // have got a datagram on an interface with rings

	pause  time.Duration // for which the sockets without a ring are left alone
	polled []unix.PollFd // become readable when such a socket has a datagram
}

func (o *outlook) reset() { *o = outlook{polled: o.polled[:0]} }

// addRing notes a ring with its size.
func (o *outlook) addRing(size int) { o.smallestRing = min(size, cmp.Or(o.smallestRing, size)) }

// addSockets notes an interface whose sockets an epoll descriptor watches.
func (o *outlook) addSockets(epoll int) {
	o.polled = append(o.polled, unix.PollFd{Fd: int32(epoll), Events: unix.POLLIN})
}

// A waiter waits on a timer, or in the kernel if there are sockets to watch. Any goroutine may call wake.
type waiter struct {
	signal chan struct{}
	timer  *time.Timer
	polled []unix.PollFd

	mu        sync.Mutex
	eventfd   int  // ends a wait in the kernel; -1 until it is needed
	isPolling bool // The waiter is in the kernel, or is about to enter it.
}

func newWaiter() waiter {
	return waiter{signal: make(chan struct{}, 1), timer: time.NewTimer(longestWait), eventfd: -1}
}

// wake ends the current wait, or else the next one.
func (w *waiter) wake() {
	signal(w.signal)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isPolling {
		w.isPolling = false
		_, _ = unix.Write(w.eventfd, []byte{1, 0, 0, 0, 0, 0, 0, 1}) // It adds a positive number in either byte order.
	}
}

// wait returns when there may be work, and at the latest after the timeout.
func (w *waiter) wait(o outlook, timeout time.Duration) {
	if o.isHeld {
		timeout = min(timeout, heldWait)
	}
	if o.hasMore || timeout <= 0 {
		return
	}
	if len(o.polled) > 0 {
		w.poll(o, timeout)
		return
	}
	w.timer.Reset(timeout)
	select {
	case <-w.signal:
	case <-w.timer.C:
	}
}

func (w *waiter) poll(o outlook, timeout time.Duration) {
	runtime.Gosched() // A receiver that was woken waits for this processor. Hand it over before blocking.
	if o.pause > 0 {
		_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(o.pause))), nil) // A signal only shortens it.
	}
	if !w.beginPolling() {
		timeout = min(timeout, heldWait) // Nothing can end the wait early.
	}
	if len(w.signal) == 0 {
		w.polled = append(append(w.polled[:0], o.polled...), unix.PollFd{Fd: int32(w.eventfd), Events: unix.POLLIN})
		_, _ = unix.Ppoll(w.polled, new(unix.NsecToTimespec(int64(timeout))), nil) // The next round finds out why it has returned.
	}
	w.endPolling()
}

// beginPolling reports whether wake can end a wait in the kernel. That fails if the process has too many open files.
func (w *waiter) beginPolling() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.eventfd < 0 {
		w.eventfd, _ = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK) // It is -1 after an error.
	}
	w.isPolling = w.eventfd >= 0
	return w.isPolling
}

func (w *waiter) endPolling() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if wasWoken := !w.isPolling; wasWoken {
		var count [8]byte
		_, _ = unix.Read(w.eventfd, count[:]) // It resets the eventfd.
	}
	w.isPolling = false
	select {
	case <-w.signal:
	default:
	}
}

func (w *waiter) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	unix.Close(w.eventfd) // It fails if there is none.
	w.eventfd = -1
}
