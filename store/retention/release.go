package retention

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/span"
)

// Release ends one hold of each date, range and recording that a user has named. A deletion cannot be undone, so it ends only a
// hold that was placed under that name: the release of a recording never ends the hold of its date, nor the other way round.
//
// If any hold of the archive has ever had the reason of the release, the release ends only a hold with that reason. So a command
// that runs twice does not end the hold of another case. Any other text, such as "case closed", ends the only hold of a name.
// Nothing is changed if a name does not select a hold in this way.
//
// The result has the selected recordings, and then the others to which an ended hold had been passed on.
func Release(a *store.Archive, s span.Selection, reason, by string) ([]HoldChange, error) {
	r, err := newRelease(a, s, reason)
	if err != nil {
		return nil, err
	}
	var ending []placedHold
	for _, days := range namedDays(s.Days) {
		chosen, err := r.chooseForDates(days)
		if err != nil {
			return nil, err
		}
		ending = append(ending, chosen...)
	}
	for _, v := range s.Views {
		if name := v.Ref().String(); slices.Contains(namesOf(s, v), name) {
			chosen, err := r.choose(name, r.holdsOfRecording(v), []*store.View{v})
			if err != nil {
				return nil, err
			}
			ending = append(ending, chosen...)
		}
	}
	return r.end(ending, by)
}

// A release is one call of Release.
type release struct {
	archive   *store.Archive
	selection span.Selection
	reason    string
	namesCase bool         // whether a hold has ever had that reason
	placed    []placedHold // all holds of the archive
}

// A placedHold is a hold where it is stored: on a date, or else on a recording.
type placedHold struct {
	store.Hold
	date       store.DateHold
	view       *store.View
	isBorrowed bool
}

func newRelease(a *store.Archive, s span.Selection, reason string) (*release, error) {
	// This makes each recording show all that protects it.
	if err := a.PlaceDueHolds(s.Views); err != nil {
		return nil, err
	}
	all, err := a.Load(store.Query{NeedsView: store.NeedsNoView}) // It always loads the recordings on hold.
	if err != nil {
		return nil, err
	}
	decisions, err := a.Decisions()
	if err != nil {
		return nil, err
	}
	dates, err := a.DateHolds()
	if err != nil {
		return nil, err
	}
	r := &release{archive: a, selection: s, reason: reason}
	r.namesCase = slices.ContainsFunc(decisions, func(e store.AuditEntry) bool {
		return e.Reason == reason && (e.Event == history.AuditHold || e.Event == history.AuditHoldDate)
	})
	for _, d := range dates {
		r.placed = append(r.placed, placedHold{Hold: d.Hold(), date: d})
	}
	for _, v := range all.Views {
		p := v.Protection()
		for _, h := range p.Holds {
			r.placed = append(r.placed, placedHold{Hold: h, view: v, isBorrowed: p.Borrowed})
		}
	}
	return r, nil
}

func (r *release) where(matches func(placedHold) bool) []placedHold {
	return slices.DeleteFunc(slices.Clone(r.placed), func(p placedHold) bool { return !matches(p) })
}

// namedDays groups the days by the name that has selected them. The dates of ranges count as one name, so that a release ends the
// holds of only one case.
func namedDays(days []span.Day) (groups [][]span.Day) {
	var ofRanges []span.Day
	for _, d := range days {
		if d.IsOfRange {
			ofRanges = append(ofRanges, d)
		} else {
			groups = append(groups, []span.Day{d})
		}
	}
	if ofRanges != nil {
		groups = append(groups, ofRanges)
	}
	return groups
}

// chooseForDates returns the holds that the release of a date or a range ends.
func (r *release) chooseForDates(days []span.Day) ([]placedHold, error) {
	var holds []placedHold
	var views []*store.View
	s := r.selection
	for _, d := range days {
		name := d.Name()
		ofDate := slices.DeleteFunc(slices.Clone(s.Views), func(v *store.View) bool { return !slices.Contains(namesOf(s, v), name) })
		views = append(views, ofDate...)
		holds = append(holds, r.where(func(p placedHold) bool {
			// The hold of an older archive does not say where it was placed. It may be that of another date if the recording has two.
			mayBeOfDate := p.Of == "" && slices.Contains(ofDate, p.view) && s.Calendars.OnlyDateOf(p.view.Info()) == d.Date
			return p.Of == name || mayBeOfDate
		})...)
	}
	first := days[0]
	name := first.Name()
	if first.IsOfRange {
		name += ".." + days[len(days)-1].Date
	}
	chosen, err := r.choose(name, holds, views)
	if errors.Is(err, store.ErrNotOnHold) && (first.HasRecordings || first.IsOfRange) { // The command may be repeated, because its upload has failed.
		return nil, nil
	}
	return chosen, err
}

