package capfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/transport/internal/inetsum"
)

const noon = moldcast.Stamp(1473799831523595123)

func TestEveryContainerYieldsTheSameDatagrams(t *testing.T) {
	a, b := mold("S", 1, "one"), mold("S", 2, "two", "three")
	fa, fb := ethernet(t, ipUDP(t, groupA, a)), ethernet(t, ipUDP(t, groupA, b))
	le, be := binary.LittleEndian, binary.BigEndian
	second := noon + 1e9
	rs := []record{{stamp: noon, data: fa}, {stamp: second, data: fb}}
	ng := func(order binary.AppendByteOrder, options []byte, units func(moldcast.Stamp) uint64) []byte {
		return cat(section(order), iface(order, dissect.LinkEthernet, options...),
			enhanced(order, 0, units(noon), fa), enhanced(order, 0, units(second), fb))
	}
	nano := ng(le, option(le, ngOptResol, 9), func(s moldcast.Stamp) uint64 { return uint64(s) })
	var gz, zst bytes.Buffer
	z := gzip.NewWriter(&gz)
	z.Write(nano)
	z.Close()
	zs, _ := zstd.NewWriter(&zst)
	zs.Write(pcapEth(rs...))
	zs.Close()
	for _, c := range []struct {
		name string
		file []byte
		unit moldcast.Stamp // the resolution of the file's times
	}{
		{"pcap µs le", pcapOf(le, magicMicro, dissect.LinkEthernet, rs...), 1e3},
		{"pcap µs be", pcapOf(be, magicMicro, dissect.LinkEthernet, rs...), 1e3},
		{"pcap ns le", pcapOf(le, magicNano, dissect.LinkEthernet, rs...), 1},
		{"pcap ns be", pcapOf(be, magicNano, dissect.LinkEthernet, rs...), 1},
		{"pcap with FCS bits", pcapOf(le, magicNano, dissect.LinkEthernet|0x14000000, rs...), 1},
		{"pcapng ns", nano, 1},
		{"pcapng ns be", ng(be, option(be, ngOptResol, 9), func(s moldcast.Stamp) uint64 { return uint64(s) }), 1},
		{"pcapng default µs", ng(le, nil, func(s moldcast.Stamp) uint64 { return uint64(s) / 1e3 }), 1e3},
		{"pcapng s", ng(le, option(le, ngOptResol, 0), func(s moldcast.Stamp) uint64 { return uint64(s) / 1e9 }), 1e9},
		{"pcapng 100 ps", ng(le, option(le, ngOptResol, 10), func(s moldcast.Stamp) uint64 { return uint64(s) * 10 }), 1},
		{"pcapng 2^-20 s", ng(le, option(le, ngOptResol, 0x80|20), func(s moldcast.Stamp) uint64 {
			return uint64(s/1e9)<<20 + uint64(s%1e9)<<20/1e9
		}), 954},
		{"pcapng offset", ng(le, cat(option(le, ngOptResol, 9), option(le, ngOptOffset, le.AppendUint64(nil, 1473799000)...)), func(s moldcast.Stamp) uint64 { return uint64(s) - 1473799000e9 }), 1},
		{"pcapng two sections and interfaces", cat(
			section(be), iface(be, dissect.LinkRaw), iface(be, dissect.LinkEthernet, option(be, ngOptResol, 9)...), enhanced(be, 1, uint64(noon), fa),
			block(be, 5, []byte("statistics")), block(be, 0x0bad, bytes.Repeat([]byte{1}, 1<<20)),
			section(le), iface(le, dissect.LinkRaw, option(le, ngOptResol, 9)...), enhanced(le, 0, uint64(second), fb[14:])), 1},
		{"pcapng gz", gz.Bytes(), 1},
		{"pcap zst", zst.Bytes(), 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, r := range []io.Reader{bytes.NewReader(c.file), iotest.OneByteReader(bytes.NewReader(c.file))} {
				got, err := readAll(t, r)
				if err != nil || len(got) != 2 {
					t.Fatalf("%d packets, %v", len(got), err)
				}
				for i, p := range got {
					want := rs[i].stamp
					if d := want - p.Stamp; d < 0 || d >= c.unit {
						t.Errorf("packet %d: stamp %d, want %d to %d ns", i, p.Stamp, want, c.unit)
					}
					if p.Src != sender || p.Dst != groupA || p.Fault != dissect.Whole || p.Frame != int64(i+1) {
						t.Errorf("packet %d: %+v", i, p)
					}
				}
				if !bytes.Equal(got[0].Payload, a) || !bytes.Equal(got[1].Payload, b) {
					t.Errorf("payloads %q, %q", got[0].Payload, got[1].Payload)
				}
			}
		})
	}
}

