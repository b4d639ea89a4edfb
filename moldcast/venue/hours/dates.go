package hours

import (
	"fmt"
	"regexp"
	"strings"
	"time"
)

// This file reads the dates that people type. The year comes first, because 07/08/2026 is in July in America, and in August
// elsewhere.

var (
	datePattern     = regexp.MustCompile(`^\d{4}[-/]\d\d?[-/]\d\d?$`)
	yearLastPattern = regexp.MustCompile(`(?:^|\D)((\d\d?)[-/.](\d\d?)[-/.](\d{4}))(?:\D|$)`)
	wrongDayPattern = regexp.MustCompile(`\d{4}[-/]\d\d?[-/]\d+`)
)

// ParseDate reads 2026-07-13, 2026/07/13 or 2026-7-13, and returns the first of these forms.
func ParseDate(text string) (date string, ok bool) {
	if !datePattern.MatchString(text) {
		return "", false
	}
	midnight, err := time.Parse("2006-1-2", strings.ReplaceAll(text, "/", "-"))
	if err != nil {
		return "", false
	}
	return midnight.Format(time.DateOnly), true
}

// ParseMonth reads 2026-07, 2026/07 or 2026-7, and returns the first and the last date of that month.
func ParseMonth(text string) (first, last string, ok bool) {
	first, ok = ParseDate(text + "-1")
	midnight, _ := time.Parse(time.DateOnly, first)
	return first, midnight.AddDate(0, 1, -1).Format(time.DateOnly), ok
}

// Misspelling returns an error that shows how to write a date which a text has in a wrong form, or nil if it has none.
func Misspelling(text string) error {
	if parts := yearLastPattern.FindStringSubmatch(text); parts != nil {
		var meanings []string
		for _, monthAndDay := range []string{parts[2] + "-" + parts[3], parts[3] + "-" + parts[2]} {
			if date, ok := ParseDate(parts[4] + "-" + monthAndDay); ok && (meanings == nil || meanings[0] != date) {
				meanings = append(meanings, date)
			}
		}
		if meanings != nil {
			return fmt.Errorf("%s: a date begins with its year, and its month follows; write %s", parts[1], strings.Join(meanings, " or "))
		}
	}
	for _, date := range wrongDayPattern.FindAllString(text, -1) {
		if _, ok := ParseDate(date); !ok {
			return fmt.Errorf("%s: the calendar has no such date; want YEAR-MONTH-DAY, such as 2026-12-23", date)
		}
	}
	return nil
}

// WeekdayOf returns the weekday of a date in the form YYYY-MM-DD.
func WeekdayOf(date string) time.Weekday {
	midnight, _ := time.Parse(time.DateOnly, date)
	return midnight.Weekday()
}

// IsWeekend reports whether a date in the form YYYY-MM-DD is a Saturday or a Sunday.
func IsWeekend(date string) bool {
	return WeekdayOf(date) == time.Saturday || WeekdayOf(date) == time.Sunday
}
