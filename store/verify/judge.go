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
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/span"
)

// This file is the entrance for `moldtape verify`. It turns the names that a user has typed into verdicts, in three steps:
//
//	1. newPlan       selects the recordings, and makes a subject for each channel on each date or in each period
//	2. plan.verify   reads these recordings, and finds their damage
//	3. plan.judge    lets package judge decide on each subject
//
// A subject is what one verdict is about. Its takes are the recordings that may have a packet in its time. Of those, onDate has
// the ones whose messages reach into the date, and inHours the ones that reach into the trading hours or the period.
//
// A name of a recording needs no subject, because the recording is judged as a whole. A date does: its trading hours may span
// several recordings, a part of one, or none at all.
//
// The field facts of a subject has what the calendar says of it, and its field day gets the result, as a row of Report.Days.
// Report.shared has the faults that belong to no recording, and Report.sum computes the totals again after each change.

// A Request says what a verdict is about.
type Request struct {
	Names []string  // see span.Request; without one, it is about the whole archive
	Now   time.Time // in the zone of the days

	// NeedsProof leaves out line copies. These are raw recordings of a single line, so they are never complete.
	NeedsProof bool

	// OnlyHours skips the names that select no trading hours.
	OnlyHours bool

	// IsWanted, unless it is nil, says whether a channel is judged on the date that a name means. The Day has only what the
	// calendar says. The recordings of the other channels are not read.
	IsWanted func(name string, day *Day) bool

	// Period limits the verdict to a time of each recording, unless it is nil. It implies NeedsProof.
	// Without it, a name that means a day is judged by the trading hours of each channel that has any.
	Period PeriodFunc

	Faults []store.Fault // that the caller has found, such as in the file that the recordings come from

	// These may be nil.
	Selected func(span.Selection) // is called before any recording is read
	Progress func(store.Progress)
}

// A PeriodFunc returns the period of a recording. The day is zero unless a date has selected it.
type PeriodFunc func(v *store.View, day hours.Day) (Period, error)

// A plan lists what a Request must judge.
type plan struct {
	Request
	archive    *store.Archive
	selection  span.Selection
	whole      []store.Ref // the recordings that are reported as a whole, without a period
	subjects   []*subject
	absences   []span.Absence // for each of selection.Days: what that date lacks
	unrecorded []*subject     // with a Period: the channels that trade on a named date, but have no recording on it
	leftOut    []store.Ref    // the recordings of the dates that count for no verdict; see leftout.go
}

// Judge selects the recordings that a verdict covers, and verifies them as Run does. Then it reads the facts
// of each date or period, and passes them to package judge. It stores the verdicts on dates for Grid.
func Judge(ctx context.Context, a *store.Archive, q Request) (r Report, err error) {
	p, err := newPlan(a, q)
	if err != nil {
		return r, err
	}
	if q.Selected != nil {
		q.Selected(p.selection)
	}
	r, err = p.verify(ctx)
	if err != nil {
		return r, err
	}
	if err := p.judge(ctx, &r); err != nil {
		return r, err
	}
	for i, day := range p.selection.Days {
		r.countVanished() // A recording that only the signed statements still list may have been of this day.
		r.addAbsence(p.absences[i])
		r.isPending = r.isPending || slices.ContainsFunc(r.awaited, day.MayLack) // A bucket may still await a part of the day.
	}
	r.shared = append(r.shared, q.Faults...)
	r.sum()
	if len(q.Names) == 0 {
		r.leaveOutVoid() // Void recordings, such as that of a stray packet, must not spoil the verdict on the whole archive.
	}
	if q.Period == nil && len(r.Days) > 0 {
		p.storeResults(r)
	}
	return r, nil
}

// Days returns Report.Days for the names that mean a date, and skips the others. It reads only the packets that
// the verdicts need, and changes no file. So it knows only the damage that was found before.
func Days(ctx context.Context, a *store.Archive, now time.Time, names []string) ([]*Day, error) {
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !store.MeansDate(name) })
	p, err := newPlan(a, Request{Names: names, Now: now, NeedsProof: true})
	if errors.Is(err, store.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var r Report
	err = p.judge(ctx, &r)
	return r.Days, err
}

