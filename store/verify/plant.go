package verify

import (
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/span"
)

// The verdict on a date is about channels, and not about recordings: a channel may have several recordings on that date, or
// none. This file finds the channels that a date concerns, with their trading hours and their recordings, and makes a subject
// of each. It needs only the descriptions of the recordings, so it reads no message.
//
// Some feeds divide a channel into units, and each unit is then judged like a channel. A line copy is the raw recording of one
// line, which can never be complete. A take is one recording, which is one run of a sender's sequence numbers.
//
// A base is the name of a channel without its unit. p.Of(base) returns the history of that channel's trading hours. Its method On
// gives the calendar that applies on a date, and Day the beginning and the end of that date.

// A subject is what one verdict is about: one channel or unit, on one date or in one period.
type subject struct {
	day   Day         // gets the result
	facts judge.Facts // only those that the calendar gives

	hasUnitsKey bool // the configuration names the expected units

	takes           []store.Ref // the recordings that may have a packet on the date, if only a heartbeat
	onDate, inHours []store.Ref // those of them that reach the date, and the hours
	allUnits        []store.Ref // the recordings of all units of the channel on the date

	scopes []takeScope // which messages of each take were judged; set with the result
}

func (s *subject) hasHours() bool { return s.facts.Kind != judge.DateWithoutHours }

// A plant is the whole installation: all channels that are recorded or configured, with their hours and recordings.
type plant struct {
	store.Calendars
	recordings map[string][]store.Info // by the channel without its unit, in the order of time
}

func newPlant(cs store.Calendars, all []store.Info) *plant {
	p := &plant{Calendars: cs, recordings: map[string][]store.Info{}}
	for _, base := range cs.Channels("") {
		p.recordings[base] = nil
	}
	infos := slices.DeleteFunc(slices.Clone(all), store.Info.IsVoid)
	slices.SortStableFunc(infos, func(a, b store.Info) int { return earliest(a).Compare(earliest(b)) })
	for _, info := range infos {
		base := info.BaseChannel()
		p.recordings[base] = append(p.recordings[base], info)
	}
	return p
}

// earliest and latest are zero for a recording without times.
func earliest(i store.Info) time.Time { return moldcast.TimeOrZero(i.Earliest) }
func latest(i store.Info) time.Time   { return moldcast.TimeOrZero(i.Latest) }

// subjectsOf returns the channels and units that a name means, if they are expected or have a recording.
// A line copy counts only if it is among the selected recordings, and if no hours apply to it.
func (p *plant) subjectsOf(day span.Day, selected []store.Ref) []*subject {
	var all []*subject
	for _, base := range slices.Sorted(maps.Keys(p.recordings)) {
		for _, s := range p.subjectsOfChannel(base, day.Date) {
			if slices.Contains([]string{"", base, s.day.Channel}, day.Channel) {
				all = append(all, s)
			}
		}
		mayNameCopy := day.Channel != "" && day.Channel != base // A line copy has a channel name of its own.
		if mayNameCopy || !p.Of(base).On(day.Date).IsSet() {
			all = append(all, p.subjectsOfCopies(base, day.Date, selected)...)
		}
	}
	// If the report would be empty, the channels with hours count as expected, so that it says why there is nothing.
	isEmpty := !day.HasRecordings && !slices.ContainsFunc(all, func(s *subject) bool { return s.facts.IsExpected })
	for _, s := range all {
		s.facts.IsExpected = s.facts.IsExpected || isEmpty && s.hasHours()
	}
	return slices.DeleteFunc(all, func(s *subject) bool { return !s.facts.IsExpected && len(s.onDate) == 0 })
}

func (p *plant) subjectsOfCopies(base, date string, selected []store.Ref) []*subject {
	subjects := map[string]*subject{}
	for _, info := range p.recordings[base] {
		if !info.LineCopy || !slices.Contains(selected, info.Ref()) {
			continue
		}
		if subjects[info.Channel] == nil {
			subjects[info.Channel] = &subject{day: Day{Date: date, Channel: info.Channel}, facts: judge.Facts{Kind: judge.DateWithoutHours}}
		}
		s := subjects[info.Channel]
		s.takes = append(s.takes, info.Ref())
		s.onDate, s.inHours = s.takes, s.takes
	}
	return slices.Collect(maps.Values(subjects))
}

// subjectsOfChannel returns one subject for the channel, or for each unit that it ever had.
func (p *plant) subjectsOfChannel(base, date string) (subjects []*subject) {
	infos := slices.DeleteFunc(slices.Clone(p.recordings[base]), func(i store.Info) bool { return i.LineCopy })
	common := p.byCalendar(base, date)
	expected := p.expected(&common, infos)
	units := map[string][]store.Info{}
	for _, name := range expected {
		units[name] = nil
	}
	for _, info := range infos {
		units[info.Channel] = append(units[info.Channel], info)
		if reaches(info, common.facts.Date) {
			common.allUnits = append(common.allUnits, info.Ref())
		}
	}
	for _, ofUnit := range units {
		common.facts.HasVanishedUnit = common.facts.HasVanishedUnit || hasVanished(ofUnit, common.facts.Date)
	}
	if len(units) == 0 {
		units[base] = nil
	}
	for _, name := range slices.Sorted(maps.Keys(units)) {
		s := common
		s.day.Channel = name
		s.facts.IsExpected = slices.Contains(expected, name)
		s.addRecordings(units[name])
		subjects = append(subjects, &s)
	}
	return subjects
}

