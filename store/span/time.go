package span

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/hours"
)

// TimeForms describes what ParseTime accepts.
const TimeForms = "a time, such as 09:30, 09:30:00.5, 'yesterday 09:30', '2026-12-23 09:30' or 2026-12-23T14:30:00Z"

// A Time is a time as the user typed it. It needs a time zone, and often a recording, to become an instant: in a recording
// from Monday 22:00 to Tuesday 16:00, "09:30" means Tuesday and "23:00" means Monday. The zero Time is not set.
//
// The methods take the zone and the meaning of "today" from their parameter now.
type Time struct {
	text    string
	instant time.Time // set if the text needs no zone
	day     string    // today, yesterday, YYYY-MM-DD, or empty for a time of day
	clock   time.Time // only the time of day counts
}

// ErrTime refuses a text that is no time.
var ErrTime = errors.New("want " + TimeForms)

// nanosPattern matches the nanoseconds since 1970 of the years 2001 to 2065. No sequence number comes near them.
var nanosPattern = regexp.MustCompile(`^[12]\d{18}$`)

// ParseTime reads a day, a time of day, or both. With a date, the time may have an offset from UTC, as in RFC 3339. It also reads
// nanoseconds since 1970. The error is ErrTime, unless it shows the right spelling of a date.
func ParseTime(s string) (Time, error) {
	if t, ok := parseTime(s); ok {
		return t, nil
	}
	misspelling := hours.Misspelling(s)
	return Time{}, cmp.Or(misspelling, ErrTime)
}

