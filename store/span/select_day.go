package span

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

// This file has the rules by which Select chooses the recordings of a date. A verdict on the day sees only those, so the
// rules also include a recording that may have lost a part of the day. "yesterday" is the last date on which a channel has
// traded.
//
// The candidates are the recordings that were considered. The primary ones leave out raw copies of single lines, those with only
// heartbeats, and void ones (deleted, redundant, or from an unknown sender). Dates are YYYY-MM-DD, and compare as strings.
//
// The selector is the state of one call of Select. s.calendars has the present time and the trading hours of all channels, and
// a candidate's history has those of its own channel. This file adds each day to s.result, and leaves its bounds in s.period
// for loadNearDay.

// A Day is a date that a name has selected. Selection.Dates says which recordings belong to it.
type Day struct {
	Date    string // YYYY-MM-DD
	Channel string // empty for all channels

	IsChannelUnknown bool // the named channel has neither hours nor a recording on any date
	HasRecordings    bool
	IsOfRange        bool // a range has selected it, so it need not have a recording
	IsOver           bool // the date has ended in the trading hours of all channels

	// IsStale says that "yesterday" has skipped a weekday, and that no trading hours tell a holiday from a capture that was down.
	IsStale bool

	period     store.Times  // from the earliest beginning of the date in any channel to its latest end
	candidates []*candidate // all that were considered, selected or not; Absence needs them
	archive    *store.Archive
}

// Name returns DATE or CHANNEL/DATE.
func (day Day) Name() string { return path.Join(day.Channel, day.Date) }

// MayLack reports whether a recording that its node has not uploaded yet may have a part of the day.
func (day Day) MayLack(a store.Awaited) bool {
	return a.Ref.MayBeIn(day.Channel) && max(a.Times.From, day.period.From) <= min(a.Times.To, day.period.To)
}

// CheckWeekdays fails if a past weekday of a range has no recording, and no trading hours say whether it was a holiday. Such a
// date fails if it is named alone, so it must not pass among others.
func (s Selection) CheckWeekdays() error {
	var empty []string
	for _, day := range s.Days {
		hasHours := slices.ContainsFunc(s.Calendars.Channels(day.Channel), func(c string) bool { return s.Calendars.Of(c).On(day.Date).IsSet() })
		if day.IsOfRange && day.IsOver && !day.HasRecordings && !hasHours && !hours.IsWeekend(day.Date) {
			empty = append(empty, day.Name())
		}
	}
	if empty == nil {
		return nil
	}
	return fmt.Errorf("these weekdays have no recording: %s; if they were holidays, set the keys hours and holidays, or leave them out of the range",
		brief.List(empty, 5, ", "))
}

// addDays is addDay for some ascending dates. A range often reaches beyond today, as this month does, and those dates are left
// out while they are empty.
func (s *selector) addDays(day Day, dates []string) (selected []*candidate) {
	s.period = store.Times{}
	for _, date := range dates {
		day.Date = date
		ofDay := s.addDay(day)
		selected = append(selected, ofDay...)
		if day.IsOfRange && len(ofDay) == 0 && date > s.calendars.Today() && !s.WithEmptyDays {
			s.result.Days = s.result.Days[:len(s.result.Days)-1]
		}
	}
	return selected
}

// addDay selects and returns the recordings of a day, and adds the day to the result. It replaces "yesterday" by its date.
func (s *selector) addDay(day Day) []*candidate {
	primary := primaryOf(day.candidates, day.Channel)
	lossUntil := day.Date // the last date on which a possible loss counts
	if day.Date == "yesterday" {
		// A later trading day may have lost all its messages, and then looks like a day without trading.
		lossUntil = s.yesterday()
		day.Date = s.lastTradingDay(day.Channel, primary)
		day.IsStale = day.Date != "" && len(s.calendars.Channels(day.Channel)) == 0 && s.skipsWeekday(day)
	}
	candidates := s.withoutVoid(day.candidates)
	var selected []*candidate
	if s.WithVoid {
		selected = withPartOf(candidates, day.Date)
	} else {
		selected = s.addCopies(withPartOf(primary, day.Date), candidates)
	}
	selected = addPossibleLosses(selected, candidates, day.Date, lossUntil)
	day.period.From, day.period.To = s.boundsOf(day.Date)
	s.period = store.Times{From: cmp.Or(s.period.From, day.period.From), To: day.period.To}
	day.IsOver = s.calendars.Now.After(day.period.To.Time())
	day.IsChannelUnknown = day.Channel != "" && len(day.candidates) == 0 && len(s.calendars.Channels(day.Channel)) == 0
	day.HasRecordings = len(selected) > 0
	s.result.Days = append(s.result.Days, day)
	for _, c := range selected {
		s.addDate(c.Ref(), day.Date)
	}
	return selected
}

