package ledger_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	_ "github.com/moldtape/moldtape/moldcast/support/envtest" // fixes the seed
	. "github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

const modelSize = 40

func drawRange(t *rapid.T) moldcast.Range {
	first := rapid.IntRange(1, modelSize-8).Draw(t, "first")
	return Between(moldcast.Seq(first), moldcast.Seq(first+rapid.IntRange(1, 6).Draw(t, "count")))
}

func timed(r moldcast.Range) ledger.TimedRange {
	return ledger.TimedRange{First: r.First, Next: r.Next}
}

// A message is what the model knows about one sequence.
type message struct {
	held, synced, settled, damaged bool
	reason                         moldcast.HoleReason
}

func (m message) holeReason() moldcast.HoleReason {
	switch {
	case m.damaged:
		return moldcast.Damaged
	case m.reason != "":
		return m.reason
	}
	return moldcast.NotCaptured
}

// A model is a ledger with an entry for each message.
type model struct {
	messages     [modelSize]message
	first, limit moldcast.Seq
}

// step makes the same random change to the model and to a ledger.
func (m *model) step(t *rapid.T, l *ledger.Ledger) {
	r := drawRange(t)
	var change func(*message)
	switch action := rapid.SampledFrom([]string{"held", "synced", "damaged", "unrecoverable", "no_retransmission"}).Draw(t, "action"); action {
	case "held":
		l.AddHeld(timed(r))
		change = func(m *message) { m.held = true }
	case "synced":
		l.AddHeld(timed(r))
		l.AddSynced(r)
		change = func(m *message) { m.held, m.synced, m.settled = true, true, true }
	case "damaged":
		l.AddDamaged(r)
		change = func(m *message) { m.damaged, m.settled = true, true }
	default:
		reason := moldcast.HoleReason(action)
		facts := ledger.Facts{WantedFrom: r.First, AnnouncedNext: r.Next}
		l.AddNotes(ledger.Notes{Facts: &facts, Holes: []ledger.HoleNote{{First: r.First, Next: r.Next, Reason: reason}}})
		change = func(m *message) { m.reason, m.settled = reason, true }
	}
	for q := r.First; q < r.Next; q++ {
		change(&m.messages[q])
	}
	m.first = min(m.first, r.First)
	m.limit = max(m.limit, r.Next)
}

// reach returns the first sequence that is not done.
func (m *model) reach(done func(message) bool) moldcast.Seq {
	q := m.first
	for done(m.messages[q]) {
		q++
	}
	return q
}

func (m *model) compare(t *rapid.T, l *ledger.Ledger) {
	Equal(t, "bounds", Between(l.FirstRetained(), l.HighWaterMark()), Between(m.first, m.limit))
	Equal(t, "next", l.FirstMissing(), m.reach(func(m message) bool { return m.held }))
	Equal(t, "synced", l.FirstUnsynced(), m.reach(func(m message) bool { return m.synced }))
	Equal(t, "settled", l.FirstUnsettled(), m.reach(func(m message) bool { return m.settled }))
	WantError(t, l.MissError(m.first-1), ledger.ErrBelow)
	WantError(t, l.MissError(m.limit), ledger.ErrBeyond)
	var got, want [modelSize]moldcast.HoleReason
	for h := range l.EachHole {
		for q := h.Range.First; q < h.Range.Next; q++ {
			got[q] += h.Reason
		}
	}
	for q := m.first; q < m.limit; q++ {
		if !m.messages[q].held {
			want[q] = m.messages[q].holeReason()
		}
	}
	if got != want {
		t.Fatalf("holes: got %q, want %q", got, want)
	}
}

func TestLedgerAgreesWithAModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var l ledger.Ledger
		m := model{first: ledger.MaxSeq}
		for range 12 {
			m.step(t, &l)
			m.compare(t, &l)
		}
	})
}

func TestPrunedMessagesAreNeitherMissingNorStoredAgain(t *testing.T) {
	l := ledger.Ledger{WantedFrom: 1}
	l.Pruned.Add(Between(5, 10))
	l.AddHeld(timed(Between(10, 20)))
	l.Pruned.Add(Between(25, 30))
	l.AddHeld(timed(Between(30, 40)))
	Equal(t, "origin", l.Origin(), 1)
	Equal(t, "first", l.FirstRetained(), 10)
	Equal(t, "holes", Strings(slices.Collect(l.EachHole)), []string{"20..24 (not_captured)"})
	Equal(t, "below the floor", l.MissError(2).Error(), "hole 2..9 (pruned)")
	Equal(t, "above the floor", l.MissError(26).Error(), "hole 26..29 (pruned)")
	for _, want := range []struct {
		part   moldcast.Range
		stored bool
	}{{Between(1, 10), true}, {Between(10, 20), true}, {Between(20, 25), false}, {Between(25, 30), true}} {
		part, stored := l.Covers(ledger.Onward(want.part.First))
		Equal(t, "part", part, want.part)
		Equal(t, part.String()+" is covered", stored, want.stored)
	}
}

