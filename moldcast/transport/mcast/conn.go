package mcast

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
)

// Conn is a UDP socket that implements Socket. It uses system calls directly and stays out of Go's network poller, which
// would wake a thread for every datagram. This file opens and closes a Conn; read.go and write.go move the data.
//
// Without the poller, nothing protects fd from being closed and reused during a call. So each call holds inUse, and Close
// first wakes the waiting calls and then waits for them.
type Conn struct {
	inUse   sync.RWMutex // read-locked by calls that use fd, and locked to close it
	closing sync.Once
	closed  atomic.Bool
	fd      int

	local       netip.AddrPort
	senders     []netip.Addr // of a source-specific join
	peer        netip.Addr   // see admitOwnPackets
	kept        bool         // an FDStore owns fd and passes it to the next process, so Close leaves it open
	recvBuffer  int
	maxDatagram int
	reader      reader
	fault       func(call uintptr) unix.Errno // lets tests fail a system call

	earlierDrops uint32 // the kernel's count before this process adopted the socket

	kernelDropped, readErrors atomic.Uint64
}

// Listen opens a socket that receives, and that can answer with WriteBatch.
// Errors in c wrap ErrInterface or ErrAddress.
func Listen(c ListenConfig) (*Conn, error) {
	if err := c.prepare(); err != nil {
		return nil, err
	}
	return newConn(c.Interface, c.setUp)
}

// Dial opens a socket that sends to c.Addr. Errors are as for Listen.
func Dial(c SendConfig) (*Conn, error) {
	if err := c.prepare(); err != nil {
		return nil, err
	}
	return newConn(c.Interface, c.setUp)
}

