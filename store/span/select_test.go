package span_test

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
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/span"
)

// These are the kinds of requests that the commands make.
var (
	byIndex    = span.Request{Check: store.OwnLines}
	byWholeLog = span.Request{}
	withCopies = span.Request{WithCopies: true}
	everything = span.Request{WithCopies: true, WithVoid: true}
)

func selectAs(a *store.Archive, now time.Time, kind span.Request, names ...string) (span.Selection, error) {
	kind.Now, kind.Names = now, names
	return span.Select(a, kind)
}

// wantSelected checks the recordings that a name selects, in their order.
func wantSelected(t *testing.T, name string, s span.Selection, want ...string) {
	t.Helper()
	Equal(t, name, Strings(s.Refs()), want)
}

func sorted(s span.Selection) span.Selection {
	slices.SortFunc(s.Views, func(a, b *store.View) int { return a.Ref().Compare(b.Ref()) })
	return s
}

func absenceOf(a *store.Archive, now time.Time, name string) span.Absence {
	return Must(selectAs(a, now, byWholeLog, name)).Days[0].Absence()
}

func TestTimesSelectUnitsButNoLineCopies(t *testing.T) {
	a := Must(store.OpenWriter(t.TempDir(), store.Options{MinFree: 1}))
	defer a.Close()
	const day = 24 * 3600e9
	noon := moldcast.StampOf(time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC))
	record := func(name string, f moldcast.Feed, at moldcast.Stamp) {
		channel, session, _ := strings.Cut(name, "/")
		r := Must(a.Record(store.Ref{Channel: channel, Session: Must(moldcast.ParseSession(session)), Take: 1}))
		r.SetFeed(f)
		if session == "IDLE" {
			r.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Stamp: at, Datagram: []byte("beat")})
		} else {
			Must(r.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: at, Arrival: at}))
		}
		Check(r.Close())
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

	for name, want := range map[string][]string{
		"latest":          {"cboe.2/NEW", "cboe.10/NEW"},
		"cboe/latest":     {"cboe.2/NEW", "cboe.10/NEW"},
		"cboe/yesterday":  {"cboe.2/OLD", "cboe.10/OLD"},
		"2026-03-09":      {"cboe.2/OLD", "cboe.10/OLD"},
		"cboe.2/latest":   {"cboe.2/NEW"},
		"cboe.A/latest":   {"cboe.A/NEW"},
		"marks/latest":    {"marks/IDLE"},
		"udp/latest":      {"udp.A/RAW", "udp.B/RAW"},
		"udp.B/yesterday": {"udp.B/RAW"},
	} {
		wantSelected(t, name, Must(selectAs(a, noon.Time(), byIndex, name)), want...)
	}
	wantSelected(t, "with copies", Must(selectAs(a, noon.Time(), withCopies, "yesterday")), "cboe.2/OLD", "cboe.10/OLD", "cboe.A/OLD")
	for name, want := range map[string][]string{
		"yesterday":       {"cboe.10/OLD", "cboe.2/OLD", "cboe.A/OLD"},
		"cboe/2026-03-10": {"cboe.10/NEW", "cboe.2/IDLE", "cboe.2/NEW", "cboe.A/NEW"},
		"latest":          {"cboe.2/NEW", "cboe.10/NEW", "cboe.A/NEW"},
	} {
		wantSelected(t, "days of "+name, Must(selectAs(a, noon.Time(), everything, name)), want...)
	}
	for name, want := range map[string]string{
		"RAW":     "name one of udp.A/RAW, udp.B/RAW",
		"udp/RAW": "the archive has udp.A/RAW, udp.B/RAW, ",
	} {
		if _, err := selectAs(a, noon.Time(), byIndex, name); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
}

