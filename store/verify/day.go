package verify

import (
	"cmp"
	"maps"
	"slices"
	"strings"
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

	Verdict store.Verdict `json:"verdict,omitempty"` // empty if there was nothing to judge
	Absence Absence       `json:"absence,omitempty"`

	Messages       uint64        `json:"messages"`
	Missing        uint64        `json:"missing"`
	MissingOutside uint64        `json:"missing_outside,omitempty"` // in the day's recordings, but outside the period
	Outages        store.Outages `json:"outages,omitempty"`

	Names      []string    `json:"recordings,omitempty"`
	Recordings []Recording `json:"-"` // Report.Recordings has them too

	refs []store.Ref // that the date has selected, if no hours apply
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

// Hours are the calendars that a user has configured. They override those of the archive.
type Hours struct {
	// Channels are those of a configuration file. If there are any, no other channel needs a recording.
	Channels store.Calendars

	Default hours.Calendar // of the other channels
}

// Of returns the configured calendar of a channel.
func (h Hours) Of(channel string) hours.Calendar {
	if c, isListed := h.Channels[channel]; isListed {
		return c
	}
	return h.Default
}

// Store records the configured hours of the channels whose recordings this process has opened.
func (h Hours) Store(a *store.Archive) error {
	calendars := store.Calendars{}
	for _, v := range a.Views() {
		if channel := v.Info().BaseChannel(); h.Of(channel).IsSet() {
			calendars[channel] = h.Of(channel)
		}
	}
	return calendars.Store(a)
}

// A planner finds the trading days that the names of a request mean.
type planner struct {
	Request
	archive  *store.Archive
	stored   store.Calendars
	channels map[string][]store.Info // by the name with the unit, in the order of time
	bases    map[string]string       // their names without the unit
}

// newPlanner returns a planner without channels if no hours apply.
func newPlanner(a *store.Archive, q Request) (*planner, error) {
	p := &planner{Request: q, archive: a, channels: map[string][]store.Info{}, bases: map[string]string{}}
	if q.Period != nil || !slices.ContainsFunc(q.Names, meansDay) {
		return p, nil
	}
	var err error
	p.stored, err = store.ReadCalendars(a)
	if err != nil {
		return nil, err
	}
	infos, err := a.Sessions()
	infos = slices.DeleteFunc(infos, func(i store.Info) bool { return i.IsVoid() || i.LineCopy })
	slices.SortStableFunc(infos, func(a, b store.Info) int { return earliest(a).Compare(earliest(b)) })
	maps.DeleteFunc(p.stored, func(channel string, _ hours.Calendar) bool {
		_, isListed := q.Hours.Channels[channel]
		return len(q.Hours.Channels) > 0 && !isListed
	})
	expected := maps.Clone(p.stored)
	maps.Copy(expected, q.Hours.Channels)
	for _, info := range infos {
		p.channels[info.Channel] = append(p.channels[info.Channel], info)
		p.bases[info.Channel] = info.BaseChannel()
		delete(expected, info.BaseChannel())
	}
	for neverRecorded := range expected {
		p.bases[neverRecorded] = neverRecorded
	}
	return p, err
}

func meansDay(name string) bool { return store.MeansTime(name) && !strings.HasSuffix(name, "latest") }

// earliest and latest are zero for a recording without times.
func earliest(i store.Info) time.Time { return moldcast.TimeOrZero(i.Earliest) }
func latest(i store.Info) time.Time   { return moldcast.TimeOrZero(i.Latest) }

// calendarOf returns the calendar of a channel or unit. Configured holidays alone add to the stored ones.
func (p *planner) calendarOf(channel string) hours.Calendar {
	given, stored := p.Hours.Of(p.bases[channel]), p.stored[p.bases[channel]]
	if given.IsSet() {
		return given
	}
	stored.Holidays = slices.Concat(given.Holidays, stored.Holidays)
	return stored
}

// plan returns a Day for each channel with hours that a name selects. If there is one, it
// also replaces "yesterday" in the name by its date.
func (p *planner) plan(name string) (dated string, days []*Day) {
	word := name[strings.IndexByte(name, '/')+1:]
	prefix := strings.TrimSuffix(name, word)
	named := slices.DeleteFunc(slices.Sorted(maps.Keys(p.bases)), func(channel string) bool {
		return !slices.Contains([]string{"", channel + "/", p.bases[channel] + "/"}, prefix)
	})
	withHours := slices.DeleteFunc(slices.Clone(named), func(channel string) bool { return !p.calendarOf(channel).IsSet() })
	if len(withHours) == 0 || !meansDay(name) {
		return name, nil
	}
	lastTradingDay := p.yesterday(named)
	yesterday := p.Now.AddDate(0, 0, -1).Format(time.DateOnly)
	date := cmp.Or(store.DateIn(name), lastTradingDay, yesterday)
	for _, channel := range withHours {
		days = append(days, p.dayOf(channel, date))
	}
	return prefix + date, days
}

// dayOf returns a day as it is without a recording.
func (p *planner) dayOf(channel, date string) *Day {
	calendar := p.calendarOf(channel)
	from, to, trades := calendar.Period(date)
	day := &Day{Date: date, Channel: channel, Hours: calendar.Week.String(), From: from.UTC(), To: to.UTC()}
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

// yesterday is store.Calendars.Yesterday with the configured hours.
func (p *planner) yesterday(channels []string) string {
	calendars := store.Calendars{}
	var recordings []store.Info
	for _, channel := range channels {
		calendars[p.bases[channel]] = p.calendarOf(channel)
		recordings = append(recordings, p.channels[channel]...)
	}
	return calendars.Yesterday(p.Now, "", recordings)
}

// TradingDays returns the names of the days that a statement about some recordings should judge.
// Those are today, the last trading day, and the days whose hours reach into the last week of a recording.
func TradingDays(a *store.Archive, now time.Time, h Hours, refs []store.Ref) (names []string, err error) {
	p, err := newPlanner(a, Request{Names: []string{"yesterday"}, Now: now, Hours: h})
	if err != nil {
		return nil, err
	}
	yesterday, days := p.plan("yesterday")
	if len(days) == 0 {
		return nil, nil
	}
	names = []string{yesterday, now.Format(time.DateOnly)}
	for _, ref := range refs {
		info := a.Loaded(ref).Info()
		for offset := -7; offset <= 1; offset++ {
			date := latest(info).AddDate(0, 0, offset).Format(time.DateOnly)
			from, to, trades := p.calendarOf(ref.Channel).Period(date)
			if trades && (Period{From: from, To: to}).overlaps(info) {
				names = append(names, date)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// isOf reports whether a recording is of the channel of a day, of another of its units, or a copy of its lines.
func (p *planner) isOf(day *Day, ref store.Ref) bool {
	return p.archive.Loaded(ref).Info().In(p.bases[day.Channel])
}

// trialOf returns the recordings that can cover the period of a day. The times of a recording are
// those of its messages. So the heartbeats of its neighbours may lie in the period too.
func (p *planner) trialOf(day *Day) *trial {
	t := &trial{period: Period{From: day.From, To: day.To, IsRunning: p.Now.Before(day.To)}, day: day}
	if day.Absence == Closed {
		return t
	}
	infos := p.channels[day.Channel]
	later, _ := slices.BinarySearchFunc(infos, day.From, func(i store.Info, from time.Time) int { return earliest(i).Compare(from) })
	reachesEnd := slices.IndexFunc(infos, func(i store.Info) bool { return latest(i).After(day.To) })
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
	d.Names = append(d.Names, r.Ref().String())
	d.Verdict = verdict.Worst(cmp.Or(d.Verdict, store.Complete), r.Verdict)
	d.Messages += r.Messages
	d.Missing += r.Missing - r.Awaited
	var period Period
	if r.Period != nil {
		period = *r.Period
	}
	d.From, d.To = period.From, period.To
}

// sum adds what lies outside of the judged messages. The selected recordings may be of any channel.
func (d *Day) sum(a *store.Archive, selected []store.Ref) {
	refs := slices.DeleteFunc(slices.Clone(selected), func(ref store.Ref) bool { return ref.Channel != d.Channel })
	for _, r := range d.Recordings {
		refs = append(refs, r.Ref())
	}
	if len(refs) == 0 {
		return
	}
	views := viewsOf(a, refs)
	for _, v := range views {
		info := v.Info()
		d.MissingOutside += info.Missing - info.Awaited
	}
	d.MissingOutside -= min(d.Missing, d.MissingOutside)
	d.Outages = store.OutagesOf(views...).Between(max(stampOf(d.From), 0), max(stampOf(d.To), 0))
}