// newPlan selects and loads the recordings.
func newPlan(a *store.Archive, q Request) (*plan, error) {
	p := &plan{Request: q, archive: a, selection: span.Selection{Dates: map[store.Ref][]string{}}}
	for _, name := range q.Names {
		if err := p.addName(name); err != nil {
			return nil, err
		}
	}
	if q.Period != nil {
		return p, p.addPeriods()
	}
	slices.SortStableFunc(p.subjects, func(a, b *subject) int { return a.day.compare(&b.day) })
	p.subjects = slices.CompactFunc(p.subjects, func(a, b *subject) bool { return a.day.compare(&b.day) == 0 })
	return p, load(a, &p.selection.Considered, p.subjects...)
}

// addName adds what one name selects. A date without any recording is no error if a channel has hours on it, because its
// verdict reports that.
func (p *plan) addName(name string) error {
	s, err := span.Select(p.archive, span.Request{Names: []string{name}, Now: p.Now, WithCopies: !p.NeedsProof && p.Period == nil})
	subjects := make([][]*subject, len(s.Days))
	plant := newPlant(s.Calendars, s.All)
	for i, day := range s.Days {
		subjects[i] = p.subjectsOf(name, day, plant, s.RefsOn(day.Date))
	}
	hasHours := slices.ContainsFunc(slices.Concat(subjects...), (*subject).hasHours)
	isAbsent := (hasHours || p.OnlyHours) && errors.Is(err, store.ErrNotFound) // That is a result, and no error.
	if err != nil && !isAbsent {
		return err
	}
	if p.OnlyHours && !hasHours {
		return nil
	}
	p.addSelection(s)
	if len(s.Days) == 0 {
		p.whole = append(p.whole, s.Refs()...)
	}
	for i, day := range s.Days {
		p.leftOut = append(p.leftOut, leftOutOn(day, s)...)
		p.addDate(day.Absence(), subjects[i])
	}
	return nil
}

// subjectsOf returns the wanted subjects of one date of a name.
func (p *plan) subjectsOf(name string, day span.Day, plant *plant, selected []store.Ref) []*subject {
	// A signed statement must not miss a day before the first capture.
	day.HasRecordings = day.HasRecordings || p.OnlyHours
	subjects := plant.subjectsOf(day, selected)
	if p.IsWanted != nil {
		subjects = slices.DeleteFunc(subjects, func(s *subject) bool { return !p.IsWanted(name, &s.day) })
	}
	if p.Period == nil {
		return subjects
	}
	// addPeriods makes the subjects. Of the date's subjects, only those without a recording are needed.
	mayBeRecorded := func(s *subject) bool { return !s.hasHours() || len(s.onDate) > 0 }
	p.unrecorded = append(p.unrecorded, slices.DeleteFunc(subjects, mayBeRecorded)...)
	return nil
}

func (p *plan) addSelection(s span.Selection) {
	all := &p.selection
	all.Views = append(all.Views, s.Views...)
	all.Considered.Add(s.Considered.Views...)
	all.Days = append(all.Days, s.Days...)
	all.Shadowed = append(all.Shadowed, s.Shadowed...)
	all.Calendars = s.Calendars
	for ref, dates := range s.Dates {
		all.Dates[ref] = slices.Compact(append(all.Dates[ref], dates...))
	}
}

// addDate adds the subjects of a name that means a date. A channel with hours gets a verdict even without a recording. So of
// the absent channels, only those without hours remain in the list of absences, unless the request has a period.
func (p *plan) addDate(absent span.Absence, subjects []*subject) {
	var silent []string
	for _, s := range subjects {
		if s.hasHours() {
			continue
		}
		p.whole = append(p.whole, s.onDate...)
		if slices.Contains(absent.Channels, s.day.Channel) {
			s.inHours = nil // A recording may have messages only before and after the date.
			silent = append(silent, s.day.Channel)
		}
	}
	if p.Period == nil {
		absent.Channels = silent
	}
	p.absences = append(p.absences, absent)
	p.subjects = append(p.subjects, subjects...)
}

