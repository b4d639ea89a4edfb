package cli

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// A typed time is in the zone of --tz, which is UTC on most servers. But whoever types 14:00 often means the venue's clock. So
// if the trading hours of a channel have another zone, one note says both times. The times are found by the types of the flags,
// and the note is printed when the recordings are selected, so a new flag or command needs no code for it.

// A typedTime is a flag or a key with a time of day whose meaning depends on --tz.
type typedTime struct {
	name    string // such as --from-time
	time    span.Time
	isToday bool // its date is today's, and not that of a recording
}

// typedTimesOf returns the times of day in command.flags, which may be nil.
func typedTimesOf(flags any) (times []typedTime) {
	if flags == nil {
		return nil
	}
	for _, field := range config.Fields(flags) {
		if value, ok := field.Value().(interface{ Typed() span.Time }); ok && value.Typed().NeedsZone() {
			times = append(times, typedTime{name: "--" + field.Name, time: value.Typed()})
		}
	}
	return times
}

// A timedChannel is a channel to which the typed times apply.
type timedChannel struct {
	name    string
	history hours.History
	instant func(span.Time) time.Time // gives a time of day its date
}

// noteZonesOfSelection is noteZones for the selected recordings, and for the channels of a date that has none.
func (e *env) noteZonesOfSelection(s span.Selection) {
	if len(e.typedTimes) == 0 {
		return
	}
	var channels []timedChannel
	for _, v := range s.Views {
		info := v.Info()
		name := info.BaseChannel()
		channels = append(channels, timedChannel{name, s.Calendars.Of(name), func(t span.Time) time.Time { return s.Instant(t, info) }})
	}
	for _, day := range s.Days {
		if date, err := time.ParseInLocation(time.DateOnly, day.Date, e.zone.Location); err == nil && !day.HasRecordings {
			channels = append(channels, channelsOn(date, s.Calendars, day.Channel)...)
		}
	}
	e.noteZones(channels)
}

// noteZonesOfArchive is noteZones for a command that names no recording. The channel "" means all.
func (e *env) noteZonesOfArchive(a *store.Archive, channel string) {
	if len(e.typedTimes) > 0 {
		calendars, _ := a.Calendars(e.zone.Now(), store.FilesOnly) // Without the stored hours, only the note is lost.
		e.noteZones(channelsOn(calendars.Now, calendars, channel))
	}
}

// channelsOn returns the channels with hours that a name selects. A time of day means that on the given date.
func channelsOn(date time.Time, calendars store.Calendars, name string) (channels []timedChannel) {
	instant := func(t span.Time) time.Time {
		if t.IsTimeOfDay() {
			return t.At(date)
		}
		return t.At(calendars.Now)
	}
	for _, channel := range calendars.Channels(name) {
		channels = append(channels, timedChannel{channel, calendars.Of(channel), instant})
	}
	return channels
}

// A venueReading has the typed times as the clocks of one zone show them.
type venueReading struct {
	zone, times string
}

// noteZones says what the typed times are in the zones of the channels' hours, if any clock there shows another time. It does
// so once for each command.
func (e *env) noteZones(channels []timedChannel) {
	var readings []venueReading
	names := map[venueReading][]string{}
	for _, c := range channels {
		r, differs := e.readAtVenue(c)
		if !differs || slices.Contains(names[r], c.name) {
			continue
		}
		if names[r] == nil {
			readings = append(readings, r)
		}
		names[r] = append(names[r], c.name)
	}
	if len(readings) == 0 {
		return
	}
	var typed, atVenues, flags []string
	for _, t := range e.typedTimes {
		typed = append(typed, fmt.Sprint(t.name, " ", t.time))
	}
	for _, r := range readings {
		atVenues = append(atVenues, fmt.Sprintf("%s in %s (the hours of %s)", r.times, r.zone, term.Some(names[r])))
		if flag := "--tz " + r.zone; !slices.Contains(flags, flag) {
			flags = append(flags, flag)
		}
	}
	e.notef("note: %s in %v %s %s. If you mean the venue's time, use %s.", english.WordSeries(typed, "and"), e.zone,
		english.PluralWord(len(typed), "is", "are"), strings.Join(atVenues, ", and "), english.WordSeries(flags, "or"))
	e.typedTimes = nil
}

// readAtVenue converts the typed times to the zone of a channel's hours, and reports whether that changes any of them.
func (e *env) readAtVenue(c timedChannel) (r venueReading, differs bool) {
	var times []string
	for _, t := range e.typedTimes {
		instant := c.instant(t.time)
		if t.isToday {
			instant = t.time.At(e.zone.Now())
		}
		zone := c.history.On(c.history.DayAt(instant).Date).Week.Zone()
		if zone == nil {
			return r, false
		}
		layout := "15:04:05.999999999"
		if !t.time.IsTimeOfDay() {
			layout = time.DateOnly + " " + layout
		}
		there := instant.In(zone).Format(layout)
		differs = differs || there != instant.In(e.zone.Location).Format(layout)
		times = append(times, strings.TrimSuffix(there, ":00"))
		r.zone = zone.String()
	}
	r.times = english.WordSeries(times, "and")
	return r, differs
}