// Each recording begins on the evening before, and then something happens after midnight.
func TestAWholeDayHasEachRecordingWithDataOrALossOnIt(t *testing.T) {
	dir := t.TempDir()
	a := Must(store.OpenWriter(dir, store.Options{MinFree: 1}))
	defer a.Close()
	now := time.Date(2026, 3, 11, 12, 0, 0, 0, time.UTC)
	evening := moldcast.StampOf(now.Add(-37 * time.Hour))
	night := moldcast.StampOf(now.Add(-35 * time.Hour))
	message := func(r *store.Recording, q moldcast.Seq, at moldcast.Stamp) {
		Must(r.Append(moldcast.Piece{First: q, Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: at, Arrival: at}))
	}
	heartbeat := func(r *store.Recording, next moldcast.Seq, at moldcast.Stamp) {
		r.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: next, Stamp: at})
	}
	begin := func(session string) *store.Recording {
		return Must(a.Record(store.Ref{Channel: "c", Session: Must(moldcast.ParseSession(session)), Take: 1}))
	}
	for session, happen := range map[string]func(*store.Recording){
		"MESSAGE": func(r *store.Recording) { message(r, 2, night) },
		"LOSS":    func(r *store.Recording) { heartbeat(r, 9, night) },
		"DROP":    func(r *store.Recording) { r.AddDoubt(moldcast.Doubt{Reason: moldcast.Dropped, Time: night}) },
		"UNSEQ": func(r *store.Recording) {
			r.AddControl(moldcast.ControlPacket{Kind: moldcast.Unsequenced, Stamp: night, Datagram: []byte("x")})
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
		Check(r.Close())
	}
	lost := begin("ALLLOST")
	lost.Start(1)
	heartbeat(lost, 9, night)
	Check(lost.Close())

	accepted := begin("ACCEPTED")
	accepted.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: 1, Stamp: night, Datagram: []byte("x")})
	accepted.SettleDoubt(moldcast.Doubt{Reason: moldcast.Unexplained, Range: moldcast.Range{First: 1, Next: 2}, State: moldcast.Accepted})
	Check(accepted.Close())

	late := begin("HEADLOST")
	heartbeat(late, 1, night)
	message(late, 9, moldcast.StampOf(now))
	Check(late.Close())

	check := func(a *store.Archive) {
		for _, kind := range []span.Request{byIndex, byWholeLog, withCopies, everything} {
			for _, name := range []string{"2026-03-10", "c/yesterday"} {
				selection := sorted(Must(selectAs(a, now, kind, name)))
				wantSelected(t, name, selection, "c/ACCEPTED", "c/ALLLOST", "c/DROP", "c/HEADLOST", "c/LOSS", "c/MESSAGE", "c/UNSEQ")
			}
		}
	}
	Check(a.Flush(t.Context()))
	check(a)
	Check(a.Seal(t.Context(), nil))
	sealed := Must(store.Open(dir, store.Options{}))
	defer sealed.Close()
	check(sealed)

	// Heartbeats do not move "yesterday", but their loss is added to it.
	stray := begin("STRAY")
	heartbeat(stray, 1, moldcast.StampOf(now.AddDate(0, 0, 1)))
	heartbeat(stray, 3, moldcast.StampOf(now.AddDate(0, 0, 1)))
	Check(stray.Close())
	Check(a.Flush(t.Context()))
	selection := sorted(Must(selectAs(a, now.AddDate(0, 0, 2), byWholeLog, "yesterday")))
	wantSelected(t, "two days later", selection, "c/HEADLOST", "c/STRAY")
}