// addPeriods adds one subject for each channel and each distinct period. If the user has typed a time of day, recordings of
// different days get different periods.
func (p *plan) addPeriods() error {
	a := p.archive
	p.whole = nil
	selected, err := a.Load(store.Query{Refs: p.selection.Refs()}) // Without a name, these are all recordings.
	if err != nil {
		return err
	}
	all := &p.selection.Considered
	all.Add(selected.Views...)
	for _, infos := range bySource(selected.Views) {
		subjects := map[Period]*subject{}
		for _, info := range slices.Backward(infos) {
			period, err := p.Period(all.View(info.Ref()), p.selection.DaysOf(info)[0])
			if err != nil {
				return err
			}
			// If no recording has a part in a period, the newest one must show that.
			isCovered := subjects[period] != nil || slices.ContainsFunc(infos, period.overlaps)
			if subjects[period] == nil {
				subjects[period] = p.subjectOf(info.Channel, period)
			}
			s := subjects[period]
			isInside := !isCovered || period.overlaps(info)
			if isInside {
				s.inHours = append(s.inHours, info.Ref())
			}
			if isInside || !info.Verdict.Sound() { // A loss of a recording outside the period may reach into it.
				s.onDate = append(s.onDate, info.Ref())
				s.takes = s.onDate
			}
		}
		p.subjects = slices.AppendSeq(p.subjects, maps.Values(subjects))
	}
	p.unrecorded = slices.DeleteFunc(p.unrecorded, func(s *subject) bool { return !slices.ContainsFunc(p.subjects, s.tradesWithin) })
	return load(a, all, p.unrecorded...)
}

// tradesWithin reports whether the trading hours of s overlap with the period of another subject.
func (s *subject) tradesWithin(period *subject) bool {
	return s.facts.Hours.From < period.facts.Hours.To && period.facts.Hours.From < s.facts.Hours.To
}

func (p *plan) subjectOf(channel string, period Period) *subject {
	times := timesOf(period.From, period.To)
	times.To = cmp.Or(times.To, store.Forever)
	return &subject{
		day:   Day{Channel: channel, From: period.From, To: period.To},
		facts: judge.Facts{Kind: judge.PeriodAlone, Now: stampOf(p.Now), Date: times, Hours: times, Usual: times, IsExpected: true},
	}
}

// verify reads each recording of the plan once, and reports its damage.
func (p *plan) verify(ctx context.Context) (Report, error) {
	refs := slices.Clone(p.whole)
	for _, s := range p.subjects {
		refs = append(refs, s.takes...)
	}
	c := &verifier{archive: p.archive, storesFindings: true, meter: background.Meter{Report: p.Progress}, report: newReport()}
	// With empty refs, the verifier reads all recordings. That is wanted only if the user has named none.
	if len(refs) > 0 || len(p.Names) == 0 {
		if err := c.run(ctx, refs); err != nil {
			return c.report, err
		}
	}
	// The faults of the archive as a whole count for a request without names, even if its period has left out some recordings.
	if len(p.Names) == 0 {
		c.report.countVanished()
		c.report.countUnassigned()
	}
	isVerified := func(ref store.Ref) bool { return slices.Contains(refs, ref) }
	err := c.checkLeftOut(ctx, slices.DeleteFunc(p.leftOut, isVerified))
	return c.report, err
}

