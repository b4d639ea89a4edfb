package mcast

import (
	"math"
	"net"
	"net/netip"
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
)

// This file reads batches of datagrams from a UDP socket with recvmmsg(2). The caller's buffers may be small, yet no
// datagram must be cut off. So each one gets a second buffer for the excess, which finishRead appends to the first.

const controlSize = 96 // bytes for the control messages of one datagram: SCM_TIMESTAMPNS, SO_RXQ_OVFL and IP_PKTINFO

// readArguments are those of recvmmsg.
type readArguments struct {
	headers  [BatchSize]mmsghdr
	buffers  [BatchSize][2]unix.Iovec // the caller's buffer, then a part of overflow
	senders  [BatchSize]unix.RawSockaddrInet4
	controls [BatchSize][controlSize]byte
}

// A reader holds the memory for recvmmsg. It allocates that with the first read, because many sockets never use their own
// reader: they only send, or the goroutine that reads them has one reader for all its sockets.
type reader struct {
	*readArguments

	// overflow takes what exceeds the caller's buffers. It lies outside the Go heap,
	// so it uses no memory until a long datagram arrives.
	overflow []byte
}

// ReadBatch implements Socket.
func (s *Conn) ReadBatch(ds []Datagram) (int, error) {
	for {
		if n, err := s.TryReadBatch(ds); n > 0 || err != nil {
			return n, err
		}
		s.waitReadable()
	}
}

func (s *Conn) waitReadable() {
	s.inUse.RLock()
	defer s.inUse.RUnlock()
	if !s.closed.Load() {
		poll(s.fd, unix.POLLIN, noTimeout)
	}
}

// TryReadBatch is like ReadBatch, but returns 0 instead of waiting.
func (s *Conn) TryReadBatch(ds []Datagram) (int, error) { return s.tryRead(&s.reader, ds) }

// tryRead is TryReadBatch with the memory of r. The read lock of inUse keeps Close from closing the descriptor meanwhile.
func (s *Conn) tryRead(r *reader, ds []Datagram) (int, error) {
	s.inUse.RLock()
	defer s.inUse.RUnlock()
	if s.closed.Load() {
		return 0, net.ErrClosed
	}
	ds = ds[:min(len(ds), BatchSize)]
	if err := r.prepare(ds, s.maxDatagram); err != nil {
		return 0, err
	}
	n, errno := uintptr(0), s.injected(unix.SYS_RECVMMSG) // Only tests inject an error.
	if errno == 0 {
		// The call never blocks, so the scheduler need not know about it.
		n, _, errno = unix.RawSyscall6(unix.SYS_RECVMMSG, uintptr(s.fd), uintptr(unsafe.Pointer(&r.headers)), uintptr(len(ds)), 0, 0, 0)
	}
	switch errno {
	case 0:
		for i := range int(n) {
			s.finishRead(r, i, &ds[i])
		}
		return int(n), nil
	case unix.EAGAIN, unix.EINTR: // There is nothing to read now.
	case unix.EBADF, unix.EFAULT, unix.EINVAL, unix.ENOTSOCK, unix.ENOSYS: // Another try would fail too.
		return 0, os.NewSyscallError("recvmmsg", errno)
	default:
		s.readErrors.Add(1)
		time.Sleep(time.Millisecond) // A lasting error must not occupy a core.
	}
	return 0, nil
}

func (r *reader) close() { _ = unix.Munmap(r.overflow) } // It fails only if nothing is mapped.

// prepare points the arguments at the buffers of ds, and adds overflow so that each can take maxDatagram bytes.
func (r *reader) prepare(ds []Datagram, maxDatagram int) error {
	if r.overflow == nil {
		overflow, err := unix.Mmap(-1, 0, BatchSize*math.MaxUint16, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
		if err != nil {
			return os.NewSyscallError("mmap", err)
		}
		_ = unix.Madvise(overflow, unix.MADV_NOHUGEPAGE) // only saves memory
		r.overflow = overflow
		r.readArguments = new(readArguments)
	}
	for i := range ds {
		size := min(cap(ds[i].Data), maxDatagram)
		r.buffers[i][0] = iovec(ds[i].Data[:size])
		r.buffers[i][1] = iovec(r.overflow[i*math.MaxUint16:][:maxDatagram-size])
		h := &r.headers[i].hdr
		h.Iov, h.Iovlen = &r.buffers[i][0], 2
		h.Name, h.Namelen = (*byte)(unsafe.Pointer(&r.senders[i])), unix.SizeofSockaddrInet4
		h.Control = &r.controls[i][0]
		h.SetControllen(len(r.controls[i]))
	}
	return nil
}

// finishRead describes the i-th received datagram in d.
func (s *Conn) finishRead(r *reader, i int, d *Datagram) {
	h, size := &r.headers[i].hdr, int(r.headers[i].len)
	direct := min(size, cap(d.Data)) // the bytes that the kernel has put into the caller's buffer
	*d = Datagram{
		Data: append(d.Data[:direct], r.overflow[i*math.MaxUint16:][:size-direct]...),
		Src:  netip.AddrPortFrom(netip.AddrFrom4(r.senders[i].Addr), networkOrder(r.senders[i].Port)),
	}
	for control := r.controls[i][:h.Controllen]; len(control) >= unix.SizeofCmsghdr; {
		c, data, rest, _ := unix.ParseOneSocketControlMessage(control) // all zero after an error
		switch {
		case c.Level == unix.SOL_SOCKET && c.Type == unix.SCM_TIMESTAMPNS:
			d.Stamp = moldcast.Stamp((*unix.Timespec)(unsafe.Pointer(&data[0])).Nano())
		case c.Level == unix.IPPROTO_IP && c.Type == unix.IP_PKTINFO:
			d.Local = netip.AddrFrom4((*unix.Inet4Pktinfo)(unsafe.Pointer(&data[0])).Spec_dst)
		}
		control = rest
	}
}
