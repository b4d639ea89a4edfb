package feed

import (
	"errors"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// CME is the framing of the incremental feeds of MDP 3.0. See: CME Group Client
// Systems Wiki, "MDP 3.0 - Packet and Message Headers".
//
//	offset  type    field
//	 0      u32 LE  sequence of the packet
//	 4      u64 LE  send time, ns since 1970
//	12              messages up to the end, each with five u16 LE: size (counting
//	                itself), block length, template, schema, version
//
// The sequence counts packets, so the whole datagram is stored as one message.
// The numbers begin at 1 each week. No packet announces that.
//
// The specification does not say whether a heartbeat (template 12) uses a number. It is
// parsed as if it did. If it repeats a number instead, the recording keeps it as a
// packet outside the sequence.
type CME struct{}

const (
	cmeHeader, cmeMessageHeader = 12, 10
	cmeHeartbeat                = 12 // the template
)

var (
	errCMEBlock = errors.New("the block of a message is longer than the message")
	cmeMessages = layout{header: cmeMessageHeader, length: func(m []byte) int { return int(le.Uint16(m)) }}
)

// Properties implements Framing.
func (CME) Properties() Properties {
	return Properties{
		Name: CMEName, Covers: CoversChannel, Counts: CountsPackets, Restart: RestartSequence, Heartbeats: HeartbeatOwn,
		Lasts:          moldcast.LastsWeek,
		Retransmission: "TCP requests for the last 24 hours",
		Snapshot:       "a loop on other groups; each snapshot has the last packet's sequence",
		Endless:        true, RollsOver: true, Quiet: 30 * time.Second, MaxCount: 1, MayBeSBE: true,
	}
}

// Parse implements Framing.
func (CME) Parse(b []byte, p *Packet) (err error) {
	if len(b) < cmeHeader+cmeMessageHeader {
		return errShort
	}
	for rest := b[cmeHeader:]; len(rest) > 0; {
		var message []byte
		message, rest, err = cmeMessages.cut(rest)
		if err != nil {
			return err
		}
		if blockLength := int(le.Uint16(message[2:])); blockLength > len(message)-cmeMessageHeader {
			return errCMEBlock
		}
	}
	if err := (Raw{}).Parse(b, p); err != nil { // This makes the whole datagram the only message of p.
		return err
	}
	firstTemplate := le.Uint16(b[cmeHeader+4:])
	p.Repeatable = firstTemplate == cmeHeartbeat // Its number may be used twice.
	p.First = moldcast.Seq(le.Uint32(b))
	if p.First == 0 {
		p.withoutMessages(moldcast.Unsequenced, 0)
	}
	return nil
}

// Append implements Framing. The stored datagram gets the number p.First, which differs from its own in a repeated replay.
func (CME) Append(dst []byte, p *Packet) []byte {
	at := len(dst)
	dst = Raw{}.Append(dst, p)
	if len(dst)-at >= cmeHeader && p.First != 0 {
		le.PutUint32(dst[at:], uint32(OnWire(p.First)))
	}
	return dst
}
