package feed

import (
	"math"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Cboe is the framing of PITCH 2.x, the Sequenced Unit Header. See: Cboe US
// Equities/Options Multicast Depth of Book 2.41.66.
//
//	offset  type    field
//	0       u16 LE  size of the datagram
//	2       u8      message count; 0 is a heartbeat with the next sequence
//	3       u8      unit
//	4       u32 LE  first sequence; 0 if the packet is outside the sequence
//	8               messages, each with u8 length (counting itself), u8 type
//
// Each unit has its own numbers, which begin at 1 each day. No packet announces
// that. The message End of Session is the last one, but heartbeats may follow.
type Cboe struct{}

const (
	cboeHeader       = 8
	cboeEndOfSession = 0x2D
)

// cboeMessages says how readAll splits a packet: a message has a header of 2 bytes, and its first byte is its length.
var cboeMessages = layout{header: 2, length: func(m []byte) int { return int(m[0]) }}

// Properties implements Framing.
func (Cboe) Properties() Properties {
	return Properties{
		Name: CboeName, Covers: CoversUnit, Counts: CountsMessages, Restart: RestartSequence, Heartbeats: HeartbeatNext,
		Lasts:          moldcast.LastsDay,
		Retransmission: "TCP requests for the newest 1,000,000 messages, answered on other groups",
		Snapshot:       "a spin server for each unit; its image has the last sequence",
		RollsOver:      true, Quiet: time.Second, MaxCount: math.MaxUint8,
		HasGroups: true,
	}
}

// Parse implements Framing.
func (Cboe) Parse(b []byte, p *Packet) error {
	p.begin(b)
	if err := checkSize(b, cboeHeader); err != nil {
		return err
	}
	p.Unit, p.First = uint32(b[3]), moldcast.Seq(le.Uint32(b[4:]))
	last, err := cboeMessages.readAll(b[cboeHeader:], int(b[2]), p)
	if last == nil { // an error, a heartbeat, or a packet outside the sequence
		return err
	}
	p.Last = last[1] == cboeEndOfSession
	return nil
}

// Append implements Framing. A recording counts on beyond 32 bits, so OnWire turns its sequence into the venue's again.
func (Cboe) Append(dst []byte, p *Packet) []byte {
	dst = le.AppendUint16(dst, uint16(cboeHeader+bareSize(p.Msgs)))
	dst = append(dst, byte(p.Msgs.Len()), byte(p.Unit))
	return appendBare(le.AppendUint32(dst, uint32(OnWire(p.First))), p.Msgs)
}
