package judge

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file has rule 7: the number 1 proves nothing across an outage.
//
// The opening of a take is the time in which its heartbeats announce message 1. Every session begins so. A heartbeat before an
// outage may therefore be of another session than the packets after it, whichever number those have:
//
//	sent        heartbeat(1) heartbeat(1) 1 2 3 end heartbeat(1) 1 2 3 4 5 6
//	received    heartbeat(1) [               outage               ] 3 4 5 6
//
// So an opening is proved only while some site keeps receiving its heartbeats.

// openingOf returns the time from the first heartbeat with the number 1 to the first packet of another kind. Without such a
// packet, it reaches the last heartbeat. The packets must be in the order of time.
func openingOf(packets []Packet) (opening Times) {
	for _, p := range packets {
		opening.Add(p.Time)
		if p.Next > 1 || p.IsEnd {
			break
		}
	}
	return opening
}

// outagesInOpening returns the parts of the opening of a take in which a whole session may have passed.
func (d *day) outagesInOpening(t *take) []Times {
	var received ledger.TimeSet
	for _, p := range t.Awaited {
		received.Add(p.Times)
	}
	if !d.IsImported { // The pause between two files counts only if heartbeats are missing.
		received.Remove(d.outagesIn(t.opening)...)
	}
	return received.Missing(t.opening)
}

// hasTradedBefore reports whether a take has had a message within the hours, and one before a time.
func (d *day) hasTradedBefore(at moldcast.Stamp) bool {
	return slices.ContainsFunc(d.ordered, func(t *take) bool { return t.hours.hasMessage && t.messages.From < at })
}

// unlinkedHours returns the outages in openings that lie within the hours, and that no other take covers.
func (d *day) unlinkedHours() (all []Times) {
	for _, gap := range d.proved.Missing(d.judgedHours()) {
		all = append(all, d.unlinked.Within(gap)...)
	}
	return all
}
