package arbiter

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the rule for all messages that no line has delivered. Each of them is linked
// to a message that its supplier has repeated, or it lies in the range of an open join.
// The verdict of a period, a prune, and the next node that repairs from this one rely on that.

const (
	maxLinks  = 16   // A forgotten message only costs another proof.
	maxRanges = 1024 // of a set. More are merged, which can only add a doubt.
)

// CommonBeginning is the number of messages with which all takes of a session may begin.
const CommonBeginning = 100

// A supplier is a source of repairs or a resender, as long as nothing suggests that it has restarted.
type supplier struct {
	equal []moldcast.Seq // It has repeated these stored messages, and no join had them in doubt.
	bit   uint64         // of its source, or 0
}

func (s *supplier) addEqual(q moldcast.Seq) {
	if !slices.Contains(s.equal, q) {
		s.equal = appendBounded(s.equal, q, maxLinks)
	}
}

// A sample is the part of a join that stands for repairs without a link. One side of the join is
// such a repair, and its proof shows that the supplier holds the take. So one proof ends them all.
type sample struct {
	by       *supplier
	supplied moldcast.Range // includes all those repairs
	reported moldcast.Range // as a second doubt, if the range of the join is not enough
}

func only(q moldcast.Seq) moldcast.Range { return moldcast.Range{First: q, Next: q + 1} }

// hasUnprovable reports whether a part of r, and whether all of it, lies in joins that only a repair can end.
func (t *Take) hasUnprovable(r moldcast.Range) (some, all bool) {
	part, isHeld := t.unprovable.Cut(r)
	return isHeld || part != r, isHeld && part == r
}

func (t *Take) addUnprovable(r moldcast.Range) {
	t.unprovable.Add(r)
	if t.unprovable.Len() > maxRanges {
		t.noteUnchecked(moldcast.Several, t.unprovable.Bounds())
	}
}

// mayBeForeign reports whether a comparison with q proves nothing while some joins are open.
func (t *Take) mayBeForeign(q moldcast.Seq, joins []openJoin) bool {
	return t.unprovable.Contains(q) || slices.ContainsFunc(joins, func(j openJoin) bool { return j.doubts(q) })
}

func (j *openJoin) doubts(q moldcast.Seq) bool {
	switch {
	case j.by != nil:
		return j.supplied.Contains(q)
	case j.Reason == moldcast.Skipped: // Each side belongs to the messages beyond it.
		return j.skips(only(q))
	}
	return j.Range.Contains(q) && q != j.neighbour
}

// noteEqual notes that a supplier has repeated the stored messages of r.
func (t *Take) noteEqual(by *supplier, r moldcast.Range) {
	r.First = max(r.First, t.lowest)
	q := max(r.First, t.gaps.Hole(r.First).Range.Next)
	if r.Contains(q) && !t.mayBeForeign(q, t.joins) {
		by.addEqual(q)
	}
}

// isOneTake reports whether neither t nor a supplier with the declared joins may change its take within r.
func (t *Take) isOneTake(r, declared moldcast.Range) bool {
	isUnprovable, _ := t.hasUnprovable(r)
	divides := func(j openJoin) bool { return j.Reason != moldcast.Source && r.Includes(j.Range) }
	return !r.Overlaps(declared) && !isUnprovable && !slices.ContainsFunc(t.joins, divides)
}

// linkOf returns the shortest range from r to an equal message of the same take, or the zero range.
func (t *Take) linkOf(by *supplier, r, declared moldcast.Range) (link moldcast.Range) {
	for _, q := range slices.Backward(by.equal) {
		way := r.Span(only(q))
		isShorter := link.Empty() || way.Len() < link.Len()
		if isShorter && t.isOneTake(way, declared) {
			link = way
		}
	}
	return link
}

// linkOrDoubt is called before the new messages r are stored. It returns the range in which
// they rely on their supplier to hold one take.
func (t *Take) linkOrDoubt(by *supplier, r, declared moldcast.Range) (relied moldcast.Range, isLinked bool) {
	if _, isDoubted := t.hasUnprovable(r); isDoubted {
		return r, false
	}
	if link := t.linkOf(by, r, declared); !link.Empty() {
		return link, true
	}
	i := slices.IndexFunc(t.joins, func(j openJoin) bool { return j.by == by && t.isOneTake(r.Span(j.supplied), declared) })
	if i < 0 {
		i = t.addSample(by, r)
	}
	j := &t.joins[i]
	j.supplied = j.supplied.Span(r)
	// After a restart of this node, the two sides alone may end the join.
	isEnough := j.Range.Includes(j.supplied) && !t.mayBeForeign(j.neighbour, t.joins[:i])
	if !isEnough && !j.reported.Includes(j.supplied) {
		t.reportSupplied(j, j.reported.Span(j.supplied).Span(t.gaps.HoleAround(r)))
	}
	return j.supplied, false
}

// addSample reports the join between r and its stored neighbour, and returns its index.
func (t *Take) addSample(by *supplier, r moldcast.Range) int {
	sides := t.joinAt(r.First)
	neighbour := sides.Next - 1
	if sides.First < r.First {
		neighbour = sides.First
		sides.Next = r.Next
	}
	t.noteUnchecked(moldcast.Source, sides)
	i := len(t.joins) - 1
	t.joins[i].by = by
	t.joins[i].useless &^= by.bit
	t.joins[i].neighbour = neighbour
	return i
}

// reportSupplied replaces the second doubt of j with r, which may be empty.
func (t *Take) reportSupplied(j *openJoin, r moldcast.Range) {
	cfg, old := &t.arbiter.cfg, j.reported
	j.reported = moldcast.Range{}
	if cfg.Unchecked != nil && cfg.Proved != nil {
		if t.isOwnDoubt(r) {
			cfg.Unchecked(t.rec, moldcast.Doubt{Reason: moldcast.Unconfirmed, Range: r})
		}
		if t.isOwnDoubt(old) {
			cfg.Proved(t.rec, moldcast.Doubt{Reason: moldcast.Unconfirmed, Range: old})
		}
	}
	j.reported = r
}

// isOwnDoubt reports whether no other doubt may have the range r. A recording stores equal doubts once.
func (t *Take) isOwnDoubt(r moldcast.Range) bool {
	_, isUnprovable := t.hasUnprovable(r)
	return !r.Empty() && !isUnprovable && !slices.ContainsFunc(t.joins, func(j openJoin) bool { return j.reported == r })
}

// endSample is called when j is proved.
func (t *Take) endSample(j *openJoin) {
	t.reportSupplied(j, moldcast.Range{})
	j.by.addEqual(j.Range.Intersect(j.supplied).Next - 1)
}
