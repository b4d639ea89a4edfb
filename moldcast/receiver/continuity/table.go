package continuity

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// This file keeps the list of places where a recording may join two takes, which are two runs of a sender with the same
// numbers. Such a place is a discontinuity. A boundary lies between two messages, and has the number of the upper one.
//
// A discontinuity has a reason. Skipped means that the lines (the redundant copies of the live feed) have jumped ahead,
// Source that a repair could not be compared, and Conflict that a stored message has arrived again with other bytes.

const (
	// maxDiscontinuities stays below the number of doubts that a recording stores separately.
	// Beyond that number, the archive merges them into one that no answer can end.
	maxDiscontinuities = 80

	maxRanges = 4096 // the most ranges in each Set of a Table
)

// A Discontinuity is an open doubt about a restart, with the evidence that has been collected for ending it. The first and
// the last message of its Range are its two sides.
type Discontinuity struct {
	moldcast.Doubt

	By      any // the sender of unrequested packets that has caused it, or nil; see Fill.By
	LowerBy any // the *Sender on a line that has last delivered the lower side

	// continuedAt is where the sender that delivered the lower side went on with new messages after it had lost the upper
	// side, or 0.
	continuedAt moldcast.Seq

	Filled   bool // A line has delivered new messages between its two sides.
	Repaired bool // A source of repairs has supplied messages between its two sides.

	FailoverAt moldcast.Instant // when two lines have seen another address continue here with exactly the next number, or 0
	IsOverdue  bool             // The requests for its proof have timed out.
}

// Last returns the upper side of d.
func (d *Discontinuity) Last() moldcast.Seq { return d.Range.Next - 1 }

// Inner returns the messages between the two sides of d.
func (d *Discontinuity) Inner() moldcast.Range {
	return moldcast.Range{First: d.Range.First + 1, Next: d.Last()}
}

// Doubts reports whether the message q may be of another take than the lines.
func (d *Discontinuity) Doubts(q moldcast.Seq) bool {
	if d.Reason == moldcast.Skipped { // The lines have delivered both sides.
		return d.Inner().Contains(q)
	}
	return d.Range.Contains(q)
}

// Boundaries returns the boundaries between the messages of r.
func Boundaries(r moldcast.Range) moldcast.Range {
	return moldcast.Range{First: r.First + 1, Next: r.Next}
}

// A Table holds the open discontinuities of one recording, and ends them when answers have proved them.
//
// One answer comes from one take, so it "shows" each boundary between its messages. A discontinuity ends when all its
// boundaries are shown, even by different answers:
//
//	Open 10..20      the boundaries 11 to 20 are in doubt
//	answer 10..15    shows 11 to 15
//	answer 16..20    shows 17 to 20; the source may have changed its take in between, so 16 stays in doubt
//	answer 15..16    shows 16, and the discontinuity ends
//
// Each discontinuity is reported before its messages are stored, so a crash cannot lose it. One goroutine owns a Table.
type Table struct {
	report     func(moldcast.Doubt)
	provable   []Discontinuity // the discontinuities that answers can end, oldest first
	reach      moldcast.Seq    // None of provable has a message at or above this number.
	unprovable moldcast.Set    // the ranges of the discontinuities that answers cannot end here
	shown      moldcast.Set    // the boundaries that answers have shown

	conflicts moldcast.Range // spans all discontinuities with the reason Conflict
}

// New returns an empty Table. It passes each new discontinuity to report. When that discontinuity
// has ended or was replaced by a wider one, it passes it again with the state Proved.
func New(report func(moldcast.Doubt)) *Table { return &Table{report: report} }

// Load adds a stored discontinuity. Answers can end it if its range includes both of its sides.
func (t *Table) Load(d moldcast.Doubt) {
	if d.Reason == moldcast.Conflict {
		t.conflicts = t.conflicts.Span(d.Range)
		d.Range = t.conflicts
	}
	if !d.HasTwoSides() {
		t.unprovable.AddBounded(d.Range, maxRanges)
		return
	}
	// Only repairs keep to maxDiscontinuities, by widening. At twice that number, the oldest one is given up, and stays open.
	if len(t.provable) == 2*maxDiscontinuities {
		t.unprovable.AddBounded(t.provable[0].Range, maxRanges)
		t.provable = slices.Delete(t.provable, 0, 1)
	}
	t.provable = append(t.provable, Discontinuity{Doubt: d})
	t.reach = max(t.reach, d.Range.Next)
}

