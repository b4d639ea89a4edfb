package verify

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Day is the result for one channel on one date. Each unit is a channel.
type Day struct {
	Date    string `json:"date"`
	Channel string `json:"channel"`

	// Hours are those of the channel, if they were applied. From and To are zero if whole
	// recordings were judged.
	Hours string    `json:"hours,omitempty"`
	From  time.Time `json:"from,omitzero"`
	To    time.Time `json:"to,omitzero"`

	Correction    string `json:"correction,omitempty"` // the hours that a person has given this date, and the reason
	IgnoresConfig bool   `json:"-"`                    // the configuration has other hours than the stored ones

	Verdict store.Verdict `json:"verdict,omitempty"` // empty if there was nothing to judge
	Absence Absence       `json:"absence,omitempty"`

	Messages       uint64        `json:"messages"`
	Missing        uint64        `json:"missing"`
	MissingOutside uint64        `json:"missing_outside,omitempty"` // on that date, but outside the period
	Outages        store.Outages `json:"outages,omitempty"`
	Blind          store.Outages `json:"blind,omitempty"` // see Recording.Blind

	Names      []string    `json:"recordings,omitempty"`
	Recordings []Recording `json:"-"` // Report.Recordings has them too

	refs []store.Ref // that the date has selected, if no hours apply
	seen store.Times // see trial

	parts []judgedPart // one for each of Recordings
}

// An Absence says why a Day has no recording.
type Absence string

// The reasons. Only NotRecorded is a fault.
const (
	Closed      Absence = "closed"       // It is a weekend or a holiday.
	NotBegun    Absence = "not_begun"    // The trading hours lie in the future.
	NotRecorded Absence = "not_recorded" // It is a trading day, so the check fails.
	Unknown     Absence = "unknown"      // The channel has no hours, so it may have had a holiday.
)

// A planner finds the trading hours that a date has in each channel.
type planner struct {
	store.Calendars
	archive  *store.Archive
	channels map[string][]store.Info // by the name with the unit, in the order of time
	bases    map[string]string       // their names without the unit
}

// newPlanner needs the selection of a day.
func newPlanner(a *store.Archive, s store.Selection) *planner {
	p := &planner{Calendars: s.Calendars, archive: a, channels: map[string][]store.Info{}, bases: map[string]string{}}
	infos := slices.DeleteFunc(slices.Clone(s.All), func(i store.Info) bool { return i.IsVoid() || i.LineCopy })
	slices.SortStableFunc(infos, func(a, b store.Info) int { return earliest(a).Compare(earliest(b)) })
	for _, channel := range p.Channels("") {
		p.bases[channel] = channel
	}
	for _, info := range infos {
		p.channels[info.Channel] = append(p.channels[info.Channel], info)
		p.bases[info.Channel] = info.BaseChannel()
	}
	return p
}

// plan returns a Day for each selected channel that had hours on the date.
func (p *planner) plan(selected store.Day) (days []*Day) {
	date := selected.Date
	named := slices.DeleteFunc(slices.Sorted(maps.Keys(p.bases)), func(channel string) bool {
		isNamed := slices.Contains([]string{"", channel, p.bases[channel]}, selected.Channel)
		return !isNamed || !p.Of(p.bases[channel]).On(date).IsSet()
	})
	existing := p.existing(named, date)
	if len(existing) == 0 && !selected.HasRecordings { // The report says why there is nothing.
		existing = named
	}
	for _, channel := range existing {
		days = append(days, p.dayOf(channel, date))
	}
	return days
}

// existing leaves out the channels and units that were added after a date, so they do not change its report.
func (p *planner) existing(channels []string, date string) (existing []string) {
	isRecorded := map[string]bool{}
	for _, channel := range channels {
		infos := p.channels[channel]
		if len(infos) > 0 && earliest(infos[0]).Before(p.Of(p.bases[channel]).Day(date).End) {
			existing = append(existing, channel)
			isRecorded[p.bases[channel]] = true
		}
	}
	return append(existing, slices.DeleteFunc(slices.Clone(channels), func(channel string) bool {
		return channel != p.bases[channel] || isRecorded[channel] || date < p.expectedFrom(channel)
	})...)
}

// expectedFrom returns the first date on which a channel without recordings needs one.
func (p *planner) expectedFrom(channel string) string {
	switch h := p.Of(channel); {
	case len(h.Changes) > 0:
		return h.Changes[0].First
	case len(p.Stored) > 0: // Only the configuration knows the channel, so it is new. The daily check must still miss it.
		return h.TradingDayBefore(p.Today())
	}
	return ""
}

// dayOf returns a day as it is without a recording.
func (p *planner) dayOf(channel, date string) *Day {
	h := p.Of(p.bases[channel])
	calendar := h.On(date)
	from, to, trades := calendar.Period(date)
	day := &Day{Date: date, Channel: channel, Hours: calendar.Week.String(), From: from.UTC(), To: to.UTC(), Correction: h.Stored(date).Correction}
	day.IgnoresConfig = calendar.With(h.Given).Describe(date) != calendar.Describe(date)
	switch {
	case !trades:
		day.Absence = Closed
	case p.Now.Before(from):
		day.Absence, day.Verdict = NotBegun, store.Intact
	default:
		day.Absence, day.Verdict = NotRecorded, store.Incomplete
	}
	return day
}

