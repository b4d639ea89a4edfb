package fields

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	hour = moldcast.Stamp(time.Hour)

	// slack is how far the clocks of the venue and of a live recording may differ.
	slack = 2 * hour
	// longestNight is the longest pause that is taken for a step over midnight, and not for a wrong time.
	longestNight = 9 * hour
)

// SampleSize is the number of messages that Detect and AreITCH need, and from which a Calendar learns.
const SampleSize = 100

// A Calendar gives dates to the timestamps of ITCH and PITCH, which are only times of day in New York. The date on which a
// packet was recorded is not enough: a session may pass midnight, and a recording may come from a replay at another time or
// speed. So Learn dates the first message of the session, and At dates any other message relative to it.
//
// A message gets the earliest date that puts it neither well before the first message, nor almost a day behind its packet.
// If a session begins on Monday at 21:00, then 23:30 is on Monday and 00:10 on Tuesday. That holds for a live session of
// any length, and for a day that was replayed at another speed. The date depends on no other message. So a wrong time has
// no consequences, and a reader may begin anywhere.
type Calendar struct {
	samples     int            // the calls of Learn so far
	firstOfDay  time.Duration  // the timestamp of the first message
	firstPacket moldcast.Stamp // the time of its packet
	first       moldcast.Stamp // its timestamp with the date
	earliest    moldcast.Stamp // no message is dated before it
	isLive      bool           // The times of the packets follow the venue's clock.

	today, tomorrow localDay // cached from the last call of At
}

// IsEmpty reports whether Learn was never called.
func (c *Calendar) IsEmpty() bool { return c.samples == 0 }

// Learn takes the first messages of a session in order, and ignores later ones.
func (c *Calendar) Learn(timeOfDay time.Duration, packet moldcast.Stamp) {
	if c.samples == SampleSize {
		return
	}
	c.samples++
	switch {
	case c.samples == 1:
		c.begin(timeOfDay, packet)
	case timeOfDay >= c.firstOfDay: // It agrees with the first time.
	case c.hasPassedMidnight(timeOfDay, packet):
		c.samples = SampleSize // Stop learning, because further times of the new day would lie below the first one too.
	default: // The first time may have been wrong.
		c.begin(timeOfDay, packet)
	}
}

// hasPassedMidnight reports whether a time of day that is below the first one belongs to the next day. If the pause between
// the two would be too long for that, the first time was probably wrong.
func (c *Calendar) hasPassedMidnight(timeOfDay time.Duration, packet moldcast.Stamp) bool {
	longest := longestNight
	_, fitsPacket := dateNear(timeOfDay, packet)
	firstIsAlone := c.samples == 2 // No other message has confirmed it.
	fitsBetterThanFirst := fitsPacket && !c.isLive
	if firstIsAlone || fitsBetterThanFirst { // The first time is suspect, so only a short pause counts as midnight.
		longest = slack
	}
	step := 24*hour + moldcast.Stamp(timeOfDay-c.firstOfDay)
	return step < longest+max(0, packet-c.firstPacket)
}

// dateNear returns the date that puts a time close to its packet, or else the date of the packet.
func dateNear(timeOfDay time.Duration, packet moldcast.Stamp) (_ localDay, isClose bool) {
	for _, near := range []localDay{dateOf(packet + slack), dateOf(packet - slack)} {
		if t := near.at(timeOfDay, packet); t > packet-slack && t < packet+slack {
			return near, true
		}
	}
	return dateOf(packet), false
}

// begin dates the first message.
func (c *Calendar) begin(timeOfDay time.Duration, packet moldcast.Stamp) {
	day, isClose := dateNear(timeOfDay, packet)
	c.isLive = isClose
	c.firstOfDay = timeOfDay
	c.firstPacket = packet
	c.first = day.at(timeOfDay, packet)
	c.earliest = max(day.start, c.first-slack)
}

// At returns the instant of a timestamp whose packet has the given time.
func (c *Calendar) At(timeOfDay time.Duration, packet moldcast.Stamp) moldcast.Stamp {
	expected := c.first + packet - c.firstPacket // if the venue's clock has advanced as much as that of the packets
	earliest := max(c.earliest, expected-24*hour+slack)
	if earliest < c.today.start || earliest >= c.today.end {
		c.today = dateOf(earliest)
		c.tomorrow = dateOf(c.today.end)
	}
	today := c.today.at(timeOfDay, packet)
	if today >= earliest {
		return today
	}
	tomorrow := c.tomorrow.at(timeOfDay, packet)
	if c.isLive && tomorrow > expected+longestNight {
		return today // The timestamp is wrong. Dated in the past, it cannot advance a reader's clock.
	}
	return tomorrow
}

// A localDay is a day in New York. It has 23 or 25 hours if the clocks change at 02:00.
type localDay struct{ start, end moldcast.Stamp }

func dateOf(t moldcast.Stamp) localDay {
	year, month, day := t.Time().In(NewYork()).Date()
	start := time.Date(year, month, day, 0, 0, 0, 0, NewYork())
	return localDay{moldcast.StampOf(start), moldcast.StampOf(start.AddDate(0, 0, 1))}
}

// at returns the instant at which the clocks of New York show a time on this day. When summer time ends, they show one hour
// twice, and the time of the packet decides.
func (d localDay) at(timeOfDay time.Duration, packet moldcast.Stamp) moldcast.Stamp {
	const longestDelay = hour / 12 // from a message to its packet
	change := d.start + 2*hour
	// These are the instants by the clocks before and after the change. On most days they are equal.
	before := d.start + moldcast.Stamp(timeOfDay)
	after := d.end - 24*hour + moldcast.Stamp(timeOfDay)
	if after < change || before < change && before > packet-longestDelay {
		return before
	}
	return after
}