func TestOldAndSimplePacketBlocksAreRead(t *testing.T) {
	le := binary.LittleEndian
	f := ethernet(t, ipUDP(t, groupA, mold("S", 1, "one")))
	old := le.AppendUint16(nil, 0) // interface
	old = le.AppendUint16(old, 3)  // drops
	old = le.AppendUint32(old, uint32(uint64(noon/1e3)>>32))
	old = le.AppendUint32(old, uint32(int64(noon/1e3)&(1<<32-1)))
	old = le.AppendUint32(old, uint32(len(f)))
	old = le.AppendUint32(old, uint32(len(f)))
	simple := le.AppendUint32(nil, uint32(len(f)))
	got, err := readAll(t, bytes.NewReader(cat(section(le), iface(le, dissect.LinkEthernet),
		block(le, ngOldPacket, cat(old, f)), block(le, ngSimple, cat(simple, f)))))
	if err != nil || len(got) != 2 {
		t.Fatalf("%d packets, %v", len(got), err)
	}
	for i, p := range got {
		// A simple packet has no time. The last one of a file gets that of its predecessor.
		if p.Fault != dissect.Whole || p.Stamp != noon/1e3*1e3 || !bytes.Equal(p.Payload, mold("S", 1, "one")) {
			t.Errorf("packet %d: %+v", i, p)
		}
	}
}

func TestEveryLinkTypeIsDecoded(t *testing.T) {
	t.Parallel()
	payload := mold("S", 7, "seven")
	for _, dst := range []netip.AddrPort{groupA, group6} {
		ip := ipUDP(t, dst, payload)
		v6 := ip[0]>>4 == 6
		ether, families := []byte{0x08, 0x00}, []uint32{2}
		if v6 {
			ether, families = []byte{0x86, 0xdd}, []uint32{10, 24, 28, 30}
		}
		sll := cat([]byte{0, 1, 0, 1, 0, 6, 1, 2, 3, 4, 5, 6, 0, 0}, ether, ip)
		sll2 := cat(ether, []byte{0, 0, 0, 0, 0, 2, 0, 1, 1, 6, 1, 2, 3, 4, 5, 6, 0, 0}, ip)
		type linkCase struct {
			name string
			link uint32
			data []byte
		}
		cases := []linkCase{
			{"ethernet", dissect.LinkEthernet, ethernet(t, ip)},
			{"vlan", dissect.LinkEthernet, ethernet(t, ip, 141)},
			{"qinq", dissect.LinkEthernet, ethernet(t, ip, 100, 141)},
			{"three tags", dissect.LinkEthernet, ethernet(t, ip, 1, 2, 3)},
			{"trailer", dissect.LinkEthernet, cat(ethernet(t, ip), []byte("12345678"))},
			{"raw", dissect.LinkRaw, ip},
			{"raw bsd", dissect.LinkRawBSD, ip},
			{"raw openbsd", dissect.LinkRawOpen, ip},
			{"sll", dissect.LinkSLL, sll},
			{"sll2", dissect.LinkSLL2, sll2},
		}
		if v6 {
			cases = append(cases, linkCase{"ipv6", dissect.LinkIPv6, ip})
		} else {
			cases = append(cases, linkCase{"ipv4", dissect.LinkIPv4, ip})
		}
		for _, f := range families {
			cases = append(cases,
				linkCase{fmt.Sprint("null le ", f), dissect.LinkNull, cat(binary.LittleEndian.AppendUint32(nil, f), ip)},
				linkCase{fmt.Sprint("null be ", f), dissect.LinkNull, cat(binary.BigEndian.AppendUint32(nil, f), ip)},
				linkCase{fmt.Sprint("loop ", f), dissect.LinkLoop, cat(binary.BigEndian.AppendUint32(nil, f), ip)})
		}
		for _, c := range cases {
			t.Run(fmt.Sprintf("%v %s", dst.Addr(), c.name), func(t *testing.T) {
				for _, file := range [][]byte{
					pcapOf(binary.BigEndian, magicNano, c.link, record{stamp: noon, data: c.data}),
					cat(section(binary.BigEndian), iface(binary.BigEndian, uint16(c.link)), enhanced(binary.BigEndian, 0, uint64(noon/1e3), c.data)),
				} {
					got, err := readAll(t, bytes.NewReader(file))
					if err != nil || len(got) != 1 {
						t.Fatalf("%d packets, %v", len(got), err)
					}
					if p := got[0]; p.Dst != dst || p.Fault != dissect.Whole || !bytes.Equal(p.Payload, payload) {
						t.Errorf("%+v", p)
					}
				}
				// A truncated frame is never reported as complete.
				for n := 0; n < len(c.data)-1; n += 1 + n/12 {
					if c.name == "trailer" && n >= len(c.data)-8 {
						break
					}
					got, err := readAll(t, bytes.NewReader(pcapOf(binary.BigEndian, magicNano, c.link, record{stamp: noon, data: c.data[:n], orig: len(c.data)})))
					if err != nil || len(got) > 1 || len(got) == 1 && got[0].Fault == dissect.Whole {
						t.Fatalf("cut to %d bytes: %+v, %v", n, got, err)
					}
				}
			})
		}
	}
}

