package mcast

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast/transport/internal/inetsum"
)

// udpFrame describes an IPv4 UDP packet without its link header.
type udpFrame struct {
	src, dst   netip.AddrPort
	options    []byte // of IP, a multiple of 4 bytes
	payload    []byte
	padding    int    // bytes behind the packet, as a short Ethernet frame has
	noChecksum bool   // of UDP
	fragment   uint16 // flags and offset, as on the wire
}

func (u *udpFrame) bytes() []byte {
	head := ipHeader + len(u.options)
	total := head + udpHeader + len(u.payload)
	b := make([]byte, head, total+u.padding)
	b[0] = 4<<4 | byte(head/4)
	binary.BigEndian.PutUint16(b[2:], uint16(total))
	binary.BigEndian.PutUint16(b[6:], u.fragment)
	b[8], b[9] = 1, unix.IPPROTO_UDP
	src, dst := u.src.Addr().As4(), u.dst.Addr().As4()
	copy(b[12:], src[:])
	copy(b[16:], dst[:])
	copy(b[20:], u.options)
	binary.BigEndian.PutUint16(b[10:], ^slowSum(b))
	b = binary.BigEndian.AppendUint16(b, u.src.Port())
	b = binary.BigEndian.AppendUint16(b, u.dst.Port())
	b = binary.BigEndian.AppendUint16(b, uint16(udpHeader+len(u.payload)))
	b = append(b, 0, 0)
	b = append(b, u.payload...)
	if !u.noChecksum {
		pseudo := append(append(append([]byte{}, src[:]...), dst[:]...), 0, unix.IPPROTO_UDP)
		pseudo = binary.BigEndian.AppendUint16(pseudo, uint16(udpHeader+len(u.payload)))
		c := ^slowSum(append(pseudo, b[head:]...))
		if c == 0 {
			c = 0xffff
		}
		binary.BigEndian.PutUint16(b[head+6:], c)
	}
	return append(b, bytes.Repeat([]byte{0xee}, u.padding)...)
}

// slowSum is RFC 1071's sum, word by word.
func slowSum(b []byte) uint16 {
	var s uint32
	for i := 0; i < len(b); i += 2 {
		w := uint32(b[i]) << 8
		if i+1 < len(b) {
			w |= uint32(b[i+1])
		}
		s += w
		s = s>>16 + s&0xffff
	}
	return uint16(s)
}

func TestSumIsTheInternetChecksum(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := rapid.SliceOfN(rapid.Byte(), 0, 200).Draw(t, "bytes")
		if rapid.Bool().Draw(t, "ones") {
			for i := range b {
				b[i] = 0xff
			}
		}
		start := rapid.Uint32().Draw(t, "start")
		want := slowSum(append(binary.BigEndian.AppendUint32(nil, start), b...))
		if got := inetsum.Fold(inetsum.Add(b, uint64(start))); got != want {
			t.Fatalf("sum is %#x, want %#x", got, want)
		}
	})
}

var (
	testSrc = netip.MustParseAddrPort("10.1.2.3:4000")
	testDst = netip.MustParseAddrPort("239.1.2.3:5000")
)

func aFrame(change func(*udpFrame)) *udpFrame {
	u := &udpFrame{src: testSrc, dst: testDst, payload: []byte("a payload of some bytes")}
	if change != nil {
		change(u)
	}
	return u
}

