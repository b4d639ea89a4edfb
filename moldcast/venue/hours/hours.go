// Package hours says when a venue trades, and to which date an instant belongs. It is pure.
//
// Each trading day has one period. An overnight period belongs to the date on which it closes,
// as the trade date of a futures exchange does.
package hours

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // A minimal host or container has no time zone files.
)

const day = 24 * time.Hour

// Week has the hours of an ordinary week, such as "Mon-Fri 09:30-16:00 America/New_York".
// The zero value is not set.
type Week struct {
	text        string
	trades      [7]bool       // by the weekday on which a period closes
	open, close time.Duration // on the clock of that day; open is negative for an overnight period
	zone        *time.Location
}

const clockPattern = `((?:[01]?\d|2[0-3]):[0-5]\d(?::[0-5]\d)?|24:00)`

var (
	weekPattern    = regexp.MustCompile(`^(\D+?) +` + clockPattern + ` *- *` + clockPattern + ` +(\S+)$`)
	holidayPattern = regexp.MustCompile(`^(\S+)(?: +` + clockPattern + `)?$`)
	weekdays       = []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}
)

// UnmarshalText reads DAYS OPEN-CLOSE ZONE. DAYS is a list of weekdays and ranges, such as
// Mon-Wed,Fri. An overnight period needs both of its days there, so Sun-Fri has five of them.
func (w *Week) UnmarshalText(text []byte) error {
	parts := weekPattern.FindStringSubmatch(string(text))
	if parts == nil {
		return errors.New("want days, times and a time zone, such as Mon-Fri 09:30-16:00 America/New_York")
	}
	listed, err := parseDays(parts[1])
	if err != nil {
		return err
	}
	zone, err := time.LoadLocation(parts[4])
	if err != nil {
		return fmt.Errorf("there is no time zone %s; want a name such as America/New_York", parts[4])
	}
	*w = Week{text: string(text), trades: listed, open: parseClock(parts[2]), close: parseClose(parts[3]), zone: zone}
	if w.open < w.close {
		return nil
	}
	return w.becomeOvernight(listed)
}

// becomeOvernight converts hours that open on the evening before their close. A period then needs both of its days listed.
func (w *Week) becomeOvernight(listed [7]bool) error {
	w.open -= day
	nights := 0
	for d := range listed {
		w.trades[d] = listed[d] && listed[(d+6)%7] // (d+6)%7 is the weekday before d.
		if w.trades[d] {
			nights++
		}
	}
	// Mon-Fri and Sun-Thu have only four nights, but whoever writes them means five. The daily report would silently skip
	// the fifth, so this is an error.
	if nights == 0 || nights == 4 {
		return fmt.Errorf("these days have %d nights; want the days from the first opening to the last close, such as Sun-Fri", nights)
	}
	return nil
}

func parseDays(list string) (listed [7]bool, err error) {
	for item := range strings.SplitSeq(strings.ToLower(list), ",") {
		names := strings.SplitN(strings.TrimSpace(item), "-", 2)
		first, last := slices.Index(weekdays, names[0]), slices.Index(weekdays, names[len(names)-1])
		if min(first, last) < 0 {
			return listed, errors.New("want days such as Mon-Fri or Mon,Wed,Fri")
		}
		for i := range (last-first+7)%7 + 1 { // A range may pass Saturday, as in Fri-Mon.
			listed[(first+i)%7] = true
		}
	}
	return listed, nil
}

// parseClock reads a text that matches clockPattern. An empty one is 0.
func parseClock(text string) time.Duration {
	var hour, minute, second time.Duration
	_, _ = fmt.Sscanf(text, "%d:%d:%d", &hour, &minute, &second) // The seconds are optional.
	return hour*time.Hour + minute*time.Minute + second*time.Second
}

// parseClose is parseClock, but midnight is the end of a day.
func parseClose(text string) time.Duration { return cmp.Or(parseClock(text), day) }

// MarshalText returns the text that was read.
func (w Week) MarshalText() ([]byte, error) { return []byte(w.text), nil }

func (w Week) String() string { return w.text }

// Zone returns the time zone of the hours, or nil if they are not set.
func (w Week) Zone() *time.Location { return w.zone }

// A Holiday is a date without trading, such as "2026-12-25", or with an early close, such as "2026-11-27 13:00".
type Holiday struct {
	date  string
	close string // empty if there is no trading
}