// fragments cuts an IPv4 or IPv6 datagram into fragments of at most size bytes.
func fragments(t testing.TB, dst netip.AddrPort, id uint16, payload []byte, size int) [][]byte {
	body := udpFor(t, dst, payload)
	var out [][]byte
	for off := 0; off < len(body); off += size {
		end := min(off+size, len(body))
		more := end < len(body)
		if dst.Addr().Is4() {
			b := ipUDP(t, dst, nil)[:20]
			binary.BigEndian.PutUint16(b[2:], uint16(20+end-off))
			binary.BigEndian.PutUint16(b[4:], id)
			frag := uint16(off / 8)
			if more {
				frag |= 0x2000
			}
			binary.BigEndian.PutUint16(b[6:], frag)
			b[10], b[11] = 0, 0
			binary.BigEndian.PutUint16(b[10:], ^inetsum.Fold(inetsum.Add(b, 0)))
			out = append(out, cat(b, body[off:end]))
			continue
		}
		b := ipUDP(t, dst, nil)[:40]
		binary.BigEndian.PutUint16(b[4:], uint16(8+end-off))
		b[6] = 44
		frag := uint16(off)
		if more {
			frag |= 1
		}
		h := binary.BigEndian.AppendUint16([]byte{dissect.ProtoUDP, 0}, frag)
		h = binary.BigEndian.AppendUint32(h, uint32(id))
		out = append(out, cat(b, h, body[off:end]))
	}
	return out
}

