package feed

import (
	"bytes"
	"cmp"
	"encoding/hex"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the packets with which a venue begins again while its handlers keep running. A replay needs them to play a
// recording several times.

// A Renewal is the way in which a feed makes its handlers discard what they have built.
type Renewal uint8

// The renewals.
const (
	NoRenewal Renewal = iota // We know of none.
	BySession                // A session with another name begins.
	ByReset                  // A message with the number 1 restarts the numbers.
	ByClear                  // A message empties the books, and the numbers continue.
)

// RenewalOf returns the Renewal of a feed.
//
// Cboe's Unit Clear (PITCH 2.41, type 0x97) and CME's Channel Reset (Client Systems Wiki, "MDP 3.0 - Channel Reset") are
// ordinary numbered messages, which both venues may send after a failure during the day. Neither restarts the numbers. Cboe does
// that only between two days, and CME between two weeks ("MDP 3.0 - SBE Technical Headers").
func RenewalOf(name string) Renewal {
	return map[string]Renewal{moldcast.DefaultFeed: BySession, IEXName: BySession, NYSEName: ByReset, CboeName: ByClear, CMEName: ByClear}[name]
}

// A VenueChannel has the venue's numbers for a feed. Only NYSE has products. An unknown number is 0.
type VenueChannel struct{ Product, Channel uint32 }

// Renewing returns the packet that renews a feed for the n-th time, before the recorded packet first, whose times it gets.
// It has no messages if the feed needs none. If first begins with such a message itself, the result replaces that one.
// The caller sets its number.
func Renewing(name string, n int, first moldcast.Piece, c VenueChannel) (p moldcast.Piece, replaces bool) {
	p = moldcast.Piece{Time: first.Time, Arrival: first.Arrival}
	var m []byte
	switch name {
	case CboeName:
		const unitClear = 0x97
		m = le.AppendUint32([]byte{6, unitClear}, 0) // Its nanoseconds are 0.
	case CMEName:
		m = cmeChannelReset(first.Msgs.Next(), c.Channel)
	case NYSEName:
		const size = 14
		replaces = nyseBeginsWithReset(&first)
		numbers := []byte{byte(c.Product), byte(c.Channel)}
		if recorded := first.Msgs.Next(); replaces && len(recorded) >= size {
			numbers = recorded[size-2 : size]
		}
		// Each reset has a time of its own, because a receiver takes an equal one for a copy from its other line.
		p.Header = moldcast.Header{Sent: cmp.Or(first.Header.Sent, first.Time) + moldcast.Stamp(n), Flags: nyseReset}
		seconds, nanos := splitTime(p.Header)
		m = le.AppendUint16(le.AppendUint16(nil, size), nyseResetMessage)
		m = append(le.AppendUint32(le.AppendUint32(m, seconds), nanos), numbers...)
	default:
		return p, false
	}
	p.Msgs = moldcast.MessagesOf(moldcast.AppendMessage(nil, m), 1)
	return p, replaces
}

// cmeChannelReset returns a datagram with a ChannelReset, which has the send time and the schema of a recorded one.
// The template is the same in all versions of CME's schema.
func cmeChannelReset(recorded []byte, channel uint32) []byte {
	const size, block, template, endOfEvent, entrySize = 24, 9, 4, 0x80, 2
	var headers [cmeHeader + cmeMessageHeader]byte
	copy(headers[:], recorded)
	le.PutUint16(headers[cmeHeader:], size)
	le.PutUint16(headers[cmeHeader+2:], block)
	le.PutUint16(headers[cmeHeader+4:], template)
	m := append(headers[:], headers[4:cmeHeader]...) // TransactTime
	m = append(m, endOfEvent)
	m = append(le.AppendUint16(m, entrySize), 1) // A group with one entry follows.
	return le.AppendUint16(m, uint16(channel))   // ApplID
}

// IEXSessionAfter returns the name of the IEX session whose number is n above that of s.
func IEXSessionAfter(s moldcast.Session, n uint32) moldcast.Session {
	hex.Encode(s[:], be.AppendUint32(nil, iexSessionNumber(s)+n))
	return s
}

// Relabel returns the datagram of a recorded control packet for another session, and for the position m.Next. It is for the
// feeds that have a Renewal.
func Relabel(name string, m moldcast.ControlPacket, session moldcast.Session) []byte {
	d := bytes.Clone(m.Datagram)
	renumber := func(field []byte, q moldcast.Seq) {
		if isNumbered := le.Uint32(field) != 0; isNumbered {
			le.PutUint32(field, uint32(OnWire(q)))
		}
	}
	switch {
	case len(d) == 0: // The packet has no datagram of its own.
	case name == IEXName:
		le.PutUint32(d[8:], iexSessionNumber(session))
	case name == CMEName: // It is a heartbeat that repeats the last number.
		renumber(d, m.Next-1)
	case m.Kind == moldcast.Heartbeat:
		renumber(d[4:], m.Next)
	}
	return d
}
