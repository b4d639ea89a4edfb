package judge

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/uptime"
)

// This file has rule 6 of the verdict on a date: it must not depend on which of two clocks is right. Facts are all that is known
// about one channel on that date. byGivenTimes applies the other rules to them, and trusts each time. Time is proved if the
// packets show that nothing was missed in it.
//
// A repair copies packets with the times of another site. If that site's clock is 37 s ahead, its packet of 16:00:10 was
// really sent before a close at 16:00, and does not prove the last seconds. So the date is judged with the times as they are
// given, and again after all of them are converted to our clock. The worst result counts.
//
// In a bucket, each node has its own clock, and each of these serves as ours in turn. So does the clock of each source (a site
// from which a repair has copied) that has measured an offset, because a copy must not get a better verdict than its source.
//
// A Clock's Owner is Us for a named node or site, Peer for a site that has not named itself, and Venue for the time within a
// fetched message.
// Us is the zero value, so Clock{Node: n} is the clock of n itself. An Offset says how far its Clock is ahead of that of the
// node Base. Facts has times in Processes (the runs of our capture), Watched (the periods that sources and imported files
// cover) and Takes (the recordings).

// byAllClocks returns the worst result, because nothing shows which of two clocks is right.
func byAllClocks(f Facts) Result {
	// The outages that a stepped clock hides are found once, from the given times, and count in each conversion.
	f.hidden = prove(f).hiddenOutages()
	given := byGivenTimes(f)
	result := given
	for _, c := range f.conversions() {
		if converted := byGivenTimes(f.convertedBy(c)); converted.Verdict.IsWorseThan(result.Verdict) {
			result = converted
			result.ClockAhead = c.largest()
		}
	}
	// Time that is unproved only after a conversion is blamed on the offset.
	for i, u := range result.Unproved {
		if !slices.Contains(given.Unproved, u) {
			result.Unproved[i].Cause = ClockOffset
		}
	}
	// A clock without a measured offset cannot be converted. Report it as trusted if the verdict is worse without it.
	uncompared := f.uncomparedClocks()
	if len(uncompared) > 0 && byGivenTimes(f.without(uncompared...)).Verdict.IsWorseThan(result.Verdict) {
		result.Trusted = uncompared
	}
	return result
}

// Significant returns the offsets of more than a second. A smaller one may be only the delay of a line.
func Significant(offsets []Offset) []Offset {
	return only(offsets, func(o Offset) bool { return o.Ahead.Abs() > moldcast.ClockSkew })
}

// A conversion says how far each clock is ahead of that of one node.
type conversion map[Clock]time.Duration

// largest returns the offset that is furthest from 0. In a tie, it prefers the positive one.
func (c conversion) largest() (ahead time.Duration) {
	for _, a := range c {
		if cmp.Or(cmp.Compare(a.Abs(), ahead.Abs()), cmp.Compare(a, ahead)) > 0 {
			ahead = a
		}
	}
	return ahead
}

// conversions returns two conversions for each node that has measured a significant offset. A clock may have drifted or
// stepped between the measurements. Its lowest offset is then the worst case for the open, and its highest one for the close.
func (f Facts) conversions() (all []conversion) {
	var nodes []string
	for _, o := range Significant(f.Offsets) {
		nodes = append(nodes, o.Base)
	}
	for _, node := range slices.Compact(slices.Sorted(slices.Values(nodes))) {
		all = append(all, f.conversionTo(node, slices.Min), f.conversionTo(node, slices.Max))
	}
	return all
}

// conversionTo returns the significant offsets of the other sites' clocks from that of a node. Where there are several
// measurements, choose picks one. A time without a site name may come from any of these clocks, so choose picks among all.
func (f Facts) conversionTo(node string, choose func([]time.Duration) time.Duration) conversion {
	c := f.measuredFrom(node, choose)
	// Only the clocks of other sites are converted, not that of the node itself or of the venue.
	maps.DeleteFunc(c, func(clock Clock, _ time.Duration) bool { return clock == Clock{Node: node} || clock.Owner == Venue })
	others := slices.Collect(maps.Values(c))
	for _, clock := range f.clocks() {
		if clock.Owner == Peer && len(others) > 0 {
			c[clock] = choose(others)
		}
	}
	isInsignificant := func(_ Clock, ahead time.Duration) bool { return ahead.Abs() <= moldcast.ClockSkew }
	maps.DeleteFunc(c, isInsignificant)
	return c
}

