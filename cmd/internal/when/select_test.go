package when

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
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

// Each recording begins on the evening before, and then something happens after midnight.
func TestAWholeDayHasEachRecordingWithDataOrALossOnIt(t *testing.T) {
	dir := t.TempDir()
	a := must(store.OpenWriter(dir, store.Options{MinFree: 1}))
	defer a.Close()
	now := time.Date(2026, 3, 11, 12, 0, 0, 0, time.UTC)
	evening := moldcast.StampOf(now.Add(-37 * time.Hour))
	night := moldcast.StampOf(now.Add(-35 * time.Hour))
	message := func(r *store.Recording, q moldcast.Seq, at moldcast.Stamp) {
		must(r.Append(moldcast.Piece{First: q, Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: at, Arrival: at}))
	}
	heartbeat := func(r *store.Recording, next moldcast.Seq, at moldcast.Stamp) {
		r.Mark(moldcast.Mark{Kind: moldcast.Heartbeat, Next: next, Stamp: at})
	}
	begin := func(session string) *store.Recording {
		return must(a.Record(store.Ref{Channel: "c", Session: must(moldcast.ParseSession(session)), Take: 1}))
	}
	for session, happen := range map[string]func(*store.Recording){
		"MESSAGE": func(r *store.Recording) { message(r, 2, night) },
		"LOSS":    func(r *store.Recording) { heartbeat(r, 9, night) },
		"DROP":    func(r *store.Recording) { r.AddDoubt(moldcast.Doubt{Reason: moldcast.Dropped, Time: night}) },
		"UNSEQ": func(r *store.Recording) {
			r.Mark(moldcast.Mark{Kind: moldcast.Unsequenced, Stamp: night, Datagram: []byte("x")})
		},

		// These have no part of the day.
		"QUIET": func(r *store.Recording) { heartbeat(r, 2, night) },
		"OLDLOSS": func(r *store.Recording) {
			heartbeat(r, 9, evening)
			heartbeat(r, 9, night)
		},
		"2026-03-10": func(*store.Recording) {},
		"yesterday":  func(*store.Recording) {},
	} {
		r := begin(session)
		message(r, 1, evening)
		happen(r)
		must(0, r.Close())
	}
	lost := begin("ALLLOST")
	lost.Start(1)
	heartbeat(lost, 9, night)
	must(0, lost.Close())

	accepted := begin("ACCEPTED")
	accepted.Mark(moldcast.Mark{Kind: moldcast.Heartbeat, Next: 1, Stamp: night, Datagram: []byte("x")})
	accepted.SettleDoubt(moldcast.Doubt{Reason: moldcast.Unexplained, Range: moldcast.Range{First: 1, Next: 2}, State: moldcast.Accepted})
	must(0, accepted.Close())

	late := begin("HEADLOST")
	heartbeat(late, 1, night)
	message(late, 9, moldcast.StampOf(now))
	must(0, late.Close())

	check := func(a *store.Archive) {
		for _, choose := range []func(*store.Archive, time.Time, ...string) ([]store.Ref, error){SelectWholeDays, SelectWithCopies, SelectDays} {
			for _, name := range []string{"2026-03-10", "c/yesterday"} {
				refs := must(choose(a, now, name))
				slices.SortFunc(refs, store.Ref.Compare)
				equal(t, name, refs, "[c/ACCEPTED c/ALLLOST c/DROP c/HEADLOST c/LOSS c/MESSAGE c/UNSEQ]")
			}
		}
	}
	must(0, a.Flush(t.Context()))
	check(a)
	must(0, a.Seal(t.Context(), nil))
	sealed := must(store.Open(dir, store.Options{}))
	defer sealed.Close()
	check(sealed)
	if got := fmt.Sprint(must(AbsentOn(sealed, now, "2026-03-12"))); got != "{2026-03-12 [c] [] []}" {
		t.Errorf("a day without recordings: got %s", got)
	}

	// Heartbeats do not move "yesterday", but their loss is added to it.
	stray := begin("STRAY")
	heartbeat(stray, 1, moldcast.StampOf(now))
	heartbeat(stray, 3, moldcast.StampOf(now))
	must(0, stray.Close())
	must(0, a.Flush(t.Context()))
	refs := must(SelectWholeDays(a, now.AddDate(0, 0, 1), "yesterday"))
	slices.SortFunc(refs, store.Ref.Compare)
	equal(t, "a day later", refs, "[c/ACCEPTED c/ALLLOST c/DROP c/HEADLOST c/LOSS c/MESSAGE c/STRAY c/UNSEQ]")
}

