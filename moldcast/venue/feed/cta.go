package feed

import (
	"cmp"
	"errors"
	"math"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// CTA is the framing of the consolidated US feeds CTS (trades) and CQS (quotes). See: SIAC, CTS and CQS Pillar
// Multicast Output Specifications.
//
//	offset  type    field
//	 0      u8      version
//	 1      u16 BE  size of the datagram
//	 3      char    feed: T for CTS, Q for CQS
//	 4      char    O original, V retransmitted
//	 5      u32 BE  first sequence
//	 9      u8      message count
//	10      u32 BE  send time, seconds since 1970
//	14      u32 BE  nanoseconds
//	18      u16 BE  checksum: the sum of all other bytes
//	20              messages, each with u16 BE length (counting itself), category, type
//
// A zero byte pads an odd size. These messages of category C have a packet of their own:
//
//	A  Start of Day     has the number 0
//	T  Line Integrity   is the heartbeat, and has the last number sent
//	L  Reset            uses the new number, which may be higher or lower
//	Z  End of Day       uses a number, and may be sent several times
type CTA struct{}

const ctaHeader, ctaChecksumAt = 20, 18

var (
	errCTAFeed     = errors.New("the feed is not T or Q, or its retransmission flag is not O or V")
	errCTAChecksum = errors.New("the checksum of the block is wrong")
	errCTAPad      = errors.New("the block is not padded with a zero to an even size")
	ctaMessages    = layout{header: 4, length: func(m []byte) int { return int(be.Uint16(m)) }}
)

// Properties implements Framing.
func (CTA) Properties() Properties {
	return Properties{
		Name: "cta", Covers: CoversChannel, Counts: CountsMessages, Restart: RestartSequence, Heartbeats: HeartbeatLast,
		Lasts:          moldcast.LastsDay,
		Retransmission: "TCP requests for the whole day, answered on other groups",
		Snapshot:       "unknown",
		ResetsUp:       true, RollsOver: true, Quiet: 10 * time.Second, MaxCount: math.MaxUint8,
		HasGroups: true,
	}
}

// Parse implements Framing.
func (CTA) Parse(b []byte, p *Packet) error {
	p.begin(b)
	switch {
	case len(b) < ctaHeader:
		return errShort
	case int(be.Uint16(b[1:])) != len(b):
		return errSize
	case b[3] != 'T' && b[3] != 'Q' || b[4] != 'O' && b[4] != 'V':
		return errCTAFeed
	case be.Uint16(b[ctaChecksumAt:]) != ctaChecksum(b):
		return errCTAChecksum
	}
	last, rest, err := ctaMessages.read(b[ctaHeader:], int(b[9]), p) // It adds the messages to p, and returns the last one.
	isPadded := len(b)%2 == 0 && (len(rest) == 0 || len(rest) == 1 && rest[0] == 0)
	switch {
	case err != nil:
		return err
	case last == nil:
		return errNoMessages
	case !isPadded:
		return errCTAPad
	}
	var control byte // the type of a message of category C that is alone in its packet, or 0
	if last[2] == 'C' && p.Msgs.Len() == 1 {
		control = last[3]
	}
	p.First = moldcast.Seq(be.Uint32(b[5:]))
	p.Resent = b[4] == 'V'
	p.Reset = !p.Resent && (control == 'L' || control == 'A')
	p.Last, p.Repeatable = control == 'Z', control == 'Z'
	switch {
	case control == 'T', p.Reset && p.First == 0: // Neither uses a number, and p.First+1 is the next one.
		p.withoutMessages(moldcast.Heartbeat, p.First+1)
	case p.First == 0:
		p.withoutMessages(moldcast.Unsequenced, 0)
	default:
		flags := uint32(b[0])<<16 | uint32(b[3])<<8 | uint32(b[4]) // version, feed, and O or V; Append restores them
		p.Header = newHeader(flags, be.Uint32(b[10:]), be.Uint32(b[14:]))
	}
	return nil
}

// Append implements Framing.
func (CTA) Append(dst []byte, p *Packet) []byte {
	start := len(dst)
	flags := p.Header.Flags
	pad := bareSize(p.Msgs) % 2
	seconds, nanos := splitTime(p.Header)
	dst = append(dst, byte(flags>>16))
	dst = be.AppendUint16(dst, uint16(ctaHeader+bareSize(p.Msgs)+pad))
	dst = append(dst, cmp.Or(byte(flags>>8), 'T'), cmp.Or(byte(flags), 'O'))
	dst = append(be.AppendUint32(dst, uint32(OnWire(p.First))), byte(p.Msgs.Len()))
	dst = be.AppendUint32(be.AppendUint32(dst, seconds), nanos)
	dst = appendBare(append(dst, 0, 0), p.Msgs) // The zeros are room for the checksum.
	if pad > 0 {
		dst = append(dst, 0)
	}
	be.PutUint16(dst[start+ctaChecksumAt:], ctaChecksum(dst[start:]))
	return dst
}

func ctaChecksum(block []byte) (sum uint16) {
	for _, c := range block {
		sum += uint16(c)
	}
	return sum - uint16(block[ctaChecksumAt]) - uint16(block[ctaChecksumAt+1])
}