// withPartOf returns the candidates that have a part of a date, or of its trading hours. The two differ after a change of
// the hours, because the new hours may begin before their first day does.
func withPartOf(candidates []*candidate, date string) []*candidate {
	return filter(candidates, func(c *candidate) bool {
		from, to, _ := c.history.On(date).Period(date) // Without hours, nothing matches.
		return c.reaches(date, date) || c.Overlaps(from, to)
	})
}

// addPossibleLosses adds the recordings that may have lost a part of the dates from first to last, although none of their
// messages lies there. Without them, the day could look complete. There are two kinds: those with a loss or a doubt that
// have only heartbeats, and those with a bad verdict whose times are unknown.
func addPossibleLosses(selected, candidates []*candidate, first, last string) []*candidate {
	selected = append(selected, filter(candidates, func(c *candidate) bool {
		// A doubt is a possible restart or a loss of unknown size. It counts even if a user has accepted it.
		hasLoss := !c.Verdict.Sound() || len(c.Doubts) > 0
		return hasLoss && c.IsIdle() && c.reaches(first, last)
	})...)
	if len(selected) == 0 {
		return nil // A recording without times does not make a day.
	}
	return append(selected, filter(candidates, func(c *candidate) bool { return !c.hasTimes() && !c.Verdict.Sound() })...)
}

// lastTradingDay returns the date that "yesterday" means, or "". A channel with trading hours has traded on the days of its
// calendar. A channel without hours has traded when it has sent messages.
func (s *selector) lastTradingDay(channel string, primary []*candidate) (date string) {
	// A session that ends this soon after midnight counts for the day before. If the venue lies in another time zone, the last
	// hours of its Friday would otherwise count as a Saturday.
	const evening = 6 * time.Hour
	today, yesterday := s.calendars.Today(), s.yesterday()
	for _, name := range s.calendars.Channels(channel) {
		date = max(date, s.calendars.Of(name).TradingDayBefore(today))
	}
	for _, c := range primary {
		switch {
		case c.history.On(yesterday).IsSet(): // Its channel has trading hours.
			date = max(date, c.history.TradingDayBefore(today))
		case c.reaches(yesterday, yesterday):
			date = yesterday
		case c.lastDate < yesterday:
			// The recording has ended earlier. Its last date counts, except for the first hours after midnight.
			date = max(date, c.firstDate, c.history.DayAt(c.LastTime.Add(-evening)).Date)
		}
	}
	return date
}

func (s *selector) yesterday() string { return hours.AddDays(s.calendars.Today(), -1) }

// boundsOf returns the first and the last moment of a date in any channel.
func (s *selector) boundsOf(date string) (begin, end moldcast.Stamp) {
	const unlisted = "" // stands for the channels without stored hours
	epoch := time.Unix(0, 0)
	begin = store.Forever
	for _, channel := range append(s.calendars.Channels(""), unlisted) {
		day := s.calendars.Of(channel).Day(date)
		begin = min(begin, moldcast.Stamp(day.Begin.Sub(epoch)))
		end = max(end, moldcast.Stamp(day.End.Add(-1).Sub(epoch)))
	}
	return begin, end
}

// skipsWeekday reports whether a weekday lies between a date and today.
func (s *selector) skipsWeekday(day Day) bool {
	for date := hours.AddDays(day.Date, 1); date < s.calendars.Today(); date = hours.AddDays(date, 1) {
		if !hours.IsWeekend(date) {
			return true
		}
	}
	return false
}
