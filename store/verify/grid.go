package verify

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/span"
)

// This file gives the console its grid of channels and dates. Verifying a week would take far too long for a page, so the grid
// shows the cached results of earlier verifications; see results.go. It shows a verdict only while the recordings and hours on
// which it rests are unchanged. Otherwise the day is NotVerified.
//
// A plant holds all channels with their trading hours and recordings. It makes a subject for each channel on each date. In a
// subject, facts has what the calendar says, and onDate and inHours list the recordings that reach the date and its hours.

// A State is what is known about a channel on a date: a verdict, an Absence (why it has no recording), or one of the constants.
type State string

// The states of a day that has no valid verdict.
const (
	NotVerified State = "not_verified" // It was never verified, or it was not over then, or its recordings or hours have changed.
	Running     State = "running"      // It is not over.
)

// States lists all states, the most urgent one first. A date gets the most urgent state of its channels.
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
	Verified  time.Time `json:"verified,omitzero"`
	IsCurrent bool      `json:"is_current,omitempty"` // that verification is still valid, and has given the State
	Fault     string    `json:"fault,omitempty"`      // of the archive as a whole
	Result    Day       `json:"-"`                    // its reasons, and the judged parts as they are now
}

// InChannel reports whether the cell concerns a channel or one of its units. A cell without a channel concerns all.
func (c Cell) InChannel(name string) bool {
	return slices.Contains([]string{"", name}, c.Channel) || c.Base == name
}

const gridDays = 7

// Grid returns what Judge has last found for the week that ends with a date, in the order of the dates. It reads no messages.
func Grid(a *store.Archive, now time.Time, last string) (cells []Cell, err error) {
	zone := hours.History{Zone: now.Location()} // Without trading hours, its days run from midnight to midnight.
	week := zone.Days(zone.Day(hours.AddDays(last, 1-gridDays)).Begin, zone.Day(last).Begin)
	stored := readResults(a)
	// Of a large archive, only the recordings on which a cached result rests must be opened. Cached descriptions do for the rest.
	all, err := a.Load(store.Query{NeedsView: func(x *store.CachedInfo) bool { return stored.hasJudged(x.Ref(), week) }})
	if err != nil {
		return nil, err
	}
	calendars, err := a.Calendars(now, store.WholeLog)
	if err != nil {
		return nil, err
	}
	p := newPlant(calendars, all.Infos())
	for _, whole := range week {
		date := whole.Date
		cells = append(cells, Cell{Day: whole})
		// HasRecordings keeps subjectsOf from counting all channels with hours as expected, as it does to explain an empty report.
		for _, s := range p.subjectsOf(span.Day{Date: date, HasRecordings: true}, nil) {
			cells = append(cells, p.cellOf(all, s, stored.Days[s.key()]))
		}
	}
	return cells, nil
}

// hasJudged reports whether a cached result for one of the days rests on a recording.
func (all *results) hasJudged(ref store.Ref, days []hours.Day) bool {
	return slices.ContainsFunc(days, func(day hours.Day) bool {
		return slices.ContainsFunc(all.Days[resultKey{day.Date, ref.Channel}].Scopes, func(t takeScope) bool { return t.Ref == ref })
	})
}

// cellOf returns the cell of a channel on a date. last is its cached result, which is zero if it was never verified.
func (p *plant) cellOf(all store.Recordings, s *subject, last result) Cell {
	s.day.Blind = last.Day.Blind // the times that no packets cover, which review copies into its recordings
	// The basis is a hash of all that a verdict rests on, so the cached result is valid if it has the same one.
	recordings, basis := s.review(all, last)
	last.Day.Recordings = recordings
	c := Cell{
		Day: p.Of(s.day.Base).Day(s.day.Date), Channel: s.day.Channel, Base: s.day.Base, Hours: s.day.Hours,
		Verified: last.Time, Fault: last.Fault, Result: last.Day,
	}
	for _, ref := range s.onDate {
		c.Names = append(c.Names, ref.String())
	}
	end := s.facts.Hours.To
	if !s.hasHours() {
		end = s.facts.Date.To
	}
	absence := State(judge.Day(s.facts).Absence) // The facts have no recording yet, so this says what an empty day would mean.
	isUnsoundOnDate := func(i store.Info) bool { return !i.Verdict.Sound() && slices.Contains(s.onDate, i.Ref()) }
	mayHaveLoss := slices.ContainsFunc(p.recordings[s.day.Base], isUnsoundOnDate)
	switch {
	case s.facts.Now < end:
		c.State = Running
	case basis == last.Basis:
		c.IsCurrent = true
		c.State = cmp.Or(State(last.Verdict), absence)
	case len(s.inHours) == 0 && !mayHaveLoss: // No recording reaches into the hours, so there is nothing to verify.
		c.State = absence
	default:
		c.State = NotVerified
	}
	return c
}
