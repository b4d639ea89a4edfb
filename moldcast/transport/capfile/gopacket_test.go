package capfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/transport/internal/inetsum"
)

// These tests cover what gopacket reads or writes wrongly.

// appendFrame appends the frame that a Writer makes.
func appendFrame(b []byte, dst netip.AddrPort, payload []byte) []byte {
	var e encoder
	return e.append(b, dst, len(payload), [][]byte{payload})
}

func TestLayersThatGopacketMisreadsAreDecoded(t *testing.T) {
	be := binary.BigEndian
	m := mold("S", 1, "one")
	v4, v6 := ipUDP(t, groupA, m), ipUDP(t, group6, m)
	patch := func(b []byte, at int, v ...byte) []byte {
		b = bytes.Clone(b)
		copy(b[at:], v)
		return b
	}
	mac := make([]byte, 12)
	tags := func(types ...uint16) []byte {
		b := bytes.Clone(mac)
		for _, typ := range types {
			b = be.AppendUint16(b, typ)
			b = append(b, 0, 9)
		}
		return cat(be.AppendUint16(b, 0x0800), v4)
	}
	withOptions := func(options ...byte) []byte {
		b := cat(v4[:20], options, v4[20:])
		b[0] += byte(len(options) / 4)
		be.PutUint16(b[2:], uint16(len(b)))
		b[10], b[11] = 0, 0
		be.PutUint16(b[10:], ^inetsum.Fold(inetsum.Add(b[:20+len(options)], 0)))
		return b
	}
	resum := func(b []byte) []byte {
		b[10], b[11] = 0, 0
		be.PutUint16(b[10:], ^inetsum.Fold(inetsum.Add(b[:20], 0)))
		return b
	}
	tunnel := func(proto byte) []byte {
		b := cat(v4[:20], v4)
		b[9] = proto
		be.PutUint16(b[2:], uint16(len(b)))
		return resum(b)
	}
	hop := cat(v6[:40], []byte{dissect.ProtoUDP, 0, 1, 4, 0, 0, 0, 0}, v6[40:])
	hop[6] = 0
	be.PutUint16(hop[4:], uint16(len(hop)-40))
	const none = dissect.Fault(255)
	for _, c := range []struct {
		name string
		link uint32
		data []byte
		want dissect.Fault
		dst  netip.AddrPort
	}{
		{"older QinQ", dissect.LinkEthernet, tags(0x9100, 0x9200, 0x9300), dissect.Whole, groupA},
		{"twelve tags", dissect.LinkEthernet, tags(0x88a8, 0x8100, 0x8100, 0x8100, 0x8100, 0x8100, 0x8100, 0x8100, 0x8100, 0x8100, 0x8100, 0x8100), dissect.Whole, groupA},
		{"bridged Ethernet", dissect.LinkEthernet, cat(mac, []byte{0x65, 0x58}, ethernet(t, v4)), dissect.Whole, groupA},
		{"cut behind Ethernet", dissect.LinkEthernet, ethernet(t, v4)[:14], dissect.Cut, netip.AddrPort{}},
		{"cut behind IPv4", dissect.LinkRaw, v4[:20], dissect.Cut, netip.AddrPortFrom(groupA.Addr(), 0)},
		{"SLL with a long address", dissect.LinkSLL, cat([]byte{0, 1, 0, 32, 0, 20, 1, 2, 3, 4, 5, 6, 7, 8, 8, 0}, v4), dissect.Whole, groupA},
		{"SLL with an address length that wraps", dissect.LinkSLL, cat([]byte{0, 1, 0, 32, 0xff, 0xfb, 1, 2, 3, 4, 5, 6, 7, 8, 8, 0}, v4), dissect.Whole, groupA},
		{"IPv6 as IPv4", dissect.LinkIPv4, v6, dissect.BadHeader, netip.AddrPort{}},
		{"IPv4 without a length", dissect.LinkRaw, resum(patch(v4, 2, 0, 0)), dissect.Whole, groupA},
		{"IPv4 options", dissect.LinkRaw, withOptions(0x94, 4, 0, 0), dissect.Whole, groupA},
		{"IPv4 option of two bytes", dissect.LinkRaw, withOptions(0x99, 2, 0, 0), dissect.Whole, groupA},
		{"IPv4 option beyond the header", dissect.LinkRaw, withOptions(0x99, 40, 0, 0), dissect.Whole, groupA},
		{"cut in the options", dissect.LinkRaw, withOptions(0x94, 4, 0, 0)[:22], dissect.Cut, netip.AddrPortFrom(groupA.Addr(), 0)},
		{"IPv4 in IPv4", dissect.LinkRaw, tunnel(4), dissect.Whole, groupA},
		{"IPv4 in IPIP", dissect.LinkRaw, tunnel(94), none, netip.AddrPort{}},
		{"UDP length 0", dissect.LinkRaw, patch(v4, 24, 0, 0), dissect.BadHeader, groupA},
		{"UDP length 5", dissect.LinkRaw, patch(v4, 24, 0, 5), dissect.BadHeader, groupA},
		{"IPv6 without a length", dissect.LinkRaw, patch(v6, 4, 0, 0), dissect.Whole, group6},
		{"IPv6 hop by hop", dissect.LinkRaw, hop, dissect.Whole, group6},
		{"IPv6 hop by hop and a trailer", dissect.LinkRaw, cat(hop, mac), dissect.Whole, group6},
	} {
		got, err := readAll(t, bytes.NewReader(pcapOf(binary.LittleEndian, magicNano, c.link, record{stamp: noon, data: c.data})))
		switch {
		case err != nil:
			t.Errorf("%s: %v", c.name, err)
		case c.want == none && len(got) != 0, c.want != none && len(got) != 1:
			t.Errorf("%s: %+v", c.name, got)
		case c.want == none:
		case got[0].Fault != c.want || got[0].Dst != c.dst || c.want == dissect.Whole && !bytes.Equal(got[0].Payload, m):
			t.Errorf("%s: %+v, want %v to %v", c.name, got[0], c.want, c.dst)
		}
	}
}

