package capfile

import (
	"io"
	"net/netip"
	"slices"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"

	"github.com/moldtape/moldtape/moldcast"
)

// A Dialog writes both directions of IPv4 traffic as pcap, with the real addresses, so that a person can examine a test of
// a feed handler in Wireshark. The caller has only the payloads, so the Dialog makes up the headers. TCP connections have no
// handshake. After an error it writes nothing more, and Flush returns that error.
type Dialog struct {
	w      *Writer
	buffer gopacket.SerializeBuffer
	sent   map[[2]netip.AddrPort]uint32 // TCP bytes, by source and destination
	err    error
}

// NewDialog returns a writer to w. Call Flush at the end.
func NewDialog(w io.Writer) *Dialog {
	d := &Dialog{buffer: gopacket.NewSerializeBuffer(), sent: map[[2]netip.AddrPort]uint32{}}
	d.w, d.err = NewWriter(w, Pcap)
	return d
}

// WriteUDP writes one datagram.
func (d *Dialog) WriteUDP(at moldcast.Stamp, src, dst netip.AddrPort, payload []byte) {
	udp := &layers.UDP{SrcPort: layers.UDPPort(src.Port()), DstPort: layers.UDPPort(dst.Port())}
	d.write(at, ipHeader(src, dst, layers.IPProtocolUDP), udp, payload)
}

// WriteTCP writes the next bytes of a connection.
func (d *Dialog) WriteTCP(at moldcast.Stamp, src, dst netip.AddrPort, payload []byte) {
	const segmentSize = 32 << 10
	forth := [2]netip.AddrPort{src, dst}
	back := [2]netip.AddrPort{dst, src}
	for segment := range slices.Chunk(payload, segmentSize) {
		tcp := &layers.TCP{
			SrcPort: layers.TCPPort(src.Port()), DstPort: layers.TCPPort(dst.Port()),
			Seq: 1 + d.sent[forth], Ack: 1 + d.sent[back], ACK: true, PSH: true, Window: 65535,
		}
		d.write(at, ipHeader(src, dst, layers.IPProtocolTCP), tcp, segment)
		d.sent[forth] += uint32(len(segment))
	}
}

func ipHeader(src, dst netip.AddrPort, protocol layers.IPProtocol) *layers.IPv4 {
	return &layers.IPv4{Version: 4, TTL: 1, Protocol: protocol, SrcIP: src.Addr().AsSlice(), DstIP: dst.Addr().AsSlice()}
}

type transportLayer interface {
	gopacket.SerializableLayer
	SetNetworkLayerForChecksum(gopacket.NetworkLayer) error
}

func (d *Dialog) write(at moldcast.Stamp, ip *layers.IPv4, transport transportLayer, payload []byte) {
	if d.err != nil {
		return
	}
	dst, _ := netip.AddrFromSlice(ip.DstIP)
	ethernet := &layers.Ethernet{SrcMAC: senderMAC[:], DstMAC: macOf(dst), EthernetType: layers.EthernetTypeIPv4}
	_ = transport.SetNetworkLayerForChecksum(ip) // It accepts IPv4.
	options := gopacket.SerializeOptions{FixLengths: true, ComputeChecksums: true}
	recordHeader := make(gopacket.Payload, pcapRecord) // room that writeRecord fills
	d.err = gopacket.SerializeLayers(d.buffer, options, recordHeader, ethernet, ip, transport, gopacket.Payload(payload))
	if d.err == nil {
		d.err = d.w.writeRecord(at, d.buffer.Bytes())
	}
}

// Flush writes the buffered data. It returns the first error of all calls.
func (d *Dialog) Flush() error {
	if d.err != nil {
		return d.err
	}
	return d.w.Flush()
}
