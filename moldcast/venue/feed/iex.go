package feed

import (
	"encoding/hex"
	"errors"
	"math"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// IEX is the framing of TOPS, DEEP and DEEP+. See: IEX Transport Specification v1.
//
//	offset  type    field
//	 0      u8      version: 1
//	 1      u8      reserved
//	 2      u16 LE  protocol: 0x8003 TOPS, 0x8004 DEEP, 0x8005 DEEP+
//	 4      u32 LE  channel
//	 8      u32 LE  session
//	12      u16 LE  bytes after this header
//	14      u16 LE  message count; 0 is a heartbeat with the next sequence
//	16      i64 LE  stream offset: the bytes of all earlier messages, with their lengths
//	24      i64 LE  first sequence
//	32      i64 LE  send time, ns since 1970
//	40              messages, each after its length as u16 LE
//
// The System Event "End of Messages" is the last message of a session. The name of
// a session is its number in 8 hex digits. Unless the channel is 1, the lowest 2
// hex digits of the channel follow.
type IEX struct{}

const (
	iexHeader       = 40
	iexUsualChannel = 1
	iexEndSize      = 10 // of the System Event: 'S', 'C' and a time
)

var (
	errIEXVersion = errors.New("the version is not 1")
	iexMessages   = layout{header: 2, length: func(m []byte) int { return 2 + int(le.Uint16(m)) }}
)

// Properties implements Framing.
func (IEX) Properties() Properties {
	return Properties{
		Name: IEXName, Covers: CoversChannel, Counts: CountsMessages, Restart: RestartSession, Heartbeats: HeartbeatNext,
		Lasts:          moldcast.LastsName,
		Retransmission: "TCP or UDP requests for the current session",
		Snapshot:       "SNAP over TCP; its answer has the last sequence",
		Quiet:          time.Second, MaxCount: moldcast.MaxCount,
	}
}

// Parse implements Framing.
func (IEX) Parse(b []byte, p *Packet) error {
	p.begin(b)
	switch {
	case len(b) < iexHeader:
		return errShort
	case b[0] != 1:
		return errIEXVersion
	case int(le.Uint16(b[12:])) != len(b)-iexHeader:
		return errSize
	}
	rest, count := b[iexHeader:], le.Uint16(b[14:])
	p.First = moldcast.Seq(le.Uint64(b[24:]))
	switch {
	case p.First == 0:
		return moldcast.ErrSeqZero
	case p.First > math.MaxUint64-moldcast.Seq(count):
		return moldcast.ErrSeqOverflow
	}
	for range count {
		withLength, after, err := iexMessages.cut(rest)
		if err != nil {
			return err
		}
		message := withLength[iexMessages.header:]
		p.add(message)
		p.Last = isIEXEnd(message)
		rest = after
	}
	if len(rest) > 0 {
		return moldcast.ErrTrailing
	}
	p.Unit = le.Uint32(b[4:])
	hex.Encode(p.Session[:], []byte{b[11], b[10], b[9], b[8], byte(p.Unit)}) // the session, highest byte first
	if p.Unit == iexUsualChannel {
		copy(p.Session[8:], "  ")
	}
	// Flags keeps the reserved byte and the protocol, so that Append can restore them.
	p.Header = moldcast.Header{Sent: moldcast.Stamp(le.Uint64(b[32:])), Offset: le.Uint64(b[16:]), Flags: le.Uint32(b) >> 8}
	if count == 0 {
		p.withoutMessages(moldcast.Heartbeat, p.First)
	}
	return nil
}

// Append implements Framing.
func (IEX) Append(dst []byte, p *Packet) []byte {
	dst = le.AppendUint32(dst, p.Header.Flags<<8|1) // the version 1, the reserved byte and the protocol
	dst = le.AppendUint32(dst, p.Unit)
	dst = le.AppendUint32(dst, iexSessionNumber(p.Session))
	dst = le.AppendUint16(dst, uint16(len(p.Msgs.Framed())))
	dst = le.AppendUint16(dst, uint16(p.Msgs.Len()))
	dst = le.AppendUint64(dst, p.Header.Offset)
	dst = le.AppendUint64(dst, uint64(p.First))
	dst = le.AppendUint64(dst, uint64(p.Header.Sent))
	for m := p.Msgs; m.Len() > 0; {
		message := m.Next()
		dst = append(le.AppendUint16(dst, uint16(len(message))), message...)
	}
	return dst
}

func iexSessionNumber(s moldcast.Session) uint32 {
	var number [4]byte
	_, _ = hex.Decode(number[:], s[:8]) // Parse has written these digits.
	return be.Uint32(number[:])
}

// isIEXEnd reports whether a message is the system event "End of Messages".
func isIEXEnd(message []byte) bool { return len(message) == iexEndSize && string(message[:2]) == "SC" }