// A backup beside a capture lacks the journal.
func TestARecordingWhoseOnlyJournalIsMissingBelongsToTheDayOfThatJournal(t *testing.T) {
	dir := t.TempDir()
	now := time.Date(2026, 3, 11, 12, 0, 0, 0, time.UTC)
	a := must(store.OpenWriter(dir, store.Options{MinFree: 1, Clock: func() time.Time { return now }}))
	record := func(session string, at time.Time) {
		r := must(a.Record(store.Ref{Channel: "c", Session: must(moldcast.ParseSession(session)), Take: 1}))
		must(r.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: moldcast.StampOf(at)}))
		must(0, r.Close())
	}
	record("OLD", now.AddDate(0, 0, -1))
	must(0, a.Seal(t.Context(), nil))
	record("NEW", now)
	must(0, a.Close())
	must(0, os.RemoveAll(filepath.Join(dir, "journal")))
	a = must(store.Open(dir, store.Options{}))
	defer a.Close()
	equal(t, "yesterday", must(SelectWholeDays(a, now, "yesterday")), "[c/OLD]")
	equal(t, "today", must(SelectWholeDays(a, now, "2026-03-11")), "[c/NEW]")
}

func TestALastHoleWithoutATimeIsNamedForTheNextDay(t *testing.T) {
	a := must(store.OpenWriter(t.TempDir(), store.Options{MinFree: 1}))
	defer a.Close()
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	for days, session := range []string{"LOSS", "NEXT", "LAST"} {
		r := must(a.Record(store.Ref{Channel: "c", Session: must(moldcast.ParseSession(session)), Take: 1}))
		must(r.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: moldcast.StampOf(now.AddDate(0, 0, days))}))
		if session == "LOSS" {
			r.Expect(9)
		}
		must(0, r.Close())
	}
	must(0, a.Flush(t.Context()))
	for name, want := range map[string]string{"2026-03-10": "[]", "2026-03-11": "[c/LOSS]", "2026-03-12": "[]", "NEXT": "[]"} {
		equal(t, name, must(AbsentOn(a, now, name)).Losses, want)
	}
}

func TestAStrangerNeverTakesTheVenuesPlace(t *testing.T) {
	a := must(store.OpenWriter(t.TempDir(), store.Options{MinFree: 1}))
	defer a.Close()
	now := time.Date(2026, 3, 11, 12, 0, 0, 0, time.UTC)
	stranger := moldcast.Provenance{Sender: netip.MustParseAddr("10.0.0.9"), Stranger: true}
	record := func(session string, by moldcast.Provenance, daysAgo int) {
		at := moldcast.StampOf(now.AddDate(0, 0, -daysAgo))
		r := must(a.RecordNew("c", must(moldcast.ParseSession(session))))
		r.SetProvenance(by)
		must(r.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: at, Arrival: at}))
		must(0, r.Close())
	}
	record("DAY", stranger, 2)
	record("DAY", moldcast.Provenance{}, 2)
	record("latest", stranger, 1)
	must(0, a.Seal(t.Context(), nil))
	for _, name := range []string{"latest", "yesterday", "c/2026-03-09"} {
		equal(t, name, must(Select(a, now, name)), "[c/DAY@2]")
		equal(t, name, must(SelectWholeDays(a, now, name)), "[c/DAY@2]")
	}
	equal(t, "a hold", must(SelectDays(a, now, "yesterday")), "[c/DAY c/DAY@2]")
	equal(t, "its printed name", must(Select(a, now, "c/latest@1")), "[c/latest@1]")
	if _, err := Select(a, now, "c/DAY"); !errors.Is(err, store.ErrAmbiguous) {
		t.Errorf("the name without a take: %v", err)
	}
	if got := fmt.Sprint(must(AbsentOn(a, now, "yesterday")).Strangers); got != "[c/DAY c/latest@1]" {
		t.Errorf("the verdict leaves out %s", got)
	}
}
