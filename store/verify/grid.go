package verify

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

// A State is what is known about a channel on a date: a verdict, an Absence, or one of the constants.
type State string

// The states of a day that has no valid verdict.
const (
	NotVerified State = "not_verified" // It was never verified, or it was not over then, or its recordings or hours have changed.
	Running     State = "running"      // It is not over.
)

// States lists all states, the most urgent one first. The first one that any channel has is that of the date.
var States = []State{
	State(store.Incomplete), State(NotRecorded), State(store.Unverified), NotVerified,
	Running, State(store.Intact), State(store.Complete), State(Unknown), State(Closed),
}

// A Cell is the last known result for one channel on one date. One without a channel only names the date.
type Cell struct {
	hours.Day
	Channel string   `json:"channel,omitempty"`
	Base    string   `json:"-"` // the channel without its unit
	Hours   string   `json:"hours,omitempty"`
	State   State    `json:"state"`
	Names   []string `json:"recordings,omitempty"`

	// These describe the last verification, even if it is no longer valid.
	Verified   time.Time   `json:"verified,omitzero"`
	IsCurrent  bool        `json:"is_current,omitempty"` // it has given the State
	Fault      string      `json:"fault,omitempty"`      // of the archive as a whole
	Recordings []Recording `json:"-"`                    // the judged parts, as they are now
}

// InChannel reports whether the cell concerns a channel or one of its units. That of a date concerns all.
func (c Cell) InChannel(name string) bool {
	return slices.Contains([]string{"", name}, c.Channel) || c.Base == name
}

const gridDays = 7

// Grid returns what Judge has last found for the week that ends with a date, in the order of the dates. It reads no messages.
func Grid(a *store.Archive, now time.Time, last string) (cells []Cell, err error) {
	zone := hours.History{Zone: now.Location()}
	week := zone.Days(zone.Day(hours.AddDays(last, 1-gridDays)).Begin, zone.Day(last).Begin)
	stored := readResults(a)
	all, err := store.Survey(a, func(x *store.Outline) bool { return stored.hasJudged(x.Ref(), week) })
	if err != nil {
		return nil, err
	}
	calendars, err := store.ReadCalendars(a, now, store.WholeDay)
	if err != nil {
		return nil, err
	}
	p := newPlanner(a, store.Selection{Calendars: calendars, All: all.Infos()})
	for _, whole := range week {
		date := whole.Date
		cells = append(cells, Cell{Day: whole})
		for _, day := range append(p.plan(store.Day{Date: date, HasRecordings: true}), p.withoutHours(date)...) {
			cells = append(cells, p.cellOf(day, stored.Days[resultKey{date, day.Channel}]))
		}
	}
	return cells, nil
}

func (all *results) hasJudged(ref store.Ref, days []hours.Day) bool {
	return slices.ContainsFunc(days, func(day hours.Day) bool {
		return slices.ContainsFunc(all.Days[resultKey{day.Date, ref.Channel}].Parts, func(part judgedPart) bool { return part.Ref == ref })
	})
}

// withoutHours returns a Day for each recorded channel that plan leaves out.
func (p *planner) withoutHours(date string) (days []*Day) {
	hasHours := func(channel string) bool { return p.Of(p.bases[channel]).On(date).IsSet() }
	for _, channel := range p.existing(slices.DeleteFunc(slices.Sorted(maps.Keys(p.channels)), hasHours), date) {
		days = append(days, &Day{Date: date, Channel: channel, To: p.Of(p.bases[channel]).Day(date).End, Absence: Unknown})
	}
	return days
}

// cellOf takes a day as it is without a recording. The result is zero if it was never verified.
func (p *planner) cellOf(day *Day, last result) Cell {
	base := p.bases[day.Channel]
	recordings, basis := p.review(day, last.Parts)
	c := Cell{
		Day: p.Of(base).Day(day.Date), Channel: day.Channel, Base: base, Hours: day.Hours, Names: p.namesOn(day),
		Verified: last.Time, Fault: last.Fault, Recordings: recordings,
	}
	absence := State(day.Absence)
	switch {
	case p.Now.Before(day.To):
		c.State = Running
	case basis == last.Basis:
		c.IsCurrent = true
		c.State = cmp.Or(State(last.Verdict), absence)
	case len(c.Names) == 0:
		c.State = absence
	default:
		c.State = NotVerified
	}
	return c
}
