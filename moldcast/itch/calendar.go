package itch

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

// Samples is the number of messages from which a Calendar learns.
const Samples = 100

// A Calendar gives dates to the timestamps of a session, which are only times of day.
//
// A message gets the earliest date that puts it neither well before the first message, nor
// almost a day behind its packet. That holds for a live session of any length, and for a
// day that was replayed at another speed. The date depends on no other message. So a wrong
// time has no consequences, and a reader may begin anywhere.
type Calendar struct {
	samples     int
	firstOfDay  time.Duration
	firstPacket moldcast.Stamp
	first       moldcast.Stamp
	earliest    moldcast.Stamp

	today, tomorrow date // of the last call
}

// Learn takes the first messages of a session in order, and ignores later ones.
func (c *Calendar) Learn(timeOfDay time.Duration, packet moldcast.Stamp) {
	if c.samples == Samples {
		return
	}
	c.samples++
	overMidnight := 24*hour + moldcast.Stamp(timeOfDay-c.firstOfDay)
	switch {
	case c.samples == 1:
		c.begin(timeOfDay, packet)
	case timeOfDay >= c.firstOfDay:
	case overMidnight < longestNight+max(0, packet-c.firstPacket):
		c.samples = Samples
	default: // The first time may have been wrong.
		c.begin(timeOfDay, packet)
	}
}

// begin gives the first message the date of its packet, unless midnight lies between the two.
func (c *Calendar) begin(timeOfDay time.Duration, packet moldcast.Stamp) {
	day := dateOf(packet)
	for _, near := range []date{dateOf(packet - slack), dateOf(packet + slack)} {
		if t := near.at(timeOfDay, packet); t > packet-slack && t < packet+slack {
			day = near
		}
	}
	c.firstOfDay = timeOfDay
	c.firstPacket = packet
	c.first = day.at(timeOfDay, packet)
	c.earliest = max(day.start, c.first-slack)
}

// At returns the instant of a timestamp whose packet has the given time.
func (c *Calendar) At(timeOfDay time.Duration, packet moldcast.Stamp) moldcast.Stamp {
	expected := c.first + packet - c.firstPacket
	earliest := max(c.earliest, expected-24*hour+slack)
	if earliest < c.today.start || earliest >= c.today.end {
		c.today = dateOf(earliest)
		c.tomorrow = dateOf(c.today.end)
	}
	if t := c.today.at(timeOfDay, packet); t >= earliest {
		return t
	}
	return c.tomorrow.at(timeOfDay, packet)
}

// A date is a day in New York. It has 23 or 25 hours if the clocks change at 02:00.
type date struct{ start, end moldcast.Stamp }

func dateOf(t moldcast.Stamp) date {
	year, month, day := t.Time().In(Zone()).Date()
	start := time.Date(year, month, day, 0, 0, 0, 0, Zone())
	return date{moldcast.StampOf(start), moldcast.StampOf(start.AddDate(0, 0, 1))}
}

// at returns when the clocks show a time. The packet decides in the hour that they show twice.
func (d date) at(timeOfDay time.Duration, packet moldcast.Stamp) moldcast.Stamp {
	const longestDelay = hour / 12
	change := d.start + 2*hour
	before := d.start + moldcast.Stamp(timeOfDay)
	after := d.end - 24*hour + moldcast.Stamp(timeOfDay)
	if after < change || before < change && before > packet-longestDelay {
		return before
	}
	return after
}
