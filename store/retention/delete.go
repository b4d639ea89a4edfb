package retention

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// A Deletion removes whole recordings, such as a wrong import. Call Check, Mark and Delete in this order. After an
// interruption, the same calls finish it.
//
// The mark distinguishes a deleted recording from one that retention has pruned. A pruned recording still belongs to its
// day, and an import treats its messages as duplicates. A deleted one counts for no day.
type Deletion struct {
	Refs       []store.Ref // at least one
	Reason, By string      // for the audit log
}

// CheckWithinDates refuses a selection by dates if one of its recordings may also have messages of other dates. Both the
// trading hours and the user's zone must put all of each on the selected ones.
func CheckWithinDates(s span.Selection) error {
	if len(s.Days) == 0 {
		return nil
	}
	first, last := s.Days[0].Date, s.Days[len(s.Days)-1].Date
	inZone := store.Calendars{Now: s.Calendars.Now} // Without hours, a date runs from midnight to midnight.
	for _, v := range s.Views {
		i := v.Info()
		isWithin := func(cs store.Calendars) bool {
			h := cs.Of(i.BaseChannel())
			return i.Earliest != nil && first <= h.DayAt(*i.Earliest).Date && h.DayAt(*i.Latest).Date <= last
		}
		if !isWithin(s.Calendars) || !isWithin(inZone) {
			dates := strings.Join(slices.Compact([]string{first, last}), "..")
			return fmt.Errorf("%v may have a part of another day than %s; to delete all of it, give its name", v.Ref(), dates)
		}
	}
	return nil
}

// Check is a dry run. It fails if something keeps one of the recordings: a hold (an order to delete nothing), a running capture, or a
// lock of the storage.
func (d Deletion) Check(ctx context.Context, a *store.Archive) (Report, error) {
	const dryRun = true
	views, r, err := d.prune(ctx, a, dryRun)
	if err != nil {
		return r, err
	}
	for _, v := range views {
		if err := v.CheckHolds(); err != nil {
			return r, err
		}
		if v.Activity().Writing {
			return r, fmt.Errorf("%v is being recorded, so nothing is deleted; repeat the command after its end", v.Ref())
		}
	}
	if len(r.Locked) > 0 {
		return r, fmt.Errorf("%v is kept, so nothing is deleted: %s", r.Locked[0].Session, r.Locked[0].Reason)
	}
	// A prune never deletes from a journal. But after Mark, the caller seals that part into a segment, so it is deleted too.
	r.BytesAfter -= r.BytesJournal
	r.BytesJournal = 0
	return r, nil
}

// Mark writes the marks into a, which is opened for writing. The caller then seals and uploads a.
func (d Deletion) Mark(a *store.Archive) error {
	for _, ref := range d.Refs {
		w, err := a.Record(ref)
		if err != nil {
			return err
		}
		w.MarkDeleted()
		if err := w.Close(); err != nil {
			return err
		}
	}
	return nil
}

// Delete removes all segments and snapshots. It fails if a file is left.
func (d Deletion) Delete(ctx context.Context, a *store.Archive) (Report, error) {
	const dryRun = false
	views, r, err := d.prune(ctx, a, dryRun)
	if i := slices.IndexFunc(views, func(v *store.View) bool { return !v.Activity().Deleted }); i >= 0 && err == nil {
		err = fmt.Errorf("%v is not deleted completely; repeat the command when nothing keeps the rest", views[i].Ref())
	}
	return r, err
}

// prune selects everything of the recordings, and nothing else.
func (d Deletion) prune(ctx context.Context, a *store.Archive, dryRun bool) ([]*store.View, Report, error) {
	found, err := a.Load(store.Query{Refs: d.Refs})
	if err != nil {
		return nil, Report{}, err
	}
	var views []*store.View
	for _, ref := range d.Refs {
		views = append(views, found.View(ref))
	}
	if len(views) == 0 { // The rules would apply to the whole archive.
		return nil, Report{}, errors.New("no recording is selected")
	}
	const anyAge, noLimit = 0, -1
	r, err := Prune(ctx, a, Rules{Keep: anyAge, MaxBytes: noLimit, only: views, snapshotsBelow: math.MaxUint64, reason: d.Reason}, dryRun, d.By)
	return views, r, err
}
