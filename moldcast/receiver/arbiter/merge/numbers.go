package merge

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file relates the numbers and times of a packet to those of a Take. Some venues send 32-bit sequence numbers, which
// roll over after one lap (feed.Lap). A take keeps counting in 64 bits, so each number from the wire must be placed in the
// right lap. An import also needs the distance in time, because files come in any order.
//
// A take is the recording of one run of a sender's numbers. Its HighWaterMark is one past its highest known message, or 0
// while it is empty. It was received from History.From to History.To. Only a packet of a file has an Origin.

const (
	// maxRollOver is how many messages may be missing across a roll-over. After a
	// longer gap, the low numbers count as a restart.
	maxRollOver = 1 << 24

	// maxLineLag is how much later than another line a slow line of a file may deliver a packet.
	maxLineLag = time.Minute
)

// Number converts q to the numbering of t, by choosing the lap that fits the high-water mark. q may be from the wire or in
// the numbering of any take. 0 means no number, and stays 0. t may be nil.
func (t *Take) Number(q moldcast.Seq) moldcast.Seq {
	if t == nil || q == 0 || !t.channel.Feed.RollsOver {
		return q
	}
	q = feed.OnWire(q)
	if t.HighWaterMark == 0 {
		return q
	}
	q += t.HighWaterMark - feed.OnWire(t.HighWaterMark) // Begin with the lap of the high-water mark.
	switch {
	case q < t.HighWaterMark && q+feed.Lap-t.HighWaterMark <= maxRollOver:
		return q + feed.Lap // The numbers have just rolled over.
	case q > max(t.HighWaterMark, feed.Lap) && q-t.HighWaterMark > feed.Lap/2:
		return q - feed.Lap // The packet is from before the roll-over.
	}
	return q
}

// BeginsAfterRollOver reports whether t begins just after a roll-over, and p is a packet of a file from before it. The
// packet cannot belong to t, because its number in t would have to be below 1. It shows as a number far above t that was
// not received after t.
func (t *Take) BeginsAfterRollOver(p *Packet) bool {
	if !t.channel.Feed.RollsOver || p.Origin == nil || t.HighWaterMark == 0 {
		return false
	}
	farAbove := t.Number(p.First) > t.HighWaterMark+feed.Lap/2
	later := p.Timed() && time.Duration(p.Stamp-t.History.To) > maxLineLag
	return farAbove && !later
}

// TimeApart returns how long before or after t a packet of a file was received, or 0 if that was during t. A packet whose
// number rules out t counts as at least 12 hours (continuity.NewDay) apart.
func (t *Take) TimeApart(p *Packet) time.Duration {
	before := time.Duration(t.History.From - p.Stamp)
	switch {
	case t.History.From == 0: // The times of t are unknown.
		return 0
	case !p.Timed() && p.First == t.HighWaterMark: // The file has no times, but continues t exactly.
		return 0
	case t.BeginsAfterRollOver(p):
		return max(before, continuity.NewDay)
	case before > time.Hour && p.First > t.HighWaterMark && p.Timed():
		return max(before, continuity.NewDay) // Higher numbers cannot precede their take.
	}
	return max(0, before, time.Duration(p.Stamp-t.History.To))
}
