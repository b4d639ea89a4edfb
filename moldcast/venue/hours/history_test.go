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

func weekOf(t *testing.T, text string) (w Week) {
	if err := w.UnmarshalText([]byte(text)); err != nil {
		t.Fatal(err)
	}
	return w
}

func TestNoReloadChangesADayThatHasOpenedOrDemandsOneThatHasClosed(t *testing.T) {
	rnd := envtest.Rand(95, 1)
	zones := []string{"UTC", "America/New_York", "Asia/Tokyo"}
	for range 300 {
		h := History{Zone: time.UTC}
		now := time.Date(2026, 3, 5, 0, 0, 0, 0, time.UTC)
		for range 12 {
			now = now.Add(time.Duration(rnd.IntN(24)) * 30 * time.Minute)
			today := now.Format(time.DateOnly)
			c := Change{Stored: now}
			if len(h.Changes) == 0 || rnd.IntN(4) > 0 {
				c.Week = weekOf(t, fmt.Sprintf("Sun-Fri %d:00-%d:30 %s", rnd.IntN(24), rnd.IntN(24), zones[rnd.IntN(len(zones))]))
				c.Holidays = []Holiday{{date: AddDays(today, rnd.IntN(5))}}
			}
			before := h
			h.Add(c)
			first := h.Changes[len(h.Changes)-1].First
			for n := -3; n <= 3; n++ {
				date := AddDays(today, n)
				opened, _, had := before.On(date).Usual().Period(date)
				if had && !now.Before(opened) && !h.On(date).Equal(before.On(date)) {
					t.Fatalf("%s has changed after its open: %+v", date, h.Changes)
				}
				if _, closed, has := c.Period(date); has && !now.Before(closed) && first <= date {
					t.Fatalf("%s is expected after its close: %+v", date, h.Changes)
				}
			}
		}
	}
}

func TestTheFirstDateOfAChange(t *testing.T) {
	usual := Calendar{Week: weekOf(t, "Mon-Fri 09:30-16:00 UTC")}
	running := []Change{{Calendar: usual, First: "2026-01-01"}}
	for name, c := range map[string]struct {
		earlier   []Change
		isUndated bool
		want      [3]int // days later, if it is stored before, within and after the hours
	}{
		"added":          {nil, false, [3]int{0, 0, 1}},
		"added again":    {append(running, Change{First: "2026-01-02"}), false, [3]int{0, 0, 1}},
		"changed":        {running, false, [3]int{0, 1, 1}},
		"added by 1.1":   {nil, true, [3]int{0, 0, 0}},
		"changed by 1.1": {running, true, [3]int{0, 0, 1}},
	} {
		for i, hour := range []int{8, 12, 17} {
			h := History{Changes: c.earlier}
			h.Add(Change{Calendar: usual, Stored: time.Date(2026, 1, 6, hour, 0, 0, 0, time.UTC), IsUndated: c.isUndated})
			if got := h.Newest().First; got != AddDays("2026-01-06", c.want[i]) {
				t.Errorf("%s at %d:00: it applies from %s", name, hour, got)
			}
		}
	}
}
