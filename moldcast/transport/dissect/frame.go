package dissect

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast/transport/internal/inetsum"
)

// This file peels the headers off a captured frame until it reaches a UDP datagram:
//
//	decode (link header) ─▶ network (tags) ─▶ ipv4 or ipv6 ─▶ transport ─▶ udp
//
// A tunnel leads back to network. Each step fills in more of the Packet, and returns whether there is something to report.
// A damaged frame is reported with its Fault (return p.fail), because it may have held messages of a feed. A frame of
// another protocol is only counted (return d.skip).

// Link types (www.tcpdump.org/linktypes.html).
const (
	LinkNull     = 0
	LinkEthernet = 1
	LinkRawBSD   = 12
	LinkRawOpen  = 14
	LinkRaw      = 101
	LinkLoop     = 108
	LinkSLL      = 113
	LinkIPv4     = 228
	LinkIPv6     = 229
	LinkSLL2     = 276
)

// LinkSupported reports whether a Decoder knows a link type.
func LinkSupported(t uint32) bool {
	switch t {
	case LinkNull, LinkEthernet, LinkRawBSD, LinkRawOpen, LinkRaw, LinkLoop, LinkSLL, LinkIPv4, LinkIPv6, LinkSLL2:
		return true
	}
	return false
}

// SupportedLinks names the link types that a Decoder knows.
const SupportedLinks = "Ethernet (1), raw IP (101, 228, 229), Linux cooked (113, 276), null (0) and loopback (108)"

// IP protocol numbers.
const (
	ProtoIPv4 = 4
	ProtoUDP  = 17
	ProtoIPv6 = 41
	ProtoGRE  = 47
)

// The sizes of the headers in bytes, without options.
const (
	EtherSize = 14
	IPv4Size  = 20
	IPv6Size  = 40
	UDPSize   = 8
)

var be = binary.BigEndian

// unwrap removes the link header of a frame, and returns the EtherType of the rest.
func unwrap(link uint32, b []byte) (etherType uint16, rest []byte, ok bool) {
	switch {
	case link == LinkEthernet && len(b) >= EtherSize:
		return be.Uint16(b[12:]), b[EtherSize:], true
	case link == LinkSLL && len(b) >= 16:
		return cooked(be.Uint16(b[14:]), b[16:])
	case link == LinkSLL2 && len(b) >= 20:
		return cooked(be.Uint16(b), b[20:])
	case link == LinkIPv4:
		return EtherTypeIPv4, b, true
	case link == LinkIPv6:
		return EtherTypeIPv6, b, true
	case (link == LinkRaw || link == LinkRawBSD || link == LinkRawOpen) && len(b) > 0:
		return ipEtherType(b[0]), b, ipEtherType(b[0]) != 0
	case (link == LinkNull || link == LinkLoop) && len(b) >= 4:
		// The address family has the byte order of the capturing host. It is small, so the lower reading is right.
		switch min(be.Uint32(b), binary.LittleEndian.Uint32(b)) {
		case 2: // AF_INET
			return EtherTypeIPv4, b[4:], true
		case 10, 24, 28, 30: // AF_INET6 on Linux, NetBSD, FreeBSD and macOS
			return EtherTypeIPv6, b[4:], true
		}
	}
	return 0, nil, false
}

// cooked is unwrap after the header of `tcpdump -i any`. For the parent of a VLAN, that header may name the protocol within the tag,
// although the rest of the tag still follows: its number, and that protocol again. An IP header has its length in that place.
func cooked(etherType uint16, b []byte) (_ uint16, rest []byte, ok bool) {
	const tag = 4
	hasTag := len(b) > tag && be.Uint16(b[2:]) == etherType && ipEtherType(b[tag]) == etherType && len(b) != int(etherType)
	if hasTag {
		b = b[tag:]
	}
	return etherType, b, true
}

// A Decoder finds the UDP datagrams in frames. It is not safe for concurrent use.
type Decoder struct {
	options     Options
	frag        defrag
	notes       notes
	times       switchTimes
	frameNumber int64 // of the current frame
	verified    bool  // The kernel or the card has checked the next UDP checksum.
}

// NewDecoder returns a Decoder.
func NewDecoder(o Options) *Decoder {
	return &Decoder{options: o, frag: defrag{byKey: map[fragKey]*partial{}}}
}

