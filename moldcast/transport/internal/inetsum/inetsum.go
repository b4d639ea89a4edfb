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
	const wordSize = 8
	if len(b) < wordSize {
		var padded [wordSize]byte
		copy(padded[:], b)
		b = padded[:]
	}
	// The lengths of datagrams vary, so each loop costs a mispredicted branch. The bytes after the last whole word need none:
	// they are read from the end of b, and shifted into their place.
	le := binary.LittleEndian
	swapped := le.Uint64(b[len(b)-wordSize:]) >> (64 - 8*(uint(len(b))%wordSize))
	var carries uint64
	for at := 0; at <= len(b)-wordSize; at += wordSize {
		var carry uint64
		swapped, carry = bits.Add64(swapped, le.Uint64(b[at:at+wordSize:at+wordSize]), 0)
		carries += carry
	}
	return sum + uint64(bits.ReverseBytes16(Fold(swapped>>32+swapped&0xffffffff+carries)))
}

// Fold reduces a sum to 16 bits, by adding the carries back in as ones' complement requires.
func Fold(sum uint64) uint16 {
	// A number plus its rotation by half its width has the ones' complement sum of both halves in its upper half.
	half := uint32((sum + bits.RotateLeft64(sum, 32)) >> 32)
	return uint16((half + bits.RotateLeft32(half, 16)) >> 16)
}

// Pseudo sums the pseudo header of a UDP datagram of n bytes (RFC 768, RFC 8200
// section 8.1). addrs holds the source and the destination address.
func Pseudo(addrs []byte, n int) uint64 {
	const protoUDP = 17
	return Add(addrs, protoUDP+uint64(n))
}
