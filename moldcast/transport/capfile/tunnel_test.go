package capfile

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

var collector = netip.MustParseAddrPort("10.0.0.9:4789")

func ethernetOf(etherType uint16, b []byte) []byte {
	return cat([]byte{1, 0, 0x5e, 1, 2, 3, 2, 0, 0, 0, 0, 1}, be.AppendUint16(nil, etherType), b)
}

// ipOf returns an IPv4 packet of any protocol.
func ipOf(t testing.TB, protocol byte, b []byte) []byte {
	ip := ip4(collector)
	ip.Protocol = layers.IPProtocol(protocol)
	return serialize(t, ip, gopacket.Payload(b))
}

// A wrapping puts an IPv4 packet behind other headers.
type wrapping struct {
	name      string
	etherType uint16
	wrap      func(ip []byte) []byte
}

func wrappings(t testing.TB) []wrapping {
	const v4, label, bottom = "\x08\x00", "\x00\x06\x40\x40", "\x00\x06\x51\x40"
	eth, zeros := string(ethernetOf(dissect.EtherTypeIPv4, nil)), func(n int) string { return string(make([]byte, n)) }
	tag := func(name string, etherType uint16, head string) wrapping {
		return wrapping{name, etherType, func(ip []byte) []byte { return cat([]byte(head), ip) }}
	}
	overIP := func(name string, protocol byte, head string) wrapping {
		return wrapping{name, dissect.EtherTypeIPv4, func(ip []byte) []byte { return ipOf(t, protocol, cat([]byte(head), ip)) }}
	}
	vxlan := func(name string, etherType uint16, dst string) wrapping {
		return wrapping{name, etherType, func(ip []byte) []byte {
			return ipUDP(t, netip.MustParseAddrPort(dst), cat([]byte("\x08\x00\x00\x00\x00\x00\x07\x00"+eth), ip))
		}}
	}
	erspan3 := "\x10\x00\x22\xeb" + zeros(4) + "\x20\x01" + zeros(8)
	return []wrapping{
		tag("QinQ", 0x88a8, "\x00\x01\x81\x00\x00\x02"+v4),
		tag("Arista 64-bit TAI", 0xd28b, "\x00\x01\x00\x10"+zeros(8)+v4),
		tag("Arista 64-bit UTC and VLAN", 0xd28b, "\x00\x01\x01\x10"+zeros(8)+"\x81\x00\x00\x02"+v4),
		tag("Arista 48-bit", 0xd28b, "\x00\x01\x01\x20"+zeros(6)+v4),
		tag("Cisco time", 0x88b5, zeros(6)+v4),
		tag("Cisco MetaData", 0x8909, "\x01\x01\x00\x01\x00\x07"+v4),
		tag("VN-Tag", 0x8926, zeros(4)+v4),
		tag("E-Tag", 0x893f, zeros(6)+v4),
		tag("PBB", 0x88e7, zeros(4)+eth),
		tag("SNAP", 1500, "\xaa\xaa\x03\x00\x00\x00"+v4),
		tag("MPLS", 0x8847, bottom),
		tag("MPLS multicast with three labels", 0x8848, label+label+bottom),
		tag("MPLS pseudowire", 0x8847, bottom+zeros(4)+eth),
		tag("pseudowire without control word", 0x8847, bottom+eth),
		tag("pseudowire to an address that begins with 4", 0x8847, bottom+"\x44"+eth[1:]),
		overIP("IP in IP", 4, ""),
		overIP("GRE", 47, "\x00\x00"+v4),
		overIP("GRE with all options", 47, "\xb0\x00"+v4+zeros(12)),
		overIP("GRE with Ethernet", 47, "\x20\x00\x65\x58"+zeros(4)+eth),
		overIP("MPLS in GRE", 47, "\x00\x00\x88\x47"+bottom),
		overIP("ERSPAN I", 47, "\x00\x00\x88\xbe"+eth),
		overIP("ERSPAN II", 47, "\x10\x00\x88\xbe"+zeros(4)+"\x10\x01"+zeros(6)+eth),
		overIP("ERSPAN III", 47, erspan3+"\x80\x00"+eth),
		overIP("ERSPAN III with subheader", 47, erspan3+"\x80\x01"+zeros(8)+eth),
		overIP("ERSPAN III with IP", 47, erspan3+"\x08\x00"),
		vxlan("VXLAN", dissect.EtherTypeIPv4, "10.0.0.9:4789"),
		vxlan("VXLAN of Linux", dissect.EtherTypeIPv4, "10.0.0.9:8472"),
		vxlan("VXLAN over IPv6", dissect.EtherTypeIPv6, "[2001:db8::9]:4789"),
	}
}