// Decode sets p to the UDP datagram of a frame. It returns false for another protocol, and for a fragment that
// completes nothing. Before the next frame, the caller takes all that NextIncomplete has.
func (d *Decoder) Decode(f *Frame, p *Packet) bool {
	d.frameNumber = f.Number
	d.frag.recycle()
	d.times.frameIsCut = f.IsCut
	*p = Packet{}
	p.Stamp = f.Stamp
	p.Pos = f.Pos
	p.Frame = f.Number
	p.File = d.options.File
	p.NoPort = true // until a UDP header is found
	switch etherType, b, ok := unwrap(f.Link, f.Data); {
	case f.IsInvalid:
		return p.fail(BadRecord)
	case ok:
		return d.network(p, etherType, b)
	case LinkSupported(f.Link):
		return d.skip(shortHeader)
	}
	return d.skip(header{linkField, f.Link})
}

// network removes tags and labels until it finds an IP header.
func (d *Decoder) network(p *Packet, etherType uint16, b []byte) bool {
	for {
		switch {
		case etherType == EtherTypeIPv4:
			return d.ipv4(p, b)
		case etherType == EtherTypeIPv6:
			return d.ipv6(p, b)
		case isVLAN(etherType) && len(b) >= 4:
			etherType, b = be.Uint16(b[2:]), b[4:]
			continue
		}
		// Any other header before IP is a shim. Its size is 0 if its type is unknown.
		switch next, size := shim(etherType, b); {
		case size > len(b), isVLAN(etherType): // A complete VLAN tag was removed above.
			return d.skip(shortHeader)
		case size > 0:
			if etherType == etherTypeArista {
				d.arista(p, b)
			}
			etherType, b = next, b[size:]
		case 0 < etherType && etherType <= maxLLCLength && int(etherType) <= len(b): // IEEE 802.3 has a length here.
			return d.skip(llcHeader)
		default:
			return d.skip(header{etherField, uint32(etherType)})
		}
	}
}

// skip counts the current frame under h, and returns false.
func (d *Decoder) skip(h header) bool {
	if d.notes.byHeader != nil { // See KeepNotes.
		d.notes.skipped(h, d.frameNumber)
	}
	return false
}

// fail sets the fault of p, unless it has one already. It returns true, because p is still reported.
func (p *Packet) fail(f Fault) bool {
	// A wrong checksum is excused later if the capturing host has computed none. So it must not hide a worse fault.
	mayHide := p.Fault == BadIPSum && f != BadUDPSum
	if p.Fault == Whole || mayHide {
		p.Fault = f
	}
	return true
}

// setPorts reads the first four bytes of a UDP header.
func (p *Packet) setPorts(b []byte) {
	p.Src = netip.AddrPortFrom(p.Src.Addr(), be.Uint16(b))
	p.Dst = netip.AddrPortFrom(p.Dst.Addr(), be.Uint16(b[2:]))
	p.NoPort = false
}

// An ipPayload is the content of an IP packet, which may be a fragment.
type ipPayload struct {
	data     []byte
	addrs    []byte // source and destination address, for the checksum
	cut      bool   // The packet is longer than its frame.
	protocol byte
	id       uint32
	offset   int
	more     bool // More fragments follow.
}

// ipv4 reads the header of RFC 791.
func (d *Decoder) ipv4(p *Packet, b []byte) bool {
	if len(b) < IPv4Size {
		return p.fail(Cut)
	}
	// Segmentation offload leaves the length 0.
	head, size := int(b[0]&15)*4, cmp.Or(int(be.Uint16(b[2:])), min(len(b), 65535))
	if b[0]>>4 != 4 || head < IPv4Size || head > size {
		return p.fail(BadHeader)
	}
	p.Src = netip.AddrPortFrom(netip.AddrFrom4([4]byte(b[12:])), 0)
	p.Dst = netip.AddrPortFrom(netip.AddrFrom4([4]byte(b[16:])), 0)
	if head > len(b) {
		return p.fail(Cut)
	}
	if d.options.Checksums && inetsum.Fold(inetsum.Add(b[:head], 0)) != 0xffff {
		p.Fault = BadIPSum
	}
	d.trailer(p, b[min(size, len(b)):]) // A switch may have appended its timestamp after the packet.
	flags := be.Uint16(b[6:])
	return d.transport(p, &ipPayload{
		data: b[head:min(size, len(b))], addrs: b[12:20], cut: size > len(b), protocol: b[9],
		id: uint32(be.Uint16(b[4:])), offset: int(flags&0x1fff) * 8, more: flags&0x2000 != 0,
	})
}

