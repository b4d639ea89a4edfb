package store_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestTheUnitsOfTheKeyOrOfTheLastTradingDayAreExpected(t *testing.T) {
	unit := func(channel string, n uint32, day, hour int) store.Info {
		at := time.Date(2026, 1, day, hour, 0, 0, 0, time.UTC)
		return store.Info{Channel: fmt.Sprint(channel, ".", n), Feed: feed.CboeName, Unit: n, Earliest: &at, Latest: &at}
	}
	stranger := unit("cboe", 7, 9, 12)
	stranger.UnknownSender = true
	otherFeed := unit("cboe", 0, 20, 12)
	otherFeed.Channel = "cboe"
	otherFeed.Feed = "moldudp64"
	recordings := []store.Info{
		unit("cboe", 1, 8, 12), unit("cboe", 10, 9, 12), unit("cboe", 2, 9, 12), unit("cboe", 2, 9, 13),
		unit("cboe", 3, 9, 8), unit("cboe", 4, 10, 12), // before the open, and on a Saturday
		unit("cboe2", 5, 9, 12), stranger, otherFeed,
	}
	var week hours.Week
	Check(week.UnmarshalText([]byte("Mon-Fri 09:30-16:00 UTC")))
	for _, c := range []struct {
		given      hours.Calendar
		date, want string
	}{
		{hours.Calendar{Week: week}, "08", ""},
		{hours.Calendar{Week: week}, "09", "cboe.1"},
		{hours.Calendar{Week: week}, "14", "cboe.2 cboe.10"},
		{hours.Calendar{Week: week}, "20", ""},
		{hours.Calendar{Week: week}, "21", ""},
		{hours.Calendar{Week: week, Units: hours.Units{8, 9}}, "14", "cboe.8 cboe.9"},
		{hours.Calendar{}, "10", "cboe.2 cboe.3 cboe.10"},
	} {
		cs := store.Calendars{Given: store.Hours{Default: c.given}}
		Equal(t, c.date, strings.Join(cs.ExpectedUnits("cboe", "2026-01-"+c.date, recordings), " "), c.want)
	}
}
