package verify

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
)

// A Request says what a verdict is about.
type Request struct {
	Names []string  // see store.Select; without one, it is about the whole archive
	Now   time.Time // in the zone of the days

	// NeedsProof leaves out line copies. They are raw, so they are never complete.
	NeedsProof bool

	// Period limits the verdict to a time of each recording, unless it is nil. It implies NeedsProof.
	Period PeriodFunc

	// These may be nil.
	Selected func(store.Selection) // is called before any recording is read
	Progress func(store.Progress)
}

// A PeriodFunc returns the period of a recording. For date, see store.Selection.Dates.
type PeriodFunc func(v *store.View, date string) (Period, error)

// Judge selects the recordings that a verdict covers, and verifies them as Run does.
func Judge(ctx context.Context, a *store.Archive, q Request) (r Report, err error) {
	scope := store.WithCopies
	if q.NeedsProof || q.Period != nil {
		scope = store.WholeDay
	}
	selection, err := store.Select(a, q.Now, scope, q.Names...)
	if err != nil {
		return r, err
	}
	if q.Selected != nil {
		q.Selected(selection)
	}
	if q.Period == nil {
		r, err = Run(ctx, a, selection.Refs, q.Progress)
	} else {
		r, err = runWithin(ctx, a, selection, q)
	}
	if err != nil {
		return r, err
	}
	for _, day := range selection.Days {
		r.countVanished()
		r.addAbsence(day.Absence())
	}
	if len(q.Names) == 0 {
		r.leaveOutStrangers()
	}
	return r, nil
}

func (r *Report) addAbsence(absent store.Absence) {
	r.Absences = append(r.Absences, absent)
	r.Strangers = append(r.Strangers, absent.Strangers...)
	r.Deleted = append(r.Deleted, absent.Deleted...)
	r.Uncovered = append(r.Uncovered, absent.Channels...)
	for _, ref := range absent.Losses {
		r.Uncovered = append(r.Uncovered, ref.String())
	}
}

// runWithin is Run for the period of a request.
func runWithin(ctx context.Context, a *store.Archive, selection store.Selection, q Request) (r Report, err error) {
	if err := a.TakeInventory(selection.Refs...); err != nil {
		return r, err
	}
	periods := map[store.Ref]Period{}
	for _, infos := range bySource(viewsOf(a, selection.Refs)) {
		judged := map[Period]bool{} // A time of day gives each day its own period.
		for _, info := range slices.Backward(infos) {
			p, err := q.Period(a.Loaded(info.Ref()), selection.Dates[info.Ref()])
			if err != nil {
				return r, err
			}
			// If no recording has a part in a period, the newest one must show that.
			isCovered := judged[p] || slices.ContainsFunc(infos, p.overlaps)
			judged[p] = true
			p.isOptional = isCovered && !p.overlaps(info)
			mayHaveLoss := !info.Verdict.Sound()
			if !p.isOptional || mayHaveLoss {
				periods[info.Ref()] = p
			}
		}
	}
	r, err = Run(ctx, a, slices.SortedFunc(maps.Keys(periods), store.Ref.Compare), q.Progress)
	if err != nil {
		return r, err
	}
	if len(q.Names) == 0 {
		r.countVanished()
		r.countUnassigned()
	}
	return r, r.narrow(ctx, a, periods)
}

// A source has the recordings that can cover a period for each other.
type source struct {
	channel string
	isVoid  bool
}

// bySource groups recordings, and keeps their order.
func bySource(views []*store.View) map[source][]store.Info {
	sources := map[source][]store.Info{}
	for _, v := range views {
		info := v.Info()
		key := source{info.Channel, info.IsVoid()}
		sources[key] = append(sources[key], info)
	}
	return sources
}
