package judge

import "slices"

// This file has the second half of rule 2: a confirmed change proves the time between two takes (two runs of the sender's
// numbers). After a reset or a change of session the numbers begin again, so they cannot show that nothing lies between:
//
//	old take    ... 98 99 heartbeat(next is 100)
//	next take                                     1 2 3 ...
//
// The heartbeat confirms that 99 was the last message. If message 1 follows promptly, while a capture is receiving, then
// nothing was lost at the change.

// addChanges finds each pair of takes between which no message can lie, and adds the time between them to the proved time. It
// reads the times from timed, which is d itself or the result of withOnlyClock. It tries all pairs, because a wrong clock may
// have put the takes into a wrong order.
func (d *day) addChanges(timed *day) {
	for i, old := range timed.takes {
		for j, next := range timed.takes {
			change, isConfirmed := changeBetween(old, next)
			if !isConfirmed || i == j {
				continue
			}
			if wasReceiving := d.IsImported || !d.receiving.Lacks(change) || !timed.receiving.Lacks(change); wasReceiving {
				d.proved.Add(change)
				d.takes[i].successors = append(d.takes[i].successors, d.takes[j])
			}
		}
	}
}

// changeBetween reports whether a heartbeat or an end has confirmed the last
// number of the old take, and a line has delivered message 1 of the next one right after that.
func changeBetween(old, next *take) (change Times, isConfirmed bool) {
	// An old site may repeat its heartbeat for hours, so the confirmation nearest to the change counts.
	change = Times{From: min(max(next.began, old.confirmed.From), old.confirmed.To), To: next.began}
	limit := min(old.silence(), LongestPause)
	if old.HasEnded { // Only a whole take could be missing.
		limit = LongestPause
	}
	isPrompt := max(change.To-change.From, change.From-change.To) <= limit
	return change, next.lowest == 1 && isPrompt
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
			if slices.ContainsFunc(concurrent[next], old.precedes) || slices.ContainsFunc(concurrent[old], next.follows) {
				continue
			}
			old.hasNext = true
			next.hasPrevious = true
			old.closesASide = old.closesASide || next.isPresent() && !next.hours.hasStart
			next.closesASide = next.closesASide || old.isPresent() && !old.hours.hasEnd
		}
	}
}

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

// isUnconfirmed reports whether another take follows t within the hours, and nothing shows that t was over by then.
func (d *day) isUnconfirmed(t *take) bool {
	next := slices.Index(d.ordered, t) + 1
	isFollowed := 0 < next && next < len(d.ordered) && d.ordered[next].hours.hasPacket
	return isFollowed && !t.hasNext && !t.hours.hasEnd
}
