package main

import (
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

var (
	group      = netip.MustParseAddrPort("239.255.77.2:27710")
	senderAddr = netip.MustParseAddr("10.77.0.2") // No host has this address.
)

const (
	batchSize = 32 // frames in one call of sendmmsg

	// These are the offsets of the headers in a frame.
	ipOffset      = 14
	udpOffset     = ipOffset + 20
	payloadOffset = udpOffset + 8
)

// A sender generates the load for the recorders. It builds whole Ethernet frames, sends them in batches on a packet socket,
// and bypasses the queueing discipline.
type sender struct {
	fd     int
	queued int // frames of the batch
	frames [batchSize][]byte
	parts  [batchSize]unix.Iovec
	batch  [batchSize]struct { // struct mmsghdr
		unix.Msghdr
		sent uint32
	}
}

func newSender() *sender {
	fd := must(unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)) // Protocol 0 receives nothing.
	check(unix.Bind(fd, &unix.SockaddrLinklayer{Ifindex: must(net.InterfaceByName(sendInterface)).Index}))
	check(unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_QDISC_BYPASS, 1))
	s := &sender{fd: fd}
	for i := range batchSize {
		s.frames[i] = make([]byte, payloadOffset)
		initHeaders(s.frames[i])
		s.batch[i].Iov = &s.parts[i]
		s.batch[i].Iovlen = 1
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

// queue adds a copy of a datagram to the batch, and sends the batch when it is full.
func (s *sender) queue(to netip.Addr, datagram []byte) {
	frame := append(s.frames[s.queued][:payloadOffset], datagram...)
	completeHeaders(frame, to.As4(), len(frame))
	s.frames[s.queued] = frame
	s.parts[s.queued].Base = &frame[0]
	s.parts[s.queued].SetLen(len(frame))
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