// UnmarshalText reads DATE or DATE CLOSE.
func (h *Holiday) UnmarshalText(text []byte) error {
	wrong := errors.New("want a date such as 2026-12-25, or a date with its early close, such as '2026-11-27 13:00'")
	parts := holidayPattern.FindStringSubmatch(string(text))
	if parts == nil {
		return wrong
	}
	date, ok := ParseDate(parts[1])
	if !ok {
		misspelling := Misspelling(parts[1])
		return cmp.Or(misspelling, wrong)
	}
	*h = Holiday{date: date, close: parts[2]}
	return nil
}

// MarshalText returns the result of String.
func (h Holiday) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

func (h Holiday) String() string { return strings.TrimSpace(h.date + " " + h.close) }

// A Calendar has the trading hours of a channel (one recorded feed), and the units that must send in them. A unit is a part of
// a feed with its own sequence numbers. The zero value has no trading day.
type Calendar struct {
	Week     Week      `json:"hours,omitzero"`
	Holidays []Holiday `json:"holidays,omitempty"`
	Units    Units     `json:"units,omitempty"`
}

// IsSet reports whether c has hours.
func (c Calendar) IsSet() bool { return c.Week.zone != nil }

// Equal reports whether two calendars have the same texts. Holidays and units count only together with hours.
func (c Calendar) Equal(o Calendar) bool {
	hasSameLists := slices.Equal(c.Holidays, o.Holidays) && slices.Equal(c.Units, o.Units)
	return c.Week.text == o.Week.text && (!c.IsSet() || hasSameLists)
}

// Usual returns c without its holidays.
func (c Calendar) Usual() Calendar { return Calendar{Week: c.Week, Units: c.Units} }

// With returns c with all that the other calendar sets. New hours replace the holidays too. Holidays alone are added.
func (c Calendar) With(other Calendar) Calendar {
	if other.Units != nil {
		c.Units = other.Units
	}
	if other.IsSet() {
		c.Week = other.Week
		c.Holidays = nil
	}
	c.Holidays = slices.Concat(other.Holidays, c.Holidays)
	return c
}

// holidayOn returns the index of a date in c.Holidays, or -1.
func (c Calendar) holidayOn(date string) int {
	return slices.IndexFunc(c.Holidays, func(h Holiday) bool { return h.date == date })
}

// isHoliday reports whether a date is listed, also with an early close.
func (c Calendar) isHoliday(date string) bool { return c.holidayOn(date) >= 0 }

// Describe returns all of c that concerns a date.
func (c Calendar) Describe(date string) string {
	if !c.IsSet() {
		return "none"
	}
	text := c.Week.text
	if i := c.holidayOn(date); i >= 0 {
		text += fmt.Sprint(", holiday ", c.Holidays[i])
	}
	if c.Units != nil {
		text += fmt.Sprint(", units ", c.Units)
	}
	return text
}

// Period returns the hours of a date, which is YYYY-MM-DD. The result is false if it is no trading day.
func (c Calendar) Period(date string) (from, to time.Time, trades bool) {
	w := c.Week
	midnight, _ := time.Parse(time.DateOnly, date)
	trades = w.trades[midnight.Weekday()]
	if i := c.holidayOn(date); i >= 0 {
		early := c.Holidays[i].close
		w.close = parseClose(early)
		trades = trades && early != "" && w.open < w.close
	}
	if !trades {
		return from, to, false
	}
	return clockOn(date, w.open, w.zone), clockOn(date, w.close, w.zone), true
}

// clockOn returns when the clocks of a zone show a time on a date. It does not add the time to midnight, because a day on
// which the clocks change does not have 24 hours.
func clockOn(date string, clock time.Duration, zone *time.Location) time.Time {
	midnight, _ := time.Parse(time.DateOnly, date)
	return time.Date(midnight.Year(), midnight.Month(), midnight.Day(), 0, 0, int(clock/time.Second), 0, zone)
}

// OpenSince reports whether now lies in a period, and when that began. The calendar must be set.
func (c Calendar) OpenSince(now time.Time) (since time.Time, isOpen bool) {
	year, month, today := now.In(c.Week.zone).Date()
	for _, d := range []int{today, today + 1} { // Tomorrow's period may open this evening.
		from, to, _ := c.Period(time.Date(year, month, d, 0, 0, 0, 0, time.UTC).Format(time.DateOnly))
		if !now.Before(from) && now.Before(to) {
			return from, true
		}
	}
	return since, false
}
