package feed

import "github.com/moldtape/moldtape/moldcast"

// This file answers questions about stored packets. A recording keeps their messages and a moldcast.Header, whose Flags
// each framing defines in its own way. These functions spare other packages that knowledge.

// IEXProtocolID returns the protocol in the header of a stored IEX-TP packet. The ID is 0
// if the packet was stored from a retransmission that had no header.
func IEXProtocolID(f moldcast.Feed, h moldcast.Header) (id uint16, isIEX bool) {
	return uint16(h.Flags >> 8), f.Name == IEXName // The lowest byte of Flags is the header's reserved byte.
}

// IsFailover reports whether NYSE has marked a stored packet as part of a failover.
func IsFailover(f moldcast.Feed, h moldcast.Header) bool {
	return f.Name == (NYSE{}).Properties().Name && byte(h.Flags) == nyseFailover
}

// SendTime returns the venue's send time of a packet of the named feed, or 0 if it has none.
func SendTime(feed string, m moldcast.Messages, h moldcast.Header) moldcast.Stamp {
	// A packet of CME is stored whole, as one message. Its time follows the 4 bytes of its sequence.
	if framed := m.Framed(); feed == CMEName && len(framed) >= moldcast.LengthSize+cmeHeader {
		return moldcast.Stamp(le.Uint64(framed[moldcast.LengthSize+4:]))
	}
	return h.Sent
}

// EndsSession reports whether the last of some messages ends a session of IEX or Cboe. At these
// venues the end is a numbered message, so a retransmission may contain it. It does not allocate.
func EndsSession(feed string, m moldcast.Messages) bool {
	var last []byte
	for m.Len() > 0 {
		last = m.Next()
	}
	return feed == IEXName && isIEXEnd(last) || feed == CboeName && len(last) > 1 && last[1] == cboeEndOfSession
}

// An Envelope describes the framing bytes that a FramingSpec stores together with the venue's messages. Package fields
// needs it to find the messages among them.
type Envelope struct {
	Header int // the bytes before the first message, if whole datagrams are stored
	// A stored message with fewer bytes than Shortest is only a placeholder for a message within the previous datagram.
	Shortest  int
	BigEndian bool

	// Each message has its length in this field, which does not count Omitted bytes. The width is 0 without one.
	LengthAt, LengthWidth, Omitted int
}

// EnvelopeOf returns the zero Envelope for a recording that has no FramingSpec.
func EnvelopeOf(f moldcast.Feed) Envelope {
	s, err := NewFramingSpec(f.Name, f.Spec)
	if err != nil {
		return Envelope{}
	}
	return Envelope{
		// minWhole is 0 if the messages are stored one by one, and Header is then 0 too.
		Header: min(s.header, s.properties.minWhole), Shortest: s.properties.minWhole, BigEndian: !s.length.isLittle,
		LengthAt: s.length.offset, LengthWidth: s.length.width, Omitted: int(s.length.add),
	}
}
