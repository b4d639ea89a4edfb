package mcast

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"

	_ "github.com/moldtape/moldtape/moldcast/support/linuxonly" // On another system, the build fails with one sentence.
)

// InOrder is a socket that stops at the first datagram that it cannot send. Send
// returns how many were sent before it, and the reason. A full queue (ENOBUFS,
// EAGAIN) is an error, too, so the caller decides how long to retry. Only one
// goroutine may send at a time.
type InOrder interface {
	Send(batch [][]byte) (n int, err error)
	LocalAddr() netip.AddrPort
	Close() error
}

var errNoFrames = errors.New("cannot send Ethernet frames directly")

// DialInOrder is Dial for an InOrder. For multicast it also reports what the
// kernel normally hides: a full device queue, and a named interface without a
// carrier. If the link fails during a batch, more may be sent than is reported,
// so a retry can repeat up to BatchSize datagrams. A failure that has ended before
// the next batch is complete is not noticed.
func DialInOrder(c SendConfig) (InOrder, error) {
	conn, err := Dial(c)
	if err != nil {
		return nil, err
	}
	s := &inOrder{Conn: conn, w: new(writer)}
	// With unicast, IP_RECVERR would also report ICMP errors for earlier datagrams.
	if c.Addr.Addr().IsMulticast() {
		err = setOption(s.fd, unix.IPPROTO_IP, unix.IP_RECVERR, 1)
		if err == nil && c.Interface != "" {
			s.link, err = unix.NewIfreq(c.Interface) // for linkIsDown
		}
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// Frames sends Ethernet frames that it builds itself. They bypass routing, the firewall
// and the queueing discipline, which saves a third of the CPU time. Receivers on this host
// do not get them.
//
// All groups share one packet socket, because the kernel needs about 15 ms to close one.
// So only one goroutine may send to any of them at a time.
type Frames struct {
	socket  Conn
	ifi     *net.Interface
	err     error // why there is no socket
	w       writer
	headers [BatchSize]frameHeader
}

// OpenFrames opens the packet socket, which needs CAP_NET_RAW and a named Ethernet interface. It ignores c.Addr. If it
// fails, Frames.Dial returns the error.
func OpenFrames(c SendConfig) *Frames {
	f := &Frames{socket: Conn{fd: -1}}
	f.ifi, f.err = lookupInterface(c.Interface)
	if f.err != nil {
		return f
	}
	if err := f.open(); err != nil {
		f.err = fmt.Errorf("%w: %w", errNoFrames, err)
	}
	return f
}

func (f *Frames) open() error {
	if isLoopback(f.ifi) {
		return fmt.Errorf("%s is a loopback", f.ifi.Name)
	}
	if err := checkPacketAccess(f.ifi); err != nil {
		return err
	}
	fd, err := packetSocket()
	if err != nil {
		return err
	}
	f.socket.fd = fd
	err = unix.Bind(fd, &unix.SockaddrLinklayer{Ifindex: f.ifi.Index}) // With protocol 0 it receives nothing.
	if err != nil {
		return os.NewSyscallError("bind", err)
	}
	return setOption(fd, unix.SOL_PACKET, unix.PACKET_QDISC_BYPASS, 1)
}

// Dial is DialInOrder for a group on the interface of f. If frames cannot reach it, the error wraps errNoFrames.
func (f *Frames) Dial(c SendConfig) (InOrder, error) {
	if !c.Addr.Addr().IsMulticast() {
		return nil, fmt.Errorf("%w: %v is unicast", errNoFrames, c.Addr.Addr())
	}
	if f.err != nil {
		return nil, f.err
	}
	socket, err := DialInOrder(c)
	if err != nil {
		return nil, err
	}
	s := socket.(*inOrder)
	s.frames = f
	s.w = &f.w
	s.mtu = f.ifi.MTU
	s.header = newFrameHeader(f.ifi.HardwareAddr, s.local, unmap(c.Addr), c.ttlOf(f.ifi))
	return s, nil
}

// Close closes the packet socket. Close the results of Dial first.
func (f *Frames) Close() error { return f.socket.Close() }

// inOrder implements InOrder. With frames, the UDP socket reserves the source
// port and sends the datagrams that need fragments.
type inOrder struct {
	*Conn
	w    *writer     // holds the arguments of sendmmsg
	link *unix.Ifreq // names the interface; nil if it is not known
	down bool        // the link was down at the last check

	frames *Frames // nil for DialInOrder
	mtu    int     // 0 without frames
	header frameHeader
}

// fitsFrame reports whether data can be sent as one frame. Without Frames the MTU is 0, so everything goes to sendUDP.
func (s *inOrder) fitsFrame(data []byte) bool { return ipHeader+udpHeader+len(data) <= s.mtu }

func (s *inOrder) Send(batch [][]byte) (sent int, err error) {
	s.inUse.RLock()
	defer s.inUse.RUnlock()
	for n := 0; sent < len(batch) && err == nil; sent += n {
		if part := batch[sent:min(len(batch), sent+BatchSize)]; s.fitsFrame(part[0]) {
			n, err = s.sendFrames(part)
		} else {
			n, err = s.sendUDP(part)
		}
	}
	return sent, err
}

// sendUDP sends datagrams up to the first that can be sent as a frame.
func (s *inOrder) sendUDP(batch [][]byte) (n int, err error) {
	// The kernel silently drops what is sent while the link is down. If the link returned between the send and the check
	// below, those packets would count as sent. So after a failure, nothing is sent until one call has found the link up.
	if s.down {
		s.down = s.linkIsDown()
		return 0, errLinkDown
	}
	for ; n < len(batch) && !s.fitsFrame(batch[n]); n++ {
		s.w.setPayload(n, batch[n])
	}
	// An InOrder waits only once, because it reports a full queue and leaves it to the caller to try again.
	n, err = s.sendUntilError(s.fd, s.w.headers[:n], waitOnce)
	// The flags change before the interface drops packets. So if it is still up, they were sent.
	s.down = s.linkIsDown()
	if s.down && n > 0 {
		return 0, errLinkDown
	}
	return n, err
}

var errLinkDown = os.NewSyscallError("sendmmsg", unix.ENETDOWN)

// linkIsDown reads the flags of the interface, if it is known.
func (s *inOrder) linkIsDown() bool {
	return s.link != nil && (unix.IoctlIfreq(s.fd, unix.SIOCGIFFLAGS, s.link) != nil || s.link.Uint16()&linkUp != linkUp)
}

// sendFrames sends datagrams up to the first that is too long for a frame.
func (s *inOrder) sendFrames(batch [][]byte) (n int, err error) {
	f, w := s.frames, s.w
	for ; n < len(batch) && s.fitsFrame(batch[n]); n++ {
		f.headers[n] = s.header
		f.headers[n].complete(batch[n])
		// A frame is sent from two buffers, the headers and the payload, so that the payload needs no copy.
		w.setPayload(n, f.headers[n][:])
		w.buffers[n][1] = iovec(batch[n])
		w.headers[n].hdr.Iovlen = 2
	}
	n, err = s.sendUntilError(f.socket.fd, w.headers[:n], waitOnce)
	if errors.Is(err, unix.EMSGSIZE) {
		// The MTU was lowered after Dial. From now on, the UDP socket sends datagrams of this size, and the kernel fragments them.
		s.mtu = ipHeader + udpHeader + len(batch[n]) - 1
		err = nil
	}
	return n, err
}

// JoinedHere reports whether a socket of this host has joined group on an interface.
func JoinedHere(iface string, group netip.Addr) bool {
	list, _ := os.ReadFile("/proc/thread-self/net/igmp")
	return memberOf(list, iface, group)
}

// memberOf searches /proc/net/igmp. It has a line like "2 eth0 : 1 V3" for each
// interface, followed by an indented line for each group.
func memberOf(list []byte, iface string, group netip.Addr) bool {
	want := fmt.Sprintf("%08X", binary.NativeEndian.Uint32(group.Unmap().AsSlice()))
	here := false
	for line := range bytes.Lines(list) {
		switch fields := bytes.Fields(line); {
		case len(fields) < 2:
		case line[0] != '\t':
			here = string(bytes.TrimSuffix(fields[1], []byte(":"))) == iface
		case here && string(fields[0]) == want:
			return true
		}
	}
	return false
}
