package main

import (
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/moldcast"
)

var (
	group      = netip.MustParseAddrPort("239.255.77.2:27710")
	senderAddr = netip.MustParseAddr("10.77.0.2") // No host has this address.
)

const (
	batchSize = 32 // frames in one call of sendmmsg

	// These are the offsets of the headers in a frame.
	ipOffset   = 14
	udpOffset  = ipOffset + 20
	moldOffset = udpOffset + 8
)

// A sender generates the load for the recorders. It must be faster than any of them, or it would measure itself. So it
// builds whole Ethernet frames, sends them in batches on a packet socket, bypasses the queueing discipline, and does not
// copy the messages.
type sender struct {
	fd      int
	feed    *bench.Feed
	queued  int // frames of the batch
	headers [batchSize][moldOffset + moldcast.HeaderSize]byte
	parts   [batchSize][2]unix.Iovec // the headers and the messages
	batch   [batchSize]struct {      // struct mmsghdr
		unix.Msghdr
		sent uint32
	}
}

func newSender(feed *bench.Feed) *sender {
	fd := must(unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)) // Protocol 0 receives nothing.
	check(unix.Bind(fd, &unix.SockaddrLinklayer{Ifindex: must(net.InterfaceByName(sendInterface)).Index}))
	check(unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_QDISC_BYPASS, 1))
	s := &sender{fd: fd, feed: feed}
	for i := range batchSize {
		initHeaders(s.headers[i][:])
		s.parts[i][0].Base = &s.headers[i][0]
		s.parts[i][0].SetLen(len(s.headers[i]))
		s.batch[i].Iov, s.batch[i].Iovlen = &s.parts[i][0], 2
	}
	return s
}

// initHeaders writes the fields that all frames share. The UDP checksum stays 0,
// so that no receiver computes what a network card would check.
func initHeaders(frame []byte) {
	from := senderAddr.As4()
	// Ethernet: the prefix of a multicast address, a made-up source, and the type IPv4.
	copy(frame, []byte{1, 0, 0x5e, 0, 0, 0, 2, 0, 0, 0, 0, 2, 8, 0})
	// IPv4: a header of 20 bytes, Don't Fragment, a TTL of 1, UDP, and then the source address.
	copy(frame[ipOffset:], []byte{0x45, 0, 0, 0, 0, 0, 0x40, 0, 1, unix.IPPROTO_UDP})
	copy(frame[ipOffset+12:], from[:])
	binary.BigEndian.PutUint16(frame[udpOffset:], group.Port())
	binary.BigEndian.PutUint16(frame[udpOffset+2:], group.Port())
}

// completeHeaders writes the group, the IP checksum and the lengths for a frame of size bytes.
func completeHeaders(frame []byte, to [4]byte, size int) {
	copy(frame[3:], []byte{to[1] & 0x7f, to[2], to[3]}) // The Ethernet address ends with the low 23 bits of the group.
	copy(frame[ipOffset+16:], to[:])
	ip := frame[ipOffset:udpOffset]
	binary.BigEndian.PutUint16(ip[2:], uint16(size-ipOffset))

	// The checksum of RFC 1071 is the complement of the sum of all words, with the carries added back in.
	binary.BigEndian.PutUint16(ip[10:], 0)
	sum := uint32(0)
	for i := 0; i < len(ip); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(ip[i:]))
	}
	sum = sum&0xffff + sum>>16
	binary.BigEndian.PutUint16(ip[10:], ^uint16(sum+sum>>16))
	binary.BigEndian.PutUint16(frame[udpOffset+4:], uint16(size-udpOffset))
}

// sendBatch sends batchSize packets of the feed, beginning with packet first.
func (s *sender) sendBatch(first int) {
	for i := range batchSize {
		p := s.feed.Packet(first + i)
		s.queue(group.Addr(), packet{bench.Session, p.First, uint16(p.Msgs.Len()), p.Msgs.Framed()})
	}
}

// A packet has the fields of MoldUDP64.
type packet struct {
	session moldcast.Session
	first   moldcast.Seq
	count   uint16
	framed  []byte
}

// queue adds a packet to the batch, and sends the batch when it is full.
func (s *sender) queue(to netip.Addr, p packet) {
	headers := s.headers[s.queued][:]
	completeHeaders(headers, to.As4(), len(headers)+len(p.framed))
	moldcast.AppendHeader(headers[:moldOffset], p.session, p.first, p.count)
	s.parts[s.queued][1].Base = unsafe.SliceData(p.framed)
	s.parts[s.queued][1].SetLen(len(p.framed))
	s.queued++
	if s.queued == batchSize {
		s.flush()
	}
}

func (s *sender) flush() {
	for done := 0; done < s.queued; {
		n, _, errno := unix.Syscall6(unix.SYS_SENDMMSG, uintptr(s.fd), uintptr(unsafe.Pointer(&s.batch[done])), uintptr(s.queued-done), 0, 0, 0)
		switch errno {
		case 0:
			done += int(n)
		case unix.EINTR, unix.ENOBUFS, unix.EAGAIN:
			// The call was interrupted or the link is busy, so the loop tries again.
		default:
			check(os.NewSyscallError("sendmmsg", errno))
		}
	}
	s.queued = 0
}

// A load says how fast and for how long the sender sends.
type load struct {
	rate   float64 // packets per second; it may be infinite
	length time.Duration
}

// send sends the feed from its start. After a third of the time, when the recorder has warmed up, it calls warm once
// with the number of packets so far. It returns the number of all packets.
func (s *sender) send(l load, warm func(packets int)) (packets int) {
	runtime.GC() // A collection must not start while packets are due.
	for start, elapsed := time.Now(), time.Duration(0); elapsed < l.length; elapsed = time.Since(start) {
		if float64(packets)/l.rate > elapsed.Seconds() {
			continue // A sleep would end too late.
		}
		if warm != nil && elapsed >= l.length/3 {
			warm(packets)
			warm = nil
		}
		s.sendBatch(packets)
		packets += batchSize
	}
	return packets
}

// joinSilently joins the group with a socket that discards everything. Then the
// kernel does the same work for a tool that only taps the interface as for moldtape.
func joinSilently() *net.UDPConn {
	conn := must(net.ListenMulticastUDP("udp4", must(net.InterfaceByName(receiveInterface)), net.UDPAddrFromAddrPort(group)))
	discard := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}} // the filter "return 0"
	check(must(conn.SyscallConn()).Control(func(fd uintptr) {
		check(unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &discard))
	}))
	return conn
}
