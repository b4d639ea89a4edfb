package when

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func equal(t *testing.T, what string, got []store.Ref, want string) {
	t.Helper()
	if fmt.Sprint(got) != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func TestTimesSelectUnitsButNoLineCopies(t *testing.T) {
	a := must(store.OpenWriter(t.TempDir(), store.Options{MinFree: 1}))
	defer a.Close()
	const day = 24 * 3600e9
	noon := moldcast.StampOf(time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC))
	record := func(name string, f moldcast.Feed, at moldcast.Stamp) {
		channel, session, _ := strings.Cut(name, "/")
		r := must(a.Record(store.Ref{Channel: channel, Session: must(moldcast.ParseSession(session)), Take: 1}))
		r.Feed(f)
		if session == "IDLE" {
			r.Mark(moldcast.Mark{Kind: moldcast.Heartbeat, Stamp: at, Datagram: []byte("beat")})
		} else {
			must(r.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: at, Arrival: at}))
		}
		must(0, r.Close())
	}
	unit := func(n uint32) moldcast.Feed { return moldcast.Feed{Name: "cboe-pitch", Unit: n} }
	for session, at := range map[string]moldcast.Stamp{"OLD": noon - day, "NEW": noon} {
		record("cboe.2/"+session, unit(2), at)
		record("cboe.10/"+session, unit(10), at+1)
		record("cboe.A/"+session, moldcast.Feed{Name: "raw", Unit: 1, LineCopy: true}, at+1)
	}
	record("marks/IDLE", moldcast.Feed{}, noon-9*day)
	record("cboe.2/IDLE", unit(2), noon+5)
	record("cboe.3/OTHER", moldcast.Feed{}, noon-5*day) // It has only the name of a unit.
	record("udp.A/RAW", moldcast.Feed{Name: "raw", Unit: 1}, noon-2*day)
	record("udp.B/RAW", moldcast.Feed{Name: "raw", Unit: 2}, noon-2*day)

	for name, want := range map[string]string{
		"latest":          "[cboe.2/NEW cboe.10/NEW]",
		"cboe/latest":     "[cboe.2/NEW cboe.10/NEW]",
		"cboe/yesterday":  "[cboe.2/OLD cboe.10/OLD]",
		"2026-03-09":      "[cboe.2/OLD cboe.10/OLD]",
		"cboe.2/latest":   "[cboe.2/NEW]",
		"cboe.A/latest":   "[cboe.A/NEW]",
		"marks/latest":    "[marks/IDLE]",
		"udp/latest":      "[udp.A/RAW udp.B/RAW]",
		"udp.B/yesterday": "[udp.B/RAW]",
	} {
		equal(t, name, must(Select(a, noon.Time(), name)), want)
	}
	equal(t, "with copies", must(SelectWithCopies(a, noon.Time(), "yesterday")), "[cboe.2/OLD cboe.10/OLD cboe.A/OLD]")
	for name, want := range map[string]string{
		"yesterday":       "[cboe.10/OLD cboe.2/OLD cboe.A/OLD]",
		"cboe/2026-03-10": "[cboe.10/NEW cboe.2/IDLE cboe.2/NEW cboe.A/NEW]",
		"latest":          "[cboe.2/NEW cboe.10/NEW cboe.A/NEW]",
	} {
		equal(t, "days of "+name, must(SelectDays(a, noon.Time(), name)), want)
	}
	for name, want := range map[string]string{
		"cboe/latest": "name one of cboe.2/NEW, cboe.10/NEW",
		"RAW":         "name one of udp.A/RAW, udp.B/RAW",
		"udp/RAW":     "the archive has udp.A/RAW, udp.B/RAW, ",
	} {
		if _, err := SelectOne(a, noon.Time(), name); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
}
