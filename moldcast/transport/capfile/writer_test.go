package capfile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
	"github.com/google/gopacket/pcapgo"
	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

type sent struct {
	stamp   moldcast.Stamp
	dst     netip.AddrPort
	payload []byte
}

func write(t testing.TB, f Format, all []sent) []byte {
	t.Helper()
	var b bytes.Buffer
	w, err := NewWriter(&b, f)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range all {
		if err := w.Write(s.stamp, s.dst, s.payload); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestWrittenFileIsReadBackHereAndByGopacket(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		all := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) sent {
			return sent{
				stamp:   moldcast.Stamp(rapid.Int64Range(1, (1<<32-1)*1e9).Draw(t, "stamp")),
				dst:     rapid.SampledFrom([]netip.AddrPort{groupA, groupB, group6, netip.MustParseAddrPort("239.255.0.1:65535"), netip.MustParseAddrPort("127.0.0.1:1")}).Draw(t, "dst"),
				payload: rapid.SliceOfN(rapid.Byte(), 0, 300).Draw(t, "payload"),
			}
		}), 1, 10).Draw(rt, "packets")
		for _, f := range []Format{Pcap, Pcapng} {
			file := write(t, f, all)
			got, err := readAll(t, bytes.NewReader(file))
			if err != nil || len(got) != len(all) {
				rt.Fatalf("%d packets of %d, %v", len(got), len(all), err)
			}
			var oracle interface {
				ReadPacketData() ([]byte, gopacket.CaptureInfo, error)
			}
			if f == Pcap {
				oracle, err = pcapgo.NewReader(bytes.NewReader(file))
			} else {
				oracle, err = pcapgo.NewNgReader(bytes.NewReader(file), pcapgo.DefaultNgReaderOptions)
			}
			if err != nil {
				rt.Fatal(err)
			}
			for i, p := range got {
				w := all[i]
				if p.Stamp != w.stamp || p.Dst != w.dst || p.Fault != dissect.Whole || !bytes.Equal(p.Payload, w.payload) ||
					!p.Src.Addr().IsGlobalUnicast() || p.Src.Port() != w.dst.Port() {
					rt.Fatalf("%+v, want %+v", p, w)
				}
				data, ci, err := oracle.ReadPacketData()
				if err != nil || ci.Timestamp.UnixNano() != int64(w.stamp) {
					rt.Fatal(ci.Timestamp, w.stamp, err)
				}
				x := gopacket.NewPacket(data, layers.LayerTypeEthernet, gopacket.Default)
				if x.ErrorLayer() != nil {
					rt.Fatal(x.ErrorLayer().Error())
				}
				udp := x.Layer(layers.LayerTypeUDP).(*layers.UDP)
				if udp.DstPort != layers.UDPPort(w.dst.Port()) || !bytes.Equal(udp.Payload, w.payload) || udp.Checksum == 0 {
					rt.Fatalf("gopacket reads %+v", udp)
				}
				mac := x.Layer(layers.LayerTypeEthernet).(*layers.Ethernet).DstMAC.String()
				if want := map[netip.AddrPort]string{groupA: "01:00:5e:36:0c:6f", groupB: "01:00:5e:31:c4:6f", group6: "33:33:12:34:56:78"}[w.dst]; want != "" && mac != want {
					rt.Fatalf("%v goes to %s, want %s", w.dst, mac, want)
				}
				if ip, ok := x.NetworkLayer().(*layers.IPv4); ok && ip.TTL != 1 {
					rt.Fatalf("TTL %d", ip.TTL)
				}
			}
			if _, _, err := oracle.ReadPacketData(); err != io.EOF {
				rt.Fatal(err)
			}
		}
	})
}

