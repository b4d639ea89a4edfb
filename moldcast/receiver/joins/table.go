package joins

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	// maxJoins stays below the doubts that a recording stores. It merges further ones for good.
	maxJoins = 80

	maxRanges = 4096 // of a set
)

// A Join is an open join that answers can end.
type Join struct {
	moldcast.Doubt

	By      any // see Fill.By
	LowerBy any // the line that has delivered the lower side last

	Filled   bool // A line has delivered new messages between its two sides.
	Repaired bool // A source has done so.
}

// Last returns the upper side of j.
func (j *Join) Last() moldcast.Seq { return j.Range.Next - 1 }

// Inner returns the messages between the two sides of j.
func (j *Join) Inner() moldcast.Range {
	return moldcast.Range{First: j.Range.First + 1, Next: j.Last()}
}

// Doubts reports whether the message q may be of another take than the lines.
func (j *Join) Doubts(q moldcast.Seq) bool {
	if j.Reason == moldcast.Skipped { // The lines have delivered both sides.
		return j.Inner().Contains(q)
	}
	return j.Range.Contains(q)
}

// Seams returns the seams between the messages of r.
func Seams(r moldcast.Range) moldcast.Range { return moldcast.Range{First: r.First + 1, Next: r.Next} }

// Table holds the open joins of one recording. One goroutine owns it.
type Table struct {
	report func(moldcast.Doubt)
	joins  []Join       // oldest first
	below  moldcast.Seq // No join reaches this far.
	others moldcast.Set // the ranges of the joins that cannot end here
	shown  moldcast.Set // seams

	conflicts moldcast.Range
}

// New returns an empty Table. It passes each new join to report. When that join
// has ended or was replaced by a wider one, it passes it again with the state Proved.
func New(report func(moldcast.Doubt)) *Table { return &Table{report: report} }

// Load adds a stored join. Answers can end it if its range includes both of its sides.
func (t *Table) Load(d moldcast.Doubt) {
	if d.Reason == moldcast.Conflict {
		t.conflicts = t.conflicts.Span(d.Range)
		d.Range = t.conflicts
	}
	if !d.HasTwoSides() {
		t.others.AddBounded(d.Range, maxRanges)
		return
	}
	if len(t.joins) == 2*maxJoins {
		t.others.AddBounded(t.joins[0].Range, maxRanges)
		t.joins = slices.Delete(t.joins, 0, 1)
	}
	t.joins = append(t.joins, Join{Doubt: d})
	t.below = max(t.below, d.Range.Next)
}

// Open reports a new join and adds it. It ignores a conflict that adds no message to the earlier ones.
func (t *Table) Open(reason moldcast.DoubtReason, r moldcast.Range) {
	if reason == moldcast.Conflict && (r.Empty() || t.conflicts.Includes(r)) {
		return
	}
	d := moldcast.Doubt{Reason: reason, Range: r}
	t.report(d)
	t.Load(d)
}

// Conflicts returns the range of all joins with the reason Conflict. They form one doubt, as in the archive.
func (t *Table) Conflicts() moldcast.Range { return t.conflicts }

// Joins returns the joins that answers can end, oldest first. They are valid until the Table changes.
func (t *Table) Joins() []Join { return t.joins }

// Reaches reports whether one of those joins may have a message from q on. It is fast.
func (t *Table) Reaches(q moldcast.Seq) bool { return q < t.below }

// Touches reports whether any open join has a message of r.
func (t *Table) Touches(r moldcast.Range) bool {
	return t.others.Overlaps(r) || slices.ContainsFunc(t.joins, func(j Join) bool { return j.Range.Overlaps(r) })
}

// Divides reports whether a sender may have restarted within r.
func (t *Table) Divides(r moldcast.Range) bool {
	divides := func(j Join) bool { return j.Reason != moldcast.Source && r.Includes(j.Range) }
	return t.others.Overlaps(r) || slices.ContainsFunc(t.joins, divides)
}

// Link returns the range from the new messages r to a stored message that is in no doubt.
// It leads through their stored neighbour, and through each join that has this one in doubt.
func (t *Table) Link(r moldcast.Range, neighbour moldcast.Seq) moldcast.Range {
	link := r.Span(moldcast.Only(neighbour))
	for _, j := range t.joins {
		if j.Doubts(neighbour) && !j.Range.Includes(r) {
			link = link.Span(j.Range)
		}
	}
	for _, other := range t.others.Ranges() { // These may have both of their ends in doubt.
		switch {
		case !other.Contains(neighbour) || other.Includes(r):
		case neighbour < r.First:
			link.First = min(link.First, max(other.First-1, 1))
		default:
			link.Next = max(link.Next, other.Next+1)
		}
	}
	return link
}