// Open reports a new discontinuity and adds it. It ignores a conflict that adds no message to the earlier ones.
func (t *Table) Open(reason moldcast.DoubtReason, r moldcast.Range) {
	if reason == moldcast.Conflict && (r.Empty() || t.conflicts.Includes(r)) {
		return
	}
	d := moldcast.Doubt{Reason: reason, Range: r}
	t.report(d)
	t.Load(d)
}

// makeProvable exchanges the discontinuity r with the reason Replaced for one that answers can end. The new one includes the
// message after r, which a line has delivered. No other unprovable discontinuity may overlap r.
func (t *Table) makeProvable(r moldcast.Range) {
	t.unprovable.Remove(r)
	t.Open(moldcast.Source, moldcast.Range{First: r.First, Next: r.Next + 1}) // It comes first, so that a crash leaves both.
	t.report(moldcast.Doubt{Reason: moldcast.Replaced, Range: r, State: moldcast.Proved})
}

// Conflicts returns the range of all discontinuities with the reason Conflict. They form one doubt, as in the archive.
func (t *Table) Conflicts() moldcast.Range { return t.conflicts }

// Provable returns the discontinuities that answers can end, oldest first. They are valid until the Table changes.
func (t *Table) Provable() []Discontinuity { return t.provable }

// Reaches reports whether a provable discontinuity may have a message at or above q. It is a cheap test for the path of
// each datagram.
func (t *Table) Reaches(q moldcast.Seq) bool { return q < t.reach }

// Touches reports whether any open discontinuity has a message of r.
func (t *Table) Touches(r moldcast.Range) bool {
	return t.unprovable.Overlaps(r) || slices.ContainsFunc(t.provable, func(d Discontinuity) bool { return d.Range.Overlaps(r) })
}

// Divides reports whether a sender may have restarted within r. A doubt about a mere repair does not count.
func (t *Table) Divides(r moldcast.Range) bool {
	divides := func(d Discontinuity) bool { return d.Reason != moldcast.Source && r.Includes(d.Range) }
	return t.unprovable.Overlaps(r) || slices.ContainsFunc(t.provable, divides)
}

// Link returns the range that must be proved for the new messages r: from r to a stored message that is in no doubt. That
// is usually their stored neighbour. If the neighbour is in doubt itself, the range extends through its discontinuities.
func (t *Table) Link(r moldcast.Range, neighbour moldcast.Seq) moldcast.Range {
	link := r.Span(moldcast.Only(neighbour))
	for _, d := range t.provable {
		if d.Doubts(neighbour) && !d.Range.Includes(r) {
			link = link.Span(d.Range)
		}
	}
	for _, other := range t.unprovable.Ranges() { // These may have both of their ends in doubt.
		switch {
		case !other.Contains(neighbour) || other.Includes(r): // It does not concern the neighbour, or already doubts r.
		case neighbour < r.First:
			link.First = min(link.First, max(other.First-1, 1))
		default:
			link.Next = max(link.Next, other.Next+1)
		}
	}
	return link
}

// A Fill describes messages from a source of repairs that are about to be stored in a hole.
type Fill struct {
	New  moldcast.Range
	Hole moldcast.Range // all missing messages around New

	// HasLower and HasUpper say which neighbours of Hole are stored. At least one must be.
	HasLower, HasUpper bool

	Shown Shown

	// By is nil for the answer to our request, and else identifies the sender of unrequested packets.
	// Each such sender gets its own discontinuities, so that all of them can be ended once it is trusted.
	By any
}

// Shown is a range that one answer shows to be of one take. The zero value shows nothing.
type Shown struct {
	moldcast.Range                // the messages of the answer; Source.Accept decides which packets form one
	Declared       moldcast.Range // The boundaries in it are not shown: the source doubts them itself, or they lie between two answers.
}

// Boundaries returns the boundaries that count.
func (s Shown) Boundaries() []moldcast.Range {
	var declared moldcast.Set
	declared.Add(Boundaries(s.Declared))
	return declared.Missing(Boundaries(s.Range))
}

func (s Shown) covers(r moldcast.Range) bool {
	return s.Includes(r) && !Boundaries(r).Overlaps(Boundaries(s.Declared))
}

// neighbour returns the stored message that the new messages must be connected to. That is normally the upper one. Two
// takes may begin with the same messages, so the lower neighbour is not enough for only a part of a hole.
func (f Fill) neighbour() moldcast.Seq {
	lower, upper := f.Hole.First-1, f.Hole.Next
	// The answer includes the lower neighbour, and fills the hole up to its end.
	closesFromBelow := f.HasLower && f.Shown.Contains(lower) && f.New.Next == upper && !f.Shown.Contains(upper)
	if closesFromBelow || !f.HasUpper {
		return lower
	}
	return upper
}