// gopacket builds the same frames from the same headers.
func TestWrittenFramesEqualThoseOfGopacket(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		dst := rapid.SampledFrom([]netip.AddrPort{groupA, group6, netip.MustParseAddrPort("127.0.0.1:1"), netip.MustParseAddrPort("[2001:db8::1]:9")}).Draw(rt, "dst")
		payload := rapid.SliceOfN(rapid.Byte(), 0, 1400).Draw(rt, "payload")
		got := appendFrame(nil, dst, payload)
		ether := &layers.Ethernet{SrcMAC: got[6:12], DstMAC: got[:6], EthernetType: layers.EthernetTypeIPv4}
		udp := &layers.UDP{SrcPort: layers.UDPPort(dst.Port()), DstPort: layers.UDPPort(dst.Port())}
		var ip interface {
			gopacket.NetworkLayer
			gopacket.SerializableLayer
		} = &layers.IPv4{Version: 4, Flags: layers.IPv4DontFragment, TTL: 1, Protocol: layers.IPProtocolUDP, SrcIP: senderIPv4.AsSlice(), DstIP: dst.Addr().AsSlice()}
		if dst.Addr().Is6() {
			ether.EthernetType = layers.EthernetTypeIPv6
			ip = &layers.IPv6{Version: 6, HopLimit: 1, NextHeader: layers.IPProtocolUDP, SrcIP: senderIPv6.AsSlice(), DstIP: dst.Addr().AsSlice()}
		}
		if err := udp.SetNetworkLayerForChecksum(ip); err != nil {
			rt.Fatal(err)
		}
		want := gopacket.NewSerializeBuffer()
		if err := gopacket.SerializeLayers(want, gopacket.SerializeOptions{FixLengths: true, ComputeChecksums: true}, ether, ip, udp, gopacket.Payload(payload)); err != nil {
			rt.Fatal(err)
		}
		if !bytes.Equal(got, want.Bytes()) && udp.Checksum != 0 {
			rt.Fatalf("%x\nwant %x", got, want.Bytes())
		}
	})
}

// The conditions are those of an Ethernet interface and of the receive path of Linux.
func TestWrittenFramesOfAnySizeCanBeSentAndReceived(t *testing.T) {
	var all []sent
	for _, dst := range []netip.AddrPort{groupA, group6} {
		for _, around := range []int{12, 1462, 2 * 1448, 9000, moldcast.MaxDatagram - 12} {
			for size := around - 12; size <= around+12; size++ {
				all = append(all, sent{noon, dst, bytes.Repeat([]byte("payload"), size)[:size]})
			}
		}
	}
	for _, format := range []Format{Pcap, Pcapng} {
		file := write(t, format, all)
		got, err := readAll(t, bytes.NewReader(file))
		if err != nil || len(got) != len(all) {
			t.Fatalf("%d datagrams of %d, %v", len(got), len(all), err)
		}
		for i, p := range got {
			if p.Fault != dissect.Whole || p.Sum != dissect.SumRight || !p.Src.Addr().IsGlobalUnicast() || !bytes.Equal(p.Payload, all[i].payload) {
				t.Fatalf("%d bytes from %v to %v: %v", len(all[i].payload), p.Src, p.Dst, p.Fault)
			}
		}
	}
	frames, err := pcapgo.NewReader(bytes.NewReader(write(t, Pcap, all)))
	if err != nil {
		t.Fatal(err)
	}
	for b, _, err := frames.ReadPacketData(); err == nil; b, _, err = frames.ReadPacketData() {
		if len(b) < 60 || len(b) > 1514 || b[0]&1 == 0 || b[6]&1 != 0 {
			t.Fatalf("frame of %d bytes from %x to %x", len(b), b[6:12], b[:6])
		}
	}
}

func TestWriterRefusesInvalidDatagrams(t *testing.T) {
	for _, c := range []struct {
		f    Format
		s    sent
		want error
	}{
		{Pcap, sent{1, groupA, make([]byte, moldcast.MaxDatagram+1)}, ErrTooLong},
		{Pcap, sent{1 << 32 * 1e9, groupA, nil}, ErrPcapTime},
		{Pcap, sent{-1, groupA, nil}, ErrPcapTime},
		{Pcapng, sent{-1, groupA, nil}, ErrPcapTime},
		{Pcapng, sent{1 << 32 * 1e9, groupA, nil}, nil},
	} {
		w, err := NewWriter(io.Discard, c.f)
		if err != nil {
			t.Fatal(err)
		}
		if err := w.Write(c.s.stamp, c.s.dst, c.s.payload); !errors.Is(err, c.want) {
			t.Errorf("%v %d: %v, want %v", c.f, c.s.stamp, err, c.want)
		}
	}
}

// A checksum of 0 is written as 0xffff, because 0 means that it is absent.
func TestWriterNeverWritesChecksumZero(t *testing.T) {
	for i := range 1 << 16 {
		b := appendFrame(nil, groupA, []byte{byte(i >> 8), byte(i)})
		switch {
		case b[40] == 0 && b[41] == 0:
			t.Fatalf("payload %04x has checksum 0", i)
		case b[40] == 0xff && b[41] == 0xff:
			return
		}
	}
	t.Fatal("no payload had the checksum 0")
}

