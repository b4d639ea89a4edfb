package feed

import (
	"cmp"
	"errors"
	"math"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// NYSE is the framing of the Pillar and XDP feeds. See: NYSE Pillar Common
// Client Specification 2.4p, sections 2, 4.1 and 5.
//
//	offset  type    field
//	 0      u16 LE  size of the datagram
//	 2      u8      delivery flag: 1 heartbeat, 10 failover, 11 original, 12 reset,
//	                13 and 15 retransmitted, 17 to 20 refresh, 21 unavailable
//	 3      u8      message count; 0 is a heartbeat with the next sequence
//	 4      u32 LE  first sequence
//	 8      u32 LE  send time, seconds since 1970
//	12      u32 LE  nanoseconds
//	16              messages, each with u16 LE size (counting itself), u16 LE type
//
// A Sequence Number Reset (type 1) uses the number 1. Its flag is 12, or 10 after a
// failover. Packets with the flags 17 to 21 are outside the channel's sequence.
type NYSE struct{}

const (
	nyseHeader        = 16
	nyseResetMessage  = 1
	nyseStreamMessage = 455 // begins each packet of XDP Options

	nyseHeartbeat, nyseFailover, nyseOriginal, nyseReset = 1, 10, 11, 12
	nyseResent, nyseResentPart                           = 13, 15
	nyseFirstRefresh, nyseUnavailable                    = 17, 21
)

var (
	errNYSEFlag  = errors.New("the delivery flag is unknown")
	nyseMessages = layout{header: 4, length: func(m []byte) int { return int(le.Uint16(m)) }}
)

// ErrNYSEStreams refuses the packets of XDP Options. As one sequence, they would seem to lose and contradict messages.
var ErrNYSEStreams = errors.New("it is NYSE XDP Options, whose streams share one group but have their own numbers; that is not supported")

// Properties implements Framing.
func (NYSE) Properties() Properties {
	return Properties{
		Name: NYSEName, Covers: CoversChannel, Counts: CountsMessages, Restart: RestartSequence, Heartbeats: HeartbeatNext,
		Lasts:          moldcast.LastsDay,
		Retransmission: "TCP requests for the whole day, answered on other groups",
		Snapshot:       "refresh groups; each symbol has its own last sequence",
		Endless:        true, RollsOver: true, Quiet: time.Second, MaxCount: math.MaxUint8,
		HasGroups: true,
	}
}

// Parse implements Framing.
func (NYSE) Parse(b []byte, p *Packet) error {
	p.begin(b)
	if err := checkSize(b, nyseHeader); err != nil {
		return err
	}
	if len(b) >= nyseHeader+nyseMessages.header && le.Uint16(b[nyseHeader+2:]) == nyseStreamMessage {
		return ErrNYSEStreams
	}
	flag := b[2]
	switch flag {
	case nyseHeartbeat, nyseFailover, nyseOriginal, nyseReset, nyseResent, nyseResentPart:
		p.First = moldcast.Seq(le.Uint32(b[4:]))
		p.Resent = flag == nyseResent || flag == nyseResentPart
	default: // The packet is outside the sequence, so p.First stays 0.
		if flag < nyseFirstRefresh || flag > nyseUnavailable {
			return errNYSEFlag
		}
		p.Unavailable = flag == nyseUnavailable
	}
	last, err := nyseMessages.readAll(b[nyseHeader:], int(b[3]), p)
	if last == nil { // an error, a heartbeat, or a packet outside the sequence
		return err
	}
	p.Header = newHeader(uint32(flag), le.Uint32(b[8:]), le.Uint32(b[12:]))
	p.Reset = (flag == nyseReset || flag == nyseFailover) && le.Uint16(b[nyseHeader+2:]) == nyseResetMessage
	return nil
}

// Append implements Framing.
func (NYSE) Append(dst []byte, p *Packet) []byte {
	seconds, nanos := splitTime(p.Header)
	dst = le.AppendUint16(dst, uint16(nyseHeader+bareSize(p.Msgs)))
	dst = append(dst, cmp.Or(byte(p.Header.Flags), nyseOriginal), byte(p.Msgs.Len()))
	dst = le.AppendUint32(dst, uint32(OnWire(p.First)))
	return appendBare(le.AppendUint32(le.AppendUint32(dst, seconds), nanos), p.Msgs)
}

// nyseFlagUnknown reports whether h lacks the flag with which its messages were first sent. That is so if they
// were stored from a retransmission, or without a header.
func nyseFlagUnknown(h moldcast.Header) bool {
	flag := byte(h.Flags)
	return flag == 0 || flag == nyseResent || flag == nyseResentPart
}

// nyseBeginsWithReset reports whether the first message of p is a Sequence Number Reset.
func nyseBeginsWithReset(p *moldcast.Piece) bool {
	msgs := p.Msgs
	if p.First != 1 || msgs.Len() == 0 {
		return false
	}
	first := msgs.Next()
	return len(first) >= nyseMessages.header && le.Uint16(first[2:]) == nyseResetMessage
}
