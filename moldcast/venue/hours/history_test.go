package hours

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func TestDaysCoverAllTimeOnceAndNeverChange(t *testing.T) {
	rnd := envtest.Rand(80, 1)
	zones := []string{"UTC", "America/Santiago", "America/New_York", "Pacific/Kiritimati", "Pacific/Pago_Pago"}
	h := History{Zone: time.UTC}
	var days []Day
	for i := range 366 {
		c := Change{First: AddDays("2026-01-01", i)}
		if i == 0 || rnd.IntN(8) > 0 {
			text := fmt.Sprintf("Sun-Fri %d:00-%d:30 %s", rnd.IntN(24), rnd.IntN(24), zones[rnd.IntN(len(zones))])
			if err := c.Week.UnmarshalText([]byte(text)); err != nil {
				t.Fatal(err)
			}
		}
		h.Add(c)
		days = append(days, h.Day(c.First))
	}
	for i, d := range days[1:] {
		hasItsInstants := d.Begin.Equal(d.End) || h.DayAt(d.Begin) == d && h.DayAt(d.End.Add(-1)) == d
		if d != h.Day(d.Date) || !d.Begin.Equal(days[i].End) || !hasItsInstants {
			t.Errorf("%v follows %v, and is now %v", d, days[i], h.Day(d.Date))
		}
	}
}

func TestAChannelThatMovesToAnotherNodeKeepsItsHours(t *testing.T) {
	var c Calendar
	if err := c.Week.UnmarshalText([]byte("Mon-Fri 09:30-16:00 UTC")); err != nil {
		t.Fatal(err)
	}
	h := History{Changes: []Change{
		{Calendar: c, First: "2026-01-05", Archive: "old"}, {Calendar: c, First: "2026-01-06", Archive: "new"},
		{First: "2026-01-07", Archive: "old"}, {First: "2026-01-08", Archive: "new"},
	}}
	if !h.On("2026-01-07").IsSet() || h.On("2026-01-08").IsSet() {
		t.Error("the hours must end with those of the last node")
	}
}
