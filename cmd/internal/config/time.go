package config

import (
	"errors"
	"strings"
	"time"
)

// TimeForms describes what ParseTime accepts.
const TimeForms = "a time, such as 09:30, 09:30:00.5, 'yesterday 09:30', '2026-12-23 09:30' or 2026-12-23T14:30:00Z"

// A Time is a time as the user typed it. It needs a time zone, and often a
// recording, to become an instant. The zero Time is not set.
type Time struct {
	text    string
	instant time.Time // set for RFC 3339
	day     string    // today, yesterday, YYYY-MM-DD, or empty for a time of day
	clock   time.Time // only the time of day counts
}

// ParseTime reads RFC 3339, a day, a time of day, or a day and a time of day.
func ParseTime(s string) (Time, bool) {
	t := Time{text: s}
	if instant, err := time.Parse(time.RFC3339Nano, s); err == nil {
		t.instant = instant
		return t, fitsStamp(instant)
	}
	day, clock, hasClock := strings.Cut(strings.Replace(s, "T", " ", 1), " ")
	if date, err := time.Parse(time.DateOnly, day); err == nil && fitsStamp(date) || day == "today" || day == "yesterday" {
		if t.day = day; !hasClock {
			return t, true
		}
	} else {
		clock = s
	}
	for _, layout := range []string{"15:04", time.TimeOnly} { // Go accepts a fraction after the seconds.
		if parsed, err := time.Parse(layout, clock); err == nil {
			t.clock = parsed
			return t, true
		}
	}
	return t, false
}

// fitsStamp reports whether t fits into 64 bits of ns since 1970.
func fitsStamp(t time.Time) bool { return t.Year() > 1678 && t.Year() < 2262 }

// IsSet reports whether a time was given.
func (t Time) IsSet() bool { return t.text != "" }

// String returns the time as it was typed.
func (t Time) String() string { return t.text }

// At returns the instant in the time zone of now. A time of day means today.
func (t Time) At(now time.Time) time.Time {
	switch date, err := time.Parse(time.DateOnly, t.day); {
	case !t.instant.IsZero():
		return t.instant
	case err == nil:
		return t.on(date, 0, now.Location())
	case t.day == "yesterday":
		return t.on(now, -1, now.Location())
	}
	return t.on(now, 0, now.Location())
}

// Within is like At, but a time of day means its first occurrence from first to
// last. If there is none, it means the nearest occurrence outside.
func (t Time) Within(first, last, now time.Time) time.Time {
	if t.day != "" || !t.instant.IsZero() {
		return t.At(now)
	}
	zone := now.Location()
	day := first.In(zone)
	before, after := t.on(day, -1, zone), t.on(day, 0, zone)
	if after.Before(first) {
		before, after = after, t.on(day, 1, zone)
	}
	if first.Sub(before) < after.Sub(last) {
		return before
	}
	return after
}

// Fixed returns the Time that always means the instant of Within.
func (t Time) Fixed(first, last, now time.Time) Time {
	if t.IsSet() {
		t.instant = t.Within(first, last, now)
	}
	return t
}

// on returns the time of day, some days after the date of day.
func (t Time) on(day time.Time, days int, zone *time.Location) time.Time {
	year, month, date := day.Date()
	return time.Date(year, month, date+days, t.clock.Hour(), t.clock.Minute(), t.clock.Second(), t.clock.Nanosecond(), zone)
}

// Since is a point in the past: a Time, or a duration before now.
type Since struct {
	time Time
	ago  *time.Duration
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Since) UnmarshalText(text []byte) error {
	if d, ok := ParseDuration(string(text)); ok {
		s.ago = &d
	} else if s.time, ok = ParseTime(string(text)); !ok {
		return errors.New("want a duration, such as 7d, or " + TimeForms)
	}
	return nil
}

// At returns the instant, or the zero time if s is not set.
func (s Since) At(now time.Time) time.Time {
	switch {
	case s.ago != nil:
		return now.Add(-*s.ago)
	case s.time.IsSet():
		return s.time.At(now)
	}
	return time.Time{}
}
