package capfile

import (
	"encoding/binary"

	"github.com/pierrec/lz4/v4"
)

// signatures has, by the name of a framing, what its datagrams have beyond the checks of their parser. These framings check too
// little to distinguish their venue. Each function gets a datagram that was parsed.
var signatures = map[string]func(datagram []byte) bool{
	"opra":           hasOPRAHeader,
	"miax-mach":      hasMACHHeader,
	"euronext-optiq": hasOptiqMessages,
}

// hasOPRAHeader checks the name of the feed, and the mark of a retransmission. CTA has the same header with other letters.
func hasOPRAHeader(b []byte) bool { return b[3] == 'O' && (b[4] == ' ' || b[4] == 'V') }

// hasMACHHeader checks for one of the four types of packets, and for a number that a session can reach.
func hasMACHHeader(b []byte) bool { return b[10] <= 3 && binary.LittleEndian.Uint64(b) < 1<<40 }

// hasOptiqMessages reports whether the body of a packet of Euronext consists of SBE messages, each with its length before it.
// Bit 0 of the packet's flags marks a body that is one block of LZ4.
func hasOptiqMessages(b []byte) bool {
	const flagsAt, header = 12, 16
	const messageHeader, largestBody = 10, 8 << 10
	le, body := binary.LittleEndian, b[header:]
	if isCompressed := b[flagsAt]&1 != 0; isCompressed {
		plain := make([]byte, largestBody)
		size, _ := lz4.UncompressBlock(body, plain) // After an error, the size is 0.
		body = plain[:size]
	}
	for len(body) >= messageHeader {
		size, blockSize := int(le.Uint16(body)), int(le.Uint16(body[2:]))
		if size < messageHeader+blockSize || size >= len(body) {
			return size == len(body) && size >= messageHeader+blockSize
		}
		body = body[size:]
	}
	return false
}