func TestFragmentsAreReassembledInAnyOrder(t *testing.T) {
	t.Parallel()
	big := mold("S", 1, strings.Repeat("x", 4000), strings.Repeat("y", 900))
	for _, dst := range []netip.AddrPort{groupA, group6} {
		t.Run(dst.Addr().String(), func(t *testing.T) {
			rapid.Check(t, func(rt *rapid.T) {
				// The fragments of several datagrams arrive in any order.
				n := rapid.IntRange(1, 4).Draw(rt, "datagrams")
				var all [][]byte
				for i := range n {
					p := bytes.Clone(big)
					p[30] = byte(i)
					all = append(all, fragments(t, dst, uint16(i), p, rapid.SampledFrom([]int{envtest.Size(8, 256), 512, 1480}).Draw(rt, "size"))...)
				}
				all = rapid.Permutation(all).Draw(rt, "order")
				var rs []record
				for i, f := range all {
					rs = append(rs, record{stamp: noon + moldcast.Stamp(i), data: ethernet(t, f)})
				}
				got, err := readAll(t, bytes.NewReader(pcapEth(rs...)))
				if err != nil || len(got) != n {
					rt.Fatalf("%d datagrams of %d, %v", len(got), n, err)
				}
				seen := map[byte]bool{}
				for _, p := range got {
					seen[p.Payload[30]] = true
					p.Payload[30] = big[30]
					if p.Fault != dissect.Whole && p.Fault != dissect.BadUDPSum || p.Dst != dst || !bytes.Equal(p.Payload, big) {
						rt.Fatalf("%v %v, %d bytes", p.Dst, p.Fault, len(p.Payload))
					}
				}
				if len(seen) != n {
					rt.Fatalf("%d different", len(seen))
				}
			})
		})
	}
}

func TestFaultyFragmentsAreReported(t *testing.T) {
	t.Parallel()
	big := mold("S", 1, strings.Repeat("x", 4000))
	frame := func(b []byte) record { return record{stamp: noon, data: ethernet(t, b)} }
	fs := fragments(t, groupA, 1, big, 1480)
	check := func(name string, want []dissect.Fault, rs ...record) {
		t.Helper()
		got, err := readAll(t, bytes.NewReader(pcapEth(rs...)))
		if err != nil || len(got) != len(want) {
			t.Fatalf("%s: %d datagrams, %v", name, len(got), err)
		}
		for i, p := range got {
			if p.Fault != want[i] {
				t.Errorf("%s: %d: %v, want %v", name, i, p.Fault, want[i])
			}
		}
	}
	check("one missing", []dissect.Fault{dissect.Incomplete}, frame(fs[0]), frame(fs[2]))
	check("one twice", []dissect.Fault{dissect.Whole}, frame(fs[0]), frame(fs[1]), frame(fs[1]), frame(fs[2]))
	other := bytes.Clone(fs[1])
	other[500] ^= 1
	check("overlap disagrees", []dissect.Fault{dissect.Disagree}, frame(fs[0]), frame(fs[1]), frame(other), frame(fs[2]))
	late := frame(fs[2])
	late.stamp += moldcast.Stamp(dissect.PartialAge) + 1
	check("identification used again", []dissect.Fault{dissect.Incomplete, dissect.Incomplete}, frame(fs[0]), frame(fs[1]), late)

	// An incomplete datagram has a port if its first fragment is present.
	got, _ := readAll(t, bytes.NewReader(pcapEth(frame(fs[1]), frame(fs[0]))))
	if len(got) != 1 || got[0].Dst != groupA || got[0].Frame != 1 {
		t.Errorf("%+v", got)
	}

	// Incomplete datagrams use bounded memory, and each one is reported.
	var rs []record
	const n = 3000
	for i := range n {
		rs = append(rs, frame(fragments(t, groupA, uint16(i), big, 1480)[0]))
	}
	x, err := NewReader(bytes.NewReader(pcapEth(rs...)), dissect.Options{})
	if err != nil {
		t.Fatal(err)
	}
	count := 0
	for {
		p, err := x.Next()
		if err == io.EOF {
			break
		}
		if err != nil || p.Fault != dissect.Incomplete {
			t.Fatal(p, err)
		}
		count++
		abandoned := 0
		for rest := *x.Decoder; rest.NextIncomplete(new(dissect.Packet)); { // The reader keeps them, because this is a copy.
			abandoned++
		}
		if x.Partial() > dissect.MaxPartial || abandoned > 2 {
			t.Fatal("the memory for fragments exceeds its bound", x.Partial(), abandoned)
		}
	}
	if count != n {
		t.Errorf("%d datagrams were reported, want %d", count, n)
	}
}