func TestEveryWrappingIsRemovedAndNoCutFrameVanishes(t *testing.T) {
	payload := mold("S", 1, "one")
	for _, w := range wrappings(t) {
		frame := ethernetOf(w.etherType, w.wrap(ipUDP(t, groupA, payload)))
		rs := []record{{stamp: noon, data: cat(frame, []byte("a trailer of 21 bytes"))}}
		for n := range frame {
			rs = append(rs, record{stamp: noon, data: frame[:n]})
		}
		got, notes, err := readWithNotes(bytes.NewReader(pcapEth(rs...)))
		if err != nil || len(got) == 0 {
			t.Fatalf("%s: %v, %v", w.name, notes, err)
		}
		if p := got[0]; p.Fault != dissect.Whole || p.Src != sender || p.Dst != groupA || !bytes.Equal(p.Payload, payload) {
			t.Errorf("%s: %+v", w.name, p)
		}
		reported := len(got)
		for _, n := range notes {
			reported += int(n.Frames)
		}
		if reported != len(rs) || slices.ContainsFunc(got[1:], func(p dissect.Packet) bool { return p.Fault == dissect.Whole }) {
			t.Errorf("%s: %d of %d frames are reported, or a cut one is whole", w.name, reported, len(rs))
		}
	}
}

// Wireshark confirms that the frames of these tests are real.
func TestWiresharkFindsTheDatagramInEveryWrapping(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	tshark, err := exec.LookPath("tshark")
	if err != nil {
		return
	}
	all := slices.DeleteFunc(wrappings(t), func(w wrapping) bool { // Wireshark does not recognize these.
		return strings.HasPrefix(w.name, "pseudowire") || w.name == "ERSPAN III with IP"
	})
	var rs []record
	for _, w := range all {
		rs = append(rs, record{stamp: noon, data: ethernetOf(w.etherType, w.wrap(ipUDP(t, groupA, mold("S", 1, "one"))))})
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "a.pcap"), pcapEth(rs...), 0o644); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(tshark, "-r", filepath.Join(dir, "a.pcap"), "-d", "udp.port==8472,vxlan", "-d", "ethertype==0x88b5,ttag", "-T", "fields", "-e", "udp.dstport")
	cmd.Env = append(os.Environ(), "HOME="+dir)
	out, err := cmd.Output()
	lines := strings.Split(string(out), "\n")
	if err != nil || len(lines) < len(all) {
		t.Fatal(lines, err)
	}
	for i, w := range all {
		if !strings.HasSuffix(lines[i], "26477") {
			t.Errorf("%s: tshark finds ports %q", w.name, lines[i])
		}
	}
}

// splitIPv4 cuts an IPv4 packet into two fragments.
func splitIPv4(t testing.TB, ip []byte, id uint16) [][]byte {
	h := layers.IPv4{Version: 4, Id: id, Protocol: layers.IPProtocol(ip[9]), SrcIP: ip[12:16], DstIP: ip[16:20]}
	first, second, half := h, h, (len(ip)-dissect.IPv4Size)/16*8
	first.Flags, second.FragOffset = layers.IPv4MoreFragments, uint16(half/8)
	return [][]byte{
		serialize(t, &first, gopacket.Payload(ip[dissect.IPv4Size:][:half])),
		serialize(t, &second, gopacket.Payload(ip[dissect.IPv4Size+half:])),
	}
}

func TestNestedTunnelsAreReassembledAtEveryLevel(t *testing.T) {
	tunnels := slices.DeleteFunc(wrappings(t), func(w wrapping) bool { return w.etherType != dissect.EtherTypeIPv4 })
	payload := mold("S", 1, strings.Repeat("message", 40))
	rapid.Check(t, func(rt *rapid.T) {
		packets, id := [][]byte{ipUDP(t, groupA, payload)}, uint16(0)
		for range rapid.IntRange(1, 5).Draw(rt, "steps") {
			step := rapid.IntRange(-len(tunnels), len(tunnels)-1).Draw(rt, "step")
			var outer [][]byte
			for _, ip := range packets {
				switch id++; {
				case step >= 0:
					outer = append(outer, tunnels[step].wrap(ip))
				case be.Uint16(ip[6:]) == 0:
					outer = append(outer, splitIPv4(t, ip, id)...)
				default:
					outer = append(outer, ip)
				}
			}
			packets = outer
		}
		var rs []record
		for _, ip := range rapid.Permutation(packets).Draw(rt, "order") {
			rs = append(rs, record{stamp: noon, data: ethernet(t, ip)})
		}
		got, err := readAll(t, bytes.NewReader(pcapEth(rs...)))
		if err != nil || len(got) != 1 || got[0].Fault != dissect.Whole || got[0].Dst != groupA || !bytes.Equal(got[0].Payload, payload) {
			rt.Fatalf("%+v, %v", got, err)
		}
	})
}

func TestChecksumOfVXLANProtectsADatagramWithoutOne(t *testing.T) {
	inner := ipUDP(t, groupA, mold("S", 1, "one"))
	clear(inner[dissect.IPv4Size+6:][:2])
	for _, packets := range [][][]byte{{inner}, splitIPv4(t, inner, 1)} {
		for _, want := range []dissect.Fault{dissect.Whole, dissect.BadUDPSum} {
			var rs []record
			for i, ip := range packets {
				outer := ipUDP(t, collector, cat([]byte{8, 0, 0, 0, 0, 0, 7, 0}, ethernetOf(dissect.EtherTypeIPv4, ip)))
				if i == 0 && want == dissect.BadUDPSum {
					outer[len(outer)-1]++
				}
				rs = append(rs, record{stamp: noon, data: ethernet(t, outer)})
			}
			if got, err := readAll(t, bytes.NewReader(pcapEth(rs...))); err != nil || len(got) != 1 || got[0].Fault != want {
				t.Errorf("%d fragments: %+v, %v; want %v", len(packets), got, err, want)
			}
		}
	}
}