// ipv6 reads the header and the extension headers of RFC 8200.
func (d *Decoder) ipv6(p *Packet, b []byte) bool {
	const hopByHop, routing, fragment, options, mobility = 0, 43, 44, 60, 135
	if len(b) < IPv6Size {
		return p.fail(Cut)
	}
	if b[0]>>4 != 6 {
		return p.fail(BadHeader)
	}
	p.Src = netip.AddrPortFrom(netip.AddrFrom16([16]byte(b[8:])), 0)
	p.Dst = netip.AddrPortFrom(netip.AddrFrom16([16]byte(b[24:])), 0)
	next, size := b[6], IPv6Size+cmp.Or(int(be.Uint16(b[4:])), len(b)-IPv6Size)
	d.trailer(p, b[min(size, len(b)):])
	ip := ipPayload{data: b[IPv6Size:min(size, len(b))], addrs: b[8:40], cut: size > len(b)}
	for !ip.isFragment() && slices.Contains([]byte{hopByHop, routing, fragment, options, mobility}, next) {
		h, length := ip.data, 8
		switch {
		case len(h) < length: // The header is cut, which is reported below.
		case next == fragment:
			ip.offset = int(be.Uint16(h[2:]) &^ 7)
			ip.more = h[3]&1 != 0
			ip.id = be.Uint32(h[4:])
		default:
			length += int(h[1]) * 8
		}
		if len(h) < length {
			return p.fail(Cut)
		}
		next, ip.data = h[0], h[length:]
	}
	ip.protocol = next
	return d.transport(p, &ip)
}

func (ip *ipPayload) isFragment() bool { return ip.more || ip.offset > 0 }

// transport decodes the content of an IP packet.
func (d *Decoder) transport(p *Packet, ip *ipPayload) bool {
	switch proto := ip.protocol; {
	case proto != ProtoUDP && proto != ProtoGRE && proto != ProtoIPv4 && proto != ProtoIPv6:
		d.skip(header{protocolField, uint32(proto)})
		return p.Fault != Whole // After a wrong IP checksum, the protocol itself may be the damaged field.
	case ip.isFragment():
		return d.fragment(p, ip)
	case proto == ProtoUDP:
		return d.udp(p, ip)
	case proto == ProtoGRE:
		return d.gre(p, ip.data)
	case proto == ProtoIPv4:
		return d.enterTunnel(p, EtherTypeIPv4, ip.data)
	}
	return d.enterTunnel(p, EtherTypeIPv6, ip.data)
}

// fragment adds a fragment, and reads the datagram if it is complete.
func (d *Decoder) fragment(p *Packet, ip *ipPayload) (complete bool) {
	if ip.protocol == ProtoUDP && ip.offset == 0 && len(ip.data) >= 4 {
		p.setPorts(ip.data)
	}
	switch {
	case p.Fault != Whole || ip.cut:
		return p.fail(Cut)
	case ip.more && len(ip.data)%8 != 0, ip.offset+len(ip.data) > 65535: // All but the last fragment are multiples of 8.
		return p.fail(BadHeader)
	}
	data, complete := d.frag.add(p, ip)
	if !complete || p.Fault != Whole {
		return complete
	}
	d.verified = false // The kernel or the card has seen only one fragment.
	*ip = ipPayload{data: data, addrs: ip.addrs, protocol: ip.protocol}
	return d.transport(p, ip)
}

// udp reads the header of RFC 768.
func (d *Decoder) udp(p *Packet, ip *ipPayload) bool {
	b := ip.data
	if len(b) < UDPSize {
		return p.fail(Cut)
	}
	p.setPorts(b)
	n := int(be.Uint16(b[4:]))
	if n < UDPSize {
		return p.fail(BadHeader)
	}
	p.Payload = slices.Clip(b[UDPSize:min(n, len(b))])
	// A datagram without a checksum keeps the result of the VXLAN packet around it.
	if d.options.Checksums && !d.verified && n <= len(b) && be.Uint16(b[6:]) != 0 {
		p.Sum = checkUDP(b[:n], ip.addrs)
	}
	switch {
	case isVXLAN(p.Dst.Port(), p.Payload):
		return d.enterTunnel(p, etherTypeEthernet, p.Payload[vxlanSize:])
	case n > len(b) && ip.cut:
		return p.fail(Cut)
	case n > len(b):
		return p.fail(BadHeader)
	case p.Sum == SumWrong:
		return p.fail(BadUDPSum)
	}
	return true
}
