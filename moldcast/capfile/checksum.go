package capfile

import (
	"encoding/binary"
	"math/bits"
)

// The sums are computed here because gopacket adds only two bytes at a time.

// sumState is the result of checking a UDP checksum.
type sumState uint8

const (
	sumAbsent sumState = iota
	sumRight
	sumWrong
)

// checkUDP checks a datagram with its header. A checksum of 0 is absent (RFC 768).
// So is the sum of the pseudo header, which Linux leaves for the network card to complete.
func checkUDP(b, addrs []byte) sumState {
	switch field, partial := be.Uint16(b[6:]), pseudo(addrs, len(b)); {
	case field != 0 && fold(sum(b, partial)) == 0xffff:
		return sumRight
	case field == 0, field == fold(partial):
		return sumAbsent
	}
	return sumWrong
}

// pseudo sums the pseudo header of a UDP datagram of n bytes (RFC 768, RFC 8200
// section 8.1). addrs holds the source and the destination address.
func pseudo(addrs []byte, n int) uint64 { return sum(addrs, protoUDP+uint64(n)) }

// sum adds b to a ones' complement sum as big-endian words. acc must be below 2^63.
func sum(b []byte, acc uint64) uint64 {
	return acc + uint64(bits.ReverseBytes16(fold(words(b, 0))))
}

// words adds b to a ones' complement sum as little-endian words of 32 bits.
// Folding and swapping the result gives the sum of big-endian words (RFC 1071
// section 2). It cannot overflow if b has at most 64 KiB and acc is below 2^63.
func words(b []byte, acc uint64) uint64 {
	le := binary.LittleEndian
	for ; len(b) >= 32; b = b[32:] {
		acc += uint64(le.Uint32(b)) + uint64(le.Uint32(b[4:])) + uint64(le.Uint32(b[8:])) + uint64(le.Uint32(b[12:])) +
			uint64(le.Uint32(b[16:])) + uint64(le.Uint32(b[20:])) + uint64(le.Uint32(b[24:])) + uint64(le.Uint32(b[28:]))
	}
	for ; len(b) >= 8; b = b[8:] {
		acc += uint64(le.Uint32(b)) + uint64(le.Uint32(b[4:]))
	}
	if len(b) >= 4 {
		acc += uint64(le.Uint32(b))
		b = b[4:]
	}
	if len(b) >= 2 {
		acc += uint64(le.Uint16(b))
		b = b[2:]
	}
	if len(b) == 1 {
		acc += uint64(b[0])
	}
	return acc
}

// fold reduces a sum to 16 bits.
func fold(acc uint64) uint16 {
	acc = acc>>32 + acc&0xffffffff // below 2^33
	acc = acc>>32 + acc&0xffffffff
	acc = acc>>16 + acc&0xffff
	return uint16(acc>>16 + acc&0xffff)
}
