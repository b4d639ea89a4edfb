package venuetest

import (
	"bytes"
	"math"
	"slices"
	"time"
)

// A datagram of the feed and a request both begin with the 12 bytes of IEX.stream. They continue with:
//
//	datagram  size u16, count u16, offset u64, first u64, time u64, and messages, each after its length as a u16
//	request   count u32, and that many ranges: first u64, last u64
const (
	iexHeader, iexRequestHeader, iexRangeSize = 40, 16, 16
	iexMaxMessages                            = 1000
)

// IEX imitates the UDP gap fill server of one channel, for the tests of our client. It serves the session of the newest
// datagram. An invalid request is noted in Violations.
//
// The embedded Venue has the messages that the test has added, the faults that it has ordered, and a log of events for its
// assertions. Venue keeps the messages by unit (a separately numbered part of a feed). IEX has no units, so all are in unit 0.
type IEX struct {
	Venue
	stream     [12]byte // version, reserved, protocol, channel and session
	nextOffset uint64   // counts the bytes of the session's messages, as the offset of a datagram does
}

// Add stores the messages of a valid datagram.
func (x *IEX) Add(datagram []byte) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if stream := [12]byte(datagram); stream != x.stream { // A new session begins.
		x.stream = stream
		x.nextOffset = 0
		clear(x.units)
	}
	offset, body := le.Uint64(datagram[16:]), datagram[iexHeader:]
	x.unit(0).add(le.Uint64(datagram[24:]), offset, body, func(b []byte) int { return 2 + size16(b) })
	x.nextOffset = max(x.nextOffset, offset+uint64(len(body)))
}

// Answer returns the datagrams for the sender of a request. An invalid request gets none.
func (x *IEX) Answer(request []byte) (datagrams [][]byte) {
	x.mu.Lock()
	defer x.mu.Unlock()
	ranges, fault := x.parse(request)
	e := Event{Kind: Request}
	for _, r := range slices.Backward(ranges) { // backwards, so that First ends as the lowest number
		e.First = r.first
		e.Count += r.count
	}
	x.log(e)
	if e.Count > iexMaxMessages {
		fault = "has more than 1000 messages"
	}
	s := x.unit(0)
	switch {
	case fault != "":
		x.violate("the request %x %s", request, fault)
		x.log(Event{Kind: Reject, Status: fault})
		return nil
	case x.ignoresRequests(), x.faults.RefusesForRate:
		return nil
	case len(ranges) == 0: // A request without ranges is a test, which gets a heartbeat.
		return [][]byte{x.segment(piece{first: s.next}, x.nextOffset)}
	}
	for _, r := range ranges {
		// Each piece fills one datagram. Messages that the server lacks get no answer.
		held, _ := x.pack(0, r.first, r.count, packing{messages: iexMaxMessages, bytes: maxDatagram - iexHeader})
		for _, p := range held {
			datagrams = append(datagrams, x.segment(p, s.messages[p.first].offset))
		}
	}
	return datagrams
}

func (x *IEX) parse(b []byte) (ranges []piece, fault string) {
	switch {
	case len(b) < iexRequestHeader || len(b) != iexRequestHeader+iexRangeSize*int(le.Uint32(b[12:])):
		return nil, "has a wrong size"
	case b[0] != 1 || b[1] != 1: // A request has its type in the byte that is reserved in a datagram.
		return nil, "has a wrong version or type"
	case !bytes.Equal(b[2:12], x.stream[2:]):
		return nil, "has a wrong protocol, channel or session"
	}
	var previous uint64
	for r := range slices.Chunk(b[iexRequestHeader:], iexRangeSize) {
		first, last := le.Uint64(r), le.Uint64(r[8:])
		if first <= previous || last < first || last > math.MaxInt64 {
			return nil, "has ranges that do not rise"
		}
		ranges = append(ranges, piece{first: first, count: last - first + 1})
		previous = last
	}
	return ranges, ""
}

// segment returns the datagram for some consecutive messages.
func (x *IEX) segment(p piece, offset uint64) []byte {
	b := le.AppendUint16(slices.Clone(x.stream[:]), uint16(len(p.body)))
	b = le.AppendUint16(b, uint16(p.count))
	b = le.AppendUint64(b, offset)
	b = le.AppendUint64(b, p.first)
	b = le.AppendUint64(b, uint64(time.Now().UnixNano()))
	return append(b, p.body...)
}
