package mcast

import (
	"net"
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file sends batches of datagrams on a UDP socket with sendmmsg(2).

// A Conn waits about a second for room in the kernel before it skips a datagram.
const (
	sendTries = 40
	sendPause = 25 // ms
)

// writer holds the arguments of sendmmsg.
type writer struct {
	headers [BatchSize]mmsghdr
	buffers [BatchSize][2]unix.Iovec
	targets [BatchSize]unix.RawSockaddrInet4
	senders [BatchSize]struct {
		unix.Cmsghdr
		unix.Inet4Pktinfo
	}
}

var writers = sync.Pool{New: func() any { return new(writer) }}

// setPayload makes the i-th message a datagram to the dialled address.
func (w *writer) setPayload(i int, data []byte) {
	w.buffers[i][0] = iovec(data)
	w.headers[i].hdr = unix.Msghdr{Iov: &w.buffers[i][0], Iovlen: 1}
}

// setDatagram makes the i-th message a datagram from d.Local to d.Dst.
func (w *writer) setDatagram(i int, d *Datagram) {
	w.setPayload(i, d.Data)
	h := &w.headers[i].hdr
	w.targets[i] = unix.RawSockaddrInet4{Family: unix.AF_INET, Addr: as4(d.Dst.Addr()), Port: networkOrder(d.Dst.Port())}
	if !d.Dst.Addr().Unmap().Is4() {
		w.targets[i].Family = unix.AF_INET6 // The kernel then refuses this datagram, and sendAll reports the error.
	}
	h.Name, h.Namelen = (*byte)(unsafe.Pointer(&w.targets[i])), unix.SizeofSockaddrInet4
	if local := as4(d.Local); local != [4]byte{} {
		c := &w.senders[i]
		c.Level, c.Type = unix.IPPROTO_IP, unix.IP_PKTINFO
		c.Spec_dst = local
		c.SetLen(unix.CmsgLen(unix.SizeofInet4Pktinfo))
		h.Control = (*byte)(unsafe.Pointer(c))
		h.SetControllen(int(unsafe.Sizeof(*c)))
	}
}

// WriteBatch implements Socket.
func (s *Conn) WriteBatch(ds []Datagram) (int, error) {
	return s.sendAll(len(ds), func(w *writer, slot, i int) { w.setDatagram(slot, &ds[i]) })
}

// Send implements Socket. It fails unless s was opened by Dial.
func (s *Conn) Send(batch [][]byte) (int, error) {
	return s.sendAll(len(batch), func(w *writer, slot, i int) { w.setPayload(slot, batch[i]) })
}

// sendAll sends count datagrams and skips those that the kernel refuses. It returns the first such error. It calls set to
// put datagram i into a slot of the current batch.
func (s *Conn) sendAll(count int, set func(w *writer, slot, i int)) (sent int, first error) {
	s.inUse.RLock()
	defer s.inUse.RUnlock()
	w := writers.Get().(*writer)
	defer writers.Put(w)
	for next := 0; next < count; {
		size := min(count-next, BatchSize)
		for slot := range size {
			set(w, slot, next+slot)
		}
		n, err := s.sendUntilError(s.fd, w.headers[:size], waitLong)
		sent += n
		next += n
		if err == net.ErrClosed {
			return sent, err
		}
		if err != nil {
			if first == nil {
				first = err
			}
			next++ // Skip the refused datagram.
		}
	}
	return sent, first
}

// A patience says how long a sender waits for room in the kernel.
type patience bool

const (
	waitLong patience = true  // about a second, for the socket buffer or the device queue
	waitOnce patience = false // one sendPause, and only for the socket buffer
)

// sendUntilError sends messages in order until the kernel refuses one.
func (s *Conn) sendUntilError(fd int, messages []mmsghdr, wait patience) (sent int, err error) {
	for tries := 1; sent < len(messages); tries++ {
		if s.closed.Load() {
			return sent, net.ErrClosed
		}
		n, errno := uintptr(0), s.injected(unix.SYS_SENDMMSG) // Only tests inject an error.
		if errno == 0 {
			// The call never blocks. If the scheduler knew of it, it would hand the processor to another thread during each batch.
			n, _, errno = unix.RawSyscall6(unix.SYS_SENDMMSG, uintptr(fd), uintptr(unsafe.Pointer(&messages[sent])), uintptr(len(messages)-sent), unix.MSG_NOSIGNAL, 0, 0)
		}
		switch retry := tries <= sendTries; {
		case errno == 0:
			sent += int(n)
			tries = 0
		case errno == unix.EINTR || s.closed.Load(): // The loop tries again, or returns net.ErrClosed.
		case retry && errno == unix.ECONNREFUSED: // The error is about an earlier datagram, so send this one again.
		case retry && errno == unix.EAGAIN && (wait == waitLong || tries == 1):
			poll(fd, unix.POLLOUT, sendPause)
		case retry && wait == waitLong && (errno == unix.ENOBUFS || errno == unix.ENOMEM):
			poll(fd, 0, min(tries, sendPause)) // This only sleeps, because no event reports room in a device queue.
		default:
			return sent, os.NewSyscallError("sendmmsg", errno)
		}
	}
	return sent, nil
}