func TestFaultyDatagramsAreReported(t *testing.T) {
	good := ethernet(t, ipUDP(t, groupA, mold("S", 1, "one")))
	mutate := func(at int, v byte) []byte {
		b := bytes.Clone(good)
		b[at] = v
		return b
	}
	ip := 14
	udp := ip + 20
	for _, c := range []struct {
		name string
		data []byte
		want dissect.Fault
	}{
		{"good", good, dissect.Whole},
		{"ip version", mutate(ip, 0x65), dissect.BadHeader},
		{"header length", mutate(ip, 0x44), dissect.BadHeader},
		{"source address", mutate(ip+12, 1), dissect.BadIPSum},
		{"ip length beyond the frame", mutate(ip+2, 0x10), dissect.BadIPSum},
		{"udp length beyond the packet", mutate(udp+4, 0x10), dissect.BadHeader},
		{"udp length below 8", mutate(udp+5, 7), dissect.BadHeader},
		{"payload", mutate(udp+8+21, 'x'), dissect.BadUDPSum},
		{"port", mutate(udp+2, 1), dissect.BadUDPSum},
	} {
		got, err := readAll(t, bytes.NewReader(pcapEth(record{stamp: noon, data: c.data})))
		if err != nil || len(got) != 1 || got[0].Fault != c.want {
			t.Errorf("%s: %+v, %v, want %v", c.name, got, err, c.want)
		}
	}
	// A UDP checksum of 0 means that there is no checksum.
	none := mutate(udp+6, 0)
	none[udp+7] = 0
	if got, _ := readAll(t, bytes.NewReader(pcapEth(record{data: none}))); len(got) != 1 || got[0].Fault != dissect.Whole {
		t.Errorf("without checksum: %+v", got)
	}
	// The datagram ends at its UDP length, even if the IP packet is longer.
	long := cat(good, []byte("trailer!"))
	binary.BigEndian.PutUint16(long[ip+2:], uint16(len(long)-ip))
	long[ip+10], long[ip+11] = 0, 0
	binary.BigEndian.PutUint16(long[ip+10:], ^inetsum.Fold(inetsum.Add(long[ip:udp], 0)))
	if got, _ := readAll(t, bytes.NewReader(pcapEth(record{data: long}))); len(got) != 1 || got[0].Fault != dissect.Whole || !bytes.Equal(got[0].Payload, mold("S", 1, "one")) {
		t.Errorf("trailer within the IP packet: %+v", got)
	}
	// Checksums are checked only on request.
	x, err := NewReader(bytes.NewReader(pcapEth(record{data: mutate(udp+8+21, 'x')})), dissect.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if p, err := x.Next(); err != nil || p.Fault != dissect.Whole {
		t.Errorf("unchecked: %v, %v", p.Fault, err)
	}
}

func TestUnreadableRecordIsReportedAfterEarlierFrames(t *testing.T) {
	le := binary.LittleEndian
	f := ethernet(t, ipUDP(t, groupA, mold("S", 1, "one")))
	r := record{stamp: noon, data: f}
	two := pcapEth(r, r)
	rec := 16 + len(f)
	patch := func(b []byte, at int, v ...byte) []byte {
		b = bytes.Clone(b)
		copy(b[at:], v)
		return b
	}
	ng := cat(section(le), iface(le, dissect.LinkEthernet), enhanced(le, 0, 1, f), enhanced(le, 0, 2, f))
	ifaceAt := len(section(le))
	firstAt := ifaceAt + len(iface(le, dissect.LinkEthernet))
	secondAt := firstAt + len(enhanced(le, 0, 1, f))
	huge := []byte{0, 0, 0, 0x40}
	for _, c := range []struct {
		name   string
		file   []byte
		want   error
		pos    int
		frames int
	}{
		{"empty", nil, ErrFormat, 0, 0},
		{"text", []byte("no capture"), ErrFormat, 0, 0},
		{"short header", two[:20], ErrTruncated, 0, 0},
		{"version", patch(two, 4, 3), ErrVersion, 4, 0},
		{"link type", patch(two, 20, 105), ErrLinkType, 20, 0},
		{"cut in the record header", two[:24+rec+7], ErrTruncated, 24 + rec, 1},
		{"cut in the frame", two[:len(two)-1], ErrTruncated, 24 + rec, 1},
		{"1 GB claimed twice", patch(two, 24+rec+8, cat(huge, huge)...), ErrLength, 24 + rec, 1},
		{"256 KiB claimed twice", patch(two, 24+rec+8, 0, 0, 4, 0, 0, 0, 4, 0), ErrTruncated, 24 + rec, 1},
		{"ng magic", patch(ng, 8, 9), ErrBlock, 0, 0},
		{"ng version", patch(ng, 12, 2), ErrVersion, 0, 0},
		{"ng cut", ng[:len(ng)-5], ErrTruncated, secondAt, 1},
		{"ng cut header", ng[:secondAt+3], ErrTruncated, secondAt, 1},
		{"ng both lengths", patch(patch(ng, len(ng)-4, 12), secondAt+4, huge...), ErrLength, secondAt, 1},
		{"ng interface lengths", patch(ng, firstAt-4, 12), ErrBlock, ifaceAt, 0},
		{"ng option", cat(section(le), iface(le, dissect.LinkEthernet, 9, 0, 99, 0)), ErrBlock, ifaceAt, 0},
		{"ng unknown block cut", cat(ng, block(le, 77, make([]byte, 1000))[:500]), ErrTruncated, len(ng), 2},
		{"ng unknown 1 GB", cat(ng, patch(block(le, 77, make([]byte, 8)), 4, huge...)), ErrTruncated, len(ng), 2},
	} {
		got, err := readAll(t, bytes.NewReader(c.file))
		var fe *FormatError
		if !errors.As(err, &fe) || !errors.Is(err, c.want) || fe.Pos != int64(c.pos) || len(got) != c.frames {
			t.Errorf("%s: %d frames, %v; want %d frames, %v at byte %d", c.name, len(got), err, c.frames, c.want, c.pos)
		}
	}
	// Each prefix of a file yields its complete records.
	for n := 24; n <= len(two); n++ {
		got, err := readAll(t, bytes.NewReader(two[:n]))
		if want := (n - 24) / rec; len(got) != want || (err == nil) != ((n-24)%rec == 0) {
			t.Fatalf("prefix of %d: %d frames, %v", n, len(got), err)
		}
	}
	// A truncated gzip file does the same.
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	z.Write(two)
	z.Flush()
	got, err := readAll(t, bytes.NewReader(b.Bytes()))
	if !errors.Is(err, ErrCompressed) || len(got) != 2 {
		t.Errorf("cut gzip: %d frames, %v", len(got), err)
	}
	// A read error is not a FormatError.
	var fe *FormatError
	_, err = readAll(t, io.MultiReader(bytes.NewReader(two), iotest.ErrReader(io.ErrClosedPipe)))
	if !errors.Is(err, io.ErrClosedPipe) || errors.As(err, &fe) {
		t.Errorf("system error: %v", err)
	}
}

func TestWrongLengthAllocatesLittle(t *testing.T) {
	f := pcapEth(record{data: make([]byte, 60)})
	copy(f[24+8:], []byte{0, 0, 0, 0x40, 0, 0, 0, 0x40})
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, err := readAll(t, bytes.NewReader(f)); err == nil {
		t.Fatal("the wrong length was accepted")
	}
	runtime.ReadMemStats(&after)
	if n := after.TotalAlloc - before.TotalAlloc; n > 4<<20 {
		t.Errorf("%d bytes allocated", n)
	}
}

func TestNextDoesNotAllocate(t *testing.T) {
	if envtest.Race {
		return
	}
	f := ethernet(t, ipUDP(t, groupA, mold("S", 1, "one", "two")), 141)
	rs := make([]record, 3000)
	for i := range rs {
		rs[i] = record{stamp: noon, data: f}
	}
	x, err := NewReader(bytes.NewReader(pcapEth(rs...)), dissect.Options{Checksums: true})
	if err != nil {
		t.Fatal(err)
	}
	if n := testing.AllocsPerRun(2000, func() {
		if p, err := x.Next(); err != nil || p.Fault != dissect.Whole {
			t.Fatal(p, err)
		}
	}); n != 0 {
		t.Errorf("%v allocations a packet", n)
	}
}

func fuzzReader(t *testing.T, b []byte) {
	x, err := NewReader(bytes.NewReader(b), dissect.Options{Checksums: true})
	if err != nil {
		return
	}
	defer x.Close()
	s := NewSurvey(SurveyOptions{})
	last := int64(-1)
	for {
		p, err := x.Next()
		if err != nil {
			if errors.Is(err, errInternal) {
				t.Fatal(err)
			}
			if _, again := x.Next(); again != err {
				t.Fatalf("%v became %v", err, again)
			}
			break
		}
		if p.Pos < 0 || p.Pos >= int64(len(b)) || len(p.Payload) > 65535 {
			t.Fatalf("%+v in a file of %d", p, len(b))
		}
		if p.Fault == dissect.Whole && p.Pos < last && p.Frame == 0 {
			t.Fatal("the position decreased")
		}
		last = p.Pos
		s.Add(&p)
	}
	s.Finish()
	s.Channels()
}

func seeds(f *testing.F) []record {
	m := mold("S", 1, "one", "")
	var rs []record
	rs = append(rs, record{stamp: noon, data: ethernet(f, ipUDP(f, groupA, iex(0x43cd0000, 1, "one", "")))}, record{stamp: noon, data: ethernet(f, ipUDP(f, groupA, iex(0x43cd0000, 3)))})
	for _, dst := range []netip.AddrPort{groupA, group6} {
		rs = append(rs, record{stamp: noon, data: ethernet(f, ipUDP(f, dst, m))}, record{stamp: noon, data: ethernet(f, ipUDP(f, dst, m), 1, 2)})
		for _, p := range fragments(f, dst, 5, mold("S", 3, strings.Repeat("z", 300)), 64) {
			rs = append(rs, record{stamp: noon, data: ethernet(f, p)})
		}
	}
	ip := ipUDP(f, groupA, cat(m, mold("S", 3, "merged")))
	for _, w := range wrappings(f) {
		rs = append(rs, record{data: ethernetOf(w.etherType, w.wrap(ip))}) // These have no time.
	}
	return append(rs, rs[0])
}

func FuzzPcap(f *testing.F) {
	rs := seeds(f)
	f.Add(pcapEth(rs...))
	f.Add(pcapOf(binary.BigEndian, magicMicro, dissect.LinkEthernet, rs[:2]...))
	for _, link := range []uint32{dissect.LinkNull, dissect.LinkRaw, dissect.LinkSLL, dissect.LinkSLL2, dissect.LinkLoop} {
		f.Add(pcapOf(binary.LittleEndian, magicNano, link, record{data: rs[0].data[:60]}))
	}
	f.Fuzz(fuzzReader)
}

func FuzzPcapng(f *testing.F) {
	rs := seeds(f)
	for _, order := range []binary.AppendByteOrder{binary.LittleEndian, binary.BigEndian} {
		file := cat(section(order), iface(order, dissect.LinkEthernet, cat(option(order, ngOptResol, 9), option(order, ngOptOffset, 0, 0, 0, 0, 0, 0, 0, 1))...), iface(order, dissect.LinkSLL2))
		for _, r := range rs {
			file = append(file, enhanced(order, 0, uint64(r.stamp), r.data)...)
		}
		file = append(file, block(order, ngSimple, cat(order.AppendUint32(nil, uint32(len(rs[0].data))), rs[0].data))...)
		file = append(file, block(order, 0xbad, []byte("x"))...)
		f.Add(file)
	}
	f.Fuzz(fuzzReader)
}