// earliest and latest are zero for a recording without times.
func earliest(i store.Info) time.Time { return moldcast.TimeOrZero(i.Earliest) }
func latest(i store.Info) time.Time   { return moldcast.TimeOrZero(i.Latest) }

// TradingDays returns the names of the days that a statement about some recordings should judge.
// Those are today, the last trading day, and the days whose hours reach into the last week of a recording.
func TradingDays(a *store.Archive, cs store.Calendars, refs []store.Ref) []string {
	names := []string{"yesterday", cs.Today()}
	for _, ref := range refs {
		info := a.Loaded(ref).Info()
		for offset := -7; offset <= 1; offset++ {
			date := latest(info).AddDate(0, 0, offset).Format(time.DateOnly)
			if from, to, _ := cs.Of(info.BaseChannel()).On(date).Usual().Period(date); info.Overlaps(from, to) {
				names = append(names, date)
			}
		}
	}
	return names
}

// isOf reports whether a recording is of the channel of a day, of another of its units, or a copy of its lines.
func (p *planner) isOf(day *Day, ref store.Ref) bool {
	return p.archive.Loaded(ref).Info().In(p.bases[day.Channel])
}

// trialOf returns the trial of a day.
func (p *planner) trialOf(day *Day) *trial {
	h := p.Of(p.bases[day.Channel])
	t := p.trialBy(h.On(day.Date), day)
	if possible := p.trialBy(h.Possible(day.Date), day); possible.period != t.period {
		t.possible = possible
		possible.needsProof = day.Absence != Closed && h.Possible(day.Date).Week.String() != day.Hours
	}
	return t
}

// trialBy finds the recordings that can cover the period of a day. The times of a recording are
// those of its messages. So the heartbeats of its neighbours may lie in the period too.
func (p *planner) trialBy(calendar hours.Calendar, day *Day) *trial {
	from, to, trades := calendar.Period(day.Date)
	t := &trial{period: Period{From: from.UTC(), To: to.UTC(), IsRunning: p.Now.Before(to)}, day: day}
	if !trades {
		return t
	}
	return p.withRecordings(t)
}

// withRecordings adds them to a trial that has its day and its period.
func (p *planner) withRecordings(t *trial) *trial {
	from, to := t.period.From, t.period.To
	infos := p.channels[t.day.Channel]
	later, _ := slices.BinarySearchFunc(infos, from, func(i store.Info, from time.Time) int { return earliest(i).Compare(from) })
	reachesEnd := slices.IndexFunc(infos, func(i store.Info) bool { return latest(i).After(to) })
	for i, info := range infos {
		switch {
		case t.period.overlaps(info):
			t.refs = append(t.refs, info.Ref())
		case info.Earliest == nil:
			t.suspects = append(t.suspects, info.Ref())
		case i == later-1, i == reachesEnd:
			t.neighbours = append(t.neighbours, info.Ref())
		}
	}
	return t
}

// add adds a judged recording.
func (d *Day) add(r Recording) {
	d.Recordings = append(d.Recordings, r)
	d.parts = append(d.parts, judgedPart{r.Ref(), r.Period, r.seqs, r.Blind})
	d.Names = append(d.Names, r.Ref().String())
	d.Verdict = verdict.Worst(cmp.Or(d.Verdict, store.Complete), r.Verdict)
	d.Blind = r.Blind
	d.Messages += r.Messages
	d.Missing += r.Missing - r.Awaited
	period := r.PeriodOrZero()
	d.From, d.To = period.From, period.To
}

// sum adds what lies outside of the judged messages. The selected recordings may be of any channel.
func (d *Day) sum(h *hearing) {
	a, selected := h.archive, h.selection
	refs := slices.DeleteFunc(slices.Clone(selected.Refs), func(ref store.Ref) bool { return ref.Channel != d.Channel })
	for _, r := range d.Recordings {
		refs = append(refs, r.Ref())
	}
	if len(refs) == 0 {
		return
	}
	views := viewsOf(a, refs)
	for _, v := range views {
		seqs, _ := store.SeqsOfDay(v, selected.Calendars.Of(v.Info().BaseChannel()).Day(d.Date)) // The verdict has read the same messages.
		var part Recording
		part.countWithin(v, seqs)
		d.MissingOutside += part.Missing - part.Awaited
	}
	d.MissingOutside -= min(d.Missing, d.MissingOutside)
	d.Outages = store.OutagesOf(views...)
	if d.seen != (store.Times{}) { // An outage may also end on a later day, or lie before the first capture or after the last.
		d.Outages = store.DowntimeOf(h.channels[d.Channel]...)
		d.Outages[0].From = d.seen.From.Time()
		d.Outages[len(d.Outages)-1].To = d.seen.To.Time()
	}
	d.Outages = slices.DeleteFunc(d.Outages.Between(max(stampOf(d.From), 0), max(stampOf(d.To), 0)), store.Outage.IsBrief)
}