// Admit must be called before f.New is stored. It opens a discontinuity unless the answer connects the new messages to a
// stored one, and returns that discontinuity or nil. The result is valid until the Table changes.
func (t *Table) Admit(f Fill) *Discontinuity {
	t.NoteRepair(f.New)
	link := t.Link(f.New, f.neighbour())
	if f.Shown.covers(link) || t.includes(link, f.By) {
		return nil
	}
	t.openOrWiden(link, f.By)
	return &t.provable[len(t.provable)-1]
}

// includes reports whether one discontinuity has all of r in doubt.
func (t *Table) includes(r moldcast.Range, by any) bool {
	return t.unprovable.Includes(r) || slices.ContainsFunc(t.provable, func(d Discontinuity) bool { return d.By == by && d.Range.Includes(r) })
}

// openOrWiden opens a discontinuity with the reason Source, which replaces the earlier ones that it includes. If the table
// is full, r is first widened to include the nearest one, so that their number does not grow.
func (t *Table) openOrWiden(r moldcast.Range, by any) {
	var nearest moldcast.Range
	for _, d := range t.provable {
		isNearer := nearest.Empty() || d.Range.Span(r).Len() < nearest.Span(r).Len()
		if len(t.provable) >= maxDiscontinuities && d.Reason == moldcast.Source && d.By == by && isNearer {
			nearest = d.Range
		}
	}
	r = r.Span(nearest)
	t.Open(moldcast.Source, r)
	t.provable[len(t.provable)-1].By = by
	t.End(func(d *Discontinuity) bool {
		return d.Reason == moldcast.Source && d.By == by && d.Range != r && r.Includes(d.Range)
	})
}

// NoteRepair notes that a source supplies r. Admit does that too.
func (t *Table) NoteRepair(r moldcast.Range) {
	for i := range t.provable {
		d := &t.provable[i]
		d.Repaired = d.Repaired || d.Inner().Overlaps(r)
	}
}

// NoteOverdue notes that the requests for some boundaries have timed out.
func (t *Table) NoteOverdue(boundaries moldcast.Range) {
	for i := range t.provable {
		d := &t.provable[i]
		d.IsOverdue = d.IsOverdue || Boundaries(d.Range).Overlaps(boundaries)
	}
}

// Show notes the boundaries that an answer has shown, and ends each discontinuity that has no other boundary left. All
// messages of s must already be stored, with the bytes of that answer.
func (t *Table) Show(s Shown) {
	if !slices.ContainsFunc(t.provable, func(d Discontinuity) bool { return d.Range.Overlaps(s.Range) }) {
		return
	}
	for _, boundaries := range s.Boundaries() {
		t.shown.Add(boundaries)
	}
	if t.shown.Len() > maxRanges { // What the ended discontinuities have left must not displace the progress of a long repair.
		isUseless := func(r moldcast.Range) bool { return !t.Touches(r) }
		t.shown = moldcast.SetOf(slices.DeleteFunc(slices.Clone(t.shown.Ranges()), isUseless))
	}
	for t.shown.Len() > maxRanges {
		t.shown.Remove(t.shown.Ranges()[0]) // That only costs another request.
	}
	t.End(func(d *Discontinuity) bool { return t.shown.Includes(Boundaries(d.Range)) })
}

// AwaitsProofOf reports whether a proof may still have to repeat the message q. That is so if q lies in a provable
// discontinuity, and no answer has shown the boundary before or after it.
func (t *Table) AwaitsProofOf(q moldcast.Seq) bool {
	isInDoubt := t.Reaches(q) && slices.ContainsFunc(t.provable, func(d Discontinuity) bool { return d.Range.Contains(q) })
	return isInDoubt && !t.shown.Includes(moldcast.Range{First: q, Next: q + 2})
}

// Unshown returns the boundaries of r that no answer has shown.
func (t *Table) Unshown(r moldcast.Range) []moldcast.Range { return t.shown.Missing(Boundaries(r)) }

// End ends each discontinuity for which isProved returns true, newest first. isProved may also update the evidence in a
// Discontinuity.
func (t *Table) End(isProved func(*Discontinuity) bool) {
	for i := len(t.provable) - 1; i >= 0; i-- {
		if d := &t.provable[i]; isProved(d) {
			ended := d.Doubt
			ended.State = moldcast.Proved
			t.provable = slices.Delete(t.provable, i, i+1)
			t.report(ended)
		}
	}
}