// holdsOfRecording returns the holds that were placed on a recording, and their copies on later takes and replacements.
//
// Hold.Of is not enough to find them, because a bucket or a restore may have renamed the recording. So each of its holds counts,
// unless it comes from a date or a replaced recording that is still on hold.
func (r *release) holdsOfRecording(v *store.View) []placedHold {
	isPassedOn := func(h store.Hold) bool {
		return slices.ContainsFunc(r.placed, func(origin placedHold) bool {
			isReplaced := origin.view != nil && origin.view != v && origin.view.Activity().Redundant && origin.view.Ref().String() == h.Of
			return h.Is(origin.Hold) && (origin.view == nil || isReplaced)
		})
	}
	own := slices.DeleteFunc(slices.Clone(v.Protection().Holds), isPassedOn)
	name := v.Ref().String()
	return r.where(func(p placedHold) bool {
		isCopy := p.Of == name && p.view != nil && (v.Activity().Redundant || slices.Contains(r.selection.LaterTakes[v.Ref()], p.view.Ref()))
		// The hold of an older archive does not name its recording, but its copies do.
		return p.view == v && own.Has(p.Hold) || isCopy && slices.ContainsFunc(own, func(h store.Hold) bool { return h.Reason == p.Reason })
	})
}

// choose returns those holds of a name that the reason of the release selects. The error says what protects its recordings.
func (r *release) choose(name string, holds []placedHold, views []*store.View) ([]placedHold, error) {
	var cases, protection store.Holds
	for _, p := range holds {
		cases = cases.With(store.Hold{Reason: p.Reason})
	}
	for _, v := range views {
		protection = protection.With(v.Protection().Holds...)
	}
	switch {
	case cases.Has(store.Hold{Reason: r.reason}):
		return slices.DeleteFunc(holds, func(p placedHold) bool { return p.Reason != r.reason }), nil
	case len(cases) == 1 && !r.namesCase:
		return holds, nil
	case len(cases) > 0:
		return nil, fmt.Errorf("%s has no hold for %q, and stays on hold for %s; to end a hold, give its reason as --reason", name, r.reason, cases.Describe(name))
	case len(protection) > 0:
		return nil, fmt.Errorf("no hold was placed on %s, and it stays protected for %s; release a hold where it was placed", name, protection.Describe(name))
	}
	return nil, fmt.Errorf("%s: %w; `moldtape sessions` lists the holds", name, store.ErrNotOnHold)
}

// end ends the chosen holds. A failure for one recording does not stop the others.
func (r *release) end(holds []placedHold, by string) ([]HoldChange, error) {
	changes := unchanged(r.selection.Views)
	slices.SortStableFunc(holds, func(a, b placedHold) int { return cmp.Compare(a.turn(), b.turn()) })
	for _, p := range holds {
		if p.view == nil {
			if err := r.archive.EndDateHold(p.date, r.reason, by); err != nil {
				return nil, err
			}
			continue
		}
		c := changeOf(&changes, p.view)
		if err := r.archive.EndHold(p.view.Ref(), p.Hold, r.reason, by); !errors.Is(err, store.ErrNotOnHold) {
			c.Err = errors.Join(c.Err, err)
		}
	}
	return changes, nil
}

// turn orders the steps of a release. A hold ends first where it was placed, because a writer would pass it on again.
// A borrowed hold comes last, because it usually ends with that of its lender.
func (p placedHold) turn() int {
	switch {
	case p.isBorrowed:
		return 2
	case p.view == nil || p.view.Ref().String() == p.Of:
		return 0
	}
	return 1
}
