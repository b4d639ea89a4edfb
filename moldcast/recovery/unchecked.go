package recovery

import "github.com/moldtape/moldtape/moldcast"

// This file has our one extension, which the package comment describes.

const (
	// uncheckedMark is an arbitrary number that is also a valid count of nanoseconds.
	uncheckedMark = 999_999_251

	iexReservedAt, iexUncheckedMark = 1, 251

	// CMEAskPrefix begins the ID of a request whose client understands a second Logon.
	CMEAskPrefix = "mt251-"
)

// JoinScope returns the range in which an unchecked join makes a server mark its answer.
// A client proves a join by requesting each side alone, so those requests ask about all joins.
func JoinScope(requested moldcast.Range) moldcast.Range {
	if requested.Len() == 1 {
		return moldcast.Range{First: 1, Next: ^moldcast.Seq(0)}
	}
	return requested
}

// MarkUnchecked marks the answer that follows this response.
func (m *NYSEResponse) MarkUnchecked() { m.Header.Sent += uncheckedMark - m.Header.Sent%1e9 }

// IsUnchecked reports whether the response is marked.
func (m NYSEResponse) IsUnchecked() bool { return m.Header.Sent%1e9 == uncheckedMark }

// MarkIEXUnchecked marks each segment of an answer, because any of them may be lost.
func MarkIEXUnchecked(segments [][]byte) {
	for _, segment := range segments {
		segment[iexReservedAt] = iexUncheckedMark
	}
}

// CutIEXUnchecked removes the mark from any datagram, and reports whether it had one.
func CutIEXUnchecked(datagram []byte) bool {
	isMarked := len(datagram) > iexReservedAt && datagram[iexReservedAt] == iexUncheckedMark
	if isMarked {
		datagram[iexReservedAt] = 0
	}
	return isMarked
}
