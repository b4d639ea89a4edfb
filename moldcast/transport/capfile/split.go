package capfile

import (
	"encoding/binary"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// Split returns the packets of the feed f that receive offload has merged into b. With that feature (GRO), the capturing
// host joins consecutive datagrams under one UDP header before the capture sees them. Only the feed's own
// headers can separate them again.
//
// Split returns nil unless b consists exactly of two or more valid packets. It overwrites scratch.
func Split(f feed.Framing, b []byte, scratch *feed.Packet) (parts [][]byte) {
	if size := claimedSize(f, b); size == 0 || size >= len(b) {
		return nil
	}
	var session moldcast.Session
	for p := scratch; len(b) > 0; {
		size := min(claimedSize(f, b), len(b))
		if f.Parse(b[:size], p) != nil {
			return nil
		}
		// Garbage easily passes for a heartbeat. So the session may change only with a plausible name, and in a packet that
		// has messages or the first number.
		newSession := Plausible(f, p.Session) && (p.Kind == moldcast.Data || p.First == 1)
		if len(parts) > 0 && p.Session != session && !newSession {
			return nil
		}
		session = p.Session
		parts = append(parts, b[:size])
		b = b[size:]
	}
	return parts
}

// claimedSize returns the size that the first packet in b claims, or 0 if it claims none.
func claimedSize(f feed.Framing, b []byte) int {
	const iexHeader, memxHeader = 40, 18 // bytes
	const memxData = 2                   // the type of a packet with messages
	le := binary.LittleEndian
	var head [iexHeader]byte // Missing bytes read as 0. Parse refuses such a packet.
	copy(head[:], b)
	switch f := f.(type) {
	case *feed.FramingSpec: // a framing that is described by a text instead of code
		return f.ClaimedSize(b)
	case feed.MoldUDP64:
		return moldSize(b)
	case feed.MEMX:
		if head[0] != memxData {
			return memxHeader
		}
		return moldSize(b)
	case feed.IEX:
		return iexHeader + int(le.Uint16(head[12:]))
	case feed.Cboe, feed.NYSE:
		return int(le.Uint16(head[:]))
	case feed.CTA:
		return int(be.Uint16(head[1:]))
	case feed.CME:
		return cmeSize(b)
	}
	return 0
}

// moldSize adds up the lengths of the messages, because a MoldUDP64 header has only their count. MEMX has the same layout.
func moldSize(b []byte) int {
	if len(b) < moldcast.HeaderSize {
		return 0
	}
	size, count := moldcast.HeaderSize, be.Uint16(b[18:])
	for ; count != moldcast.EndCount && count > 0 && size+moldcast.LengthSize <= len(b); count-- {
		size += moldcast.LengthSize + int(be.Uint16(b[size:]))
	}
	return size
}

// cmeSize finds the next packet header, because that of CME has neither a size nor a count. It stands where a message would begin,
// and has nearly the same send time.
func cmeSize(b []byte) int {
	const sentAt, header = 4, 12
	le, size := binary.LittleEndian, header
	sent := func(at int) moldcast.Stamp { return moldcast.Stamp(le.Uint64(b[at+sentAt:])) }
	for size+header <= len(b) && apart(sent(size), sent(0)).Abs() > time.Second {
		size += max(int(le.Uint16(b[size:])), 1)
	}
	if size+header > len(b) {
		return len(b)
	}
	return size
}
