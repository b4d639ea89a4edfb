package verify

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/background"
)

// A Request says what a verdict is about.
type Request struct {
	Names []string  // see store.Select; without one, it is about the whole archive
	Now   time.Time // in the zone of the days

	// NeedsProof leaves out line copies. They are raw, so they are never complete.
	NeedsProof bool

	// OnlyHours skips the names that select no trading hours.
	OnlyHours bool

	// Period limits the verdict to a time of each recording, unless it is nil. It implies NeedsProof.
	// Without it, a name that means a day is judged by the trading hours of each channel that has any.
	Period PeriodFunc

	Faults []store.Fault // that the caller has found, such as in the file that the recordings come from

	// These may be nil.
	Selected func(store.Selection) // is called before any recording is read
	Progress func(store.Progress)
}

// A PeriodFunc returns the period of a recording. The day is zero unless a date has selected it.
type PeriodFunc func(v *store.View, day hours.Day) (Period, error)

// A trial is one period of one channel, with the recordings that may cover it.
type trial struct {
	period Period
	refs   []store.Ref

	neighbours []store.Ref // are reported only if they have a packet in the period, or help to enclose it
	suspects   []store.Ref // are also reported for a loss or a doubt there

	blind store.Outages // see blindTimes
	seen  store.Times   // the part of the period for which the outages of our capture are known; zero for imports

	day *Day // gets the result; for the period of a request, nobody reads it

	// This has other hours in which the venue may have traded, such as the usual ones on a holiday. They count if they show a loss.
	possible   *trial
	needsProof bool // As such a trial, it also counts if packets do not enclose it.
}

// A hearing is one call of Judge.
type hearing struct {
	Request
	archive   *store.Archive
	selection store.Selection
	planner   *planner    // nil unless whole days are judged
	whole     []store.Ref // are judged without a period
	trials    []*trial
	days      []*Day
	channels  map[string][]*store.View // all loaded recordings
}

// Judge selects the recordings that a verdict covers, and verifies them as Run does. It stores the verdicts on days for Grid.
func Judge(ctx context.Context, a *store.Archive, q Request) (r Report, err error) {
	h := &hearing{Request: q, archive: a}
	if err := h.prepare(); err != nil {
		return r, err
	}
	if q.Selected != nil {
		q.Selected(h.selection)
	}
	r, err = h.run(ctx)
	if err != nil {
		return r, err
	}
	for _, day := range h.selection.Days {
		r.countVanished()
		r.addAbsence(h.absenceOf(day))
		r.isPending = r.isPending || slices.ContainsFunc(r.awaited, day.MayLack)
	}
	r.shared = append(r.shared, q.Faults...)
	r.Days = h.sumDays(r.Recordings)
	r.sum()
	if len(q.Names) == 0 {
		r.leaveOutStrangers()
	}
	if h.planner != nil && len(r.Days) > 0 {
		h.planner.storeResults(r)
	}
	return r, nil
}

// prepare selects the recordings, and finds their periods.
func (h *hearing) prepare() error {
	scope := store.WithCopies
	if h.NeedsProof || h.Period != nil {
		scope = store.WholeDay
	}
	h.selection.Dates = map[store.Ref][]string{}
	for _, name := range h.Names {
		s, err := store.Select(h.archive, h.Now, scope, name)
		var p *planner
		var days []*Day
		if len(s.Days) > 0 && h.Period == nil {
			p = newPlanner(h.archive, s)
			h.planner = p
			days = p.plan(s.Days[0])
		}
		isAbsent := (len(days) > 0 || h.OnlyHours) && errors.Is(err, store.ErrNotFound) // The days report that.
		if err != nil && !isAbsent {
			return err
		}
		if h.OnlyHours && len(days) == 0 {
			continue
		}
		h.addSelection(s)
		for _, day := range days {
			if h.addDay(day) == day {
				h.trials = append(h.trials, p.trialOf(day))
			}
			s.Refs = slices.DeleteFunc(s.Refs, func(ref store.Ref) bool { return p.isOf(day, ref) })
		}
		h.addWhole(s)
	}
	if h.Period != nil {
		return h.addPeriods()
	}
	return nil
}

func (h *hearing) addSelection(s store.Selection) {
	all := &h.selection
	all.Refs = append(all.Refs, s.Refs...)
	all.Days = append(all.Days, s.Days...)
	all.Shadowed = append(all.Shadowed, s.Shadowed...)
	all.Calendars = s.Calendars
	for ref, dates := range s.Dates {
		all.Dates[ref] = slices.Compact(append(all.Dates[ref], dates...))
	}
}

