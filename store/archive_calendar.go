package store

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/index"
)

// Hours are the calendars that a user has configured.
type Hours struct {
	Channels map[string]hours.Calendar // of a configuration file, by their names without a unit
	Default  hours.Calendar            // of the other channels
}

// Of returns the configured calendar of a channel.
func (h Hours) Of(channel string) hours.Calendar {
	if c, isListed := h.Channels[channel]; isListed {
		return c
	}
	return h.Default
}

// Calendars give each channel its dates and trading hours. Channels are named without a unit.
//
// The audit log stores the hours; see package calendar. So they also exist for a channel that has never
// received a packet, they reach the bucket and the auditor, and each change has its time.
type Calendars struct {
	Now    time.Time // in the zone of the dates without hours
	Given  Hours
	Stored map[string][]hours.Change
}

// ReadCalendars reads the stored hours, and adds those of Options.Hours. For the scope
// Indexed, its cost does not grow with the audit log.
func ReadCalendars(a *Archive, now time.Time, scope Scope) (Calendars, error) {
	cs := Calendars{Now: now, Given: a.opts.Hours, Stored: map[string][]hours.Change{}}
	entries, err := hoursEntries(a, scope)
	for _, e := range entries {
		c := hours.Change{First: e.FirstDate, Last: e.LastDate, Stored: e.Time, Archive: e.Log, Source: e.Name}
		_ = json.Unmarshal(e.Calendar, &c.Calendar) // A form of a later version counts as no hours.
		if e.Event == history.AuditHoursCorrected {
			c.Correction = e.Reason
		}
		cs.Add(e.Channel, c)
	}
	return cs, err
}

func hoursEntries(a *Archive, scope Scope) ([]AuditEntry, error) {
	if scope == Indexed {
		if entries, ok := indexedEntries(a, func(x *index.Index) []int64 { return x.Hours }); ok {
			return entries, nil
		}
	}
	entries, _, err := a.backend.AuditLog(history.WithoutRecordings)
	entries = slices.DeleteFunc(slices.Clone(entries), func(e AuditEntry) bool { return !e.Event.ChangesHours() })
	return entries, err
}

// Add adds a change in memory; see hours.History.Add.
func (cs Calendars) Add(channel string, c hours.Change) {
	h := cs.Of(channel)
	h.Add(c)
	cs.Stored[channel] = h.Changes
}

// Of returns the history of a channel.
func (cs Calendars) Of(channel string) hours.History {
	return hours.History{Changes: cs.Stored[channel], Given: cs.Given.Of(channel), Zone: cs.Now.Location()}
}

// Channels returns the stored or configured channels in order. A name selects one of them, also by a unit. "" selects all.
func (cs Calendars) Channels(name string) []string {
	all := slices.AppendSeq(slices.Collect(maps.Keys(cs.Stored)), maps.Keys(cs.Given.Channels))
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(channel string) bool {
		return !strings.HasPrefix(cmp.Or(name, channel)+".", channel+".")
	})
}

// Today returns the date of Now.
func (cs Calendars) Today() string { return cs.Now.Format(time.DateOnly) }

// OnlyDateOf returns the date of a recording that is known to begin and end on one, or else "".
func (cs Calendars) OnlyDateOf(i Info) string {
	day := cs.Of(i.BaseChannel()).DayAt(moldcast.TimeOrZero(i.Earliest))
	if i.Earliest == nil || !day.Has(*i.Latest) {
		return ""
	}
	return day.Date
}