func TestWriterDoesNotAllocate(t *testing.T) {
	if envtest.Race {
		return
	}
	for _, f := range []Format{Pcap, Pcapng} {
		w, err := NewWriter(io.Discard, f)
		if err != nil {
			t.Fatal(err)
		}
		p := mold("S", 1, "one", "two")
		w.Write(noon, groupA, p)
		if n := testing.AllocsPerRun(10_000, func() { w.Write(noon, groupA, p[:20], p[20:]) }); n != 0 {
			t.Errorf("format %v: %v allocations a packet", f, n)
		}
	}
}

// A payload in parts, of any length, gives the same file as the whole payload.
// The destinations alternate.
func TestPayloadInPartsGivesTheSameFile(t *testing.T) {
	whole := bytes.Repeat([]byte("payload "), 20)
	for _, f := range []Format{Pcap, Pcapng} {
		var a, b bytes.Buffer
		x, err := NewWriter(&a, f)
		if err != nil {
			t.Fatal(err)
		}
		y, err := NewWriter(bufio.NewWriterSize(&b, 1<<19), f)
		if err != nil {
			t.Fatal(err)
		}
		for i := range len(whole) {
			for _, dst := range []netip.AddrPort{groupA, groupB, group6} {
				err := errors.Join(x.Write(noon, dst, whole[:i]), y.Write(noon, dst, whole[:i/3], nil, whole[i/3:i]))
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := errors.Join(x.Flush(), y.Flush()); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(a.Bytes(), b.Bytes()) {
			t.Errorf("format %v: the files differ", f)
		}
		all, err := readAll(t, &a)
		if err != nil || len(all) != 3*len(whole) {
			t.Fatal(len(all), err)
		}
		for i, p := range all {
			if p.Fault != dissect.Whole || p.Dst != []netip.AddrPort{groupA, groupB, group6}[i%3] || !bytes.Equal(p.Payload, whole[:i/3]) {
				t.Fatalf("%d: %+v", i, p)
			}
		}
	}
}

func BenchmarkWriter(b *testing.B) {
	for _, size := range []int{60, 1400} {
		b.Run(fmt.Sprintf("datagram=%d", size), func(b *testing.B) {
			w, err := NewWriter(io.Discard, Pcap)
			if err != nil {
				b.Fatal(err)
			}
			p := make([]byte, size)
			b.SetBytes(int64(16 + dissect.EtherSize + dissect.IPv4Size + dissect.UDPSize + size))
			b.ReportAllocs()
			for b.Loop() {
				if err := w.Write(noon, groupA, p); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// Wireshark decodes the file, reassembles its fragments and accepts its checksums.
func TestWiresharkAcceptsWrittenFiles(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	tshark, err := exec.LookPath("tshark")
	if err != nil {
		return
	}
	all := []sent{
		{noon, groupA, mold("000007525B", 484311999, "one", "two")},
		{noon + 1, groupA, mold("000007525B", 484312001)},
		{noon + 2, groupA, mold("000007525B", 484312001, strings.Repeat("x", moldcast.MaxMessage))},
	}
	for f, name := range map[Format]string{Pcap: "a.pcap", Pcapng: "a.pcapng"} {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, write(t, f, all), 0o644); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(tshark, "-r", path, "-Y", "udp", "-d", fmt.Sprintf("udp.port==%d,moldudp64", groupA.Port()),
			"-o", "ip.check_checksum:TRUE", "-o", "udp.check_checksum:TRUE", "-T", "fields", "-e", "frame.time_epoch",
			"-e", "ip.checksum.status", "-e", "udp.checksum.status", "-e", "moldudp64.session", "-e", "moldudp64.sequence", "-e", "moldudp64.count")
		cmd.Env = append(os.Environ(), "HOME="+t.TempDir())
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		want := "1473799831.523595123\t1\t1\t000007525B\t484311999\t2\n" +
			"1473799831.523595124\t1\t1\t000007525B\t484312001\t0\n" +
			"1473799831.523595125\t1\t1\t000007525B\t484312001\t1\n"
		if string(out) != want {
			t.Errorf("%s: tshark reads\n%swant\n%s", name, out, want)
		}
	}
}