// addWhole adds the recordings of one name that have no trading hours.
func (h *hearing) addWhole(s store.Selection) {
	h.whole = append(h.whole, s.Refs...)
	for _, selected := range s.Days {
		for _, ref := range s.Refs {
			day := h.addDay(&Day{Date: selected.Date, Channel: ref.Channel})
			day.refs = append(day.refs, ref)
		}
	}
}

// addDay returns the Day with the date and the channel of d. That is d if there was none.
func (h *hearing) addDay(d *Day) *Day {
	i, exists := slices.BinarySearchFunc(h.days, d, func(a, b *Day) int {
		return cmp.Or(cmp.Compare(a.Date, b.Date), cmp.Compare(a.Channel, b.Channel))
	})
	if !exists {
		h.days = slices.Insert(h.days, i, d)
	}
	return h.days[i]
}

// addPeriods adds the trials for the period of the request. A time of day gives each day its own one.
func (h *hearing) addPeriods() error {
	a := h.archive
	h.whole = nil
	if err := a.TakeInventory(h.selection.Refs...); err != nil {
		return err
	}
	for _, infos := range bySource(viewsOf(a, h.selection.Refs)) {
		trials := map[Period]*trial{}
		for _, info := range slices.Backward(infos) {
			p, err := h.Period(a.Loaded(info.Ref()), h.selection.DaysOf(info)[0])
			if err != nil {
				return err
			}
			// If no recording has a part in a period, the newest one must show that.
			isCovered := trials[p] != nil || slices.ContainsFunc(infos, p.overlaps)
			if trials[p] == nil {
				trials[p] = &trial{period: p, day: &Day{}}
			}
			t := trials[p]
			if !isCovered || p.overlaps(info) {
				t.refs = append(t.refs, info.Ref())
			} else if !info.Verdict.Sound() {
				t.suspects = append(t.suspects, info.Ref())
			}
		}
		h.trials = slices.AppendSeq(h.trials, maps.Values(trials))
	}
	return nil
}

// run reads each recording once, and narrows the result to the trials.
func (h *hearing) run(ctx context.Context) (Report, error) {
	refs := slices.Concat(h.whole, h.narrowed())
	c := &verifier{archive: h.archive, storesFindings: true, meter: background.Meter{Report: h.Progress}, report: newReport()}
	if len(refs) > 0 || len(h.Names) == 0 { // Without a recording, the verifier reads all.
		if err := c.run(ctx, refs); err != nil {
			return c.report, err
		}
	}
	r := c.report
	if len(h.Names) == 0 { // A period may have left out some recordings.
		r.countVanished()
		r.countUnassigned()
	}
	h.channels = map[string][]*store.View{}
	for _, v := range h.archive.Views() {
		h.channels[v.Ref().Channel] = append(h.channels[v.Ref().Channel], v)
	}
	err := r.narrow(ctx, h)
	return r, err
}

// narrowed returns the recordings of all trials.
func (h *hearing) narrowed() (refs []store.Ref) {
	for _, t := range h.trials {
		refs = slices.Concat(refs, t.all(), cmp.Or(t.possible, t).all())
	}
	return refs
}

func (t *trial) all() []store.Ref { return slices.Concat(t.refs, t.suspects, t.neighbours) }

// absenceOf adds a Day for each absent channel. It leaves out those whose hours give them a verdict.
func (h *hearing) absenceOf(selected store.Day) store.Absence {
	absent := selected.Absence()
	absent.Channels = slices.DeleteFunc(absent.Channels, func(channel string) bool {
		return h.addDay(&Day{Date: absent.Date, Channel: channel, Absence: Unknown}).Hours != ""
	})
	return absent
}

// sumDays completes the days. Those without hours have no trial, so they take their recordings from all.
func (h *hearing) sumDays(all []Recording) []*Day {
	for _, day := range h.days {
		for _, r := range all {
			if slices.Contains(day.refs, r.Ref()) {
				day.add(r)
			}
		}
		day.sum(h)
	}
	return h.days
}

func (r *Report) addAbsence(absent store.Absence) {
	r.Absences = append(r.Absences, absent)
	r.Strangers = append(r.Strangers, absent.Strangers...)
	r.Deleted = append(r.Deleted, absent.Deleted...)
	r.Redundant = append(r.Redundant, absent.Redundant...)
	r.Uncovered = append(r.Uncovered, absent.Channels...)
	for _, ref := range absent.Losses {
		r.Uncovered = append(r.Uncovered, ref.String())
	}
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
