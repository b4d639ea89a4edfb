package judge

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// byAllClocks is rule 6. Nothing shows which of two clocks is right, so the worst result counts.
func byAllClocks(f Facts) Result {
	result := byGivenTimes(f)
	for _, offset := range Significant(f.Offsets) {
		if corrected := byGivenTimes(f.correctedBy(offset)); corrected.Verdict.IsWorseThan(result.Verdict) {
			result = corrected
			result.Offset = offset
			for i := range result.Unproved {
				result.Unproved[i].Cause = ClockOffset
			}
		}
	}
	for _, clock := range []Clock{PeerClock, VenueClock} {
		isCompared := slices.ContainsFunc(f.Offsets, func(o Offset) bool { return o.Clock == clock })
		isTrusted := !isCompared || clock == PeerClock && f.HasUncomparedPeer
		if isTrusted && byGivenTimes(f.without(clock)).Verdict.IsWorseThan(result.Verdict) {
			result.Trusted = append(result.Trusted, clock)
		}
	}
	return result
}

// Significant returns the offsets of more than a second. A smaller one may be only the delay of a line.
func Significant(offsets []Offset) []Offset {
	return only(offsets, func(o Offset) bool { return o.Ahead.Abs() > moldcast.ClockSkew })
}

// correctedBy returns the facts with the times of another clock converted to ours.
func (f Facts) correctedBy(o Offset) Facts {
	ahead := moldcast.Stamp(o.Ahead)
	// The clock of these periods is unknown, so each one counts both as it is and converted.
	withBothTimes := func(periods []Times) (both []Times) {
		for _, t := range periods {
			both = append(both, t, Times{From: t.From - ahead, To: min(t.To, Forever+min(ahead, 0)) - ahead})
		}
		return both
	}
	f.Watched = withBothTimes(f.Watched)
	if o.Clock == OurClock {
		f.Stops = slices.Clone(f.Stops)
		for i, stop := range f.Stops {
			f.Stops[i].Times = Times{From: stop.From - ahead, To: stop.To - ahead}
		}
	}
	return f.withEachTake(func(t *Take) {
		t.isCorrected = true
		t.Repeated = withBothTimes(t.Repeated)
		for i, p := range t.Packets {
			if p.Clock == o.Clock {
				t.Packets[i].Time -= ahead
			}
		}
	})
}

// without returns the facts without the packets of one clock.
func (f Facts) without(clock Clock) Facts {
	return f.withEachTake(func(t *Take) {
		t.Packets = slices.DeleteFunc(t.Packets, func(p Packet) bool { return p.Clock == clock })
	})
}

// withEachTake passes a copy of each take and of its packets to change.
func (f Facts) withEachTake(change func(*Take)) Facts {
	f.Takes = slices.Clone(f.Takes)
	for i := range f.Takes {
		f.Takes[i].Packets = slices.Clone(f.Takes[i].Packets)
		change(&f.Takes[i])
	}
	return f
}
