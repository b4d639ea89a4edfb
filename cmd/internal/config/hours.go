package config

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

// The keys hours, holidays and units say when a channel is expected to have messages, and from which units (the separately
// numbered partitions of some feeds). The verdict of a day depends on them. This file turns them into calendars, and checks
// them.
//
// A loader and a checker both wrap the Config that is being loaded. Its Defaults are the keys that every channel inherits. A
// fault makes the load fail, and an entry in Warnings does not.

func (c *Channel) hasUnits() bool { return c.Framing.Properties().Covers == feed.CoversUnit }

// calendar returns the calendar of a channel. If its feed has no units, it leaves out those that the channel has inherited
// from the defaults.
func (c *Channel) calendar() hours.Calendar {
	calendar := c.calendarOfAnyFeed()
	if !c.hasUnits() {
		calendar.Units = nil
	}
	return calendar
}

// calendarOfAnyFeed keeps the units whatever the feed is. The defaults need that, because they apply to channels of any feed.
func (c *Channel) calendarOfAnyFeed() hours.Calendar {
	calendar := hours.Calendar{Week: c.Hours, Holidays: c.Holidays}
	if c.Units != nil {
		calendar.Units = *c.Units
	}
	return calendar
}

// hours returns the calendars of the defaults and of each channel.
func (c *loader) hours() store.Hours {
	h := store.Hours{Default: c.Defaults.calendarOfAnyFeed(), Channels: map[string]hours.Calendar{}}
	for _, channel := range c.Channels {
		h.Channels[string(channel.Name)] = channel.calendar()
	}
	return h
}

// Periods returns how the time of a channel is divided. One that the file does not list has the defaults.
func (c *Config) Periods(name string) hours.Periods {
	channel := &c.Defaults
	if i := slices.IndexFunc(c.Channels, func(o Channel) bool { return string(o.Name) == name }); i >= 0 {
		channel = &c.Channels[i]
	}
	return hours.Periods{Lasts: moldcast.Lasts(channel.SessionLasts), Calendar: channel.calendarOfAnyFeed(), Zone: c.Zone.Location()}
}

// checkUnits refuses the key units on a channel whose feed has no units. A channel of the file may inherit the key, though,
// because it may be meant for the other channels.
func (c checker) checkUnits() (faults Faults) {
	for i, channel := range c.Channels {
		path := channelPath(i, "units")
		isFromFlags := len(c.Listed) == 0 // The file lists no channel, so the defaults describe just this one.
		isOwnKey := c.isSetInFile(path) || isFromFlags
		if isOwnKey && channel.Units != nil && !channel.hasUnits() {
			faults = append(faults, c.faultf(path, ": the feed %s has no units; remove it, or set feed", channel.Feed))
		}
	}
	return faults
}

// warnOfCalendars adds the warnings of the calendars. Each appears once, however many channels it applies to.
func (c checker) warnOfCalendars() {
	warn := func(prefix string, calendar hours.Calendar) {
		for _, w := range calendar.Warnings() {
			warning := c.faultf(prefix+w.Key, ": %s", w.Text)
			if !slices.ContainsFunc(c.Warnings, func(f Fault) bool { return f.Text == warning.Text }) {
				c.Warnings = append(c.Warnings, warning)
			}
		}
	}
	if len(c.Channels) == 0 {
		warn("defaults.", c.Hours.Default)
	}
	for i, channel := range c.Channels {
		warn(channelPath(i, ""), channel.calendar())
	}
}
