package judge

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file turns a period, such as the trading hours, into sequence numbers. The verdict on a date needs them to tell whether
// a loss concerns the period, and whether packets cover the period from end to end. A lost message has no time, so the packets
// around the period decide which numbers may have been sent within it:
//
//	                      open               close
//	packets     1 2 3 4    |    7 8 9 ...  90  |    95 96
//	seqs                5 ........................ 94
//
// The messages 5 and 6 may have been sent on either side of the open, so they count as within the hours.
//
// The methods only read the take. t.Seqs are its numbers, and t.HasEnded says that it has an End of Session. t.Packets is a
// sample: the first and the last packet, and those on both sides of the period's borders. Each has its time and its numbers
// from First up to Next, which are equal in a heartbeat.

// An enclosure says how the packets of a take (one run of the sender's numbers) lie around a period.
type enclosure struct {
	seqs moldcast.Range // the messages that may have been sent within the period

	hasStart, hasEnd bool // a packet before or after the period, or message 1 or an End of Session, limits seqs on that side
	isOutside        bool // the period lacks a beginning or an end, and has no packet

	hasPacket  bool // a packet lies within the period
	isActive   bool // a packet within the period is no End of Session
	hasMessage bool // a packet within the period has messages
}

// enclose places the packets of t around a period. It returns the zero value for the zero period.
func (t *take) enclose(period Times) (e enclosure) {
	if period == (Times{}) {
		return e
	}
	// The range inside reaches from the lowest message that has arrived within or after the period, to
	// the highest one within or before it. So a single wrong time never makes the result narrower.
	inside := moldcast.Range{First: ledger.MaxSeq}
	for _, p := range only(t.Packets, Packet.hasMessages) {
		if p.Time >= period.From {
			inside.First = min(inside.First, p.First)
		}
		if p.Time < period.To {
			inside.Next = max(inside.Next, p.Next)
		}
	}
	e.seqs = ledger.Onward(1)
	for _, p := range t.Packets {
		switch {
		case p.Time <= period.From && p.First <= inside.First: // Both its time and its numbers lie before the period.
			e.hasStart = true
			e.seqs.First = max(e.seqs.First, min(p.Next, inside.First))
		case p.Time >= period.To && p.First >= inside.Next: // Both lie after the period.
			e.hasEnd = true
			e.seqs.Next = min(e.seqs.Next, p.First)
		case period.From < p.Time && p.Time < period.To:
			e.hasPacket = true
			e.isActive = e.isActive || !p.IsEnd
			e.hasMessage = e.hasMessage || p.hasMessages()
		}
	}
	t.checkSides(&e, period)
	return e
}

// checkSides corrects hasStart and hasEnd. It distrusts a side that rests on one outlying time, and closes an unbounded side
// of the period with the bounds of the session. Nothing precedes message 1 or follows an end, whatever their times are.
func (t *take) checkSides(e *enclosure, period Times) {
	var times []moldcast.Stamp
	for _, p := range t.Packets {
		times = append(times, p.Time)
	}
	times = slices.Compact(times) // A wrong time must not be confirmed by its own copy.

	// A single packet that is more than LongestPause (a minute) from all others closes no side, because its time may be wrong.
	//
	// Times that were converted to another site's clock have passed this check before. They would fail it now, because
	// t.Packets is dense only at the unconverted borders of the period.
	last := len(times) - 1
	isFirstSure := last > 0 && (times[1] <= period.From || times[1]-times[0] <= LongestPause)
	isLastSure := last > 0 && (times[last-1] >= period.To || times[last]-times[last-1] <= LongestPause)
	beginsSession := t.Seqs.First == 1
	reachesEndOfSession := t.HasEnded && e.seqs.Next == t.Seqs.Next
	e.hasStart = e.hasStart && (isFirstSure || t.isConverted || beginsSession)
	e.hasEnd = e.hasEnd && (isLastSure || t.isConverted || reachesEndOfSession)

	if period.From == 0 { // The period has no beginning.
		e.isOutside = !e.hasPacket
		e.hasStart = beginsSession && e.hasPacket
	}
	if period.To == Forever {
		e.isOutside = !e.hasPacket
		e.hasEnd = t.HasEnded && e.hasPacket
	}
}
