package hours

import (
	"strings"
	"testing"
	"time"
)

func calendarOf(t *testing.T, week string, holidays ...string) (c Calendar) {
	t.Helper()
	if err := c.Week.UnmarshalText([]byte(week)); err != nil {
		t.Fatal(err)
	}
	c.Holidays = make([]Holiday, len(holidays))
	for i, text := range holidays {
		if err := c.Holidays[i].UnmarshalText([]byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func TestPeriodOfADate(t *testing.T) {
	const nyse, cme = "Mon-Fri 09:30-16:00 America/New_York", "Sun-Fri 17:00-16:00 America/Chicago"
	for _, c := range []struct{ week, date, want string }{
		{nyse, "2026-03-06", "03-06 14:30:00 03-06 21:00:00"},
		{nyse, "2026-03-07", "closed"},
		{nyse, "2026-03-09", "03-09 13:30:00 03-09 20:00:00"}, // The clocks have changed.
		{nyse, "2026-12-25", "closed"},
		{nyse, "2026-11-27", "11-27 14:30:00 11-27 18:00:00"},
		{cme, "2026-12-20", "closed"}, // The Sunday evening belongs to Monday.
		{cme, "2026-12-21", "12-20 23:00:00 12-21 22:00:00"},
		{cme, "2026-12-18", "12-17 23:00:00 12-18 22:00:00"},
		{cme, "2026-12-19", "closed"},
		{cme, "2026-11-27", "11-26 23:00:00 11-27 19:00:00"},
		{"Mon-Sun 00:00-24:00 Europe/Berlin", "2026-10-25", "10-24 22:00:00 10-25 23:00:00"},
		{"fri-mon, wed 8:00:30-00:00 UTC", "2026-12-20", "12-20 08:00:30 12-21 00:00:00"},
		{"fri-mon, wed 8:00:30-00:00 UTC", "2026-12-22", "closed"},
		{"fri-mon, wed 8:09-9:08 UTC", "2026-12-23", "12-23 08:09:00 12-23 09:08:00"},
	} {
		calendar := calendarOf(t, c.week, "2026-12-25", "2026-11-27 13:00")
		from, to, trades := calendar.Period(c.date)
		got := "closed"
		if trades {
			got = from.UTC().Format("01-02 15:04:05") + to.UTC().Format(" 01-02 15:04:05")
			for _, now := range []time.Time{from, to.Add(-1)} {
				if since, isOpen := calendar.OpenSince(now); !isOpen || !since.Equal(from) {
					t.Errorf("%s at %v: open is %v since %v", c.week, now, isOpen, since)
				}
			}
			if since, _ := calendar.OpenSince(to); since.Equal(from) {
				t.Errorf("%s is still open at %v", c.week, to)
			}
		}
		if got != c.want {
			t.Errorf("%s on %s: got %s, want %s", c.week, c.date, got, c.want)
		}
	}
}

// Callers compare descriptions to learn whether the hours of a date have changed.
func TestDescriptionOfADateNamesOnlyItsOwnHoliday(t *testing.T) {
	const week = "Mon-Fri 09:30-16:00 UTC"
	calendar := calendarOf(t, week, "2026-11-27 13:00", "2026-12-25")
	for date, want := range map[string]string{
		"2026-11-26": week,
		"2026-11-27": week + ", holiday 2026-11-27 13:00",
		"2026-12-25": week + ", holiday 2026-12-25",
	} {
		if got := calendar.Describe(date); got != want {
			t.Errorf("%s: got %q, want %q", date, got, want)
		}
	}
}

func TestWrongHoursAreExplained(t *testing.T) {
	for text, want := range map[string]string{
		"Mon-Fri 09:30-16:00":                 "time zone",
		"Mon-Fri 09:30-25:00 UTC":             "such as Mon-Fri 09:30-16:00",
		"Mon-Fry 09:30-16:00 UTC":             "want days",
		"Mon-Fri 09:30-16:00 America/NewYork": "no time zone",
		"Mon-Fri 17:00-16:00 UTC":             "Sun-Fri",
		"Sun-Thu 17:00-16:00 UTC":             "Sun-Fri",
		"Sat 22:00-02:00 UTC":                 "Sun-Fri",
	} {
		if err := new(Week).UnmarshalText([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
	for _, text := range []string{"", "2026-02-30", "12/25", "2026-12-24 noon"} {
		if new(Holiday).UnmarshalText([]byte(text)) == nil {
			t.Errorf("%q is accepted as a holiday", text)
		}
	}
}
