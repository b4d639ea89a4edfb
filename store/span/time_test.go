package span

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func zoneOf(t *testing.T, name string) *time.Location {
	zone, err := time.LoadLocation(name)
	if err != nil {
		t.Fatal(err)
	}
	return zone
}

func TestTypedTimesBecomeInstants(t *testing.T) {
	zone := zoneOf(t, "America/New_York")
	at := func(s string) time.Time {
		instant, err := time.ParseInLocation("2006-01-02 15:04", s, zone)
		if err != nil {
			t.Fatal(err)
		}
		return instant
	}
	now := at("2026-12-25 00:10")
	for _, c := range []struct{ name, typed, first, last, want string }{
		{"winter", "09:30", "2026-12-23 04:00", "2026-12-23 20:00", "2026-12-23T14:30:00Z"},
		{"summer", "09:30:00.5", "2026-07-01 04:00", "2026-07-01 20:00", "2026-07-01T13:30:00.5Z"},
		{"before midnight", "23:50", "2026-12-22 18:00", "2026-12-23 17:00", "2026-12-23T04:50:00Z"},
		{"after midnight", "00:10", "2026-12-22 18:00", "2026-12-23 17:00", "2026-12-23T05:10:00Z"},
		{"the first of several days", "09:30", "2026-12-20 18:00", "2026-12-24 17:00", "2026-12-21T14:30:00Z"},
		{"the clocks change at night", "09:30", "2026-03-07 18:00", "2026-03-08 17:00", "2026-03-08T13:30:00Z"},
		{"just before the recording", "09:30", "2026-12-23 09:31", "2026-12-23 16:00", "2026-12-23T14:30:00Z"},
		{"just after the recording", "16:05", "2026-12-23 09:31", "2026-12-23 16:00", "2026-12-23T21:05:00Z"},
		{"just before, across midnight", "23:59", "2026-12-23 00:01", "2026-12-23 16:00", "2026-12-23T04:59:00Z"},
		{"early on the same day", "00:00", "2026-12-23 14:30", "2026-12-23 21:00", "2026-12-23T05:00:00Z"},
		{"late on the same day", "23:00", "2026-12-23 09:00", "2026-12-23 10:00", "2026-12-24T04:00:00Z"},
		{"end late on the same day", "23:59", "2026-12-23 04:00", "2026-12-23 10:00", "2026-12-24T04:59:00Z"},
		{"end just after midnight", "00:10", "2026-12-23 23:50", "2026-12-23 23:58", "2026-12-24T05:10:00Z"},
		{"end before the start", "09:30", "2026-12-23 09:45", "2026-12-23 16:00", "2026-12-23T14:30:00Z"},
		{"a time that occurs twice", "01:30", "2026-11-01 00:00", "2026-11-01 04:00", "2026-11-01T05:30:00Z"},
		{"end at its second occurrence", "01:10", "2026-11-01 01:50", "2026-11-01 04:00", "2026-11-01T06:10:00Z"},
		{"a time that is skipped", "02:30", "2026-03-08 00:00", "2026-03-08 04:00", "2026-03-08T07:30:00Z"},
		{"yesterday in the zone", "yesterday 09:30", "2020-01-01 00:00", "2020-01-02 00:00", "2026-12-24T14:30:00Z"},
		{"a date and a time", "2026-12-23T09:30", "2020-01-01 00:00", "2020-01-02 00:00", "2026-12-23T14:30:00Z"},
		{"a date", "2026-12-23", "2020-01-01 00:00", "2020-01-02 00:00", "2026-12-23T05:00:00Z"},
		{"a date with slashes", "2026/07/13 09:30", "2020-01-01 00:00", "2020-01-02 00:00", "2026-07-13T13:30:00Z"},
		{"a date without zeros", "2026-7-3", "2020-01-01 00:00", "2020-01-02 00:00", "2026-07-03T04:00:00Z"},
		{"as pandas prints it", "2020-01-30 12:30:00.5+00:00", "2020-01-01 00:00", "2020-01-02 00:00", "2020-01-30T12:30:00.5Z"},
		{"nanoseconds since 1970", "1580387400000000001", "2020-01-01 00:00", "2020-01-02 00:00", "2020-01-30T12:30:00.000000001Z"},
		{"RFC 3339 ignores the zone", "2026-12-23T09:30:00+01:00", "2020-01-01 00:00", "2020-01-02 00:00", "2026-12-23T08:30:00Z"},
	} {
		typed, err := ParseTime(c.typed)
		ok := err == nil
		resolve := typed.From
		if strings.HasPrefix(c.name, "end") {
			resolve = typed.until
		}
		if got := resolve(at(c.first), at(c.last), now).UTC().Format(time.RFC3339Nano); !ok || got != c.want {
			t.Errorf("%s: %q is %s (%v), want %s", c.name, c.typed, got, ok, c.want)
		}
	}
	// East of Greenwich, time.Date would choose the second occurrence.
	twice, _ := ParseTime("2026-10-25 02:30")
	if got := twice.At(now.In(zoneOf(t, "Europe/Berlin"))).UTC(); got.Hour() != 0 {
		t.Errorf("02:30 in Berlin is %v", got)
	}
	for _, wrong := range []string{"", "noon", "25:00", "9", "yesterday noon", "09:30 yesterday", "2026-13-01", "9999-01-01", "07/08/2026", "0001-01-01T00:00:00Z"} {
		if _, err := ParseTime(wrong); err == nil {
			t.Errorf("%q is accepted", wrong)
		}
	}
}