// measuredFrom chooses one offset for each clock that a node has measured. It then adds the clocks that those sites have
// measured, and so on: if B is 3 s ahead of the node and C is 2 s ahead of B, then C gets 5 s.
func (f Facts) measuredFrom(node string, choose func([]time.Duration) time.Duration) conversion {
	c := conversion{Clock{Node: node}: 0}
	for {
		next := map[Clock][]time.Duration{}
		for _, o := range f.Offsets {
			if base := (Clock{Node: o.Base}); c.has(base) && !c.has(o.Clock) {
				next[o.Clock] = append(next[o.Clock], c[base]+o.Ahead)
			}
		}
		if len(next) == 0 {
			return c
		}
		for clock, measured := range next {
			c[clock] = choose(measured)
		}
	}
}

func (c conversion) has(clock Clock) bool {
	_, has := c[clock]
	return has
}

// convertedBy returns the facts with all times on one clock.
func (f Facts) convertedBy(c conversion) Facts {
	f = f.clone()
	for i, p := range f.Processes {
		f.Processes[i].Times = c.convert(p.Times, Clock{Node: p.Node})
	}
	for i, w := range f.Watched {
		f.Watched[i].Times = c.convert(w.Times, w.Clock)
	}
	for i := range f.Takes {
		t := &f.Takes[i]
		t.isConverted = true
		for j, r := range t.Repeated {
			t.Repeated[j].Times = c.convert(r.Times, r.Clock)
		}
		for j, a := range t.Awaited {
			t.Awaited[j].Times = c.convert(a.Times, a.Clock)
		}
		for j, p := range t.Packets {
			t.Packets[j].Time -= moldcast.Stamp(c[p.Clock])
		}
	}
	return f
}

// convert moves a period from a clock to that of the node. An end at Forever does not overflow.
func (c conversion) convert(t Times, clock Clock) Times {
	ahead := moldcast.Stamp(c[clock])
	return Times{From: t.From - ahead, To: min(t.To, Forever+min(ahead, 0)) - ahead}
}

// uncomparedClocks returns the clocks that have timed a packet, and were never compared with ours. Our own clock needs no
// comparison, unless several nodes have recorded.
func (f Facts) uncomparedClocks() []Clock {
	ours := f.clocksOf(Packet.isOurs)
	isSingleNode := len(ours) == 1
	isCompared := map[Clock]bool{}
	for _, own := range ours {
		for clock := range f.measuredFrom(own.Node, slices.Min) {
			isCompared[clock] = isCompared[clock] || clock != own || isSingleNode
			// A recovery stream supplies its times without a site name. They count as compared once any source is.
			if isSource := clock != own && clock.Owner != Venue; isSource {
				isCompared[Clock{Node: own.Node, Owner: Peer}] = true
			}
		}
	}
	// HasUncomparedPeer says that an unnamed site has supplied times, and that none of the offsets is its own.
	return only(f.clocks(), func(c Clock) bool { return !isCompared[c] || c.Owner == Peer && f.HasUncomparedPeer })
}

// clocks returns each clock that has timed a packet.
func (f Facts) clocks() []Clock { return f.clocksOf(func(Packet) bool { return true }) }

// clocksOf returns the clocks of the packets that counts accepts.
func (f Facts) clocksOf(counts func(Packet) bool) (clocks []Clock) {
	for _, t := range f.Takes {
		for _, p := range t.Packets {
			if counts(p) && !slices.Contains(clocks, p.Clock) {
				clocks = append(clocks, p.Clock)
			}
		}
	}
	return clocks
}

// without returns the facts without everything that these clocks have timed.
func (f Facts) without(clocks ...Clock) Facts {
	return f.timedBy(func(c Clock) bool { return !slices.Contains(clocks, c) })
}

// timedBy returns the facts with the times of only those clocks that keep accepts.
func (f Facts) timedBy(keep func(Clock) bool) Facts {
	keepPeriod := func(p Period) bool { return keep(p.Clock) }
	f.Processes = only(f.Processes, func(p uptime.Process) bool { return keep(Clock{Node: p.Node}) })
	f.Watched = only(f.Watched, keepPeriod)
	f.Takes = slices.Clone(f.Takes)
	for i, t := range f.Takes {
		f.Takes[i].Packets = only(t.Packets, func(p Packet) bool { return keep(p.Clock) })
		f.Takes[i].Repeated = only(t.Repeated, keepPeriod)
		f.Takes[i].Awaited = only(t.Awaited, keepPeriod)
	}
	return f
}

// clone returns a copy whose times may be changed.
func (f Facts) clone() Facts {
	f.Processes = slices.Clone(f.Processes)
	f.Watched = slices.Clone(f.Watched)
	f.Takes = slices.Clone(f.Takes)
	for i, t := range f.Takes {
		f.Takes[i].Packets = slices.Clone(t.Packets)
		f.Takes[i].Repeated = slices.Clone(t.Repeated)
		f.Takes[i].Awaited = slices.Clone(t.Awaited)
	}
	return f
}
