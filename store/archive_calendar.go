package store

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store/internal/history"
)

// Calendars are the trading hours of channels, by their names without a unit.
//
// The audit log stores them. So they also exist for a channel that has never received a
// packet, they reach the bucket and the auditor, and each change has its time.
type Calendars map[string]hours.Calendar

// ReadCalendars returns the newest calendar of each channel that has ever had one.
func ReadCalendars(a *Archive) (Calendars, error) {
	entries, _, err := a.backend.AuditLog(history.WithoutRecordings)
	entries = slices.DeleteFunc(slices.Clone(entries), func(e AuditEntry) bool { return e.Event != history.AuditHours })
	slices.SortStableFunc(entries, func(a, b AuditEntry) int { return a.Time.Compare(b.Time) }) // A bucket has several logs.
	stored := Calendars{}
	for _, e := range entries {
		stored[e.Channel] = decodeCalendar(e.Calendar)
	}
	return stored, err
}

func decodeCalendar(encoded json.RawMessage) (c hours.Calendar) {
	_ = json.Unmarshal(encoded, &c) // A form of a later version counts as no hours.
	return c
}

// calendarsFor is ReadCalendars. For the scope Indexed, its cost does not grow with the audit log.
func calendarsFor(a *Archive, scope Scope) (Calendars, error) {
	if scope > Indexed || a.local == nil {
		return ReadCalendars(a)
	}
	x, err := a.catalogue.index(a.local.disk)
	if err != nil {
		return ReadCalendars(a) // That reports the reason.
	}
	stored := Calendars{}
	for channel, encoded := range x.Calendars {
		stored[channel] = decodeCalendar(encoded)
	}
	return stored, nil
}

// Store records the calendars that have changed. One without hours removes those of its channel.
func (cs Calendars) Store(a *Archive) error {
	stored, err := ReadCalendars(a)
	if err != nil {
		return err
	}
	for _, channel := range slices.Sorted(maps.Keys(cs)) {
		c := cs[channel]
		encoded, _ := json.Marshal(c) // All fields can be encoded.
		old, _ := json.Marshal(stored[channel])
		if string(encoded) == string(old) {
			continue
		}
		reason := channel + ": " + cmp.Or(c.Week.String(), "none")
		if err := a.Audit(AuditEntry{Event: history.AuditHours, Channel: channel, Calendar: encoded, Reason: reason}); err != nil {
			return err
		}
	}
	return nil
}

// Yesterday returns the last day before today on which a channel has traded, or "". The channel "" means any.
// A channel without a calendar has traded if one of the recordings began then. Days are those of the zone of now.
func (cs Calendars) Yesterday(now time.Time, channel string, recordings []Info) (date string) {
	today := now.Format(time.DateOnly)
	for _, i := range recordings {
		if i.Earliest == nil || cs[i.BaseChannel()].IsSet() {
			continue
		}
		if began := dayIn(now.Location(), *i.Earliest); began < today {
			date = max(date, began)
		}
	}
	for name, c := range cs {
		if channel == "" || strings.HasPrefix(channel+".", name+".") {
			date = max(date, c.DayBefore(now))
		}
	}
	return date
}
