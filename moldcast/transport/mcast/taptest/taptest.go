// Package taptest sends the frames of a switch's mirror port in tests. It builds them with the VLAN tags, tunnels and
// timestamps that real switches add, to test receivers that only listen on such a port.
package taptest

import (
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// A Mirror is a cable from a mirror port: the veth pair "mirror" and "tap". Neither end has an address.
type Mirror struct {
	t  *testing.T
	fd int
}

// NewMirror creates the cable, and waits until it carries frames. It needs envtest.InNamespace.
func NewMirror(t *testing.T) *Mirror {
	t.Helper()
	// With IPv6, the kernel would send solicitations, and WantSilence would fail. A kernel without IPv6 lacks the file.
	_ = os.WriteFile("/proc/sys/net/ipv6/conf/default/disable_ipv6", []byte("1"), 0o644)
	envtest.IP(t, "link add mirror type veth peer name tap")
	for _, name := range []string{"lo", "tap", "mirror"} {
		envtest.IP(t, "link set "+name+" up")
	}
	var ifi *net.Interface
	for _, name := range []string{"tap", "mirror"} {
		envtest.Eventually(t, name+" is running", func() bool {
			ifi, _ = net.InterfaceByName(name)
			return ifi != nil && ifi.Flags&net.FlagRunning != 0
		})
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fd) })
	all := binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL}) // in network byte order
	if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: ifi.Index}); err != nil {
		t.Fatal(err)
	}
	return &Mirror{t, fd}
}

// Send sends frames to the interface "tap".
func (m *Mirror) Send(frames ...[]byte) {
	for _, frame := range frames {
		if _, err := unix.Write(m.fd, frame); err != nil {
			m.t.Fatal(err)
		}
	}
}

// Offer sends a frame that may be lost, because the cable may be down.
func (m *Mirror) Offer(frame []byte) { _, _ = unix.Write(m.fd, frame) }

// WantSilence fails the test if the interface "tap" has sent a frame.
func (m *Mirror) WantSilence() {
	m.t.Helper()
	frame := make([]byte, 2048)
	if n, _, err := unix.Recvfrom(m.fd, frame, unix.MSG_DONTWAIT); err != unix.EAGAIN {
		m.t.Errorf("the tap has sent %x (%v)", frame[:max(n, 0)], err)
	}
}

// Ethernet returns a frame for another host, without padding.
func Ethernet(etherType uint16, content ...[]byte) []byte {
	header := binary.BigEndian.AppendUint16([]byte{2, 0, 0, 0, 0, 7, 2, 0, 0, 0, 0, 9}, etherType)
	return append(header, slices.Concat(content...)...)
}

// UDPFrame returns a frame with a datagram and right checksums.
func UDPFrame(src, dst netip.AddrPort, payload []byte) []byte {
	ip := ipv4(src.Addr(), dst.Addr(), layers.IPProtocolUDP)
	udp := &layers.UDP{SrcPort: layers.UDPPort(src.Port()), DstPort: layers.UDPPort(dst.Port())}
	_ = udp.SetNetworkLayerForChecksum(ip) // It accepts IPv4.
	return frameOf(ip, udp, gopacket.Payload(payload))
}

// Tagged inserts a header after the addresses of a frame. The header begins with its EtherType.
func Tagged(frame []byte, header string) []byte {
	return slices.Concat(frame[:12], []byte(header), frame[12:])
}

// The ends of tunnels.
var (
	switchAddr    = netip.MustParseAddrPort("10.99.0.1:50000")
	collectorAddr = netip.MustParseAddrPort("10.99.0.2:4789")
)

// Wrappers are the ways in which a switch delivers a frame: as it is, with one or two VLAN tags (QinQ), or in a tunnel.
// The byte strings are the headers of those protocols.
var Wrappers = map[string]func(frame []byte) []byte{
	"plain": func(f []byte) []byte { return f },
	"VLAN":  func(f []byte) []byte { return Tagged(f, "\x81\x00\x00\x64") },
	"QinQ":  func(f []byte) []byte { return Tagged(f, "\x88\xa8\x00\x07\x81\x00\x00\x64") },
	"ERSPAN": func(f []byte) []byte {
		const greAndTypeII = "\x10\x00\x88\xbe\x00\x00\x00\x01" + "\x10\x64\x00\x01\x00\x00\x00\x00"
		return frameOf(ipv4(switchAddr.Addr(), collectorAddr.Addr(), layers.IPProtocolGRE), gopacket.Payload(greAndTypeII+string(f)))
	},
	"VXLAN": func(f []byte) []byte {
		return UDPFrame(switchAddr, collectorAddr, append([]byte("\x08\x00\x00\x00\x00\x00\x07\x00"), f...))
	},
}

// Stampers add a time, in ns since 1970, to a frame. Their keys are the names of the formats. "FCS." stands for
// the original checksum of the frame, which a trailer follows.
var Stampers = map[string]func(frame []byte, at int64) []byte{
	"metamako": func(f []byte, at int64) []byte {
		return slices.Concat(f, []byte("FCS."), secondsAndNanos(at), []byte{1, 0, 3, 7})
	},
	"hpt": func(f []byte, at int64) []byte {
		fraction := (uint64(at%1e9)<<31)/(1e9>>9) + 1 // of 2^40, rounded up; 2^9 is cancelled, so that nothing overflows
		return slices.Concat(f, []byte("FCS.\x03\x07"), secondsAndNanos(at)[:4], binary.BigEndian.AppendUint64(nil, fraction<<8)[2:])
	},
	"arista": func(f []byte, at int64) []byte {
		return Tagged(f, "\xd2\x8b\x00\x01\x01\x10"+string(secondsAndNanos(at)))
	},
}

func secondsAndNanos(at int64) []byte {
	return binary.BigEndian.AppendUint64(nil, uint64(at/1e9<<32|at%1e9))
}

func ipv4(src, dst netip.Addr, protocol layers.IPProtocol) *layers.IPv4 {
	return &layers.IPv4{Version: 4, TTL: 1, Protocol: protocol, SrcIP: src.AsSlice(), DstIP: dst.AsSlice()}
}

func frameOf(packet ...gopacket.SerializableLayer) []byte {
	b := gopacket.NewSerializeBuffer()
	if err := gopacket.SerializeLayers(b, gopacket.SerializeOptions{FixLengths: true, ComputeChecksums: true}, packet...); err != nil {
		panic(err)
	}
	return Ethernet(unix.ETH_P_IP, b.Bytes())
}
