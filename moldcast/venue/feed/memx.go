package feed

import (
	"errors"
	"math"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// MEMX is the framing of the MEMOIR feeds. See: MEMX-UDP 1.1.
//
//	offset  type    field
//	 0      u8      type: 0 heartbeat, 1 session shutdown, 2 messages
//	 1      u8      header length: 18
//	 2      u64 BE  session
//	10      u64 BE  first sequence; in the types 0 and 1 the last one sent, or 0
//	18      u16 BE  message count, only in type 2
//	20              messages, each after its length as u16 BE
//
// A packet of type 2 is also a valid MoldUDP64 packet. The name of a session is
// its number in 10 bytes: the 8 bytes of the wire, and two spaces.
type MEMX struct{}

const (
	memxHeader                            = 18
	memxHeartbeat, memxShutdown, memxData = 0, 1, 2
)

var (
	errMEMXHeader = errors.New("the header length is not 18")
	errMEMXType   = errors.New("the packet type is not 0, 1 or 2")
	errNoMessages = errors.New("a data packet has no messages")
)

// Properties implements Framing.
func (MEMX) Properties() Properties {
	return Properties{
		Name: MEMXName, Covers: CoversChannel, Counts: CountsMessages, Restart: RestartSession, Heartbeats: HeartbeatLast,
		Lasts:          moldcast.LastsName,
		Retransmission: "MEMX-TCP requests for the current session",
		Snapshot:       "over TCP; its last message has the last sequence",
		Quiet:          time.Second, MaxCount: moldcast.MaxCount, MayBeSBE: true,
	}
}

// Parse implements Framing.
func (MEMX) Parse(b []byte, p *Packet) (err error) {
	p.begin(nil) // No datagram is kept, because Append can rebuild each one from the fields.
	switch {
	case len(b) < memxHeader:
		return errShort
	case b[1] != memxHeader:
		return errMEMXHeader
	case b[0] > memxData:
		return errMEMXType
	case b[0] == memxData: // The parser of MoldUDP64 reads the first 10 bytes as the session, which is corrected below.
		p.Packet, err = moldcast.Parse(b)
		if err == nil && p.Kind != moldcast.Data {
			err = errNoMessages
		}
	case len(b) > memxHeader: // From here on, it is a heartbeat or a shutdown.
		return moldcast.ErrTrailing
	case be.Uint64(b[10:]) == math.MaxUint64:
		return moldcast.ErrSeqOverflow
	default:
		p.Kind, p.First = moldcast.Heartbeat, moldcast.Seq(be.Uint64(b[10:]))+1 // First is always the next sequence.
		if b[0] == memxShutdown {
			p.Kind = moldcast.End
		}
	}
	copy(p.Session[:], b[2:10])
	copy(p.Session[8:], "  ")
	return err
}

// Append implements Framing.
func (MEMX) Append(dst []byte, p *Packet) []byte {
	typ, seq := byte(memxData), p.First
	switch p.Kind {
	case moldcast.Heartbeat:
		typ, seq = memxHeartbeat, p.First-1
	case moldcast.End:
		typ, seq = memxShutdown, p.First-1
	}
	dst = append(append(dst, typ, memxHeader), p.Session[:8]...)
	dst = be.AppendUint64(dst, uint64(seq))
	if typ != memxData {
		return dst
	}
	return append(be.AppendUint16(dst, uint16(p.Msgs.Len())), p.Msgs.Framed()...)
}