// judge gives each subject its verdict. In the report, it replaces the whole recordings by the parts that lie in the judged
// time. Faults outside of these parts become notes.
func (p *plan) judge(ctx context.Context, r *Report) error {
	if len(p.subjects) == 0 {
		return nil
	}
	all := &p.selection.Considered
	// Each recording of a channel shows when its capture was running, so all that were read count. A bucket reads
	// the other takes of a session with the named one, and the verification may have found further uploads.
	all.Add(p.archive.Resident().Views()...)
	reader := newFactReader(p.archive, *all, r.Recordings)
	faults := r.Faults
	r.Recordings = slices.DeleteFunc(r.Recordings, func(x Recording) bool { return !slices.Contains(p.whole, x.Ref()) })
	for _, s := range p.subjects {
		if err := reader.judge(ctx, s); err != nil {
			return err
		}
		if s.hasHours() {
			r.Recordings = append(r.Recordings, s.day.Recordings...)
		}
		if s.facts.IsExpected || s.day.Verdict != "" {
			r.Days = append(r.Days, &s.day)
		}
	}
	slices.SortStableFunc(r.Recordings, func(a, b Recording) int { return a.Ref().Compare(b.Ref()) })
	if p.Period != nil {
		missed, err := p.missedDays(ctx, reader)
		if err != nil {
			return err
		}
		r.Days = p.daysOfPeriods(reader, missed)
	}
	r.sum()
	r.Notes = append(r.Notes, slices.DeleteFunc(faults, func(f store.Fault) bool { return slices.Contains(r.Faults, f) })...)
	return nil
}

// missedDays returns the channels that trade within a typed period, but have recorded nothing.
// Otherwise the verdict of the other channels would stand for all.
func (p *plan) missedDays(ctx context.Context, reader *factReader) (days []*Day, _ error) {
	for _, s := range p.unrecorded {
		if err := reader.judge(ctx, s); err != nil {
			return nil, err
		}
		if s.day.Absence != "" && s.day.Verdict != "" {
			days = append(days, &s.day)
		}
	}
	return days, nil
}

// daysOfPeriods adds the rows for a typed period, if a date has selected its recordings.
func (p *plan) daysOfPeriods(reader *factReader, days []*Day) []*Day {
	for _, s := range p.subjects {
		if len(s.takes) == 0 { // A recording of another day covers this period.
			continue
		}
		v := reader.all.View(s.takes[0])
		if day := p.selection.DaysOf(v.Info())[0]; day.Date != "" {
			s.day.Date = day.Date
			// The messages that are lost outside the period are those of the whole date, less those of the period.
			s.day.MissingOutside = missingOn(day, reader.channels[s.day.Channel])
			s.day.MissingOutside -= min(s.day.Missing, s.day.MissingOutside)
			days = append(days, &s.day)
		}
	}
	// Each channel without a recording gets a row, unless missedDays has already given it one.
	for i := range p.absences {
		absent := &p.absences[i]
		absent.Channels = slices.DeleteFunc(absent.Channels, func(channel string) bool {
			return slices.ContainsFunc(days, func(d *Day) bool { return d.Date == absent.Date && d.Channel == channel && d.Absence != "" })
		})
		for _, channel := range absent.Channels {
			days = append(days, &Day{Date: absent.Date, Channel: channel, Absence: Unknown})
		}
	}
	slices.SortStableFunc(days, (*Day).compare)
	return slices.CompactFunc(days, func(a, b *Day) bool { return a.compare(b) == 0 })
}

// missingOn counts the lost messages that may lie on a date.
func missingOn(day hours.Day, views []*store.View) (missing uint64) {
	for _, v := range views {
		if s := v.Summary(); s.Overlaps(day.Begin, day.End) && !s.IsVoid() {
			seqs, _ := span.SeqsOfDay(v, day) // The verdict has read the same messages.
			missing += countLost(s.HoleList, seqs)
		}
	}
	return missing
}

func (r *Report) addAbsence(absent span.Absence) {
	r.Absences = append(r.Absences, absent)
	r.FromUnknownSenders = append(r.FromUnknownSenders, absent.FromUnknownSenders...)
	r.Deleted = append(r.Deleted, absent.Deleted...)
	r.Redundant = append(r.Redundant, absent.Redundant...)
	r.Uncovered = append(r.Uncovered, absent.Channels...)
	for _, ref := range absent.Losses {
		r.Uncovered = append(r.Uncovered, ref.String())
	}
}

// A source identifies the recordings that can cover a period for each other: those of one channel. Void recordings, such as
// those of an unknown sender, are kept apart, so that they cover nothing for the venue's.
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
