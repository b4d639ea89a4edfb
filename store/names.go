package store

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/hours"
)

// This file reads the names that users type. A name is SESSION or CHANNEL/SESSION, and in place of the
// session it may have a word that means a time, such as "latest". Package span resolves those words.

// MeansTime reports whether a name selects recordings by their time, as "itch/latest" does.
func MeansTime(name string) bool {
	_, word := SplitName(name)
	return word == "latest" || MeansDate(name)
}

// MeansDate reports whether a name selects dates, as "itch/yesterday" and "2026-07" do.
func MeansDate(name string) bool {
	_, word := SplitName(name)
	return word == "yesterday" || word == "today" || DateIn(name) != "" || MeansRange(name)
}

// DateIn returns the date in a name such as "itch/2026-12-23" as YYYY-MM-DD, or "".
func DateIn(name string) string {
	_, word := SplitName(name)
	date, _ := hours.ParseDate(word)
	return date
}

// MeansRange reports whether a name selects a range of dates: a month such as "itch/2026-07", or FIRST..LAST. Each of those is a
// date, a month, "yesterday" or "today", and is included.
func MeansRange(name string) bool {
	_, _, ok := rangeIn(name, time.Time{})
	return ok
}

func rangeIn(name string, now time.Time) (first, last string, ok bool) {
	_, word := SplitName(name)
	from, to, hasDots := strings.Cut(word, "..")
	if !hasDots {
		return hours.ParseMonth(word)
	}
	first, _, hasFirst := boundsOf(from, now)
	_, last, hasLast := boundsOf(to, now)
	return first, last, hasFirst && hasLast
}

// boundsOf reads one end of a range.
func boundsOf(word string, now time.Time) (first, last string, ok bool) {
	switch word {
	case "yesterday":
		word = now.AddDate(0, 0, -1).Format(time.DateOnly)
	case "today":
		word = now.Format(time.DateOnly)
	}
	if date, isDate := hours.ParseDate(word); isDate {
		return date, date, true
	}
	return hours.ParseMonth(word)
}

// maxDates bounds a range, so that a mistyped year does not begin an endless job.
const maxDates = 3660

// DatesIn returns the dates of a name that is a date or a range, in order. It returns none for any other name.
func DatesIn(name string, now time.Time) (dates []string, err error) {
	if date := DateIn(name); date != "" {
		return []string{date}, nil
	}
	first, last, ok := rangeIn(name, now)
	if !ok {
		return nil, nil
	}
	if first > last {
		return nil, fmt.Errorf("%s: the range ends before it begins; want the earlier date first", name)
	}
	for date := first; len(dates) < maxDates; date = hours.AddDays(date, 1) {
		dates = append(dates, date)
		if date == last {
			return dates, nil
		}
	}
	return nil, fmt.Errorf("%s: the range has more than %d dates; check its years", name, maxDates)
}

// DateSpelledBy returns the date that a bare name such as 20261223 or 261223 may mean, or "". Venues name their sessions so.
func DateSpelledBy(name string) string {
	for _, layout := range []string{"20060102", "060102"} {
		if t, err := time.Parse(layout, name); err == nil {
			return t.Format(time.DateOnly)
		}
	}
	return ""
}

// slashedDate matches the beginning of a name in which the first slash is part of a date.
var slashedDate = regexp.MustCompile(`^([-\d]+\.\.)?\d{4}/\d\d?(/\d\d?)?($|\.\.)`)

// SplitName returns the channel of a name, or "", and the rest.
func SplitName(name string) (channel, word string) {
	if i := strings.IndexByte(name, '/'); i > 0 && !slashedDate.MatchString(name) {
		return name[:i], name[i+1:]
	}
	return "", name
}
