package dissect

import "net/netip"

// A captured frame often has further headers around its IP packet: VLAN tags, MPLS labels, or the tunnel through which a
// switch has mirrored it. This file lets the Decoder skip them. The package doc lists their layouts.
//
// The Decoder finds the UDP datagram in a frame, with one method for each layer. Each reports whether it has put a datagram into
// p. d.network continues with the layer that an EtherType names. d.skip gives up: it counts the frame under the header that has
// stopped the decoding, and returns false.

// EtherTypes. GRE uses the same numbers.
const (
	EtherTypeIPv4      = 0x0800
	EtherTypeIPv6      = 0x86dd
	etherTypeVLAN      = 0x8100
	etherTypeEthernet  = 0x6558
	etherTypeMPLS      = 0x8847
	etherTypeMPLSGroup = 0x8848
	etherTypeERSPAN    = 0x88be
	etherTypeERSPAN3   = 0x22eb
	etherTypeArista    = 0xd28b
	etherTypeCiscoTime = 0x88b5
	etherTypeCiscoMeta = 0x8909
	etherTypeVNTag     = 0x8926
	etherTypeETag      = 0x893f
	etherTypePBB       = 0x88e7

	maxLLCLength = 1500 // Up to this value the field is a length, not a type.
)

// isVLAN knows 802.1Q, 802.1ad and the older QinQ types.
func isVLAN(t uint16) bool {
	return t == etherTypeVLAN || t == 0x88a8 || t == 0x9100 || t == 0x9200 || t == 0x9300
}

// ipEtherType returns the EtherType of an IP packet that begins with first, or 0.
func ipEtherType(first byte) uint16 { return [16]uint16{4: EtherTypeIPv4, 6: EtherTypeIPv6}[first>>4] }

// leadsToIP reports whether b begins with the EtherType of IP or of a VLAN tag.
func leadsToIP(b []byte) bool {
	t := be.Uint16(b)
	return t == EtherTypeIPv4 || t == EtherTypeIPv6 || isVLAN(t)
}

// shim measures a header between Ethernet and IP, of the given EtherType, at the start of b. It returns the EtherType of
// what follows. The size is 0 for an unknown header, and may exceed len(b).
func shim(etherType uint16, b []byte) (next uint16, size int) {
	var h [24]byte // The copy saves a length check for each field.
	copy(h[:], b)
	// typeAt gives the results for a header that ends with the next EtherType, at this offset.
	typeAt := func(at int) (uint16, int) { return be.Uint16(h[at:]), at + 2 }
	switch etherType {
	case etherTypeEthernet:
		return typeAt(12)
	case etherTypeVNTag:
		return typeAt(4)
	case etherTypeETag, etherTypeCiscoMeta:
		return typeAt(6)
	case etherTypeCiscoTime:
		if leadsToIP(h[6:]) { // IEEE 802 also assigns this type to experiments, so the content must confirm it.
			return typeAt(6)
		}
	case etherTypeArista:
		switch be.Uint32(h[:]) & 0xffff00f0 { // The mask keeps the subtype and the width of the time.
		case 0x00010010: // a time of 8 bytes
			return typeAt(12)
		case 0x00010020: // a time of 6 bytes
			return typeAt(10)
		}
	case etherTypePBB:
		return etherTypeEthernet, 4
	case etherTypeMPLS, etherTypeMPLSGroup:
		return mpls(h[:])
	case etherTypeERSPAN:
		return etherTypeEthernet, 8
	case etherTypeERSPAN3:
		size = 12 + 8*int(h[11]&1) // The last bit of the header announces a subheader.
		const ethernetFrame, ipPacket = 0, 2
		switch frameType := h[10] >> 2 & 0x1f; {
		case frameType == ethernetFrame:
			return etherTypeEthernet, size
		case frameType == ipPacket && ipEtherType(h[size]) != 0:
			return ipEtherType(h[size]), size
		}
	}
	if etherType <= maxLLCLength && string(h[:6]) == "\xaa\xaa\x03\x00\x00\x00" { // SNAP, RFC 1042
		return typeAt(6)
	}
	return 0, 0
}

// mpls measures one label. MPLS does not name its payload, so the content decides (RFC 4928).
func mpls(h []byte) (next uint16, size int) {
	switch bottom, payload := h[2]&1 != 0, h[4:]; {
	case !bottom: // Another label follows.
		return etherTypeMPLS, 4
	case ipEtherType(payload[0]) != 0 && payload[0] >= 0x45: // An IPv4 header has at least five words.
		return ipEtherType(payload[0]), 4
	case payload[0] == 0 && leadsToIP(payload[16:]): // Ethernet follows after a control word of 4 bytes.
		return etherTypeEthernet, 8
	case leadsToIP(payload[12:]):
		return etherTypeEthernet, 4
	}
	return 0, 0
}

// gre reads the header of RFC 2784 and RFC 2890.
func (d *Decoder) gre(p *Packet, b []byte) bool {
	const checksum, key, sequence, routingOrVersion = 0x8000, 0x2000, 0x1000, 0x4007
	if len(b) < 4 {
		return d.skip(shortHeader)
	}
	flags, etherType := be.Uint16(b), be.Uint16(b[2:])
	size := 4
	for _, field := range [...]uint16{checksum, key, sequence} {
		if flags&field != 0 {
			size += 4
		}
	}
	switch {
	case flags&routingOrVersion != 0: // Source routing and later versions are not decoded.
		return d.skip(header{protocolField, ProtoGRE})
	case len(b) < size:
		return d.skip(shortHeader)
	case etherType == etherTypeERSPAN && flags&sequence == 0: // Type I has no header of its own.
		etherType = etherTypeEthernet
	}
	return d.enterTunnel(p, etherType, b[size:])
}

const vxlanSize = 8

// The UDP ports on which a tunnel is decoded.
const (
	VXLANPort      = 4789 // RFC 7348
	LinuxVXLANPort = 8472
)

func isVXLANPort(port uint16) bool { return port == VXLANPort || port == LinuxVXLANPort }

// isVXLAN reports whether a UDP datagram is a VXLAN tunnel. It checks the flags too, because a feed may use the same port.
func isVXLAN(port uint16, payload []byte) bool {
	return isVXLANPort(port) && len(payload) >= vxlanSize && payload[0]&0x7f == 0x08
}

// enterTunnel decodes the content of a tunnel. The outer addresses and faults
// are discarded, because the inner packet has its own.
func (d *Decoder) enterTunnel(p *Packet, etherType uint16, b []byte) bool {
	p.forgetAddresses()
	p.Payload = nil
	p.Fault = Whole
	d.verified = false // The kernel or the card has checked only the outer checksum.
	return d.network(p, etherType, b)
}

func (p *Packet) forgetAddresses() {
	p.Src, p.Dst = netip.AddrPort{}, netip.AddrPort{}
	p.NoPort = true
}

func (p *Packet) copyAddresses(from *Packet) {
	p.Src, p.Dst = from.Src, from.Dst
	p.NoPort = from.NoPort
}
