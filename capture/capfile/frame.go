package capfile

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
)

// Link types (www.tcpdump.org/linktypes.html).
const (
	linkNull     = 0
	linkEthernet = 1
	linkRawBSD   = 12
	linkRawOpen  = 14
	linkRaw      = 101
	linkLoop     = 108
	linkSLL      = 113
	linkIPv4     = 228
	linkIPv6     = 229
	linkSLL2     = 276
)

func linkSupported(t uint32) bool {
	switch t {
	case linkNull, linkEthernet, linkRawBSD, linkRawOpen, linkRaw, linkLoop, linkSLL, linkIPv4, linkIPv6, linkSLL2:
		return true
	}
	return false
}

func linkDetail(t uint32) string {
	return fmt.Sprintf("%d; supported are Ethernet (1), raw IP (101, 228, 229), Linux cooked (113, 276), null (0) and loopback (108)", t)
}

const protoUDP = 17

var be = binary.BigEndian

// unwrap removes the link header and the VLAN tags of a frame. It returns the
// EtherType of the rest, or 0.
func unwrap(link uint32, b []byte) (etherType uint16, rest []byte) {
	switch raw := link == linkRaw || link == linkRawBSD || link == linkRawOpen; {
	case link == linkEthernet && len(b) >= etherSize:
		etherType, b = be.Uint16(b[12:]), b[etherSize:]
	case link == linkSLL && len(b) >= 16:
		etherType, b = be.Uint16(b[14:]), b[16:]
	case link == linkSLL2 && len(b) >= 20:
		etherType, b = be.Uint16(b), b[20:]
	case raw && len(b) == 0:
	case link == linkIPv4, raw && b[0]>>4 == 4:
		etherType = etherTypeIPv4
	case link == linkIPv6, raw && b[0]>>4 == 6:
		etherType = etherTypeIPv6
	case (link == linkNull || link == linkLoop) && len(b) >= 4:
		// The address family has the byte order of the capturing host.
		switch min(be.Uint32(b), binary.LittleEndian.Uint32(b)) {
		case 2:
			return etherTypeIPv4, b[4:]
		case 10, 24, 28, 30: // Linux, NetBSD, FreeBSD, macOS
			return etherTypeIPv6, b[4:]
		}
	}
	for len(b) >= 4 && isVLAN(etherType) {
		etherType, b = be.Uint16(b[2:]), b[4:]
	}
	return etherType, b
}

// isVLAN knows 802.1Q, 802.1ad and the older QinQ types.
func isVLAN(t uint16) bool {
	return t == etherTypeVLAN || t == 0x88a8 || t == 0x9100 || t == 0x9200 || t == 0x9300
}

// decode sets p to the UDP datagram of a frame. Like the functions below, it
// returns false for another protocol, and for a fragment that completes nothing.
func (r *Reader) decode(f *frame, p *Packet) bool {
	*p = Packet{Stamp: f.stamp, Pos: f.pos, Frame: f.num}
	switch etherType, b := unwrap(f.link, f.data); etherType {
	case etherTypeIPv4:
		return r.ipv4(p, b)
	case etherTypeIPv6:
		return r.ipv6(p, b)
	}
	return false
}

// fail keeps the first fault of p. It returns true, because p is still reported.
func (p *Packet) fail(f Fault) bool {
	p.Fault = cmp.Or(p.Fault, f)
	return true
}

// setPorts reads the first four bytes of a UDP header.
func (p *Packet) setPorts(b []byte) {
	p.Src = netip.AddrPortFrom(p.Src.Addr(), be.Uint16(b))
	p.Dst = netip.AddrPortFrom(p.Dst.Addr(), be.Uint16(b[2:]))
}

// An ipPayload is a UDP datagram, or a fragment of one.
type ipPayload struct {
	data   []byte
	addrs  []byte // source and destination, for the checksum
	cut    bool   // the packet is longer than its frame
	id     uint32
	offset int
	more   bool // fragments follow
}