// A Fill describes new messages of an answer.
type Fill struct {
	New  moldcast.Range
	Hole moldcast.Range // all missing messages around New

	// HasLower and HasUpper say which neighbours of Hole are stored. At least one must be.
	HasLower, HasUpper bool

	Shown Shown

	// By is nil for the answer to a request. Else it names a sender of unrequested packets.
	// That one gets joins of its own, so that the owner can end them all when it trusts the sender.
	By any
}

// Shown is a range that one answer shows to be of one take. The zero value shows nothing.
type Shown struct {
	moldcast.Range                // see Source.Accept
	Declared       moldcast.Range // The seams in it do not count. The source has declared joins there, or they are pending.
}

// Seams returns the seams that count.
func (s Shown) Seams() []moldcast.Range {
	var declared moldcast.Set
	declared.Add(Seams(s.Declared))
	return declared.Missing(Seams(s.Range))
}

func (s Shown) covers(r moldcast.Range) bool {
	return s.Includes(r) && !Seams(r).Overlaps(Seams(s.Declared))
}

// neighbour returns the stored message that f rests on. Two takes may begin with the same
// messages, so the lower neighbour is not enough for a part of a hole.
func (f Fill) neighbour() moldcast.Seq {
	lower, upper := f.Hole.First-1, f.Hole.Next
	closesFromBelow := f.HasLower && f.Shown.Contains(lower) && f.New.Next == upper && !f.Shown.Contains(upper)
	if closesFromBelow || !f.HasUpper {
		return lower
	}
	return upper
}

// Admit precedes the storing of f.New. It opens a join if they need one, and returns that join
// or nil. The result is valid until the Table changes.
func (t *Table) Admit(f Fill) *Join {
	t.NoteRepair(f.New)
	link := t.Link(f.New, f.neighbour())
	if f.Shown.covers(link) || t.includes(link, f.By) {
		return nil
	}
	t.openOrWiden(link, f.By)
	return &t.joins[len(t.joins)-1]
}

// includes reports whether one join has all of r in doubt.
func (t *Table) includes(r moldcast.Range, by any) bool {
	return t.others.Includes(r) || slices.ContainsFunc(t.joins, func(j Join) bool { return j.By == by && j.Range.Includes(r) })
}

// openOrWiden opens a join for a source, which replaces those that it includes. In a full table it includes the nearest one.
func (t *Table) openOrWiden(r moldcast.Range, by any) {
	var nearest moldcast.Range
	for _, j := range t.joins {
		isNearer := nearest.Empty() || j.Range.Span(r).Len() < nearest.Span(r).Len()
		if len(t.joins) >= maxJoins && j.Reason == moldcast.Source && j.By == by && isNearer {
			nearest = j.Range
		}
	}
	r = r.Span(nearest)
	t.Open(moldcast.Source, r)
	t.joins[len(t.joins)-1].By = by
	t.End(func(j *Join) bool {
		return j.Reason == moldcast.Source && j.By == by && j.Range != r && r.Includes(j.Range)
	})
}

// NoteRepair notes that a source supplies r. Admit does that too.
func (t *Table) NoteRepair(r moldcast.Range) {
	for i := range t.joins {
		j := &t.joins[i]
		j.Repaired = j.Repaired || j.Inner().Overlaps(r)
	}
}

// Show follows the storing of an answer. All messages of s must now be stored with the bytes
// of that answer. It ends the joins that have no other seam.
func (t *Table) Show(s Shown) {
	if !slices.ContainsFunc(t.joins, func(j Join) bool { return j.Range.Overlaps(s.Range) }) {
		return
	}
	for _, seams := range s.Seams() {
		t.shown.Add(seams)
	}
	for t.shown.Len() > maxRanges {
		t.shown.Remove(t.shown.Ranges()[0]) // That only costs another request.
	}
	t.End(func(j *Join) bool { return t.shown.Includes(Seams(j.Range)) })
}

// Unshown returns the seams of r that no answer has shown.
func (t *Table) Unshown(r moldcast.Range) []moldcast.Range { return t.shown.Missing(Seams(r)) }

// End ends each join for which isProved returns true. That function may change the join's marks.
func (t *Table) End(isProved func(*Join) bool) {
	for i := len(t.joins) - 1; i >= 0; i-- {
		if j := &t.joins[i]; isProved(j) {
			ended := j.Doubt
			ended.State = moldcast.Proved
			t.joins = slices.Delete(t.joins, i, i+1)
			t.report(ended)
		}
	}
}
