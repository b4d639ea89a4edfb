package judge

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/uptime"
)

// This file has rule 6: the hours must be proved by the given times, and also after all of them are converted to our clock.
// Each node of a bucket has its own clock, and each of these is ours in turn.

// byAllClocks returns the worst result, because nothing shows which of two clocks is right.
func byAllClocks(f Facts) Result {
	f.hidden = prove(f).hiddenOutages()
	given := byGivenTimes(f)
	result := given
	for _, c := range f.conversions() {
		if converted := byGivenTimes(f.convertedBy(c)); converted.Verdict.IsWorseThan(result.Verdict) {
			result = converted
			result.ClockAhead = c.largest()
		}
	}
	for i, u := range result.Unproved {
		if !slices.Contains(given.Unproved, u) {
			result.Unproved[i].Cause = ClockOffset
		}
	}
	for _, clock := range f.uncomparedClocks() {
		if byGivenTimes(f.without(clock)).Verdict.IsWorseThan(result.Verdict) {
			result.Trusted = append(result.Trusted, clock)
		}
	}
	return result
}

// Significant returns the offsets of more than a second. A smaller one may be only the delay of a line.
func Significant(offsets []Offset) []Offset {
	return only(offsets, func(o Offset) bool { return o.Ahead.Abs() > moldcast.ClockSkew })
}

// A conversion says how far each clock is ahead of that of one node.
type conversion map[Clock]time.Duration

// largest returns the offset that is furthest from 0, and of two such the positive one.
func (c conversion) largest() (ahead time.Duration) {
	for _, a := range c {
		if cmp.Or(cmp.Compare(a.Abs(), ahead.Abs()), cmp.Compare(a, ahead)) > 0 {
			ahead = a
		}
	}
	return ahead
}

// conversions returns two for each node. A clock may have drifted or stepped between its measurements.
// Its lowest offset is then the worst for the open, and its highest one for the close.
func (f Facts) conversions() (all []conversion) {
	var nodes []string
	for _, o := range Significant(f.Offsets) {
		nodes = append(nodes, o.Base, o.Clock.Node)
	}
	for _, node := range slices.Compact(slices.Sorted(slices.Values(nodes))) {
		all = append(all, f.conversionTo(node, slices.Min), f.conversionTo(node, slices.Max))
	}
	return all
}

// conversionTo chooses one of the offsets of each clock. That of a peer was measured by the node that has used the peer.
func (f Facts) conversionTo(node string, choose func([]time.Duration) time.Duration) conversion {
	ahead := func(clock Clock, base string) time.Duration {
		var measured []time.Duration
		for _, o := range f.Offsets {
			if o.Clock == clock && o.Base == base {
				measured = append(measured, o.Ahead)
			}
		}
		if len(measured) == 0 {
			return 0
		}
		return choose(measured)
	}
	c := conversion{}
	for _, o := range f.Offsets {
		own, peer := Clock{Node: o.Clock.Node}, Clock{Node: o.Clock.Node, Owner: Peer}
		c[own] = ahead(own, node)
		c[peer] = c[own] + ahead(peer, peer.Node)
	}
	maps.DeleteFunc(c, func(_ Clock, ahead time.Duration) bool { return ahead.Abs() <= moldcast.ClockSkew })
	return c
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
		for j, p := range t.Packets {
			t.Packets[j].Time -= moldcast.Stamp(c[p.Clock])
		}
	}
	return f
}

func (c conversion) convert(t Times, clock Clock) Times {
	ahead := moldcast.Stamp(c[clock])
	return Times{From: t.From - ahead, To: min(t.To, Forever+min(ahead, 0)) - ahead}
}

// uncomparedClocks returns those that have timed a packet, and were never measured. The clock of a single node needs no measurement.
func (f Facts) uncomparedClocks() []Clock {
	clocks := f.clocks()
	nodes := len(only(clocks, func(c Clock) bool { return c.Owner == Us }))
	return only(clocks, func(c Clock) bool {
		isCompared := slices.ContainsFunc(f.Offsets, func(o Offset) bool { return o.Clock == c })
		isOnlyNode := c.Owner == Us && nodes == 1
		return !isCompared && !isOnlyNode || c.Owner == Peer && f.HasUncomparedPeer
	})
}

// clocks returns those that have timed a packet.
func (f Facts) clocks() (clocks []Clock) {
	for _, t := range f.Takes {
		for _, p := range t.Packets {
			if !slices.Contains(clocks, p.Clock) {
				clocks = append(clocks, p.Clock)
			}
		}
	}
	return clocks
}

// without returns the facts without all that one clock has timed.
func (f Facts) without(clock Clock) Facts {
	f = f.clone()
	f.Processes = only(f.Processes, func(p uptime.Process) bool { return Clock{Node: p.Node} != clock })
	f.Watched = only(f.Watched, func(w Period) bool { return w.Clock != clock })
	for i, t := range f.Takes {
		f.Takes[i].Packets = only(t.Packets, func(p Packet) bool { return p.Clock != clock })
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
	}
	return f
}
