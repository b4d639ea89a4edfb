package verify

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
)

// This file has the rule for a period in which a channel changes to another recording.

// linkChanges lets the recordings of one channel enclose their period together.
func linkChanges(enclosures []*enclosure, watched *store.TimeSet) {
	ordered := slices.DeleteFunc(slices.Clone(enclosures), func(e *enclosure) bool { return e.packets.From == 0 })
	slices.SortStableFunc(ordered, func(a, b *enclosure) int { return cmp.Compare(a.packets.From, b.packets.From) })
	for i := 1; i < len(ordered); i++ {
		old, next := ordered[i-1], ordered[i]
		if !next.continues(old, watched) {
			old.IsUnconfirmed = !old.HasEnd && next.hasPacket()
			continue
		}
		old.HasEnd, next.HasStart = true, true
		old.isLinked, next.isLinked = true, true
	}
}

// continues reports whether no message can lie between old and e. A heartbeat or an end must
// have confirmed the last number, and a line must have delivered the beginning of e right after that.
func (e *enclosure) continues(old *enclosure, watched *store.TimeSet) bool {
	// If a repair has fetched the beginning, the same loss may hide the end of old.
	beginsAtStart := e.lowest == 1
	// This is the confirmation nearest to the change. A stale sender may repeat its heartbeat for hours.
	confirmed := min(max(e.packets.From, old.confirmed.From), old.confirmed.To)
	isConfirmed := time.Duration(e.packets.From-confirmed).Abs() <= old.confirmationLasts()
	wasDown := watched.Lacks(store.Times{From: confirmed, To: e.packets.From})
	return beginsAtStart && isConfirmed && !wasDown
}

// confirmationLasts returns how long a heartbeat or an end shows that nothing is lost. A line is silent
// after three heartbeat intervals, and may have been cut. After an end, only a whole take could be missing.
func (e *enclosure) confirmationLasts() time.Duration {
	if _, hasEnded := e.view.Ended(); hasEnded {
		return longestSilence
	}
	return min(3*store.QuietOf(e.view), longestSilence)
}