func newConn(iface string, setUp func(*Conn, *net.Interface) error) (*Conn, error) {
	ifi, err := lookupInterface(iface)
	if err != nil {
		return nil, err
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	s := &Conn{fd: fd, maxDatagram: moldcast.MaxDatagram}
	if err := setUp(s, ifi); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// AdvisedRmemMax is the value of net.core.rmem_max in the log, the manual and the package.
// It suffices for every default buffer.
const AdvisedRmemMax = 128 << 20

// setOptions sets what can also be changed after the socket is bound. So it also serves a socket that was inherited from the
// previous process.
func (c *ListenConfig) setOptions(s *Conn) error {
	s.maxDatagram = c.MaxDatagram
	s.senders = c.Senders
	s.recvBuffer = setRecvBuffer(s.fd, c.RecvBuffer)
	err := setOption(s.fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1)
	if c.FDStore != nil {
		// Each datagram then carries the count of drops, from which the next process learns how many are already reported.
		err = errors.Join(err, setOption(s.fd, unix.SOL_SOCKET, unix.SO_RXQ_OVFL, 1))
	}
	if c.ring {
		err = errors.Join(err, attachFilter(s.fd, ownPacketsFilter)) // A receive ring delivers all other datagrams.
	} else if s.recvBuffer < c.RecvBuffer {
		limit := max(AdvisedRmemMax, c.RecvBuffer/2) // The kernel grants twice its limit.
		c.Log.Warn("receive buffer is smaller than requested: the kernel may drop bursts", "addr", c.Addr,
			"requested", c.RecvBuffer, "got", s.recvBuffer, "help", fmt.Sprintf("sysctl -w net.core.rmem_max=%d", limit))
	}
	return err
}

func (c *ListenConfig) setUpUnicast(s *Conn, ifi *net.Interface) error {
	if ifi != nil {
		if err := unix.BindToDevice(s.fd, ifi.Name); err != nil {
			return fmt.Errorf("%w %q: binding %v to it: %w", ErrInterface, ifi.Name, c.Addr, err)
		}
	}
	if c.Addr.Addr().IsUnspecified() { // Only then can Datagram.Local vary, and it costs time in both directions.
		if err := setOption(s.fd, unix.IPPROTO_IP, unix.IP_PKTINFO, 1); err != nil {
			return err
		}
	}
	return s.bind(c.Addr)
}

func (c *ListenConfig) setUp(s *Conn, ifi *net.Interface) error {
	if err := c.setOptions(s); err != nil {
		return err
	}
	if !c.Addr.Addr().IsMulticast() {
		return c.setUpUnicast(s, ifi)
	}
	// The socket ignores the joins of other sockets.
	if err := setOption(s.fd, unix.IPPROTO_IP, unix.IP_MULTICAST_ALL, 0); err != nil {
		return err
	}
	if err := s.bindShared(c.Addr); err != nil {
		return err
	}
	if c.ring {
		return nil // binding.becomeOpen joins later, when the ring is ready to receive.
	}
	err := s.join(ifi)
	if ifi == nil && errors.Is(err, unix.ENODEV) {
		return noRoute(c.Addr.Addr())
	}
	return err
}

func (c *SendConfig) setUp(s *Conn, ifi *net.Interface) error {
	if ifi != nil && c.Addr.Addr().IsMulticast() {
		// The kernel may choose the address of another interface. Receivers could then
		// not send requests to the sender.
		if own := addresses(ifi); len(own) > 0 && c.Bind.Addr().IsUnspecified() {
			c.Bind = netip.AddrPortFrom(own[0], c.Bind.Port())
		}
	}
	if err := s.setMulticastOptions(c, ifi); err != nil {
		return fmt.Errorf("sending to %v: %w", c.Addr, err)
	}
	if err := c.allowSource(s); err != nil {
		return err
	}
	if err := s.bind(c.Bind); err != nil {
		return err
	}
	// A connected socket looks up its route only once.
	switch err := unix.Connect(s.fd, &unix.SockaddrInet4{Port: int(c.Addr.Port()), Addr: c.Addr.Addr().As4()}); {
	case err == unix.ENETUNREACH && ifi == nil:
		return noRoute(c.Addr.Addr())
	case err == unix.ENETUNREACH && ifi.Flags&net.FlagUp == 0:
		return errDown(ifi.Name)
	case err == unix.EACCES: // The socket lacks SO_BROADCAST.
		return fmt.Errorf("%w %v is for broadcasts; want a multicast group, or the address of one receiver", ErrAddress, c.Addr.Addr())
	case err != nil:
		return fmt.Errorf("sending to %v: %w", c.Addr, os.NewSyscallError("connect", err))
	}
	return s.updateLocal()
}

// allowSource lets s bind the address of another host, if c.Source is one.
func (c *SendConfig) allowSource(s *Conn) error {
	if !c.Source.IsValid() || interfaceWith(c.Source).Name != "" {
		return nil
	}
	if err := setOption(s.fd, unix.IPPROTO_IP, unix.IP_TRANSPARENT, 1); err != nil {
		return fmt.Errorf("%v is no address of this host, so sending from it needs CAP_NET_RAW (run as root, or setcap cap_net_raw+ep on the program)", c.Source)
	}
	return nil
}

func (s *Conn) bind(a netip.AddrPort) error {
	if err := unix.Bind(s.fd, &unix.SockaddrInet4{Port: int(a.Port()), Addr: a.Addr().As4()}); err != nil {
		return fmt.Errorf("binding %v: %w", a, os.NewSyscallError("bind", err))
	}
	return s.updateLocal()
}

// bindShared binds a group, which may have several receivers. A free port is chosen before it may be shared, because the kernel
// could otherwise choose one that another receiver of the group has.
func (s *Conn) bindShared(group netip.AddrPort) error {
	if group.Port() == 0 {
		if err := s.bind(group); err != nil {
			return err
		}
	}
	err := setOption(s.fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
	if err != nil || group.Port() == 0 {
		return err
	}
	return s.bind(group)
}

func (s *Conn) updateLocal() error {
	name, err := unix.Getsockname(s.fd)
	if a, ok := name.(*unix.SockaddrInet4); ok {
		s.local = netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	}
	return os.NewSyscallError("getsockname", err)
}

// LocalAddr implements Socket.
func (s *Conn) LocalAddr() netip.AddrPort { return s.local }

// RecvBuffer returns the size of the receive buffer that Listen obtained, in bytes.
func (s *Conn) RecvBuffer() int { return s.recvBuffer }

// Counters returns the totals of s. Any goroutine may call it, also after Close.
func (s *Conn) Counters() Counters {
	s.inUse.RLock()
	defer s.inUse.RUnlock()
	// SO_RXQ_OVFL would report drops only with the next datagram, which may never come.
	var info [unix.SK_MEMINFO_DROPS + 1]uint32
	if known := s.kernelDropped.Load(); getWords(s.fd, unix.SOL_SOCKET, unix.SO_MEMINFO, info[:]) {
		// The kernel counts in 32 bits and wraps, so only its growth is added to the total. If a concurrent call has added
		// it first, the swap fails.
		added := info[unix.SK_MEMINFO_DROPS] - s.earlierDrops - uint32(known)
		s.kernelDropped.CompareAndSwap(known, known+uint64(added))
	}
	return s.reported()
}

// reported returns the totals as the last call of Counters has left them.
func (s *Conn) reported() Counters {
	return Counters{KernelDropped: s.kernelDropped.Load(), ReadErrors: s.readErrors.Load()}
}

// Close ends running calls and frees the port. A second call does nothing.
func (s *Conn) Close() error {
	s.closing.Do(func() {
		s.closed.Store(true)
		// A shutdown wakes every thread that polls s, even if it returns ENOTCONN. A kept socket must not be shut down,
		// because the next process goes on using it. It needs no wake-up either, since no call of s waits on it.
		if !s.kept {
			_ = unix.Shutdown(s.fd, unix.SHUT_RDWR)
			defer unix.Close(s.fd) // after the running calls
		}
		s.Counters() // Read the kernel's final count of drops while fd is valid.
		s.inUse.Lock()
		defer s.inUse.Unlock()
		s.fd = -1
		s.reader.close()
	})
	return nil
}

// injected returns the error that a test wants a system call to fail with, or 0.
func (s *Conn) injected(call uintptr) unix.Errno {
	if s.fault == nil {
		return 0
	}
	return s.fault(call)
}
