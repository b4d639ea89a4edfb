package calendar_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/calendar"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestACaptureStoresItsHoursForTheDaysToCome(t *testing.T) {
	var now atomic.Int64 // in seconds; the sealer of the archive reads the clock too
	clock := func() time.Time { return time.Unix(now.Load(), 0) }
	a := Must(store.OpenWriter(t.TempDir(), store.Options{MinFree: 1, Clock: clock}))
	defer a.Close()
	start := func(at, file, channels, close string) {
		now.Store(Must(time.Parse(time.RFC3339, "2026-01-"+at+":00:00-05:00")).Unix())
		listed := map[string]hours.Calendar{}
		for channel := range strings.FieldsSeq(channels) {
			var c hours.Calendar
			Check(c.Week.UnmarshalText([]byte("Mon-Fri 09:30-" + close + ":00 America/New_York")))
			listed[channel] = c
		}
		Check(calendar.StoreForCapture(a, listed, "capture "+file))
	}
	start("06T08", "one.yaml", "a b", "16")
	start("06T08", "two.yaml", "other early noon", "16")
	start("07T08", "two.yaml", "other noon", "16")
	start("07T08", "one.yaml", "a b", "17")
	start("07T12", "two.yaml", "other", "16")
	start("08T18", "renamed.yaml", "a", "18") // after the close
	lines, _, _ := a.AuditLog()
	start("09T08", "renamed.yaml", "a", "18")
	again, _, _ := a.AuditLog()
	Equal(t, "lines after a restart", len(again), len(lines))

	for _, check := range []store.Check{store.OwnLines, store.WholeLog} {
		stored := Must(a.Calendars(clock(), check))
		for channel, want := range map[string][]int{
			"early": {16, 16, 0, 0, 0}, "noon": {16, 16, 16, 0, 0},
			"a": {16, 16, 17, 17, 18}, "b": {16, 16, 17, 17, 0}, "other": {16, 16, 16, 16, 16},
		} {
			for i, hour := range want {
				date := hours.AddDays("2026-01-05", i)
				_, close, _ := stored.Of(channel).On(date).Period(date)
				Equal(t, channel+"/"+date, close.Hour(), hour)
			}
		}
	}
}

func TestCorrectionsOfUnitsAndOfAChannelWithoutHours(t *testing.T) {
	dir := t.TempDir()
	open := func(given hours.Calendar) *store.Archive {
		clock := func() time.Time { return time.Date(2026, 2, 2, 0, 0, 0, 0, time.UTC) }
		return Must(store.OpenWriter(dir, store.Options{MinFree: 1, Clock: clock, Hours: store.Hours{Default: given}}))
	}
	correct := func(given hours.Calendar, c calendar.Correction) (after string) {
		a := open(given)
		defer a.Close()
		c.Date = "2026-01-06"
		c.Reason = "a test"
		for _, changed := range Must(calendar.Correct(a, []calendar.Correction{c})) {
			after += fmt.Sprintf("%s: %s;", changed.Channel, changed.After)
		}
		return after
	}
	var usual, longer hours.Calendar
	Check(usual.Week.UnmarshalText([]byte("Tue 9:00-16:00 UTC")))
	Check(longer.Week.UnmarshalText([]byte("Tue 9:00-17:00 UTC")))
	a := open(usual)
	for channel, f := range map[string]moldcast.Feed{"cboe.1": {Name: feed.CboeName, Unit: 1}, "itch": {Name: moldcast.DefaultFeed}, "old": {Name: moldcast.DefaultFeed}} {
		w := Must(a.RecordNew(channel, Must(moldcast.ParseSession("S"))))
		w.SetFeed(f)
		Must(w.Append(moldcast.Piece{First: 1, Time: 1e18, Arrival: 1e18, Msgs: moldcast.MessagesOf([]byte{0, 1, 1}, 1)}))
		Check(w.Close())
	}
	Check(calendar.StoreForCapture(a, map[string]hours.Calendar{"cboe": usual, "itch": usual}, ""))
	Check(a.Close())

	Equal(t, "units alone", correct(hours.Calendar{Units: hours.Units{1, 2}}, calendar.Correction{}), "cboe: Tue 9:00-16:00 UTC, units 1-2;")
	Equal(t, "hours alone", correct(longer, calendar.Correction{Channel: "cboe"}), "cboe: Tue 9:00-17:00 UTC, units 1-2;")
	Equal(t, "an end", correct(hours.Calendar{}, calendar.Correction{Channel: "old", Ends: true}), "old: ended;")
	Equal(t, "a second end", correct(hours.Calendar{}, calendar.Correction{Channel: "old", Ends: true}), "")
	Equal(t, "an unknown channel", correct(hours.Calendar{}, calendar.Correction{Channel: "odl", Ends: true}), "")

	a = open(hours.Calendar{})
	defer a.Close()
	Check(calendar.StoreForCapture(a, map[string]hours.Calendar{"old": usual}, ""))
	h := Must(a.Calendars(time.Now(), store.WholeLog)).Of("old")
	Equal(t, "hours before its return", h.On("2026-01-13").IsSet(), false)
	Equal(t, "hours after its return", h.On("2026-02-03").IsSet(), true)
}
