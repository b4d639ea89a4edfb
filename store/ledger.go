package store

import (
	"cmp"
	"slices"
	"sort"

	"github.com/moldtape/moldtape/moldcast"
)

// A ledger knows which messages of a recording are stored, durable, missing or
// pruned. It does no I/O and has no lock.
type ledger struct {
	facts
	bounds  timedRange   // of everything that was ever stored
	held    moldcast.Set // can be read
	synced  moldcast.Set // is on disk, or pruned
	settled moldcast.Set // is synced, or recorded on disk as lost
	pruned  moldcast.Set // was removed by retention
	damaged moldcast.Set // had a copy that cannot be read
	reasons []holeNote   // sorted, without overlaps
}

func (l *ledger) addHeld(t timedRange) {
	l.held.Add(t.seqs())
	l.bounds.include(t)
}

func (l *ledger) addSynced(r moldcast.Range) {
	l.synced.Add(r)
	l.settled.Add(r)
}

func (l *ledger) addDamaged(r moldcast.Range) {
	l.damaged.Add(r)
	l.settled.Add(r)
	l.bounds.include(timedRange{r.First, r.Next, l.bounds.From, l.bounds.To})
}

// addNotes applies notes that were read from disk.
func (l *ledger) addNotes(n notes) {
	if n.Facts != nil {
		l.facts.update(*n.Facts)
	}
	for _, h := range n.Holes {
		if h.First == 0 || h.seqs().Empty() {
			continue
		}
		l.addReason(h)
		l.settled.Add(h.seqs())
	}
}

// addReason records why a range is missing. It replaces older reasons.
func (l *ledger) addReason(h holeNote) {
	from, to := l.reasonAt(h.First), l.reasonAt(h.Next)
	replacement := []holeNote{h}
	if from < len(l.reasons) && l.reasons[from].First < h.First {
		below := l.reasons[from]
		below.Next = h.First
		replacement = []holeNote{below, h}
	}
	if to < len(l.reasons) {
		l.reasons[to].First = max(l.reasons[to].First, h.Next)
	}
	l.reasons = slices.Replace(l.reasons, from, to, replacement...)
}

// reasonAt returns the index of the first reason that ends after q.
func (l *ledger) reasonAt(q moldcast.Seq) int {
	return sort.Search(len(l.reasons), func(i int) bool { return l.reasons[i].Next > q })
}

// floor is one past the pruned messages below the lowest one that is held or
// damaged. A pruned range above it does not raise the floor, and hides nothing.
func (l *ledger) floor() moldcast.Seq {
	pruned := l.pruned.Ranges()
	lowest := min(cmp.Or(l.held.Bounds().First, maxSeq), cmp.Or(l.damaged.Bounds().First, maxSeq))
	if i := sort.Search(len(pruned), func(i int) bool { return pruned[i].Next > lowest }); i > 0 {
		return pruned[i-1].Next
	}
	return 0
}

// origin is the first sequence of the recording, including pruned messages. It
// is 0 if nothing is known.
func (l *ledger) origin() moldcast.Seq {
	return min(cmp.Or(l.Start, l.bounds.First), cmp.Or(l.bounds.First, l.Start))
}

func (l *ledger) first() moldcast.Seq { return max(l.origin(), l.floor()) }

// head is one past the highest message that was stored.
func (l *ledger) head() moldcast.Seq { return cmp.Or(l.bounds.Next, l.Start) }

// ended is false if messages were stored beyond the End of Session.
func (l *ledger) ended() bool { return l.End != 0 && l.End >= l.head() }

// limit is one past the highest message that is known to exist.
func (l *ledger) limit() moldcast.Seq {
	if l.ended() {
		return l.End
	}
	return max(l.head(), l.Known)
}

// next is the first missing message.
func (l *ledger) next() moldcast.Seq {
	next := l.limit()
	l.eachHole(func(h moldcast.Hole) bool {
		next = h.Range.First
		return false
	})
	return next
}

// reach is the first message that is not in done, which is synced or settled.
func (l *ledger) reach(done *moldcast.Set) moldcast.Seq {
	return min(firstAbsent(done, l.first()), l.limit())
}

// holeAt describes the range that begins at q, which is not held.
func (l *ledger) holeAt(q moldcast.Seq) moldcast.Hole {
	r, _ := l.held.Cut(moldcast.Range{First: q, Next: l.limit()})
	if floor := l.floor(); q < floor {
		return moldcast.Hole{Range: moldcast.Range{First: q, Next: floor}, Reason: moldcast.Pruned}
	}
	r, pruned := l.pruned.Cut(r)
	if pruned {
		return moldcast.Hole{Range: r, Reason: moldcast.Pruned}
	}
	r, damaged := l.damaged.Cut(r)
	h := moldcast.Hole{Range: r, Reason: moldcast.NotCaptured}
	switch i := l.reasonAt(q); {
	case damaged:
		h.Reason = moldcast.Damaged
	case i == len(l.reasons):
	case l.reasons[i].First > q:
		h.Range.Next = min(r.Next, l.reasons[i].First)
	default:
		h.Range.Next = min(r.Next, l.reasons[i].Next)
		h.Reason, h.Time = l.reasons[i].Reason, l.reasons[i].Time
	}
	return h
}

// eachHole yields the missing ranges in order. Pruned ranges are not missing.
// The ledger may change during the loop.
func (l *ledger) eachHole(yield func(moldcast.Hole) bool) {
	for q := firstAbsent(&l.held, l.first()); q < l.limit(); q = firstAbsent(&l.held, q) {
		h := l.holeAt(q)
		if h.Reason != moldcast.Pruned && !yield(h) {
			return
		}
		q = h.Range.Next
	}
}

// missError explains why the message at q is not held.
func (l *ledger) missError(q moldcast.Seq) error {
	switch {
	case q >= l.limit():
		return ErrBeyond
	case q < l.origin():
		return ErrBelow
	}
	return &moldcast.HoleError{Hole: l.holeAt(q)}
}

// covers returns the leading part of r that is entirely stored or entirely not
// stored. Pruned messages count as stored, so that they are not stored again.
func (l *ledger) covers(r moldcast.Range) (part moldcast.Range, stored bool) {
	part, stored = l.held.Cut(r)
	if stored || l.pruned.Len() == 0 {
		return part, stored
	}
	if floor := l.floor(); r.First < floor {
		return moldcast.Range{First: r.First, Next: min(r.Next, floor)}, true
	}
	return l.pruned.Cut(part)
}
