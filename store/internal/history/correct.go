package history

import (
	"bytes"
	"hash/crc32"
	"strconv"

	"github.com/moldtape/moldtape/store/internal/record"
)

// Corrected undoes one flipped bit. It returns any other line as it is.
func Corrected(line []byte) []byte {
	if written := asWritten(line); written != nil {
		return written
	}
	return line
}

// asWritten returns a line as it was written, or nil if more than one bit has changed.
// Without this, one flipped bit would leave all segments of a journal unexplained.
func asWritten(line []byte) []byte {
	if Intact(line) {
		return line
	}
	members := len(line) - crcSize
	if members <= 0 {
		return nil
	}
	suspects := []int{flippedMemberBit(line[:members], line[members:])}
	for bit := range 8 * crcSize {
		suspects = append(suspects, 8*members+bit)
	}
	corrected := bytes.Clone(line)
	for _, bit := range suspects {
		corrected[bit/8] ^= 1 << (bit % 8)
		if Intact(corrected) {
			return corrected
		}
		corrected[bit/8] = line[bit/8]
	}
	return nil
}

// cutAtLostNewline separates two lines that have become one, because the newline between
// them is damaged.
func cutAtLostNewline(line []byte) (first, second []byte, ok bool) {
	start := bytes.LastIndex(line, []byte(`{"prev":"`))
	if start < 0 || !lostNewline(line[:start]) {
		return nil, nil, false
	}
	return line[:start-1], line[start:], true
}

// flippedMemberBit returns the one bit that would explain a wrong checksum, or else 0. A CRC
// is linear, so its error depends only on the distance of that bit from the end.
func flippedMemberBit(members, suffix []byte) int {
	const digits = len(`,"crc":"`)
	stored, _ := strconv.ParseUint(string(suffix[digits:digits+8]), 16, 32) // The caller checks the result.
	observed := record.Checksum(members) ^ uint32(stored)
	expected := uint32(1)
	for bit := 8*len(members) - 1; bit > 0; bit-- {
		expected = expected>>1 ^ expected&1*crc32.Castagnoli
		if expected == observed {
			return bit
		}
	}
	return 0
}
