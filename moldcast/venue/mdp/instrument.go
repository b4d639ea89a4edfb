package mdp

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// This file keeps the book of one instrument of CME's feed MDP 3.0. That feed sends price levels: each entry of a message
// updates one level, and an event is a series of messages that belong together.

// Sides has the MDEntryType of each list of levels: bids, offers, implied bids and implied offers.
const Sides = "01EF"

// firstImplied is the index of the implied bids in Sides. The lists before it have the real orders.
const firstImplied = 2

// A Level is the sum of the orders at one price. Its Size is 0 if it is empty or unknown.
type Level struct {
	Price     int64 // in billionths, as on the wire; it may be 0 or negative
	Size      uint64
	Orders    int32 // 0 if the venue does not count them
	IsUnknown bool
}

// A List is one side of a book, the best level first. It always has as many levels as the instrument's depth, because CME
// addresses a level by its position, and an insertion or deletion shifts the others. After a late join or a loss, the
// unknown levels shift like any other, so the list becomes known as updates replace them.
type List []Level

// The values of MDUpdateAction.
const (
	actionNew        = iota // inserts a level
	actionChange            // gives a level another size
	actionDelete            // removes a level
	actionDeleteThru        // empties the whole list
	actionDeleteFrom        // removes a level and all better ones
	actionOverlay           // overwrites a level, also its price
)

// apply applies an update to the level with an index, which counts from 0. It reports whether the update fits: a change or
// a deletion must repeat the price that the level has.
func (l List) apply(action int64, index uint, level Level) (fits bool) {
	if action == actionDeleteThru {
		clear(l)
		return true
	}
	if index >= uint(len(l)) {
		return false
	}
	old := l[index]
	repeatsPrice := old.IsUnknown || old.Size > 0 && old.Price == level.Price
	switch action {
	case actionNew: // The last level vanishes without a message.
		copy(l[index+1:], l[index:])
		l[index] = level
	case actionChange:
		l[index] = level
		return repeatsPrice
	case actionDelete:
		l[index:].dropFirst(1)
		return repeatsPrice
	case actionDeleteFrom:
		l.dropFirst(index + 1)
	case actionOverlay:
		l[index] = level
	default:
		return false
	}
	return true
}

// dropFirst leaves the last levels empty. If the venue has deeper ones, it adds them in the same event.
func (l List) dropFirst(n uint) {
	kept := copy(l, l[n:])
	clear(l[kept:])
}

// isSorted reports whether the known prices get worse from level to level, and none follows an empty level. sign is 1 for
// bids, whose prices fall, and -1 for offers.
func (l List) isSorted(sign int64) bool {
	better := Level{IsUnknown: true} // the last known level so far
	for _, level := range l {
		follows := better.IsUnknown || better.Size > 0 && sign*better.Price > sign*level.Price
		if level.Size > 0 && !follows {
			return false
		}
		if !level.IsUnknown {
			better = level
		}
	}
	return true
}

func (l List) hasUnknown() bool {
	return slices.ContainsFunc(l, func(level Level) bool { return level.IsUnknown })
}

// A State is a book after one of its entries. The zero State is the empty book before the first entry.
type State struct {
	Lists  [len(Sides)]List
	RptSeq uint32         // the venue's counter of the instrument's entries
	Time   moldcast.Stamp // of the event of that entry
}

func (s State) clone() State {
	for side, list := range s.Lists {
		s.Lists[side] = slices.Clone(list)
	}
	return s
}

// An Instrument is the state of one book. Implied levels are those that CME derives from orders in related instruments.
// Only its Channel changes an Instrument.
type Instrument struct {
	Definition
	HasOwnDefinition bool   // The definition came in the channel's own updates, and was not supplied from elsewhere.
	Name             string // is unique in the channel: the symbol, or else the id

	State             // after its last entry
	BeforeGap  *State // the last whole book before levels became unknown; nil after a late join
	HasImplied bool   // It has had an entry for an implied level.
	Cause      string // why some levels are unknown

	FirstRptSeq uint32 // of its first entry since the recording began, even if that was lost; 0 until an entry is applied
	Losses      int    // the channel's Losses at its last entry; if there are more now, the lists are in doubt
	Status      Status

	IsPending bool // It has changed in the current event.
}

// fill gives all lists their depth, and the same content.
func (i *Instrument) fill(level Level) {
	for side, depth := range [...]int{i.Depth, i.Depth, i.ImpliedDepth, i.ImpliedDepth} {
		i.Lists[side] = slices.Repeat(List{level}, depth)
	}
}

// empty makes all levels known and empty.
func (i *Instrument) empty() { i.fill(Level{}) }

// markUnknown makes all levels unknown. Before the first entry, a book is known to be empty.
func (i *Instrument) markUnknown(cause string) {
	i.fill(Level{IsUnknown: i.RptSeq > 0})
	i.Cause = cause
}

// distrust is markUnknown for a cause that may have spoiled the earlier books too, such as a wrong depth.
func (i *Instrument) distrust(cause string) {
	i.markUnknown(cause)
	i.BeforeGap = new(State)
}

func (i *Instrument) isSorted() bool {
	for side, sign := range [...]int64{1, -1, 1, -1} {
		if !i.Lists[side].isSorted(sign) {
			return false
		}
	}
	return true
}
