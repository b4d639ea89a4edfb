package mcast

import (
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	_ "github.com/moldtape/moldtape/moldcast/support/linuxonly" // On another system, the build fails with one sentence.
)

// InOrder is a socket that stops at the first datagram that it cannot send, and leaves it to the caller how long to retry.
// It also reports what the kernel normally hides: a link that is down, and for multicast a full device queue.
// Only one goroutine may send at a time.
//
// If the link fails during a batch, more may be sent than is reported, so a retry can repeat up to BatchSize datagrams.
// A failure that has ended before the next batch is complete is not noticed.
type InOrder struct {
	conn *Conn   // With frames, it only reserves the source port, and sends the datagrams that need fragments.
	w    *writer // holds the arguments of sendmmsg
	link outgoingLink

	frames *Frames // nil for DialInOrder
	mtu    int     // 0 without frames
	header frameHeader
}

// DialInOrder is Dial for an InOrder.
func DialInOrder(c SendConfig) (*InOrder, error) {
	conn, err := Dial(c)
	if err != nil {
		return nil, err
	}
	s := &InOrder{conn: conn, w: new(writer), link: linkOf(c, conn)}
	// With unicast, IP_RECVERR would also report ICMP errors for earlier datagrams.
	if c.Addr.Addr().IsMulticast() {
		if err := setOption(conn.fd, unix.IPPROTO_IP, unix.IP_RECVERR, 1); err != nil {
			s.Close()
			return nil, err
		}
	}
	return s, nil
}

// LocalAddr returns the sender's address in the datagrams.
func (s *InOrder) LocalAddr() netip.AddrPort { return s.conn.LocalAddr() }

// Close frees the port.
func (s *InOrder) Close() error { return s.conn.Close() }

// Send returns how many datagrams it has sent, and an error exactly if that is not all.
func (s *InOrder) Send(batch [][]byte) (int, error) { return Sockets{s}.Send(batch) }

// Sockets has the socket for each datagram of a batch. The last one sends all that remain.
type Sockets []*InOrder

// from returns the sockets for the datagrams from the i-th on.
func (to Sockets) from(i int) Sockets { return to[min(i, len(to)-1):] }

// Send is InOrder.Send for a batch with several destinations. It keeps the order, and needs fewer system calls than a Send
// for each. Either all sockets come from the same Frames, or none does.
func (to Sockets) Send(batch [][]byte) (sent int, err error) {
	for n := 0; sent < len(batch) && err == nil; sent += n {
		part, sockets := batch[sent:min(len(batch), sent+BatchSize)], to.from(sent)
		switch s := sockets[0]; {
		case s.conn.closed.Load():
			return sent, net.ErrClosed
		case s.fitsFrame(part[0]):
			n, err = s.frames.send(sockets, part)
		default:
			n, err = sockets.sendUDP(part)
		}
	}
	return sent, err
}

// fitsFrame reports whether data can be sent as one frame. Without Frames the MTU is 0, so everything goes to sendUDP.
func (s *InOrder) fitsFrame(data []byte) bool { return ipHeader+udpHeader+len(data) <= s.mtu }

// sendUDP sends datagrams up to the first that can be sent as a frame, or that leaves on another interface.
func (to Sockets) sendUDP(batch [][]byte) (sent int, err error) {
	first := to[0]
	// The kernel silently drops what is sent while the link is down. If the link returned between the send and the check
	// below, those packets would count as sent. So after a failure, nothing is sent until one call has found the link up.
	if fault := first.link.fault; fault != nil {
		first.link.check(first.conn)
		return 0, fault
	}
	for n := 0; sent < len(batch) && err == nil; sent += n {
		s := to.from(sent)[0]
		if s.link.name != first.link.name || s.fitsFrame(batch[sent]) {
			break
		}
		n, err = s.sendOwn(to.from(sent), batch[sent:], first.w)
	}
	// The flags change before the interface drops packets. So if it is still up, they were sent.
	if fault := first.link.check(first.conn); fault != nil {
		return 0, fault
	}
	return sent, err
}

// sendOwn sends the leading datagrams that are for the UDP socket of s, with one system call.
func (s *InOrder) sendOwn(to Sockets, batch [][]byte, w *writer) (n int, err error) {
	for ; n < len(batch) && to.from(n)[0] == s && !s.fitsFrame(batch[n]); n++ {
		w.setPayload(n, batch[n])
	}
	s.conn.inUse.RLock()
	defer s.conn.inUse.RUnlock()
	return s.conn.sendUntilError(s.conn.fd, w.headers[:n], waitOnce)
}

// An outgoingLink is the interface on which a socket sends. The zero value stands for an unknown one, which never has a fault.
type outgoingLink struct {
	name    string
	request *unix.Ifreq
	fault   error // the result of the last check
}

func linkOf(c SendConfig, conn *Conn) outgoingLink {
	to := c.Addr.Addr().Unmap()
	name := c.Interface
	if !to.IsMulticast() {
		name = "" // The routing table decides.
	}
	if isThisHost := to == conn.local.Addr(); name == "" && !isThisHost {
		name = OutgoingInterface("", to).Name
	}
	if name == "" {
		return outgoingLink{}
	}
	request, _ := unix.NewIfreq(name) // The name of an existing interface is short enough.
	return outgoingLink{name: name, request: request}
}

// check reads the flags of the interface, and returns why it cannot send, or nil.
func (l *outgoingLink) check(conn *Conn) error {
	switch {
	case l.request == nil:
	case unix.IoctlIfreq(conn.fd, unix.SIOCGIFFLAGS, l.request) != nil || l.request.Uint16()&unix.IFF_UP == 0:
		l.fault = errDown(l.name)
	case l.request.Uint16()&unix.IFF_RUNNING == 0:
		l.fault = fmt.Errorf("interface %s has no carrier; check its cable, and the port at the other end", l.name)
	default:
		l.fault = nil
	}
	return l.fault
}

func errDown(name string) error {
	return fmt.Errorf("interface %s is down; run `ip link set %[1]s up`", name)
}
