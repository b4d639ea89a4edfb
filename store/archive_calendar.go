package store

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/index"
)

// This file says which dates and trading hours a channel has. A verdict about a date needs them, because silence is a loss
// only while the venue trades. It also says which units a channel must have on a date. A unit is a part of a feed with its
// own numbers and its own recordings, such as "cboe.3", so a missing unit leaves no hole in any other one.

// Calendars give each channel its dates and trading hours. Channels are named without a unit.
//
// The audit log stores the hours; see package calendar. So they also exist for a channel that has never
// received a packet, they reach the bucket and the auditor, and each change has its time.
type Calendars struct {
	Now    time.Time                 // its time zone divides the dates that have no trading hours
	Given  Hours                     // the configured hours, for the dates that have no stored ones
	Stored map[string][]hours.Change // the changes in the audit log, by channel

	// MayBeLost says that the audit log has a damaged or missing line, which may have had hours. It ends when that line is
	// restored, or when a person accepts its loss.
	MayBeLost bool
}

// Calendars reads the stored hours, and adds those of Options.Hours. With any check
// but WholeLog, the index finds the lines, so the cost does not grow with the audit log.
func (a *Archive) Calendars(now time.Time, check Check) (Calendars, error) {
	entries, breaks, err := a.hoursEntries(check)
	cs := a.calendarsOf(now, entries)
	cs.MayBeLost = slices.ContainsFunc(breaks, func(b Break) bool { return !b.Acknowledged })
	return cs, err
}

func (a *Archive) calendarsOf(now time.Time, entries []AuditEntry) Calendars {
	cs := Calendars{Now: now, Given: a.tuned.Load().Hours, Stored: map[string][]hours.Change{}}
	for _, e := range entries {
		if !e.Event.ChangesHours() {
			continue
		}
		c := hours.Change{
			First: e.FirstDate, Last: e.LastDate, IsUndated: e.FirstDate == "",
			Stored: e.Time, Archive: e.Log, Source: e.Name,
		}
		_ = json.Unmarshal(e.Calendar, &c.Calendar) // Hours in the format of a later version count as no hours.
		if e.Event == history.AuditHoursCorrected {
			c.Correction = e.Reason
		}
		cs.Add(e.Channel, c)
	}
	return cs
}

// hoursEntries returns entries of the audit log that include all changes of hours. Without a usable index, it returns all
// entries, and the breaks of their chain. The index of a log with a break is not usable.
func (a *Archive) hoursEntries(check Check) ([]AuditEntry, []Break, error) {
	if check != WholeLog {
		if entries, ok := a.indexedEntries(func(x *index.Index) []int64 { return x.Hours }); ok {
			return entries, nil, nil
		}
	}
	return a.backend.AuditLog(history.WithoutRecordings)
}

// Add adds a change of a channel's hours to this value, and does not store it; see hours.History.Add.
func (cs Calendars) Add(channel string, c hours.Change) {
	h := cs.Of(channel)
	h.Add(c)
	cs.Stored[channel] = h.Changes
}

// Of returns the hours of a channel with all their changes.
func (cs Calendars) Of(channel string) hours.History {
	return hours.History{Changes: cs.Stored[channel], Given: cs.Given.Of(channel), Zone: cs.Now.Location()}
}

// Channels returns the channels that have stored or configured hours, in order. A name selects only that channel, and may
// also be one of its units. "" selects all.
func (cs Calendars) Channels(name string) []string {
	all := slices.AppendSeq(slices.Collect(maps.Keys(cs.Stored)), maps.Keys(cs.Given.Channels))
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(channel string) bool {
		isChannelOrItsUnit := strings.HasPrefix(name+".", channel+".") // "cboe" and "cboe.3" both select "cboe".
		return name != "" && !isChannelOrItsUnit
	})
}

// Today returns the date of Now.
func (cs Calendars) Today() string { return cs.Now.Format(time.DateOnly) }

// OnlyDateOf returns the date of a recording that is known to begin and end on the same date, or else "".
func (cs Calendars) OnlyDateOf(i Info) string {
	day := cs.Of(i.BaseChannel()).DayAt(moldcast.TimeOrZero(i.Earliest))
	if i.Earliest == nil || !day.Has(*i.Latest) {
		return ""
	}
	return day.Date
}

// ExpectedUnits returns the units that a channel must receive on a date, such as "cboe.3", in the order of their numbers.
// They are those of its calendar, or else those of the last earlier trading day on which it has recorded anything.
// The recordings may be of any channels and dates. The result is nil for a feed without units.
func (cs Calendars) ExpectedUnits(channel, date string, recordings []Info) (names []string) {
	var own []Info
	for _, i := range recordings {
		// Void recordings, such as deleted ones, and the raw copies of single lines say nothing about the units of a feed.
		isJudged := !i.IsVoid() && !i.LineCopy && i.Earliest != nil
		if isJudged && strings.HasPrefix(i.Channel, channel) && i.BaseChannel() == channel { // The prefix is only a cheap first test.
			own = append(own, i)
		}
	}
	h := cs.Of(channel)
	day := h.Day(date)
	if received, isRecorded := unitsWithin(own, day.Begin, day.End); isRecorded && received == nil {
		return nil // On this date, the channel has recorded a feed without units.
	}
	units := h.On(date).Units
	if units == nil {
		units = unitsBefore(h, day, own)
	}
	for _, unit := range units {
		names = append(names, feed.Properties{Covers: feed.CoversUnit}.Channel(channel, unit))
	}
	return names
}

// unitsBefore returns the units of the last earlier day on which anything was recorded within the trading hours. If a day has
// no configured hours, all of it counts. Each pass of the loop steps back to the previous day that has a recording.
func unitsBefore(h hours.History, day hours.Day, recordings []Info) hours.Units {
	for {
		var last moldcast.Stamp // the latest recorded time before the day
		for _, i := range recordings {
			if i.Earliest.Before(day.Begin) {
				last = max(last, min(moldcast.StampOf(*i.Latest), moldcast.StampOf(day.Begin)-1))
			}
		}
		if last == 0 {
			return nil
		}
		day = h.DayAt(last.Time())
		from, to := day.Begin, day.End
		if c := h.On(day.Date); c.IsSet() {
			from, to, _ = c.Period(day.Date) // It is empty without trading.
		}
		if units, isRecorded := unitsWithin(recordings, from, to); isRecorded {
			return units
		}
	}
}

// unitsWithin returns the units that reach into a period, and whether any recording does.
func unitsWithin(recordings []Info, from, to time.Time) (units hours.Units, isRecorded bool) {
	for _, i := range recordings {
		if !i.Overlaps(from, to) {
			continue
		}
		isRecorded = true
		if i.Properties().Covers == feed.CoversUnit {
			units = append(units, i.Unit)
		}
	}
	slices.Sort(units)
	return slices.Compact(units), isRecorded
}
