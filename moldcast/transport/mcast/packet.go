package mcast

import (
	"cmp"
	"encoding/binary"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/transport/internal/inetsum"
)

// A packet socket bypasses the kernel's IP stack. So this file does that work: it parses and checks the headers of packets
// from a receive ring, and builds those of the raw frames that Frames sends.

// Sizes of headers without options, in bytes.
const (
	etherHeader = 14
	ipHeader    = 20
	udpHeader   = 8
)

// udpPacket is a parsed IPv4 UDP packet.
type udpPacket struct {
	src     [4]byte
	srcPort uint16
	dst     destination
	data    []byte
}

// parse checks lengths and checksums as the kernel's IP stack does (RFC 791, RFC 768). It rejects fragments. If verified is
// set, the kernel or the card has vouched for the UDP checksum, so parse skips it.
func (p *udpPacket) parse(ip []byte, verified bool) bool {
	const fragmentBits = 0x3fff // the flag "more fragments" and the offset
	be := binary.BigEndian
	if len(ip) < ipHeader || ip[0]>>4 != 4 || ip[9] != unix.IPPROTO_UDP || be.Uint16(ip[6:])&fragmentBits != 0 {
		return false
	}
	header, total := int(ip[0]&15)*4, int(be.Uint16(ip[2:]))
	if header < ipHeader || total < header+udpHeader || total > len(ip) || inetsum.Fold(inetsum.Add(ip[:header], 0)) != 0xffff {
		return false
	}
	udp := ip[header:total]
	length := int(be.Uint16(udp[4:]))
	if length < udpHeader || length > len(udp) {
		return false
	}
	p.src, p.srcPort = [4]byte(ip[12:]), be.Uint16(udp)
	p.dst = destination{be.Uint32(ip[16:]), uint32(be.Uint16(udp[2:]))}
	p.data = udp[udpHeader:length]
	omitted := be.Uint16(udp[6:]) == 0
	return verified || omitted || inetsum.Fold(inetsum.Add(udp[:length], pseudoHeaderSum(ip, length))) == 0xffff
}

// pseudoHeaderSum returns the part of the UDP checksum that covers the IP header.
func pseudoHeaderSum(ip []byte, udpLength int) uint64 {
	return inetsum.Add(ip[12:ipHeader], uint64(unix.IPPROTO_UDP+udpLength))
}

// frameHeader holds the Ethernet, IP and UDP headers of a multicast datagram.
type frameHeader [etherHeader + ipHeader + udpHeader]byte

// newFrameHeader returns a header without lengths and checksums.
func newFrameHeader(mac net.HardwareAddr, src, group netip.AddrPort, ttl int) (h frameHeader) {
	to := group.Addr().As4()
	copy(h[:], []byte{0x01, 0x00, 0x5e, to[1] & 0x7f, to[2], to[3]}) // RFC 1112, section 6.4
	copy(h[6:12], mac)
	binary.BigEndian.PutUint16(h[12:], unix.ETH_P_IP)
	ip, udp := h[etherHeader:], h[etherHeader+ipHeader:]
	const dontFragment = 0x40 // Such a packet needs no identification (RFC 6864).
	ip[0] = 0x45              // version 4, and a header of 5 words
	ip[6] = dontFragment
	ip[8] = byte(ttl)
	ip[9] = unix.IPPROTO_UDP
	copy(ip[12:], src.Addr().AsSlice())
	copy(ip[16:], to[:])
	binary.BigEndian.PutUint16(udp, src.Port())
	binary.BigEndian.PutUint16(udp[2:], group.Port())
	return h
}

// complete sets the lengths and checksums for a payload.
func (h *frameHeader) complete(payload []byte) {
	ip, udp := h[etherHeader:][:ipHeader], h[etherHeader+ipHeader:]
	length := udpHeader + len(payload)
	binary.BigEndian.PutUint16(ip[2:], uint16(ipHeader+length))
	clear(ip[10:12])
	binary.BigEndian.PutUint16(ip[10:], ^inetsum.Fold(inetsum.Add(ip, 0)))
	binary.BigEndian.PutUint16(udp[4:], uint16(length))
	checksum := ^inetsum.Fold(inetsum.Add(payload, inetsum.Add(udp[:6], pseudoHeaderSum(ip, length))))
	binary.BigEndian.PutUint16(udp[6:], cmp.Or(checksum, 0xffff)) // 0 would mean no checksum
}
