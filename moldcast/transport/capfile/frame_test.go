package capfile

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/transport/internal/inetsum"
)

// No change to the headers of a frame makes the decoder panic.
func TestDamagedHeadersCauseNoPanic(t *testing.T) {
	var rs []record
	add := func(b []byte) { rs = append(rs, record{stamp: noon + moldcast.Stamp(len(rs)), data: b}) }
	rng := rand.New(rand.NewPCG(1, 2))
	for _, f := range [][]byte{
		ethernet(t, ipUDP(t, groupA, mold("S", 1, "one", "two"))),
		ethernet(t, ipUDP(t, groupA, mold("S", 1, "one", "two")), 141),
		ethernet(t, ipUDP(t, groupA, nil), 1, 2),
		ethernet(t, ipUDP(t, group6, mold("S", 1, "one"))),
		ethernet(t, fragments(t, groupA, 5, mold("S", 3, "zzzzzzzzzzzzzzzzzzzz"), 16)[0]),
		ethernet(t, cat([]byte{0x46}, ipUDP(t, groupA, mold("S", 1, "one"))[1:])),
	} {
		add(f)
		for n := range f {
			add(f[:n])
		}
		for n := 1; n < 9; n++ {
			add(append(bytes.Clone(f), make([]byte, n)...))
		}
		ip := bytes.LastIndex(f[:20+dissect.EtherSize], []byte{8, 0}) + 2
		for at := range min(len(f), ip+dissect.IPv4Size+dissect.UDPSize) {
			for k := range 40 {
				b := bytes.Clone(f)
				b[at] = byte(rng.Uint32())
				if k < 8 {
					b[at] = f[at] ^ 1<<k
				}
				if k > 20 && len(b) > ip+20 { // The length is below, at or above the correct one.
					b[at] = f[at] + byte(k-30)
				}
				add(b)
				// Repeat the damage with checksums that do not reveal it.
				b = bytes.Clone(b)
				if ip > dissect.EtherSize-1 && len(b) >= ip+28 {
					binary.BigEndian.PutUint16(b[ip+10:], 0)
					binary.BigEndian.PutUint16(b[ip+10:], ^inetsum.Fold(inetsum.Add(b[ip:ip+20], 0)))
					binary.BigEndian.PutUint16(b[ip+26:], 0)
					add(b)
				}
			}
		}
	}
	for _, link := range []uint32{dissect.LinkEthernet, dissect.LinkNull, dissect.LinkRaw, dissect.LinkIPv4, dissect.LinkIPv6, dissect.LinkSLL, dissect.LinkSLL2} {
		// Other link headers replace the two addresses and the type of Ethernet.
		framed := slices.Clone(rs)
		for i, r := range rs {
			if len(r.data) >= dissect.EtherSize {
				framed[i].data = cat(map[uint32][]byte{
					dissect.LinkEthernet: r.data[:14], dissect.LinkNull: {r.data[12] / 4, 0, 0, r.data[13]},
					dissect.LinkSLL: cat([]byte{0, 0}, r.data[:14]), dissect.LinkSLL2: cat(r.data[12:14], make([]byte, 18)),
				}[link], r.data[dissect.EtherSize:])
			}
		}
		got, err := readAll(t, bytes.NewReader(pcapOf(binary.LittleEndian, magicNano, link, framed...)))
		if err != nil || len(got) < 1000 {
			t.Errorf("link type %d: %d datagrams, %v", link, len(got), err)
		}
	}
}

// sumSlow computes the sum of RFC 1071 byte by byte.
func sumSlow(b []byte, acc uint64) uint64 {
	for i, c := range b {
		acc += uint64(c) << (8 * (1 - i%2))
	}
	return acc
}