func TestIncompleteTunnelPacketIsAFaultOfTheStream(t *testing.T) {
	ip := ipUDP(t, groupA, mold("S", 1, "one"))
	for _, w := range wrappings(t) {
		if w.etherType == dissect.EtherTypeIPv4 {
			half := splitIPv4(t, w.wrap(ip), 1)[0]
			all, _ := readAll(t, bytes.NewReader(pcapEth(record{data: ethernet(t, ip)}, record{data: ethernet(t, half)})))
			if faults, _ := judgeAll(all); faults[2] != dissect.Incomplete {
				t.Errorf("%s: faults %v", w.name, faults)
			}
		}
	}
}

func TestSkippedFramesAreCountedUnderTheirHeader(t *testing.T) {
	le, filler := binary.LittleEndian, make([]byte, 50)
	for _, c := range []struct {
		link         uint16
		data         []byte
		kind, header string
	}{
		{dissect.LinkEthernet, ethernetOf(0x0806, filler), dissect.NotUDP, "ARP (EtherType 0x0806)"},
		{dissect.LinkEthernet, ethernetOf(38, filler), dissect.NotUDP, "IEEE 802.2 LLC"},
		{dissect.LinkRaw, ipOf(t, 6, filler), dissect.NotUDP, "TCP (IP protocol 6)"},
		{dissect.LinkRaw, ipOf(t, 4, ipOf(t, 2, filler)), dissect.NotUDP, "IGMP (IP protocol 2)"},
		{dissect.LinkRaw, ipOf(t, 50, filler), dissect.NotDecoded, "IPsec ESP (IP protocol 50)"},
		{dissect.LinkRaw, ipOf(t, 47, cat([]byte{0, 1}, filler)), dissect.NotDecoded, "GRE (IP protocol 47)"},
		{dissect.LinkEthernet, ethernetOf(0x88e5, filler), dissect.NotDecoded, "MACsec (EtherType 0x88e5)"},
		{dissect.LinkEthernet, ethernetOf(0xd28b, filler), dissect.NotDecoded, "Arista (EtherType 0xd28b)"},
		{dissect.LinkEthernet, ethernetOf(0x88b5, filler), dissect.NotDecoded, "EtherType 0x88b5"},
		{dissect.LinkEthernet, ethernetOf(0x8847, cat([]byte{0, 0, 1, 0}, filler)), dissect.NotDecoded, "MPLS (EtherType 0x8847)"},
		{dissect.LinkEthernet, filler[:9], dissect.NotDecoded, "an incomplete or invalid link or tunnel header"},
		{105, filler, dissect.NotDecoded, "IEEE 802.11 (link type 105)"},
	} {
		block := enhanced(le, 0, 1, c.data)
		got, notes, err := readWithNotes(bytes.NewReader(cat(section(le), iface(le, c.link), block, block)))
		if want := []dissect.Note{{Kind: c.kind, Header: c.header, Frames: 2, FirstFrame: 1}}; err != nil || len(got) != 0 || !slices.Equal(notes, want) {
			t.Errorf("%d datagrams, %v, %v; want %v", len(got), notes, err, want)
		}
	}
	var rs []record
	for i := range 100 {
		rs = append(rs, record{stamp: noon, data: ethernetOf(uint16(0x7000+i), filler)})
	}
	if _, notes, _ := readWithNotes(bytes.NewReader(pcapEth(rs...))); len(notes) != dissect.MaxNotes+1 || notes[dissect.MaxNotes].Frames != 100-dissect.MaxNotes {
		t.Errorf("100 different headers give %v", notes)
	}
}

func TestAnyPortCarriesAStream(t *testing.T) {
	packet := mold("88888888", 1, "one")
	vxlan := cat([]byte{8, 0, 0, 0, 0, 0, 7, 0}, ethernet(t, ipUDP(t, groupA, packet)))
	for _, c := range []struct {
		port    uint16
		payload []byte
		why     string
	}{{0, packet, ""}, {4789, packet, ""}, {6081, packet, ""}, {5000, vxlan, "as moldudp64"}} {
		dst := netip.AddrPortFrom(groupA.Addr(), c.port)
		all, _ := readAll(t, bytes.NewReader(pcapEth(record{data: ethernet(t, ipUDP(t, dst, c.payload))})))
		for _, only := range [][]netip.AddrPort{nil, {dst}} {
			s := surveyOf(all, SurveyOptions{Only: only})
			if stream, _ := s.Judge(&all[0]); (stream != nil) != (c.why == "") || !strings.Contains(s.Flow(dst).Why, c.why) {
				t.Errorf("port %d: %+v", c.port, s.Flow(dst))
			}
		}
	}
}
