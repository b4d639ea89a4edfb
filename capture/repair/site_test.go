package repair

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

func TestAQueryNamesMidnightAndFitsALogin(t *testing.T) {
	const mostBytes = 2048 // see package soup
	var calendar hours.Calendar
	if err := calendar.Week.UnmarshalText([]byte("Mon-Sun 09:30-16:00 UTC")); err != nil {
		t.Fatal(err)
	}
	midnight := time.Date(2027, 3, 1, 0, 0, 0, 0, time.UTC)
	now := midnight.Add(12 * time.Hour)
	calendars := store.Calendars{Now: now, Given: store.Hours{Default: calendar}}
	year := store.Times{From: moldcast.StampOf(now.AddDate(-1, 0, 0)), To: moldcast.StampOf(now)}
	q := queryFor(calendars, strings.Repeat("x", 64), year)
	if !slices.Contains(q.Borders, moldcast.StampOf(midnight)) {
		t.Errorf("the borders %v lack the beginning of the last date", q.Borders)
	}
	if text, _ := json.Marshal(q); len(text) > mostBytes {
		t.Errorf("the query has %d bytes; want at most %d", len(text), mostBytes)
	}
}