// A backup beside a capture lacks the journal.
func TestARecordingWhoseOnlyJournalIsMissingBelongsToTheDayOfThatJournal(t *testing.T) {
	dir := t.TempDir()
	now := time.Date(2026, 3, 11, 12, 0, 0, 0, time.UTC)
	a := Must(store.OpenWriter(dir, store.Options{MinFree: 1, Clock: func() time.Time { return now }}))
	record := func(session string, at time.Time) {
		r := Must(a.Record(store.Ref{Channel: "c", Session: Must(moldcast.ParseSession(session)), Take: 1}))
		Must(r.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: moldcast.StampOf(at)}))
		Check(r.Close())
	}
	record("OLD", now.AddDate(0, 0, -1))
	Check(a.Seal(t.Context(), nil))
	record("NEW", now)
	Check(a.Close())
	Check(os.RemoveAll(filepath.Join(dir, "journal")))
	a = Must(store.Open(dir, store.Options{}))
	defer a.Close()
	wantSelected(t, "yesterday", Must(selectAs(a, now, byWholeLog, "yesterday")), "c/OLD")
	wantSelected(t, "today", Must(selectAs(a, now, byWholeLog, "2026-03-11")), "c/NEW")
	wantSelected(t, "today", Must(selectAs(a, now, byWholeLog, "c/today")), "c/NEW")
}

func TestALastHoleWithoutATimeIsNamedForTheNextDay(t *testing.T) {
	a := Must(store.OpenWriter(t.TempDir(), store.Options{MinFree: 1}))
	defer a.Close()
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	for days, session := range []string{"LOSS", "NEXT", "LAST"} {
		r := Must(a.Record(store.Ref{Channel: "c", Session: Must(moldcast.ParseSession(session)), Take: 1}))
		Must(r.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: moldcast.StampOf(now.AddDate(0, 0, days))}))
		if session == "LOSS" {
			r.Expect(9)
		}
		Check(r.Close())
	}
	Check(a.Flush(t.Context()))
	for name, want := range map[string][]string{"2026-03-10": nil, "2026-03-11": {"c/LOSS"}, "2026-03-12": nil} {
		Equal(t, name, Strings(absenceOf(a, now, name).Losses), want)
	}
}

func TestAnUnknownSenderNeverTakesTheVenuesPlace(t *testing.T) {
	a := Must(store.OpenWriter(t.TempDir(), store.Options{MinFree: 1}))
	defer a.Close()
	now := time.Date(2026, 3, 11, 12, 0, 0, 0, time.UTC)
	unknownSender := moldcast.Provenance{Sender: netip.MustParseAddr("10.0.0.9"), UnknownSender: true}
	record := func(session string, by moldcast.Provenance, daysAgo int) {
		at := moldcast.StampOf(now.AddDate(0, 0, -daysAgo))
		r := Must(a.RecordNew("c", Must(moldcast.ParseSession(session))))
		r.SetProvenance(by)
		Must(r.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: at, Arrival: at}))
		Check(r.Close())
	}
	record("DAY", unknownSender, 2)
	record("DAY", moldcast.Provenance{}, 2)
	record("latest", unknownSender, 1)
	Check(a.Seal(t.Context(), nil))
	for _, name := range []string{"latest", "yesterday", "c/2026-03-09"} {
		wantSelected(t, name, Must(selectAs(a, now, byIndex, name)), "c/DAY@2")
		wantSelected(t, name, Must(selectAs(a, now, byWholeLog, name)), "c/DAY@2")
	}
	wantSelected(t, "a hold", Must(selectAs(a, now, everything, "yesterday")), "c/DAY", "c/DAY@2")
	wantSelected(t, "its printed name", Must(selectAs(a, now, byIndex, "c/latest@1")), "c/latest@1")
	if _, err := selectAs(a, now, byIndex, "c/DAY"); !errors.Is(err, store.ErrAmbiguous) {
		t.Errorf("the name without a take: %v", err)
	}
	Equal(t, "takes of unknown senders", absenceOf(a, now, "yesterday").FromUnknownSenders, []string{"c/DAY"})
}

// A replay gives the first group to the first name.
func TestASelectionKeepsTheOrderOfItsNames(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	AddSegment(a, Day1, 1, 2)
	AddSegment(a, Day2, 1, 2)
	selection := Must(selectAs(a, time.Time{}, byIndex, "DAY2", "DAY1", "DAY2"))
	Equal(t, "order", selection.Refs(), []store.Ref{Day2, Day1})
}
