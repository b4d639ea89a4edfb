package hours

import (
	"slices"
	"time"
)

// The daily report judges a date by the trading hours of its channel, and those change over the years. New hours must not
// alter the verdict of a past day. So an archive stores each change, and this file finds the hours of any date from that
// list:
//
//	stored on Monday at 08:00     09:30-16:00   applies from Monday, and as the first hours also to earlier dates
//	stored on Wednesday at 11:00  09:30-10:00   applies from Thursday, because Wednesday has opened
//	corrected, with a reason      a holiday     applies to the one date that a person has named
//
// The hours also decide where one date ends and the next begins. A Calendar holds such hours. Its Usual form omits the
// holidays, and IsSet says whether it has hours at all. Its Period is the open and the close on a date, if the venue trades.

// A Day is the time that belongs to one date of a channel. Each instant lies in exactly one Day.
type Day struct {
	Date  string    `json:"date"`  // YYYY-MM-DD
	Begin time.Time `json:"begin"` // in UTC
	End   time.Time `json:"end"`   // is excluded
}

// Has reports whether an instant lies in d.
func (d Day) Has(t time.Time) bool { return !t.Before(d.Begin) && t.Before(d.End) }

// AddDays returns the date n days after another. Both are YYYY-MM-DD.
func AddDays(date string, n int) string {
	midnight, _ := time.Parse(time.DateOnly, date)
	return midnight.AddDate(0, 0, n).Format(time.DateOnly)
}

// A Change is one stored setting of a channel's calendar, for a range of dates. A change without hours says that the
// channel is no longer expected.
type Change struct {
	Calendar
	First, Last string // dates, both included; without Last, it has no end

	Stored     time.Time // when it was written
	Archive    string    // the archive that has stored it; several archives may share one bucket of object storage
	Source     string    // the configuration that has listed the channel, or ""
	Correction string    // a person's reason, or ""

	IsUndated bool // It was stored by moldtape 1.1, which wrote no First. Add derives one.
}

// IsCorrection reports whether a person has named the dates.
func (c Change) IsCorrection() bool { return c.Correction != "" }

func (c Change) covers(date string) bool { return c.First <= date && (c.Last == "" || date <= c.Last) }

// outlasts reports whether c still applies to a date in spite of a later change. A past holiday stays one, and a corrected
// date keeps its correction. Only another correction replaces those.
func (c Change) outlasts(later Change, date string) bool {
	isPastHoliday := c.isHoliday(date) && date < later.Stored.Format(time.DateOnly)
	isCorrectedDate := c.IsCorrection() && (c.Last == date || !later.covers(date))
	return !later.IsCorrection() && (isPastHoliday || isCorrectedDate)
}

// A History has the calendars of one channel for all dates.
type History struct {
	Changes []Change       // the oldest first; see Add
	Given   Calendar       // for the dates without stored hours
	Zone    *time.Location // of the dates without any hours; required
}

// Add appends a change. Without First, it applies from the first day that has neither opened by its
// stored hours, nor closed by the new ones. So it cannot excuse an outage, or demand a day that is over.
func (h *History) Add(c Change) {
	if c.First == "" {
		before := History{Changes: h.Changes, Given: c.Calendar, Zone: time.UTC} // UTC, so that readers in all zones find the same date
		c.First = before.DayAt(c.Stored).Date
		// If c changes the time zone, even one of the next two dates may have opened by the old hours.
		for _, date := range []string{c.First, AddDays(c.First, 1), AddDays(c.First, 2)} {
			if c.isTooLateFor(date, before.Stored(date)) {
				c.First = AddDays(date, 1)
			}
		}
	}
	h.Changes = append(h.Changes, c)
}

// isTooLateFor reports whether c was stored too late to apply to a date, which then keeps its old hours.
func (c Change) isTooLateFor(date string, old Change) bool {
	oldOpen, oldClose, hadHours := old.Usual().Period(date)
	// An undated change keeps the rule of version 1.1, because another rule would alter daily reports that are already signed.
	// By that rule, a date keeps hours that were stored before its close, once it has closed. If c only removes the hours, it
	// keeps them once it has opened.
	if c.IsUndated {
		keptFrom := oldClose
		if !c.IsSet() {
			keptFrom = oldOpen
		}
		return old.Stored.Before(oldClose) && keptFrom.Before(c.Stored)
	}
	_, newClose, hasHours := c.Period(date)
	hasOpened := hadHours && !c.Stored.Before(oldOpen)
	hasClosed := hasHours && !c.Stored.Before(newClose)
	return hasOpened || hasClosed
}

