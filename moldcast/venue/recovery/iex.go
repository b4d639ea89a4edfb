package recovery

import (
	"encoding/hex"
	"math"
	"strconv"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the request with which a client of IEX's gap fill fetches lost messages, for our client and our server.
// There is no login, and a request has the same form on UDP and TCP. The answer consists of ordinary packets of feed.IEX.
// See: IEX Transport Specification 1.26. A request is:
//
//	version u8, type u8, protocol u16, channel u32, session u32, count u32, and count times: first u64, last u64

const (
	iexVersion, iexByMessages = 1, 1 // The other type of request addresses bytes instead of messages.

	iexRequestHeader, iexRangeSize, iexSegmentHeader = 16, 16, 40
	iexMaxRanges                                     = (MaxFrame - iexRequestHeader) / iexRangeSize
)

// These errors are made once, so that invalid datagrams, which anyone can send, cause no allocation.
var (
	errIEXHeader = malformed("not a request of type 1 (messages) in version 1 of IEX-TP; type 2 (bytes) is not served")
	errIEXSize   = malformed("the number of ranges does not fit the size of the request")
	errIEXRanges = malformed("the ranges of a request do not rise")
)

// IEXRequest requests ranges that rise and do not overlap. Without ranges it is a
// test, which is answered with a heartbeat.
type IEXRequest struct {
	Protocol         uint16
	Channel, Session uint32
	Ranges           []moldcast.Range
}

// SplitIEXRequests cuts a client's stream into requests.
func SplitIEXRequests(data []byte, atEOF bool) (int, []byte, error) {
	if len(data) < iexRequestHeader {
		return frame(data, iexRequestHeader, atEOF)
	}
	ranges := le.Uint32(data[12:])
	if ranges > iexMaxRanges {
		return 0, nil, errIEXSize
	}
	return frame(data, iexRequestHeader+int(ranges)*iexRangeSize, atEOF)
}

// Parse reads a request. It reuses the memory of r.Ranges.
func (r *IEXRequest) Parse(b []byte) error {
	switch {
	case len(b) < iexRequestHeader || b[0] != iexVersion || b[1] != iexByMessages:
		return errIEXHeader
	case uint64(le.Uint32(b[12:]))*iexRangeSize != uint64(len(b)-iexRequestHeader):
		return errIEXSize
	}
	*r = IEXRequest{Protocol: le.Uint16(b[2:]), Channel: le.Uint32(b[4:]), Session: le.Uint32(b[8:]), Ranges: r.Ranges[:0]}
	var previous moldcast.Seq
	for rest := b[iexRequestHeader:]; len(rest) > 0; rest = rest[iexRangeSize:] {
		first, last := moldcast.Seq(le.Uint64(rest)), moldcast.Seq(le.Uint64(rest[8:]))
		if first <= previous || last < first || last > math.MaxInt64 {
			return errIEXRanges
		}
		r.Ranges = append(r.Ranges, moldcast.Range{First: first, Next: last + 1})
		previous = last
	}
	return nil
}

// Append appends the request.
func (r IEXRequest) Append(dst []byte) []byte {
	dst = append(dst, iexVersion, iexByMessages)
	dst = le.AppendUint16(dst, r.Protocol)
	dst = le.AppendUint32(dst, r.Channel)
	dst = le.AppendUint32(dst, r.Session)
	dst = le.AppendUint32(dst, uint32(len(r.Ranges)))
	for _, wanted := range r.Ranges {
		dst = le.AppendUint64(dst, uint64(wanted.First))
		dst = le.AppendUint64(dst, uint64(wanted.Next-1))
	}
	return dst
}

// IEXSessionName returns the name under which a session is recorded: its number as eight hex digits, and two more for the
// channel, unless that is 1.
func IEXSessionName(session, channel uint32) moldcast.Session {
	var name moldcast.Session
	hex.Encode(name[:], []byte{byte(session >> 24), byte(session >> 16), byte(session >> 8), byte(session), byte(channel)})
	if channel == 1 {
		copy(name[8:], "  ")
	}
	return name
}

// IEXSessionNumber returns the number in the name of a session, if it has one.
func IEXSessionNumber(name moldcast.Session) (uint32, bool) {
	n, err := strconv.ParseUint(string(name[:8]), 16, 32)
	return uint32(n), err == nil
}
