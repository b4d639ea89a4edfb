package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/replay/steady"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// runVerify verifies the recordings and the period that the arguments select.
func (e *env) runVerify(ctx context.Context, a *store.Archive, names []string, f verifyFlags) (r verify.Report, err error) {
	hasPeriod := f.FromTime.IsSet() || f.ToTime.IsSet()
	choose := when.SelectWithCopies
	hasPeriodOnDate := hasPeriod && len(names) > 0 && when.DateIn(names[0]) != ""
	if f.Strict || hasPeriodOnDate {
		choose = when.SelectWholeDays // The copy of a line is raw, so it is never complete.
	}
	refs, err := choose(a, e.zone.Now(), names...)
	if err != nil {
		return r, err
	}
	e.noteSelected(a, names, refs...)
	strangers, uncovered, err := e.noteAbsent(a, names)
	if err != nil {
		return r, err
	}
	var periods map[store.Ref]verify.Period
	if hasPeriod {
		f, err = f.onDayOf(names)
		if err != nil {
			return r, err
		}
		periods, err = e.periodsOf(a, names, refs, f)
		if err != nil {
			return r, err
		}
		refs = slices.SortedFunc(maps.Keys(periods), store.Ref.Compare)
	}
	update, end := e.progress("verify")
	defer end()
	r, err = verify.Run(ctx, a, refs, update)
	if err != nil {
		return r, err
	}
	if len(names) == 0 || slices.ContainsFunc(names, when.MeansDay) {
		r.CountVanished()
	}
	r.Strangers = strangers
	r.Uncovered = uncovered
	if len(names) == 0 {
		r.LeaveOutStrangers()
	}
	if !hasPeriod {
		return r, nil
	}
	return r, r.Narrow(ctx, a, periods, len(names) == 0)
}

// periodsOf returns the period of each recording that has a part in it, or may have lost one.
// If no recording of a channel has a part, one is kept, because that period is not complete.
func (e *env) periodsOf(a *store.Archive, names []string, refs []store.Ref, f verifyFlags) (map[store.Ref]verify.Period, error) {
	if err := a.TakeInventory(refs...); err != nil {
		return nil, err
	}
	// With "yesterday", the times of a recording from the day before must not mean that day.
	spanning, err := when.Spanning(a, e.zone.Now(), names...)
	if err != nil {
		return nil, err
	}
	channels := map[string][]store.Info{}
	for _, v := range a.Views() {
		if len(refs) == 0 || slices.Contains(refs, v.Ref()) {
			info := v.Info()
			key := fmt.Sprint(info.Channel, " ", info.Stranger) // A stranger covers no period of the venue.
			channels[key] = append(channels[key], info)
		}
	}
	periods := map[store.Ref]verify.Period{}
	for _, infos := range channels {
		isJudged := map[verify.Period]bool{} // A time of day gives each day its own period.
		for _, info := range slices.Backward(infos) {
			p, err := e.periodOf(a.Loaded(info.Ref()), f.onDay(spanning[info.Ref()]))
			if err != nil {
				return nil, err
			}
			hasOther := isJudged[p] || slices.ContainsFunc(infos, p.Overlaps)
			isJudged[p] = true
			p.IsOptional = hasOther && !p.Overlaps(info)
			if !p.IsOptional || !info.Verdict.Sound() {
				periods[info.Ref()] = p
			}
		}
	}
	return periods, nil
}

// onDayOf makes the period begin on the date that the names select. A recording may span a week.
func (f verifyFlags) onDayOf(names []string) (verifyFlags, error) {
	if len(names) == 0 {
		return f, nil
	}
	date := when.DateIn(names[0])
	if slices.ContainsFunc(names, func(name string) bool { return when.DateIn(name) != date }) {
		return f, usagef("--from-time, --to-time: want the same date in all names, or in none")
	}
	return f.onDay(date), nil
}

// onDay makes the period begin on a date, unless that is "" or the period has one.
func (f verifyFlags) onDay(date string) verifyFlags {
	if f.FromTime.IsSet() {
		f.FromTime = f.FromTime.OnDay(date)
	} else {
		f.ToTime = f.ToTime.OnDay(date)
	}
	return f
}

// periodOf resolves the times of day within a recording. The end follows the beginning.
func (e *env) periodOf(v *store.View, f verifyFlags) (p verify.Period, err error) {
	now := e.zone.Now()
	first, last := now, now
	if info := v.Info(); info.Messages > 0 {
		first, last = steady.Span(v, v.Extent())
	} else if info.FirstTime != nil {
		first, last = *info.FirstTime, *info.LastTime
	}
	if leading := cmp.Or(f.FromTime, f.ToTime); leading.Repeats(first, last, now) {
		return p, usagef("%v occurs on several days of %v; want a date, as in 'yesterday %[1]v'", leading, v.Ref())
	}
	if !f.FromTime.IsSet() {
		return verify.Period{To: f.ToTime.Until(first, last, now)}, nil
	}
	p.From = f.FromTime.From(first, last, now)
	if f.ToTime.IsSet() {
		p.To = f.ToTime.Next(p.From, now)
	}
	if f.ToTime.IsSet() && !p.To.After(p.From) {
		return p, usagef("--to-time %v: want a time after --from-time %v", f.ToTime, f.FromTime)
	}
	return p, nil
}