func parseTime(s string) (t Time, ok bool) {
	t.text = s
	if nanosPattern.MatchString(s) {
		nanos, _ := strconv.ParseInt(s, 10, 64) // It fits.
		t.instant = time.Unix(0, nanos).UTC()
		return t, true
	}
	// A "T" may separate the day from the time of day, as in RFC 3339.
	day, clock, hasClock := strings.Cut(strings.Replace(s, "T", " ", 1), " ")
	switch date, isDate := hours.ParseDate(day); {
	case isDate:
		t.day = date
		if midnight, _ := time.Parse(time.DateOnly, date); !fitsStamp(midnight) {
			return t, false
		}
	case day == "today" || day == "yesterday":
		t.day = day
	default:
		clock = s
	}
	if t.day != "" && !hasClock {
		return t, true
	}
	for _, layout := range []string{"15:04", time.TimeOnly} { // Go accepts a fraction after the seconds.
		if parsed, err := time.Parse(layout, clock); err == nil {
			t.clock = parsed
			return t, true
		}
		for _, offset := range []string{"Z07:00", "Z0700", "Z07", " UTC"} { // as pandas, `date`, DuckDB and R print it
			if instant, err := time.Parse(time.DateOnly+layout+offset, t.day+clock); err == nil {
				return Time{text: s, instant: instant}, true
			}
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

// Typed returns t. The types that contain a Time have this method too, so a command can find the times among all its flags.
func (t Time) Typed() Time { return t }

// NeedsZone reports whether t has a time of day without an offset from UTC, so that the time zone decides what it means.
func (t Time) NeedsZone() bool { return t.instant.IsZero() && strings.Contains(t.text, ":") }

// At returns the instant in the time zone of now. A time of day means today.
func (t Time) At(now time.Time) time.Time {
	switch date, err := time.Parse(time.DateOnly, t.day); {
	case !t.instant.IsZero():
		return t.instant
	case err == nil: // t.day is a date.
		return t.on(date, now.Location())[0]
	case t.day == "yesterday":
		return t.on(now.AddDate(0, 0, -1), now.Location())[0]
	}
	return t.on(now, now.Location())[0]
}

// nearby is how far a time of day may lie outside of a recording, if midnight lies between the two. For a recording from
// 00:30 to 16:00, "23:00" means the evening before.
const nearby = 6 * time.Hour

// From is like At for the start of a range in a recording from first to last. A time of day means its first occurrence in
// the recording. If there is none, it means the occurrence before the recording, provided that this is on the same day or
// nearby. Otherwise it means the occurrence after the recording.
func (t Time) From(first, last, now time.Time) time.Time {
	before, after := t.around(first, now)
	occursWithin := !after.After(last)
	if !occursWithin && (sameDay(before, first, now) || first.Sub(before) < nearby) {
		return before
	}
	return after
}

// until is From for the end of a range. It prefers a time after the recording.
func (t Time) until(first, last, now time.Time) time.Time {
	before, after := t.around(first, now)
	if sameDay(after, last, now) || after.Sub(last) < nearby {
		return after
	}
	return before
}

// IsTimeOfDay reports whether t names no day, so that it occurs on each.
func (t Time) IsTimeOfDay() bool { return t.day == "" && t.instant.IsZero() }

// repeats reports whether t is a time of day that occurs on several days from first to last.
func (t Time) repeats(first, last, now time.Time) bool {
	const nextDay = 2 * time.Hour // This skips the hour that repeats when summer time ends.
	_, once := t.around(first, now)
	_, twice := t.around(once.Add(nextDay), now)
	return twice.After(once) && !twice.After(last)
}

// next returns the first occurrence of a time of day after an instant. A time with a date occurs only once, so it is
// returned as it is.
func (t Time) next(instant, now time.Time) time.Time {
	_, after := t.around(instant.Add(1), now)
	return after
}

func sameDay(a, b, now time.Time) bool {
	return a.In(now.Location()).Format(time.DateOnly) == b.In(now.Location()).Format(time.DateOnly)
}

// around returns the last occurrence of t before an instant, and the first one from that instant on.
func (t Time) around(instant, now time.Time) (before, after time.Time) {
	if !t.IsTimeOfDay() {
		return t.At(now), t.At(now)
	}
	for day := instant.In(now.Location()).AddDate(0, 0, -1); ; day = day.AddDate(0, 0, 1) {
		for _, after = range t.on(day, now.Location()) {
			if !after.Before(instant) {
				return before, after
			}
			before = after
		}
	}
}

// fixedAt returns a Time that always means the instant, and keeps the typed text.
func (t Time) fixedAt(instant time.Time) Time {
	t.instant = instant
	return t
}

// on returns the occurrences of the time of day on the date of day. There are two in the hour that repeats when summer time
// ends. A time in the hour that is skipped when it begins is read with the earlier offset from UTC.
func (t Time) on(day time.Time, zone *time.Location) (instants []time.Time) {
	year, month, date := day.Date()
	wall := time.Date(year, month, date, t.clock.Hour(), t.clock.Minute(), t.clock.Second(), t.clock.Nanosecond(), time.UTC)
	offsetAt := func(instant time.Time) time.Duration {
		_, seconds := instant.In(zone).Zone()
		return time.Duration(seconds) * time.Second
	}
	// The zone's offsets a day before and a day after are the only candidates. One is right if it applies at the instant it gives.
	earlier, later := offsetAt(wall.Add(-24*time.Hour)), offsetAt(wall.Add(24*time.Hour))
	for _, offset := range slices.Compact([]time.Duration{earlier, later}) {
		if instant := wall.Add(-offset); offsetAt(instant) == offset {
			instants = append(instants, instant)
		}
	}
	if len(instants) == 0 {
		return []time.Time{wall.Add(-earlier)}
	}
	return instants
}

// An End is the end of a period: a Time, or a length such as +5s. It is a type of its
// own, so that a length is refused where there is no beginning.
type End struct {
	Time
	IsLength bool
	length   time.Duration
}

// Length returns the End of a period with a length. The text is how it was typed.
func Length(text string, length time.Duration) End {
	const maxLength = 100 * 365 * 24 * time.Hour // The end must fit into a Stamp.
	return End{text: text, IsLength: true, length: min(length, maxLength)}
}

// after returns the end of a period with this beginning. Only a length depends on it.
func (e End) after(begin time.Time) Time {
	if e.IsLength {
		return e.fixedAt(begin.Add(e.length))
	}
	return e.Time
}
