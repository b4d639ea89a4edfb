// Package inetsum computes the checksums of IP and UDP (RFC 1071). It replaces the code of
// gopacket, which adds only two bytes at a time.
package inetsum

import (
	"encoding/binary"
	"math/bits"
)

// Add adds b to a ones' complement sum as big-endian words. The result exceeds sum by less
// than 2^16, so the caller may add further words with +.
func Add(b []byte, sum uint64) uint64 {
	// The words are added in little-endian order. That only swaps the bytes of the result (section 2).
	le := binary.LittleEndian
	var swapped uint64
	for ; len(b) >= 32; b = b[32:] {
		swapped += uint64(le.Uint32(b)) + uint64(le.Uint32(b[4:])) + uint64(le.Uint32(b[8:])) + uint64(le.Uint32(b[12:])) +
			uint64(le.Uint32(b[16:])) + uint64(le.Uint32(b[20:])) + uint64(le.Uint32(b[24:])) + uint64(le.Uint32(b[28:]))
	}
	for ; len(b) >= 4; b = b[4:] {
		swapped += uint64(le.Uint32(b))
	}
	for i, c := range b {
		swapped += uint64(c) << (8 * i)
	}
	return sum + uint64(bits.ReverseBytes16(Fold(swapped)))
}

// Fold reduces a sum to 16 bits, by adding the carries back in as ones' complement requires.
func Fold(sum uint64) uint16 {
	sum = sum>>32 + sum&0xffffffff // below 2^33
	sum = sum>>32 + sum&0xffffffff
	sum = sum>>16 + sum&0xffff
	return uint16(sum>>16 + sum&0xffff)
}

// Pseudo sums the pseudo header of a UDP datagram of n bytes (RFC 768, RFC 8200
// section 8.1). addrs holds the source and the destination address.
func Pseudo(addrs []byte, n int) uint64 {
	const protoUDP = 17
	return Add(addrs, protoUDP+uint64(n))
}
