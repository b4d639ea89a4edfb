package judge

import (
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/uptime"
)

// This file finds the outages of a capture that a step of a clock hides, be it ours or another one (rule 6 of the package).
// Here the capture is down while the venue sends the session T. Its clock is then set back, so the sessions S and U seem
// to cover all the time:
//
//	true time    S S S end   [ down, while T is sent ]   U U U
//	the clock    S S S end
//	                 U U U
//
// The numbers of the files do not depend on a clock. They still show which packets came before a restart of the capture, and
// which after it.
//
// A take is one run of a sender's numbers. A source is another site, from which a repair has copied packets with their times.
//
// A day has the Facts of one channel on one date: its trading hours, the processes of the capture, the measured offsets
// between clocks, and some timed packets of each take. d.ordered has the takes by the time of their first packet, and
// d.receiving the times in which a capture was running with working lines. A take isReplaced if its heartbeats have gone on
// beside a later take. This file changes none of that. It returns each outage as Unproved: a period, and the reason why a
// message may have been sent unnoticed within it.

// hiddenOutages returns the outages that may hide a session of the date, although the times do not show them. A restart is
// harmless if one take has run on both sides of it, if it lies outside the hours, or if another site has covered it.
func (d *day) hiddenOutages() (all []Unproved) {
	// Differences of less than uptime.Brief, one second, are too short to hide a session.
	for _, stored := range d.allRestarts() {
		r := d.restartOf(stored)
		// This is the highest time that the clock has shown before the first packet of the next process.
		highest := max(r.stopped, stored.Started)
		var outage Unproved
		switch {
		case highest > r.started+uptime.Brief: // The clock of this capture has gone back.
			outage = Unproved{Times{From: r.started, To: highest}, ClockSetBack}
		case r.started >= r.stopped+uptime.Brief && d.hasOtherClockStepped(r.clock.Node):
			// The outage is visible, but the times of the site that seems to cover it cannot be trusted.
			outage = Unproved{Times{From: r.stopped, To: r.started}, ClockOffset}
		default:
			continue
		}
		if !r.isBridged && d.isConcernedBy(r) && !d.isCoveredElsewhere(r) {
			all = append(all, outage)
		}
	}
	return all
}

// allRestarts returns the restarts of our capture, and those of each source that has timed a packet of the date.
func (f Facts) allRestarts() (all []Restart) {
	for node, r := range uptime.Restarts(f.Processes) {
		all = append(all, Restart{r, Clock{Node: node}})
	}
	clocks := f.clocks()
	for _, r := range f.Restarts {
		if slices.Contains(clocks, r.Clock) && !slices.Contains(all, r) {
			all = append(all, r)
		}
	}
	return all
}

// A restart is a Restart with what the packets of the date show about it.
type restart struct {
	clock   Clock
	stopped moldcast.Stamp // the highest time before the restart
	started moldcast.Stamp // the lowest time after it

	wasSynchronized     bool // a time daemon kept the clock right before the restart, so only later times can be wrong
	hasBefore, hasAfter bool // the date has a session on that side
	isBridged           bool // one take has run on both sides, so its numbers show all that was sent
}

// restartOf sorts the packets of the restarted capture into those before and after the restart, by the numbers of their files.
// FirstFile is the first file of the new process.
func (d *day) restartOf(stored Restart) restart {
	r := restart{clock: stored.Clock, stopped: stored.Stopped, started: stored.Started, wasSynchronized: stored.WasSynchronized}
	for _, t := range d.ordered {
		var ranBefore, runsAfter bool
		var hadBegun bool // Heartbeats with the number 1 bridge no outage (rule 7).
		for _, p := range t.Packets {
			switch {
			case p.Clock != r.clock, p.File == 0: // Another capture has received the packet, or its file is unknown.
			case p.File < stored.FirstFile && p.IsCopied:
				// The file number of a copied packet may be too low. Its time may lie after the restart, so r.stopped ignores it.
				ranBefore = true
				hadBegun = hadBegun || p.Next > 1
			case p.File < stored.FirstFile:
				r.stopped = max(r.stopped, p.Time)
				ranBefore = true
				hadBegun = hadBegun || p.Next > 1
			default:
				r.started = min(r.started, p.Time)
				// A repeated end does not show that the take still runs. Nor does a heartbeat that goes on beside a later
				// take.
				runsAfter = runsAfter || p.hasMessages() || !p.IsEnd && !t.isReplaced
			}
		}
		// A repair may store no packets of a take that we have received ourselves. That take may lie on either side of a source's restart.
		isTimed := slices.ContainsFunc(t.Packets, func(p Packet) bool { return p.Clock == r.clock })
		isUnplaced := !isTimed && !d.isOurCapture(r.clock) && slices.ContainsFunc(t.Packets, Packet.isOurs)
		r.hasBefore = r.hasBefore || ranBefore || isUnplaced
		r.hasAfter = r.hasAfter || runsAfter || isUnplaced
		r.isBridged = r.isBridged || hadBegun && runsAfter
	}
	return r
}

