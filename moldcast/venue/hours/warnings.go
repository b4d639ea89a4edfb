package hours

import (
	"fmt"
	"regexp"
)

// A Warning describes a setting of trading hours that is valid, but does not do what it seems to. Such a mistake would
// otherwise show only as a wrong daily report.
type Warning struct {
	Key  string // "hours", "holidays" or "units"
	Text string
}

// fixedZone matches the zones that people write for a place, although they are only an offset.
var fixedZone = regexp.MustCompile(`^([EMH]ST|GMT|Etc/GMT[+-][1-9]\d?)$`)

// Warnings returns the likely mistakes in c. Their texts name no channel, so equal ones can be merged.
func (c Calendar) Warnings() (all []Warning) {
	const advice = "name the place of the venue, such as America/New_York"
	switch zone := c.Week.zone.String(); {
	case !c.IsSet() && c.Units != nil:
		all = append(all, Warning{"units", "a channel without hours does not store them, so the daily report may overlook a unit; set hours"})
	case zone == "Local":
		all = append(all, Warning{"hours", "the zone Local depends on the host that reads the archive; " + advice})
	case fixedZone.MatchString(zone):
		all = append(all, Warning{"hours", fmt.Sprintf("the zone %s has no summer time; %s", zone, advice)})
	}
	for i := range c.Holidays {
		if text := c.mistakeOfHoliday(i); text != "" {
			all = append(all, Warning{"holidays", text})
		}
	}
	return all
}

// mistakeOfHoliday describes what is wrong with c.Holidays[i], or returns "".
func (c Calendar) mistakeOfHoliday(i int) string {
	h := c.Holidays[i]
	switch _, _, trades := c.Usual().Period(h.date); { // whether the date would trade without the holiday
	case !c.IsSet():
		return "a channel without hours ignores them; set hours"
	case c.holidayOn(h.date) != i:
		return h.date + " is listed twice, and only the first one counts; remove one"
	case !trades:
		return h.String() + " is ignored, because no trading hours close on that day; correct the date, or remove it"
	case h.close == "": // The whole day is closed, so there is no early close to check.
	case parseClose(h.close) <= c.Week.open:
		return h.String() + " is not after the open, so the whole day counts as closed; give the early close on a 24-hour clock"
	case parseClose(h.close) >= c.Week.close:
		return h.String() + " is not before the usual close, so it shortens nothing; give the early close in the zone of the hours"
	}
	return ""
}