// ipv4 reads the header of RFC 791.
func (r *Reader) ipv4(p *Packet, b []byte) bool {
	if len(b) < ipv4Size {
		return p.fail(Cut)
	}
	// Segmentation offload leaves the length 0.
	head, size := int(b[0]&15)*4, cmp.Or(int(be.Uint16(b[2:])), min(len(b), 65535))
	if b[0]>>4 != 4 || head < ipv4Size || head > size {
		return p.fail(BadHeader)
	}
	p.Src = netip.AddrPortFrom(netip.AddrFrom4([4]byte(b[12:])), 0)
	p.Dst = netip.AddrPortFrom(netip.AddrFrom4([4]byte(b[16:])), 0)
	if head > len(b) {
		return p.fail(Cut)
	}
	if r.o.Checksums && fold(words(b[:head], 0)) != 0xffff {
		p.Fault = BadIPSum
	}
	if b[9] != protoUDP {
		return p.Fault != Whole // The protocol may be the damaged field.
	}
	flags := be.Uint16(b[6:])
	return r.udp(p, &ipPayload{
		data: b[head:min(size, len(b))], addrs: b[12:20], cut: size > len(b),
		id: uint32(be.Uint16(b[4:])), offset: int(flags&0x1fff) * 8, more: flags&0x2000 != 0,
	})
}

// ipv6 reads the header and the extension headers of RFC 8200.
func (r *Reader) ipv6(p *Packet, b []byte) bool {
	const hopByHop, routing, fragment, options, mobility = 0, 43, 44, 60, 135
	if len(b) < ipv6Size {
		return p.fail(Cut)
	}
	if b[0]>>4 != 6 {
		return p.fail(BadHeader)
	}
	p.Src = netip.AddrPortFrom(netip.AddrFrom16([16]byte(b[8:])), 0)
	p.Dst = netip.AddrPortFrom(netip.AddrFrom16([16]byte(b[24:])), 0)
	next, size := b[6], ipv6Size+cmp.Or(int(be.Uint16(b[4:])), len(b)-ipv6Size)
	ip := ipPayload{data: b[ipv6Size:min(size, len(b))], addrs: b[8:40], cut: size > len(b)}
	for next != protoUDP {
		h, length := ip.data, 8
		switch {
		case ip.more || ip.offset > 0, !slices.Contains([]byte{hopByHop, routing, fragment, options, mobility}, next):
			return false
		case len(h) < length:
		case next == fragment:
			ip.offset, ip.more, ip.id = int(be.Uint16(h[2:])&^7), h[3]&1 != 0, be.Uint32(h[4:])
		default:
			length += int(h[1]) * 8
		}
		if len(h) < length {
			return p.fail(Cut)
		}
		next, ip.data = h[0], h[length:]
	}
	return r.udp(p, &ip)
}

// fragment adds a fragment, and reads the datagram if it is complete.
func (r *Reader) fragment(p *Packet, ip *ipPayload) (complete bool) {
	if ip.offset == 0 && len(ip.data) >= 4 {
		p.setPorts(ip.data)
	}
	switch {
	case p.Fault != Whole || ip.cut:
		return p.fail(Cut)
	case ip.more && len(ip.data)%8 != 0, ip.offset+len(ip.data) > 65535:
		return p.fail(BadHeader)
	}
	data, complete := r.frag.add(p, ip)
	if !complete || p.Fault != Whole {
		return complete
	}
	*ip = ipPayload{data: data, addrs: ip.addrs}
	return r.udp(p, ip)
}

// udp reads the header of RFC 768.
func (r *Reader) udp(p *Packet, ip *ipPayload) bool {
	b := ip.data
	if ip.more || ip.offset > 0 {
		return r.fragment(p, ip)
	}
	if len(b) < udpSize {
		return p.fail(Cut)
	}
	p.setPorts(b)
	n := int(be.Uint16(b[4:]))
	if n < udpSize {
		return p.fail(BadHeader)
	}
	p.Payload = slices.Clip(b[udpSize:min(n, len(b))])
	switch {
	case n > len(b) && ip.cut:
		return p.fail(Cut)
	case n > len(b):
		return p.fail(BadHeader)
	case r.o.Checksums && be.Uint16(b[6:]) != 0 && fold(sum(b[:n], pseudo(ip.addrs, n))) != 0xffff:
		return p.fail(BadUDPSum)
	}
	return true
}