func (f Facts) isOurCapture(clock Clock) bool {
	return slices.ContainsFunc(f.Processes, func(p uptime.Process) bool { return clock == Clock{Node: p.Node} })
}

// hasOtherClockStepped reports whether a node has measured two different offsets of one clock.
func (f Facts) hasOtherClockStepped(node string) bool {
	// Each map says how far each clock is ahead of the node's, by the lowest or by the highest measurement. Differences of up
	// to ClockSkew may be only the delay of a line.
	lowest, highest := f.measuredFrom(node, slices.Min), f.measuredFrom(node, slices.Max)
	hasStepped := func(o Offset) bool {
		return o.Clock.Owner != Venue && highest[o.Clock]-lowest[o.Clock] > moldcast.ClockSkew
	}
	return slices.ContainsFunc(Significant(f.Offsets), hasStepped)
}

// isConcernedBy reports whether the outage may lie within the hours, or between two sessions of a date without hours.
// If the earlier clock was right, the outage has begun at r.stopped. If the later one was, it has ended at r.started.
func (d *day) isConcernedBy(r restart) bool {
	if d.Kind == DateWithoutHours {
		return r.hasBefore && r.hasAfter
	}
	judged := d.judgedHours()
	isWithin := func(at moldcast.Stamp) bool { return judged.From <= at && at < judged.To }
	isStartWrong := r.wasSynchronized && r.started < r.stopped
	return isWithin(r.stopped) || isWithin(r.started) && !isStartWrong
}

// isCoveredElsewhere reports whether another capture was receiving during the whole outage, or
// other clocks show one take on both sides. The ends of the outage get the offsets that make it longest.
func (d *day) isCoveredElsewhere(r restart) bool {
	// Collect how far any other clock may be ahead of the restarted one, whichever of the two has measured that.
	offsets := slices.Collect(maps.Values(d.measuredFrom(r.clock.Node, slices.Min)))
	offsets = slices.AppendSeq(offsets, maps.Values(d.measuredFrom(r.clock.Node, slices.Max)))
	for _, o := range d.Offsets {
		if o.Clock == r.clock {
			offsets = append(offsets, -o.Ahead)
		}
	}
	var outage Times
	outage.Add(r.stopped+moldcast.Stamp(slices.Min(offsets)), r.started+moldcast.Stamp(slices.Max(offsets)))
	outage.To++ // A period excludes its end.
	// Only the part within the hours needs to be covered.
	if judged := d.judgedHours(); d.Kind != DateWithoutHours && outage.From < judged.To && judged.From < outage.To {
		outage = Times{From: max(outage.From, judged.From), To: min(outage.To, judged.To)}
	}
	// Prove the date again without the restarted clock. Times without a site name (Peer) may be those of the restarted source.
	others := prove(d.timedBy(func(c Clock) bool {
		mayBeThatSource := c.Owner == Peer && !d.isOurCapture(r.clock)
		return c != r.clock && !mayBeThatSource
	}))
	var ourClock Clock // The restart of a source does not spoil what we have proved ourselves.
	for _, t := range others.withOnlyClock(ourClock).ordered {
		others.receiving.Add(t.messages)
	}
	spans := func(t *take) bool { return t.opening.To <= outage.From && outage.To <= t.active.To && !t.isReplaced }
	return !others.receiving.Lacks(outage) || slices.ContainsFunc(others.ordered, spans)
}