// Stored returns the change that applies to a date, or the zero value. The first
// hours also apply to earlier dates.
func (h History) Stored(date string) Change {
	// inForce is a stack, whose last change applies. Its bottom is the zero value.
	inForce := []Change{{}}
	first := slices.IndexFunc(h.Changes, func(c Change) bool { return !c.IsCorrection() }) // the first hours
	for i, c := range h.Changes {
		isAboutDate := i == first || c.covers(date)
		switch {
		case !isAboutDate, inForce[len(inForce)-1].outlasts(c, date): // c is ignored.
		case c.IsSet(), c.IsCorrection():
			inForce = append(inForce, c)
		default: // c ends only the hours of its own archive, because another node of the bucket may still record the channel.
			others := slices.DeleteFunc(inForce[1:], func(o Change) bool { return o.Archive == c.Archive })
			inForce = append(inForce[:1], others...)
		}
	}
	return inForce[len(inForce)-1]
}

// Newest returns the change that applies to the far future.
func (h History) Newest() Change { return h.Stored("9999-12-31") }

// On returns the calendar of a date. The stored one wins over the given one.
func (h History) On(date string) Calendar {
	if stored := h.Stored(date); stored.IsSet() {
		return stored.Calendar
	}
	return h.Given
}

// Possible returns the hours in which the venue may have traded on a date, although On says otherwise. On a holiday, these are
// the usual hours. For a date before the first hours, if those are undated, the right hours are unknown. The result then has
// the last hours that version 1.1 has stored.
func (h History) Possible(date string) Calendar {
	stored := h.Stored(date)
	isUnknown := stored.IsUndated && date < stored.First
	for _, c := range slices.Backward(h.Changes) {
		if isUnknown && c.IsUndated && c.IsSet() {
			return c.Usual()
		}
	}
	return h.On(date).Usual()
}

// Day returns the time of a date. It begins where the date before ends, so new hours never change an earlier day.
func (h History) Day(date string) Day {
	var ends []time.Time
	for back := 3; back >= 0; back-- { // A change of the zone and the close can move an end back by two days.
		ends = append(ends, h.endOf(AddDays(date, -back)).UTC())
	}
	begin := slices.MaxFunc(ends[:3], time.Time.Compare) // the latest end of the earlier dates
	return Day{date, begin, slices.MaxFunc(ends, time.Time.Compare)}
}

// endOf returns the end of a date: midnight, or the usual close if the hours pass midnight.
func (h History) endOf(date string) time.Time {
	switch w := h.On(date).Week; {
	case w.zone == nil: // The date has no hours.
		return clockOn(date, day, h.Zone)
	case w.open < 0: // They open on the evening before.
		return clockOn(date, w.close, w.zone)
	default:
		return clockOn(date, day, w.zone)
	}
}

// DayAt returns the day of an instant.
func (h History) DayAt(t time.Time) Day {
	date := t.UTC().AddDate(0, 0, -1).Format(time.DateOnly) // In a zone behind UTC, t may still belong to the date before.
	for !t.Before(h.endOf(date)) {
		date = AddDays(date, 1)
	}
	return h.Day(date)
}

// Days returns the days from that of one instant to that of another.
func (h History) Days(first, last time.Time) (days []Day) {
	for d := h.DayAt(first); !d.Begin.After(last); d = h.DayAt(d.End) {
		days = append(days, d)
	}
	return days
}

// TradingDayBefore returns the last trading day before a date, or "" if the 31 days before it have none.
func (h History) TradingDayBefore(date string) string {
	for range 31 {
		date = AddDays(date, -1)
		if _, _, trades := h.On(date).Period(date); trades {
			return date
		}
	}
	return ""
}

// RemovedAt returns the end of the day on which the channel was last removed, up to a date. It is zero if it never was. A
// change without hours is no removal while a configuration (Source) still lists the channel.
func (h History) RemovedAt(date string) (end time.Time) {
	for _, c := range h.Changes {
		if isRemoval := !c.IsSet() && c.Source == ""; isRemoval && c.covers(date) {
			end = h.Day(c.First).End
		}
	}
	return end
}