func TestParseChecksPacketsAsTheKernelDoes(t *testing.T) {
	type frame struct {
		ip      []byte
		checked bool
	}
	plain := aFrame(nil)
	for _, c := range []struct {
		name  string
		frame *udpFrame
		spoil func(f *frame)
		ok    bool
		short int // of the payload
	}{
		{name: "plain", ok: true},
		{name: "empty", frame: aFrame(func(u *udpFrame) { u.payload = nil }), ok: true},
		{name: "options", frame: aFrame(func(u *udpFrame) { u.options = bytes.Repeat([]byte{1}, 40) }), ok: true},
		{name: "padding", frame: aFrame(func(u *udpFrame) { u.padding = 11 }), ok: true},
		{name: "no checksum", frame: aFrame(func(u *udpFrame) { u.noChecksum = true }), ok: true},
		{name: "not to be fragmented", frame: aFrame(func(u *udpFrame) { u.fragment = 0x4000 }), ok: true},
		{name: "first fragment", frame: aFrame(func(u *udpFrame) { u.fragment = 0x2000 })},
		{name: "last fragment", frame: aFrame(func(u *udpFrame) { u.fragment = 7 })},
		{name: "IPv6", spoil: func(f *frame) { f.ip[0] = 0x65 }},
		{name: "TCP", spoil: func(f *frame) { f.ip[9] = 6; fixHeader(f.ip) }},
		{name: "header checksum", spoil: func(f *frame) { f.ip[8]++ }},
		{name: "header too short", spoil: func(f *frame) { f.ip[0] = 0x44; fixHeader(f.ip) }},
		{name: "header beyond the packet", spoil: func(f *frame) { f.ip[0] = 0x4f; f.ip = f.ip[:40] }},
		{name: "longer than the frame", spoil: func(f *frame) { f.ip = f.ip[:len(f.ip)-1] }},
		{name: "no room for UDP", spoil: func(f *frame) { binary.BigEndian.PutUint16(f.ip[2:], 27); fixHeader(f.ip) }},
		{name: "UDP longer than IP", spoil: func(f *frame) { f.ip[25]++; f.checked = true }},
		{name: "UDP length 7", spoil: func(f *frame) { f.ip[25] = 7; f.checked = true }},
		{name: "UDP shorter than IP", spoil: func(f *frame) { f.ip[25]--; f.checked = true }, ok: true, short: 1},
		{name: "payload damaged", spoil: func(f *frame) { f.ip[len(f.ip)-1]++ }},
		{name: "port damaged", spoil: func(f *frame) { f.ip[21]++ }},
		{name: "damaged, but the hardware's word is good", spoil: func(f *frame) { f.ip[26]++; f.checked = true }, ok: true},
		{name: "cut", spoil: func(f *frame) { f.ip = f.ip[:len(f.ip)-5] }},
		{name: "cut in the header", spoil: func(f *frame) { f.ip = f.ip[:19] }},
		{name: "cut behind the header", spoil: func(f *frame) { f.ip = f.ip[:27] }},
		{name: "nothing", spoil: func(f *frame) { f.ip = nil }},
	} {
		t.Run(c.name, func(t *testing.T) {
			u := c.frame
			if u == nil {
				u = plain
			}
			f := frame{ip: u.bytes()}
			if c.spoil != nil {
				c.spoil(&f)
			}
			var p udpPacket
			ok := p.parse(f.ip, f.checked)
			if ok != c.ok {
				t.Fatalf("taken: %v, want %v", ok, c.ok)
			}
			if !ok {
				return
			}
			want := u.payload[:len(u.payload)-c.short]
			if !bytes.Equal(p.data, want) || p.src != u.src.Addr().As4() || p.srcPort != u.src.Port() {
				t.Errorf("got %+v, want %q from %v", p, want, u.src)
			}
		})
	}
}

// fixHeader makes the header checksum right again.
func fixHeader(ip []byte) {
	ip[10], ip[11] = 0, 0
	binary.BigEndian.PutUint16(ip[10:], ^slowSum(ip[:max(int(ip[0]&15)*4, 20)]))
}

// FuzzParse checks that any IP packet is read within its bounds, and that the
// payload is a part of it.
func FuzzParse(f *testing.F) {
	for _, change := range []func(*udpFrame){
		nil,
		func(u *udpFrame) { u.payload = nil },
		func(u *udpFrame) { u.options = bytes.Repeat([]byte{1}, 40) },
		func(u *udpFrame) { u.padding = 18 },
		func(u *udpFrame) { u.noChecksum = true },
		func(u *udpFrame) { u.fragment = 0x2001 },
		func(u *udpFrame) { u.payload = make([]byte, 1472) },
	} {
		f.Add(aFrame(change).bytes(), true)
		f.Add(aFrame(change).bytes(), false)
	}
	f.Fuzz(func(t *testing.T, ip []byte, checked bool) {
		var p udpPacket
		if p.parse(ip, checked) && len(p.data) > len(ip)-ipHeader-udpHeader {
			t.Errorf("%d bytes of payload in %d", len(p.data), len(ip))
		}
	})
}
