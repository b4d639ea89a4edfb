package inspect

import (
	"cmp"
	"math"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/steady"
)

// A period that the user selects by time is turned into one range of sequence numbers. If the arrival times are out of
// order, as after a step of the clock, no such range is exactly right. This file warns the user of that.

// A Selection is the range of messages that stands for a period of arrival times.
type Selection struct {
	Seqs     moldcast.Range
	Held     moldcast.Range // the whole recording, as it was when Seqs was found
	From, To moldcast.Stamp // To is excluded. 0 sets no limit.
}

// These are parts of the notes about times that are out of order.
const (
	LeftOut     = "is left out, although its time is selected"
	SelectBySeq = "use --from-seq and --to-seq instead of times"
)

// NoteDisorder warns, through notef, if a message before or after Seqs has a selected time, or if one within Seqs is
// earlier than From by more than steady.Tolerance, the disorder that is normal for two lines.
func (s Selection) NoteDisorder(v *store.View, notef func(format string, args ...any)) error {
	before := cmp.Or(s.To, math.MaxInt64)
	// Each row is one search for a message that is on the wrong side of a border.
	for _, wrong := range []struct {
		possible      bool           // The period has that border.
		seqs          moldcast.Range // the messages to search
		since, before moldcast.Stamp // the times that none of them should have
		problem       string
	}{
		{s.From != 0, moldcast.Range{First: s.Held.First, Next: s.Seqs.First}, s.From, before, LeftOut},
		{s.To != 0, moldcast.Range{First: s.Seqs.Next, Next: s.Held.Next}, s.From, before, LeftOut},
		{s.From != 0, s.Seqs, 0, s.From - moldcast.Stamp(steady.Tolerance), "is included, although its time is earlier"},
	} {
		if !wrong.possible {
			continue
		}
		seq, err := span.FirstWithin(v, wrong.seqs, wrong.since, wrong.before)
		if err != nil {
			return err
		}
		if isFound := seq != 0; isFound {
			notef("%v: the arrival times are OUT OF ORDER: message %d %s, and more may follow; %s", v.Ref(), seq, wrong.problem, SelectBySeq)
		}
	}
	return nil
}

// NoteMisplaced is NoteDisorder for a span, which is the part of a recording that the user has selected. If a date has
// selected it, NoteMisplaced also warns if a step of the clock has moved some messages of that date into a later one.
func NoteMisplaced(s span.Span, notef func(format string, args ...any)) error {
	selected := Selection{Seqs: s.Seqs, Held: s.View.Extent(), From: s.From, To: s.To}
	if s.HasDay() && s.To == 0 { // With an end time, NoteDisorder searches the later messages.
		later := moldcast.Range{First: s.Whole.Next, Next: selected.Held.Next} // Whole has the messages of the date.
		seq, err := span.FirstWithin(s.View, later, moldcast.StampOf(s.Day.Begin), moldcast.StampOf(s.Day.End.Add(-steady.Tolerance)))
		if err != nil {
			return err
		}
		if seq != 0 {
			notef("%v: the arrival times are OUT OF ORDER: message %d has a time of %s, but belongs to a later date", s, seq, s.Day.Date)
		}
	}
	return selected.NoteDisorder(s.View, notef)
}
