// Package calendar stores the trading hours of channels in the audit log, from which store.Calendars reads them.
//
// Whether a day is complete depends on its hours. If they came from the current configuration, an edit could turn last
// week's outage into time outside of the hours. So the archive stores which hours apply to which dates, and new hours do not
// change the verdict of an earlier day. There are three writers:
//
//   - A capture stores its hours for the days to come ([StoreForCapture]).
//   - An import stores its hours for the days that it adds ([Import]).
//   - A person corrects a named date, and gives a reason ([Correct]).
package calendar

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
)

// A writer appends changes of the hours to the audit log, and applies them to its own Calendars, so that later decisions see
// them. After its first error, it writes nothing, and the caller checks err once at the end.
type writer struct {
	// Calendars has the hours of the configuration (Given), and the changes in the audit log (Stored). Of(channel) combines both.
	store.Calendars

	archive *store.Archive
	by      string // the person who corrects hours, or ""
	err     error
}

func newWriter(a *store.Archive) *writer {
	w := &writer{archive: a}
	w.Calendars, w.err = a.Calendars(a.Now().UTC(), store.WholeLog)
	return w
}

// write stores one change of a channel's hours.
func (w *writer) write(channel string, c hours.Change) {
	c.Stored = w.Now
	w.Add(channel, c)
	c = w.Stored[channel][len(w.Stored[channel])-1] // Add has set its first date.
	e := store.AuditEntry{Event: history.AuditHours, Channel: channel, FirstDate: c.First, LastDate: c.Last, Name: c.Source, By: w.by}
	e.Calendar, _ = json.Marshal(c.Calendar) // All fields can be encoded.
	e.Reason = fmt.Sprintf("%s: %s", channel, c.Describe(c.Last))
	if c.IsCorrection() {
		e.Event = history.AuditHoursCorrected
		e.Reason += "; " + c.Correction
	}
	if w.err == nil {
		w.err = w.archive.Audit(e)
	}
}

// newest returns the recordings of a channel around the present time. They include its last one, however old that is.
func (w *writer) newest(channel string) []store.Info {
	now := moldcast.StampOf(w.Now)
	// The period is only this instant, and WithNeighbours adds the recordings near it. OwnLines saves reading the whole audit
	// log.
	near, err := w.archive.Load(store.Query{Channel: channel, From: now, To: now, WithNeighbours: true, Check: store.OwnLines})
	if w.err == nil {
		w.err = err
	}
	return slices.DeleteFunc(near.Infos(), func(i store.Info) bool { return i.BaseChannel() != channel })
}

// configured returns the configured calendar of a channel. A channel that the configuration does not list gets the default
// calendar, which may name units (the parts of a feed with their own sequence numbers). Those units are dropped unless the
// channel's recordings show that its feed has units.
func (w *writer) configured(channel string) hours.Calendar {
	c := w.Given.Of(channel)
	_, isListed := w.Given.Channels[channel]
	hasUnits := func(i store.Info) bool { return i.Properties().Covers == feed.CoversUnit }
	if c.Units != nil && !isListed && !slices.ContainsFunc(w.newest(channel), hasUnits) {
		c.Units = nil
	}
	return c
}

// unlistedChannels returns the channels that an earlier version of a configuration has listed, and that it no longer lists.
// Other captures and imports may share the archive, and their channels must stay. So only the hours from our own source
// count. A source is "COMMAND FILE", or "".
func (w *writer) unlistedChannels(listed map[string]hours.Calendar, source string) []string {
	command, _, _ := strings.Cut(source, " ")
	// For an import, the same file name proves nothing, because a script may rewrite one file for many imports.
	isOurs := map[string]bool{source: command == "capture"} // by source
	// The file may have been renamed, so the earlier source of each listed channel is ours too.
	for channel := range listed {
		earlier := w.Of(channel).Newest().Source
		isOurs[earlier] = strings.HasPrefix(earlier, command+" ")
	}
	return slices.DeleteFunc(w.Channels(""), func(channel string) bool { // "" selects each channel that has hours.
		_, isListed := listed[channel]
		return isListed || !isOurs[w.Of(channel).Newest().Source]
	})
}