// hasVanished reports whether a unit has recordings before a date, but none on it.
func hasVanished(infos []store.Info, date store.Times) bool {
	has := func(t store.Times) bool {
		return slices.ContainsFunc(infos, func(i store.Info) bool { return reaches(i, t) })
	}
	return has(store.Times{To: date.From}) && !has(date)
}

// byCalendar returns what all units of a channel have in common on a date. That includes three periods: facts.Hours are the
// trading hours, facts.Usual adds the hours that the date would have if it were no holiday, and facts.Date is the whole date.
func (p *plant) byCalendar(base, date string) subject {
	h := p.Of(base)
	calendar, whole := h.On(date), h.Day(date)
	s := subject{day: Day{Date: date, Base: base}, hasUnitsKey: len(calendar.Units) > 0}
	s.facts = judge.Facts{Now: stampOf(p.Now), Date: timesOf(whole.Begin, whole.End)}
	if !calendar.IsSet() {
		s.facts.Kind = judge.DateWithoutHours
		s.facts.MayHaveLostHours = p.MayBeLost
		s.day.MayHaveLostHours = p.MayBeLost
		return s
	}
	periodOf := func(c hours.Calendar) store.Times {
		from, to, _ := c.Period(date)
		return timesOf(from, to)
	}
	from, to, trades := calendar.Period(date)
	s.day = Day{Date: date, Base: base, Hours: calendar.Week.String(), From: from.UTC(), To: to.UTC(), Correction: h.Stored(date).Correction}
	// h.Given has the hours of the present configuration, and the stored ones take precedence.
	s.day.IgnoresConfig = calendar.With(h.Given).Describe(date) != calendar.Describe(date)
	possible := h.Possible(date)                         // when the venue may have traded after all, such as the usual hours on a holiday
	if trades && possible.Week.String() != s.day.Hours { // The right hours are uncertain, so the recordings must cover both.
		s.facts.OtherHours = periodOf(possible)
	}
	s.facts.Hours = periodOf(calendar)
	s.facts.Usual = periodOf(possible)
	s.facts.Usual.Include(s.facts.Hours)
	s.facts.Date.Include(s.facts.Usual) // New hours may begin before their first date.
	return s
}

// addRecordings picks the recordings that concern the date of s from those of its unit, which must be in the order of time. The
// times of a recording are those of its messages. So the recordings just before and after the date, and those without messages,
// are picked too: they may have heartbeats on the date.
func (s *subject) addRecordings(infos []store.Info) {
	date, hours := s.facts.Date, s.facts.Hours
	if !s.hasHours() {
		hours = date
	}
	// firstFrom returns the index of the first recording that begins at or after a time.
	firstFrom := func(at moldcast.Stamp) int {
		i, _ := slices.BinarySearchFunc(infos, at.Time(), func(i store.Info, at time.Time) int { return earliest(i).Compare(at) })
		return i
	}
	previous, next := firstFrom(date.From)-1, firstFrom(date.To)
	for i, info := range infos {
		isUndated := info.Earliest == nil
		isOnDate := reaches(info, date) || isUndated && !info.Verdict.Sound() // A fault may hide the times.
		if !s.hasHours() && hasOnlyHarmlessHeartbeats(info) {
			continue // The heartbeats of a night are no session that could be whole.
		}
		if isOnDate {
			s.onDate = append(s.onDate, info.Ref())
		}
		if reaches(info, hours) {
			s.inHours = append(s.inHours, info.Ref())
		}
		if isOnDate || s.hasHours() && (isUndated || i == previous || i == next) {
			s.takes = append(s.takes, info.Ref())
		}
	}
}

// hasOnlyHarmlessHeartbeats reports whether a recording has no message, and shows neither a loss nor a possible restart.
func hasOnlyHarmlessHeartbeats(i store.Info) bool {
	lacksNothing := i.Missing == 0 // The verdict does not show a gap that is still requested.
	return i.IsIdle() && lacksNothing && i.Verdict.Sound() && len(i.Doubts) == 0
}

func reaches(i store.Info, t store.Times) bool { return i.Overlaps(t.From.Time(), t.To.Time()) }

// stampOf limits a time to the years that a Stamp can hold. Only the zero time gives 0.
func stampOf(t time.Time) moldcast.Stamp {
	if t.IsZero() {
		return 0
	}
	return min(max(moldcast.Stamp(t.Sub(time.Unix(0, 0))), 1), store.Forever-1)
}

func timesOf(from, to time.Time) store.Times {
	return store.Times{From: stampOf(from), To: stampOf(to)}
}

// TradingDays returns the dates that a signed statement about a recording should judge. Those are the dates with hours in its
// last week.
func TradingDays(cs store.Calendars, info store.Info) (dates []string) {
	h := cs.Of(info.BaseChannel())
	for offset := -7; offset <= 1; offset++ { // The date of the venue may be one ahead of that of the time's zone.
		day := h.Day(latest(info).AddDate(0, 0, offset).Format(time.DateOnly))
		if h.On(day.Date).IsSet() && info.Overlaps(day.Begin, day.End) {
			dates = append(dates, day.Date)
		}
	}
	return dates
}