// A record may state an original length below its captured length. The header may state
// any snap length.
func TestPcapLengthsThatGopacketRefusesAreAccepted(t *testing.T) {
	f := pcapEth(record{stamp: noon, data: ethernet(t, ipUDP(t, groupA, mold("S", 1, "one")))})
	copy(f[24+12:], []byte{1, 0, 0, 0})
	for _, snap := range [][]byte{{0, 0, 0, 0}, {20, 0, 0, 0}, {0xff, 0xff, 0xff, 0xff}} {
		copy(f[16:], snap)
		if got, err := readAll(t, bytes.NewReader(f)); err != nil || len(got) != 1 || got[0].Fault != dissect.Whole {
			t.Errorf("snap length %x: %+v, %v", snap, got, err)
		}
	}
}

// A short frame is padded, and read back by its UDP length.
func TestWriterPadsShortFrames(t *testing.T) {
	for n := range 20 {
		payload := bytes.Repeat([]byte{'x'}, n)
		if f := appendFrame(nil, groupA, payload); len(f) != max(60, 42+n) || !bytes.Equal(f[42:42+n], payload) || bytes.Trim(f[42+n:], "\x00") != nil {
			t.Errorf("%d bytes: %x", n, f)
		}
	}
	// Padding is not left over from a longer frame.
	var e encoder
	b := e.append(nil, groupA, 100, [][]byte{bytes.Repeat([]byte{0xff}, 100)})
	if f := e.append(b[:0], groupA, 0, nil); bytes.Trim(f[42:], "\x00") != nil {
		t.Errorf("padding %x", f[42:])
	}
}

// An IPv4-mapped address is written as IPv4, with the size limit of IPv4.
func TestWriterTreatsMappedAddressesAsIPv4(t *testing.T) {
	mapped := netip.AddrPortFrom(netip.AddrFrom16(groupA.Addr().As16()), groupA.Port())
	for _, f := range []Format{Pcap, Pcapng} {
		got, err := readAll(t, bytes.NewReader(write(t, f, []sent{{noon, mapped, mold("S", 1, "one")}, {noon, group6, mold("S", 2)}})))
		if err != nil || len(got) != 2 || got[0].Dst != groupA || got[0].Fault != dissect.Whole || got[1].Dst != group6 {
			t.Errorf("%+v, %v", got, err)
		}
		w, _ := NewWriter(io.Discard, f)
		if err := w.Write(noon, mapped, make([]byte, moldcast.MaxDatagram+1)); !errors.Is(err, ErrTooLong) {
			t.Errorf("a payload above the IPv4 limit gives %v", err)
		}
	}
}

type full struct{}

func (full) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

// Every format returns the error of the system unchanged, and repeats it.
func TestWriterKeepsErrors(t *testing.T) {
	for _, f := range []Format{Pcap, Pcapng} {
		w, err := NewWriter(full{}, f)
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; err == nil && i < 1000; i++ {
			err = w.Write(noon, groupA, make([]byte, 1400))
		}
		for range 20 {
			if !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("%v: %v", f, err)
			}
			err = w.Write(noon, groupA, make([]byte, 1400))
		}
		if err := w.Flush(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("%v: flush: %v", f, err)
		}
	}
}

// The MAC address holds 23 bits of an IPv4 group (RFC 1112) and 32 of an IPv6 group (RFC 2464).
func TestWriterDerivesTheMACFromTheGroup(t *testing.T) {
	for dst, want := range map[string]string{
		"239.255.0.1:1":       "01005e7f0001",
		"239.127.0.1:1":       "01005e7f0001",
		"[ff15::abcd:ef01]:1": "3333abcdef01",
		"10.1.2.3:1":          "ffffffffffff",
	} {
		if got := fmt.Sprintf("%x", appendFrame(nil, netip.MustParseAddrPort(dst), nil)[:6]); got != want {
			t.Errorf("%s: %s, want %s", dst, got, want)
		}
	}
}
