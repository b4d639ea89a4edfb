package hours

import (
	"cmp"
	"math"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Periods divides time into the periods of the sessions of one channel. The zero value has one for each date in UTC.
type Periods struct {
	Lasts    moldcast.Lasts
	Calendar Calendar       // Its hours say where a date begins.
	Zone     *time.Location // of the dates, if the calendar has no hours
}

// At returns the period of an instant.
func (p Periods) At(at moldcast.Stamp) moldcast.Period {
	if p.Lasts == moldcast.LastsName {
		return moldcast.Period{To: math.MaxInt64}
	}
	h := History{Given: p.Calendar, Zone: cmp.Or(p.Zone, time.UTC)}
	first := h.DayAt(at.Time())
	last := first
	if p.Lasts == moldcast.LastsWeek {
		midnight, _ := time.Parse(time.DateOnly, first.Date)
		sunday := AddDays(first.Date, -int(midnight.Weekday()))
		first, last = h.Day(sunday), h.Day(AddDays(sunday, 6))
	}
	return moldcast.Period{From: moldcast.StampOf(first.Begin), To: moldcast.StampOf(last.End)}
}
