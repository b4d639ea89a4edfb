package judge

import "slices"

// A date is complete only if its trading hours are covered by proved time, in which no message can have been sent unnoticed
// (rule 2 of the package). This file proves the time between two takes, which are two runs of the sender's numbers. After a
// reset or a change of session the numbers begin again, so they cannot show that nothing lies between:
//
//	old take    ... 98 99 heartbeat(next is 100)
//	next take                                     1 2 3 ...
//
// The heartbeat confirms that 99 was the last message. If message 1 follows promptly, while a capture is receiving, then
// nothing was lost at the change.
//
// A day holds the takes of one date (ordered has them by time), and the times at which a capture was receiving. This file adds
// to day.proved, and sets successors, hasNext, hasPrevious and closesASide of the takes, for the verdict. take.hours says
// whether a take has a packet within the trading hours (hasPacket), and whether its own packets bound its numbers at the
// open (hasStart) and at the close (hasEnd).

// addChanges finds each pair of takes between which no message can lie, and adds the time between them to the proved time. It
// reads the times from timed, which is d itself, or the same takes with the packets of only one clock. It tries all pairs,
// because a wrong clock may have put the takes into a wrong order.
func (d *day) addChanges(timed *day) {
	for i, old := range timed.takes {
		for j, next := range timed.takes {
			change, isConfirmed := changeBetween(old, next)
			if !isConfirmed || i == j {
				continue
			}
			// Unless the takes are from files, a capture must have been receiving throughout, by the times of either day.
			wasReceiving := d.IsImported || !d.receiving.Lacks(change) || !timed.receiving.Lacks(change)
			if wasReceiving {
				d.proved.Add(change)
				d.takes[i].successors = append(d.takes[i].successors, d.takes[j])
			}
		}
	}
}

// changeBetween reports whether a heartbeat or an end has confirmed the last
// number of the old take, and a line has delivered message 1 of the next one right after that.
func changeBetween(old, next *take) (change Times, isConfirmed bool) {
	// The old sender may repeat its confirmation for hours (old.confirmed). The moment nearest to message 1 (next.began) counts.
	confirmedAt := min(max(next.began, old.confirmed.From), old.confirmed.To)
	change = Times{From: confirmedAt, To: next.began}
	limit := min(old.silence(), LongestPause) // The silence is three heartbeat intervals.
	if old.HasEnded {                         // No message follows an End of Session, so only a whole take could be missing.
		limit = max(limit, longestFailover)
	}
	isPrompt := max(change.To-change.From, change.From-change.To) <= limit
	lineDeliveredFirst := next.lowest == 1
	return change, lineDeliveredFirst && isPrompt
}

// GivesWay reports whether the packets of two takes show that the old one has stopped at a confirmed change to the next one.
// The result holds only if a capture was receiving throughout the change.
func GivesWay(old, next Take) (change Times, isConfirmed bool) {
	before, after := summarize(old, Times{}), summarize(next, Times{})
	change, isConfirmed = changeBetween(before, after)
	return change, isConfirmed && before.givesWayTo(after)
}

// linkTakes lets each confirmed change prove the end of the old take and the beginning of the next one.
//
// A real change leads from one take to exactly one other. If two concurrent takes claim the same side of a change, one of them
// may be stored twice, so that change proves neither.
func (d *day) linkTakes() {
	concurrent := map[*take][]*take{}
	for _, t := range d.ordered {
		concurrent[t] = only(d.ordered, t.isConcurrentWith)
	}
	for _, old := range d.ordered {
		for _, next := range old.successors {
			isAmbiguous := slices.ContainsFunc(concurrent[next], old.precedes) || slices.ContainsFunc(concurrent[old], next.follows)
			if isAmbiguous {
				continue
			}
			old.hasNext = true
			next.hasPrevious = true
			// If one take lies within the trading hours and no packet of its own bounds it on this side, its proof rests on
			// the other take. That take then counts for the verdict too.
			old.closesASide = old.closesASide || next.isPresent() && !next.hours.hasStart
			next.closesASide = next.closesASide || old.isPresent() && !old.hours.hasEnd
		}
	}
}

// precedes reports whether a confirmed change leads from t to next.
func (t *take) precedes(next *take) bool { return slices.Contains(t.successors, next) }
func (t *take) follows(old *take) bool   { return old.precedes(t) }

// isConcurrentWith reports whether two takes have messages at the same time. A wrong clock can make successive takes overlap
// too, so takes that are linked by changes do not count.
func (t *take) isConcurrentWith(o *take) bool {
	overlaps := t.messages.From < o.messages.To && o.messages.From < t.messages.To
	return overlaps && !t.leadsTo(o) && !o.leadsTo(t)
}

// leadsTo reports whether t is the other take, or a chain of changes leads to it.
func (t *take) leadsTo(other *take) bool {
	reached := []*take{t}
	for i := 0; i < len(reached) && !slices.Contains(reached, other); i++ {
		for _, next := range reached[i].successors {
			if !slices.Contains(reached, next) {
				reached = append(reached, next)
			}
		}
	}
	return slices.Contains(reached, other)
}

// isUnconfirmed reports whether another take follows t within the trading hours, and neither a confirmed change nor a packet
// after the close shows that t was over by then.
func (d *day) isUnconfirmed(t *take) bool {
	next := slices.Index(d.ordered, t) + 1 // It is 0 for a take without packets, which d.ordered does not list.
	isFollowed := 0 < next && next < len(d.ordered) && d.ordered[next].hours.hasPacket
	return isFollowed && !t.hasNext && !t.hours.hasEnd
}
