package hours_test

import (
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
)

func TestPeriodFollowsTheDatesOfTheVenue(t *testing.T) {
	var chicago hours.Week
	if err := chicago.UnmarshalText([]byte("Mon-Fri 08:30-15:00 America/Chicago")); err != nil {
		t.Fatal(err)
	}
	stamp := func(text string) moldcast.Stamp {
		at, err := time.Parse(time.DateTime, text)
		if err != nil {
			t.Fatal(err)
		}
		return moldcast.StampOf(at)
	}
	const tuesday = "2027-03-02 20:00:00" // All times are in UTC.
	for _, c := range []struct {
		periods hours.Periods
		other   string
		isSame  bool
	}{
		{hours.Periods{}, "2027-03-02 00:00:00", true},
		{hours.Periods{}, "2027-03-03 00:00:00", false},
		{hours.Periods{Zone: time.FixedZone("Tokyo", 9*3600)}, "2027-03-03 14:00:00", true},
		{hours.Periods{Calendar: hours.Calendar{Week: chicago}}, "2027-03-03 01:00:00", true},
		{hours.Periods{Calendar: hours.Calendar{Week: chicago}}, "2027-03-03 14:30:00", false},
		{hours.Periods{Lasts: moldcast.LastsWeek}, "2027-02-28 22:00:00", true},
		{hours.Periods{Lasts: moldcast.LastsWeek}, "2027-03-05 22:00:00", true},
		{hours.Periods{Lasts: moldcast.LastsWeek}, "2027-03-07 22:00:00", false},
		{hours.Periods{Lasts: moldcast.LastsName}, "2030-01-01 00:00:00", true},
	} {
		if period := c.periods.At(stamp(tuesday)); period.Has(stamp(c.other)) != c.isSame {
			t.Errorf("%+v: want %v for %s in the period of %s", c.periods, c.isSame, c.other, tuesday)
		}
	}
}
