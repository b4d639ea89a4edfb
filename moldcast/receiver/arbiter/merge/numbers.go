package merge

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

const (
	// maxRollOver is how many messages may be missing across a roll-over. After a
	// longer gap, the low numbers count as a restart.
	maxRollOver = 1 << 24

	// maxLineLag is how much later than another line a slow line of a file may deliver a packet.
	maxLineLag = time.Minute
)

// Number converts a sequence to the count of t, which continues after a roll-over.
// It accepts a number from the wire, or one in the count of any take. 0 stays 0, which means no number.
func (t *Take) Number(q moldcast.Seq) moldcast.Seq {
	if t == nil || q == 0 || !t.channel.Feed.RollsOver {
		return q
	}
	q = feed.OnWire(q)
	if t.HighWaterMark == 0 {
		return q
	}
	q += t.HighWaterMark - feed.OnWire(t.HighWaterMark)
	switch {
	case q < t.HighWaterMark && q+feed.Lap-t.HighWaterMark <= maxRollOver:
		return q + feed.Lap
	case q > max(t.HighWaterMark, feed.Lap) && q-t.HighWaterMark > feed.Lap/2:
		return q - feed.Lap // The packet is from before the roll-over.
	}
	return q
}

// BeginsAfterRollOver reports whether the numbers have rolled over between a packet of a
// file and t. The packet cannot belong to t, because its number would have to be below 1.
func (t *Take) BeginsAfterRollOver(p *Packet) bool {
	if !t.channel.Feed.RollsOver || p.Origin == nil || t.HighWaterMark == 0 {
		return false
	}
	farAbove := t.Number(p.First) > t.HighWaterMark+feed.Lap/2
	later := p.Timed() && time.Duration(p.Stamp-t.History.To) > maxLineLag
	return farAbove && !later
}

// TimeApart returns the time between a packet of a file and the packets of t.
func (t *Take) TimeApart(p *Packet) time.Duration {
	before := time.Duration(t.History.From - p.Stamp)
	switch {
	case t.History.From == 0, !p.Timed() && p.First == t.HighWaterMark:
		return 0
	case t.BeginsAfterRollOver(p):
		return max(before, continuity.NewDay)
	case before > time.Hour && p.First > t.HighWaterMark && p.Timed():
		return max(before, continuity.NewDay) // Higher numbers cannot precede their take.
	}
	return max(0, before, time.Duration(p.Stamp-t.History.To))
}