func TestOnlyALostBeginningConcernsTheDateOfTheFirstHeartbeat(t *testing.T) {
	announced := ledger.Announcement{Since: 7, Next: 1, Time: 7}
	for _, c := range []struct {
		name   string
		facts  ledger.Facts
		stored moldcast.Range
		want   moldcast.Stamp
	}{
		{"all is stored", ledger.Facts{WantedFrom: 1}, Between(1, 10), 0},
		{"a chosen late join", ledger.Facts{WantedFrom: 5}, Between(5, 10), 0},
		{"only heartbeats", ledger.Facts{WantedFrom: 1, AnnouncedNext: 1}, moldcast.Range{}, 0},
		{"message 1 is lost", ledger.Facts{WantedFrom: 1}, Between(2, 10), announced.Since},
		{"all is lost", ledger.Facts{WantedFrom: 1, AnnouncedNext: 10}, moldcast.Range{}, announced.Since},
	} {
		l := ledger.Ledger{Facts: c.facts}
		if !c.stored.Empty() {
			l.AddHeld(timed(c.stored))
		}
		Equal(t, c.name, l.LossTimes(announced).From, c.want)
	}
}

func TestEndOfSessionCountsUntilAMessageLiesBeyondIt(t *testing.T) {
	l := ledger.Ledger{End: 10, AnnouncedNext: 15}
	l.AddHeld(timed(Between(1, 10)))
	Equal(t, "ended", l.Ended(), true)
	Equal(t, "limit", l.HighWaterMark(), 10)
	l.AddHeld(timed(Between(10, 11)))
	Equal(t, "ended", l.Ended(), false)
	Equal(t, "limit", l.HighWaterMark(), 15)
}

// A copy that a slot has restored has the same revision, other bounds, and may lack the rest.
func TestFactsDoNotDependOnTheOrderOfTheirCopies(t *testing.T) {
	copies := rapid.Custom(func(t *rapid.T) ledger.Facts {
		seq := func(name string) moldcast.Seq { return moldcast.Seq(rapid.IntRange(0, 5).Draw(t, name)) }
		var f ledger.Facts
		if rapid.Bool().Draw(t, "whole") {
			f = ledger.Facts{SupersededBy: "b", Groups: []string{"g"}, Feed: moldcast.Feed{Name: "f"}, NotCurrent: true}
		}
		f.Revision = rapid.Uint64Range(1, 2).Draw(t, "revision")
		f.WantedFrom = seq("start")
		f.AnnouncedNext = seq("known")
		f.End = seq("end")
		return f
	})
	apply := func(all []ledger.Facts) (f ledger.Facts) {
		for _, o := range all {
			f.Update(o)
		}
		return f
	}
	rapid.Check(t, func(t *rapid.T) {
		all := rapid.SliceOfN(copies, 2, 6).Draw(t, "copies")
		got := apply(all)
		Equal(t, "facts", apply(rapid.Permutation(all).Draw(t, "order")), got)
		for _, o := range all {
			narrowed := o.AnnouncedNext > got.AnnouncedNext || o.End > got.End || o.WantedFrom != 0 && o.WantedFrom < got.WantedFrom
			if o.Revision > got.Revision || o.Revision == got.Revision && narrowed {
				t.Fatalf("%+v has erased %+v", got, o)
			}
		}
		newer := ledger.Facts{Revision: 3}
		Equal(t, "after a higher revision", apply(append(all, newer)), newer)
	})
}

func TestNearFindsEveryFileThatOverlaps(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		files := rapid.SliceOfN(rapid.Custom(drawRange), 5, 20).Draw(t, "files")
		places := ledger.NewPlaces(files, func(r moldcast.Range) []ledger.TimedRange { return []ledger.TimedRange{timed(r)} })
		wanted := drawRange(t)
		for _, f := range files {
			found := slices.ContainsFunc(places.Near(wanted), func(p ledger.Place[moldcast.Range]) bool { return p.File == f })
			if !found && !f.Intersect(wanted).Empty() {
				t.Fatalf("%v is not near %v", f, wanted)
			}
		}
	})
}
