package judge

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/uptime"
)

// This file has the rest of rule 6. If a clock has stepped, ours or another one, then two takes may seem to cover the outage between them.
// But the numbers of our files still show which packets came before a restart, and which after it.
//
//	true time    S S S end   [ down, while T is sent ]   U U U
//	the clock    S S S end
//	                 U U U

// hiddenOutages returns the outages of the date that may hide a session, although the times may not show that.
func (d *day) hiddenOutages() (all []Unproved) {
	for previous, next := range uptime.Restarts(d.Processes) {
		r := d.restartOf(previous, next)
		highest := max(r.stopped, next.From) // that the clock has shown before the first packet of the next process
		var outage Unproved
		switch {
		case highest > r.started+uptime.Brief:
			outage = Unproved{Times{From: r.started, To: highest}, ClockSetBack}
		case r.started >= r.stopped+uptime.Brief && d.hasOtherClockStepped(r.clock.Node):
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

// A restart is the change from one process of a node to its next one.
type restart struct {
	clock   Clock
	stopped moldcast.Stamp // the highest time before the restart
	started moldcast.Stamp // the lowest time after it

	wasSynchronized     bool // so the clock can have been wrong only after the restart
	hasBefore, hasAfter bool // the date has a session on that side
	isBridged           bool // one take has run on both sides, so its numbers show all that was sent
}

func (d *day) restartOf(previous, next *uptime.Process) restart {
	r := restart{clock: Clock{Node: next.Node}, stopped: previous.To, started: next.From, wasSynchronized: previous.IsSynchronized}
	for _, t := range d.ordered {
		var ranBefore, runsAfter bool
		for _, p := range t.Packets {
			switch {
			case p.Clock != r.clock, p.File == 0:
			case p.File < next.FirstFile:
				r.stopped = max(r.stopped, p.Time)
				ranBefore = true
			default:
				r.started = min(r.started, p.Time)
				runsAfter = runsAfter || p.hasMessages() || !p.IsEnd && !t.isReplaced
			}
		}
		r.hasBefore = r.hasBefore || ranBefore
		r.hasAfter = r.hasAfter || runsAfter
		r.isBridged = r.isBridged || ranBefore && runsAfter
	}
	return r
}

// hasOtherClockStepped reports whether a node has measured two different offsets of one clock.
func (f Facts) hasOtherClockStepped(node string) bool {
	lowest, highest := f.conversionTo(node, slices.Min), f.conversionTo(node, slices.Max)
	return slices.ContainsFunc(f.Offsets, func(o Offset) bool { return highest[o.Clock]-lowest[o.Clock] > moldcast.ClockSkew })
}

// isConcernedBy reports whether the outage may lie within the hours, or between two sessions of a date without hours.
// If the earlier clock was right, the outage has begun at r.stopped. If the later one was, it has ended at r.started.
func (d *day) isConcernedBy(r restart) bool {
	if d.Kind == DateWithoutHours {
		return r.hasBefore && r.hasAfter
	}
	judged := d.judged()
	isWithin := func(at moldcast.Stamp) bool { return judged.From <= at && at < judged.To }
	isStartWrong := r.wasSynchronized && r.started < r.stopped
	return isWithin(r.stopped) || isWithin(r.started) && !isStartWrong
}

// isCoveredElsewhere reports whether another capture was receiving during the whole outage, or
// other clocks show one take on both sides. The ends of the outage get the offsets that make it longest.
func (d *day) isCoveredElsewhere(r restart) bool {
	offsets := []moldcast.Stamp{0}
	for _, o := range d.Offsets {
		if o.Base == r.clock.Node {
			offsets = append(offsets, moldcast.Stamp(o.Ahead))
		}
	}
	var outage Times
	outage.Add(r.stopped+slices.Min(offsets), r.started+slices.Max(offsets))
	outage.To++
	if judged := d.judged(); d.Kind != DateWithoutHours && outage.From < judged.To && judged.From < outage.To {
		outage = Times{From: max(outage.From, judged.From), To: min(outage.To, judged.To)}
	}
	others := prove(d.without(r.clock))
	for _, watched := range others.watched.Within(outage) { // A step forwards looks like cut lines, which do no harm within a take.
		others.receiving.Add(others.proved.Within(watched)...)
	}
	spans := func(t *take) bool { return t.active.From <= outage.From && outage.To <= t.active.To && !t.isReplaced }
	return !others.receiving.Lacks(outage) || slices.ContainsFunc(others.ordered, spans)
}
