package verify

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
)

// This file has the rule for a period in which a channel changes to another recording.

// linkChanges lets the recordings of one channel enclose their period together.
func linkChanges(enclosures []*enclosure) {
	ordered := slices.DeleteFunc(slices.Clone(enclosures), func(e *enclosure) bool { return e.packets.From == 0 })
	slices.SortStableFunc(ordered, func(a, b *enclosure) int { return cmp.Compare(a.packets.From, b.packets.From) })
	for i := 1; i < len(ordered); i++ {
		old, next := ordered[i-1], ordered[i]
		if !next.continues(old) {
			old.IsUnconfirmed = !old.HasEnd && next.hasPacket()
			continue
		}
		old.HasEnd, next.HasStart = true, true
		old.isLinked, next.isLinked = true, true
	}
}

// continues reports whether no message can lie between old and e. A heartbeat or an end must
// have confirmed the last number. After a long silence or an outage, that says nothing
// about later messages, and a whole take may be missing.
func (e *enclosure) continues(old *enclosure) bool {
	beginsAtStart := e.lowest == 1                                              // If a repair has fetched the start, the same loss may hide the end of old.
	confirmed := min(max(e.packets.From, old.confirmed.From), old.confirmed.To) // An old site may repeat its heartbeat for hours.
	isConfirmed := time.Duration(e.packets.From-confirmed).Abs() <= longestSilence
	wasDown := len(store.OutagesOf(old.view, e.view).Between(confirmed, e.packets.From)) > 0
	return beginsAtStart && isConfirmed && !wasDown
}
