package mcast

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

var errNoFrames = errors.New("cannot send Ethernet frames directly")

// Frames sends Ethernet frames that it builds itself. They bypass routing, the firewall and the queueing discipline, which
// saves half of the CPU time. Receivers on this host do not get them.
//
// It uses AF_XDP if it can get that, and else a packet socket, which is slower. After the first frame that AF_XDP does not
// send, the packet socket takes over for good, because only that reports exactly what has failed.
//
// All groups share these sockets, because the kernel needs about 15 ms to close one. So only one goroutine may send to any
// of them at a time.
type Frames struct {
	socket  Conn
	xdp     *xdpSocket // nil if the packet socket sends
	ifi     *net.Interface
	log     *slog.Logger // may be nil
	err     error        // why there is no socket
	w       writer
	headers [BatchSize]frameHeader
}

// OpenFrames opens the sockets, which need CAP_NET_RAW and a named Ethernet interface. It ignores c.Addr. If it
// fails, Frames.Dial returns the error.
func OpenFrames(c SendConfig) *Frames {
	f := &Frames{socket: Conn{fd: -1}, log: c.Log}
	f.ifi, f.err = lookupInterface(c.Interface)
	if f.err != nil {
		return f
	}
	if err := f.open(); err != nil {
		f.err = fmt.Errorf("%w: %w", errNoFrames, err)
		return f
	}
	var err error
	f.xdp, err = openXDP(f.ifi.Index)
	if err != nil {
		f.giveUpXDP(err)
	}
	return f
}

// giveUpXDP leaves all frames to the packet socket. It runs at most once.
func (f *Frames) giveUpXDP(reason any) {
	f.closeXDP()
	if f.log != nil {
		f.log.Info("the frames go through a packet socket, which is slower than AF_XDP", "interface", f.ifi.Name, "reason", reason)
	}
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
func (f *Frames) Dial(c SendConfig) (*InOrder, error) {
	if !c.Addr.Addr().IsMulticast() {
		return nil, fmt.Errorf("%w: %v is no multicast group", errNoFrames, c.Addr.Addr())
	}
	if f.err != nil {
		return nil, f.err
	}
	s, err := DialInOrder(c)
	if err != nil {
		return nil, err
	}
	s.frames = f
	s.w = &f.w
	s.mtu = f.ifi.MTU
	s.header = newFrameHeader(f.ifi.HardwareAddr, s.LocalAddr(), unmap(c.Addr), c.ttlOf(f.ifi))
	return s, nil
}

// Close closes the sockets. Close the results of Dial first.
func (f *Frames) Close() error {
	f.closeXDP()
	return f.socket.Close()
}

func (f *Frames) closeXDP() {
	if f.xdp != nil {
		f.xdp.close()
		f.xdp = nil
	}
}

// send sends at most BatchSize datagrams, up to the first that is too long for a frame. It may send fewer without an error.
func (f *Frames) send(to Sockets, batch [][]byte) (n int, err error) {
	for ; n < len(batch) && to.from(n)[0].fitsFrame(batch[n]); n++ {
		f.headers[n] = to.from(n)[0].header
		f.headers[n].complete(batch[n])
	}
	if f.xdp != nil {
		sent := f.xdp.send(f.headers[:n], batch)
		if sent < n {
			f.giveUpXDP("the interface has not taken a frame")
		}
		return sent, nil
	}
	for i := range n { // A frame is sent from two buffers, so that the payload needs no copy.
		f.w.setPayload(i, f.headers[i][:])
		f.w.buffers[i][1] = iovec(batch[i])
		f.w.headers[i].hdr.Iovlen = 2
	}
	n, err = f.socket.sendUntilError(f.socket.fd, f.w.headers[:n], waitOnce)
	switch s := to.from(n)[0]; {
	case errors.Is(err, unix.EMSGSIZE):
		// The MTU was lowered after Dial. From now on, the UDP socket sends datagrams of this size, and the kernel fragments them.
		s.mtu = ipHeader + udpHeader + len(batch[n]) - 1
		return n, nil
	case err != nil:
		return n, cmp.Or(s.link.check(s.conn), err) // For a link without a carrier, the kernel reports a full queue.
	}
	return n, nil
}
