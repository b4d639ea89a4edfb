package calendar_test

import (
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/calendar"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestACaptureStoresItsHoursForTheDaysToCome(t *testing.T) {
	var now time.Time
	a := Must(store.OpenWriter(t.TempDir(), store.Options{MinFree: 1, Clock: func() time.Time { return now }}))
	defer a.Close()
	start := func(at, file, channels, close string) {
		now = Must(time.Parse(time.RFC3339, "2026-01-"+at+":00:00-05:00"))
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

	for _, scope := range []store.Scope{store.Indexed, store.WholeDay} {
		stored := Must(store.ReadCalendars(a, now, scope))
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
