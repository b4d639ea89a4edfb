package capture

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

// Some venues divide a channel into units, each with its own sequence numbers. If one unit stops, the others keep the lines
// alive, and no gap shows the loss. This file finds such a silent unit for the rules in rules.go.
//
// A unit should send if it was received since the trading hours began, or if it is expected. The configuration key `units` lists
// the expected ones. Without that key, they are those that the archive has of the last trading day.
//
// The type check is a Channel at the instant c.now, while its rules of health are evaluated. c.packetsExpected says whether a
// silence is a problem now, and c.expectedSince is when the trading hours began. This file keeps its state in c.units, and its
// result becomes c.silentUnits.

// unitState remembers the units of a channel by their names, such as cboe.3, also after their takes are closed.
type unitState struct {
	received map[string]receivedUnit // within the last day
	expected atomic.Pointer[expectedUnits]
	readFor  *hours.Calendar // the trading hours for which the expected units were read
}

type receivedUnit struct {
	last     moldcast.Instant // of its last packet on any line
	lines    [MaxLines]bool   // that have carried it
	hasEnded bool             // its current recording has an End of Session
}

type expectedUnits struct {
	names []string
	until moldcast.Stamp // They are read again then.
}

// findSilentUnits returns the units that should send now, but are silent on all lines.
func (c check) findSilentUnits() []string {
	if hasUnits := c.feed.Covers == feed.CoversUnit; !hasUnits {
		return nil
	}
	c.noteUnits()
	hasWaited := c.now.Sub(max(c.readingSince(), c.expectedSince)) > c.silenceLimit()
	if !c.packetsExpected || !hasWaited {
		return nil
	}
	due := slices.Clone(c.expectedUnits())
	for name, u := range c.units.received {
		if u.last >= c.expectedSince {
			due = append(due, name)
		}
	}
	slices.SortFunc(due, health.CompareNames)
	return slices.DeleteFunc(slices.Compact(due), func(name string) bool {
		u := c.units.received[name]
		// With trading hours, an End of Session excuses no silence, because it may be of an earlier day.
		mayBeSilent := u.hasEnded && !c.calendar.Load().IsSet()
		return mayBeSilent || c.isRecent(u.last, c.silenceLimit())
	})
}

// noteUnits updates the received units from the arbiter, and forgets those that have been silent for a day.
func (c check) noteUnits() {
	received := c.units.received
	for id, at := range c.receiver.Arbiter.LastPackets {
		name := c.feed.Channel(c.Name(), id.Unit)
		u := received[name]
		u.last = max(u.last, at)
		received[name] = u
	}
	for t := range c.receiver.Arbiter.Takes {
		name := recordingOf(t).Ref().Channel
		u := received[name]
		for _, sender := range t.Senders() {
			u.lines[sender.Line] = true
		}
		if t.IsCurrent() {
			u.hasEnded = t.End != 0
		}
		received[name] = u
	}
	maps.DeleteFunc(received, func(_ string, u receivedUnit) bool { return !c.isRecent(u.last, time.Duration(oneDay)) })
}

// isLineOfSilentUnits reports whether the silent units explain the silence of a line, because it has carried no other unit.
func (c check) isLineOfSilentUnits(line int) bool {
	for name, u := range c.units.received {
		if u.lines[line] && !slices.Contains(c.silentUnits, name) {
			return false
		}
	}
	return len(c.silentUnits) > 0
}

// expectedUnits returns the expected units as they were last read. They come from the disk, so it reads them again in the
// background when the date or the trading hours have changed.
func (c *Channel) expectedUnits() []string {
	known, calendar := c.units.expected.Load(), c.calendar.Load()
	if now := c.clock.Wall(); now >= known.until || calendar != c.units.readFor {
		c.units.readFor = calendar
		c.units.expected.Store(&expectedUnits{known.names, store.Forever}) // so that no second read begins meanwhile
		c.sink.background.Go(func() { c.units.expected.Store(c.readExpectedUnits(now)) })
	}
	return known.names
}

// readExpectedUnits returns the configured units, or else those that the archive has of the last trading day and of today. It
// uses the trading hours of the running configuration, as the other rules do, and not the stored ones.
func (c *Channel) readExpectedUnits(now moldcast.Stamp) *expectedUnits {
	cs := store.Calendars{Now: now.Time().Local(), Given: store.Hours{Default: *c.calendar.Load()}}
	h := cs.Of(c.Name())
	today := h.DayAt(cs.Now)
	if c.calendar.Load().Units != nil {
		return &expectedUnits{cs.ExpectedUnits(c.Name(), today.Date, nil), store.Forever}
	}
	// Load the channel's recordings since the last trading day. OwnLines avoids reading the whole audit log.
	earlier := h.Day(cmp.Or(h.TradingDayBefore(today.Date), today.Date))
	found, err := c.sink.archive.Load(store.Query{
		Channel: c.Name(), From: moldcast.StampOf(earlier.Begin), To: now, WithNeighbours: true, Check: store.OwnLines,
	})
	if err != nil {
		c.log.Warn("the units of the last trading day cannot be read, so status may not notice that one is silent; set the key units", "err", err)
		return &expectedUnits{until: now + moldcast.Stamp(rememberProblem)} // It is tried again then.
	}
	recordings := found.Infos()
	names := cs.ExpectedUnits(c.Name(), today.Date, recordings)
	// The units that are expected tomorrow are those of today, including any that were received before this process started.
	beforeRestart := cs.ExpectedUnits(c.Name(), hours.AddDays(today.Date, 1), recordings)
	return &expectedUnits{append(names, beforeRestart...), moldcast.StampOf(today.End)}
}