// end ends the hours of a channel at a date, or today for "". A change without a calendar means that no hours apply from then on.
func (w *writer) end(channel, date string) {
	w.write(channel, hours.Change{First: date})
	if w.err == nil {
		w.archive.Options().Log.Warn("the configuration no longer lists a channel, so its trading hours end", "channel", channel)
	}
}

// StoreForCapture stores the hours of a capture's channels for the days to come, if they have changed. It ends those of
// the channels that its file no longer lists. The source is "capture FILE", or "" if no file lists the channels.
func StoreForCapture(a *store.Archive, channels map[string]hours.Calendar, source string) error {
	w := newWriter(a)
	for _, channel := range w.unlistedChannels(channels, source) {
		w.end(channel, "")
	}
	var kept []string // the days that have already opened with other hours
	for _, channel := range slices.Sorted(maps.Keys(channels)) {
		given, old := channels[channel], w.Of(channel).Newest()
		hasOtherSource := old.IsSet() && old.Source != source // Another file or command has stored the old hours.
		if hasOtherSource || !given.Equal(old.Calendar) {
			w.write(channel, hours.Change{Calendar: given, Source: source})
		}
		// New hours apply only to days that have not opened yet, so today's may still differ from the configured ones.
		h := w.Of(channel)
		if today := h.DayAt(w.Now).Date; h.Stored(today).Describe(today) != given.Describe(today) {
			kept = append(kept, channel+"/"+today)
		}
	}
	if len(kept) > 0 && w.err == nil {
		a.Options().Log.Warn("a day that has opened keeps its stored hours for the verdict; `moldtape hours` corrects them", "days", brief.List(kept, 5, ", "))
	}
	return w.err
}

// A Correction changes the hours of one date.
type Correction struct {
	Channel    string // "" means each channel that has hours
	Date       string
	Ends       bool // the channel has no hours, and is not expected, from that date on
	Reason, By string
}

// A Corrected is an element of `hours --json`.
type Corrected struct {
	Date    string `json:"date"`
	Channel string `json:"channel"`
	Before  string `json:"before"`
	After   string `json:"after"`
}

// Correct applies the calendars of Options.Hours to some dates, and returns what has changed. What these calendars do
// not set (the hours, holidays or units) keeps its stored value.
func Correct(a *store.Archive, corrections []Correction) (changed []Corrected, err error) {
	w := newWriter(a)
	for _, c := range corrections {
		changed = append(changed, w.correct(c)...)
	}
	return changed, w.err
}

// correct applies one correction to each channel that it selects. It stores nothing for a channel whose hours stay the same.
func (w *writer) correct(c Correction) (changed []Corrected) {
	w.by = c.By
	channels := w.Channels(c.Channel)
	if c.Ends && len(channels) == 0 && len(w.newest(c.Channel)) > 0 {
		channels = []string{c.Channel} // The channel has recordings, but has never had hours.
	}
	for _, channel := range channels {
		old := w.Of(channel).Stored(c.Date)
		change := hours.Change{First: c.Date, Correction: c.Reason}
		if !c.Ends {
			change.Calendar = old.With(w.configured(channel))
			change.Last = c.Date
		}
		result := Corrected{c.Date, channel, old.Describe(c.Date), change.Describe(c.Date)}
		wasEndedBefore := !old.IsSet() && old.IsCorrection()
		if c.Ends && !old.IsSet() && !wasEndedBefore {
			result.After = "ended" // A channel without hours is still expected to record, so ending it is a change.
		}
		if result.Before != result.After {
			w.write(channel, change)
			changed = append(changed, result)
		}
	}
	return changed
}
