package secondreader

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestSchema(t *testing.T) {
	fsys := golden(zip11, ".")
	log := parseChain[event](read(fsys, "archive/audit.log"))
	e := log[slices.IndexFunc(log, func(e event) bool { return e.Event == "schema" })]
	want := read(fsys, "orchard.xml")
	if !bytes.Equal(must(gunzip(e.Schema)), want) || e.SHA256 != hash(want) {
		t.Error("the schema differs")
	}
}

type lineTotal struct {
	packets, notFirst, lost int64
	worstMedianLag          time.Duration
}

// sumLineSeconds adds up the entries of the lines A and B. Their times must not overlap.
func sumLineSeconds(c cursor) (totals [2]lineTotal) {
	next := func() int64 { return zigzag(c.uv()) }
	for len(c) > 0 {
		next() // These two give the times.
		next()
		for range next() {
			total := &totals[next()]
			total.packets += next()
			total.notFirst += next()
			total.lost += next()
			total.worstMedianLag = max(total.worstMedianLag, time.Duration(next()))
			for range 4 { // These give the highest lag, and the latency.
				next()
			}
		}
	}
	return totals
}

func TestNotesOfCaptures(t *testing.T) {
	const lag = 2 * time.Millisecond
	all := readArchive(golden(zip11, "archive"))
	for name, want := range map[string]struct {
		lines   [2]lineTotal
		oldSite oldSite
		denial  denial
	}{
		"live/OUTAGE@1": {
			[2]lineTotal{{packets: 100}, {packets: 98, notFirst: 98, lost: 4, worstMedianLag: lag}},
			oldSite{Addr: "192.0.2.1", Next: 171},
			denial{Addr: "192.0.2.3", Head: 221},
		},
		"killed.3/8@1": {
			[2]lineTotal{{packets: 50}, {packets: 49, notFirst: 49, lost: 2, worstMedianLag: lag}},
			oldSite{Addr: "192.0.2.1", Next: 51},
			denial{Addr: "192.0.2.3", Head: 101},
		},
	} {
		if got := sumLineSeconds(all[name].lineSeconds); got != want.lines {
			t.Errorf("%s has the lines %+v, want %+v", name, got, want.lines)
		}
		f := all[name].facts
		if !slices.Equal(f.OldSites, []oldSite{want.oldSite}) {
			t.Errorf("%s has the old sites %+v, want only %+v", name, f.OldSites, want.oldSite)
		}
		if !slices.Equal(f.Denials, []denial{want.denial}) {
			t.Errorf("%s has the denials %+v, want only %+v", name, f.Denials, want.denial)
		}
		if f.Skew.Round(10*time.Millisecond) != 2*time.Second {
			t.Errorf("%s has the skew %v, want 2s", name, f.Skew)
		}
	}
}

func TestHoursByDate(t *testing.T) {
	var got []string
	for _, e := range parseChain[event](read(golden(zip12, "archive"), "audit.log")) {
		if e.Channel == "week" {
			got = append(got, fmt.Sprintf("%s %s..%s {%s %v}", e.Event, e.FirstDate, e.LastDate, e.Calendar.Hours, e.Calendar.Holidays))
		}
	}
	want := []string{
		"hours 2026-12-22.. {Mon-Fri 09:30-09:32 America/New_York []}",
		"hours 2026-12-21..2026-12-21 {Mon-Fri 09:30-09:31 America/New_York []}",
		"hours_corrected 2026-12-25.. { []}",
		"hours_corrected 2026-12-23..2026-12-23 {Mon-Fri 09:30-09:32 America/New_York [2026-12-23 09:31]}",
		"hours_corrected 2026-12-24..2026-12-24 {Mon-Fri 09:30-09:32 America/New_York [2026-12-24 09:31]}",
		"hours_corrected 2026-12-24..2026-12-24 {Mon-Fri 09:30-09:32 America/New_York [2026-12-24 2026-12-24 09:31]}",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestLoopsAndRedundantRecordings(t *testing.T) {
	all := readArchive(golden(zip12, "archive"))
	venueOf := map[string][2]string{"cmeloop": {"cme-mdp3"}, "killed": {"acme", all["acme.3/7@1"].facts.Feed.Row}}
	for name, r := range all {
		channel, _, _ := strings.Cut(name, "/")
		f := r.facts
		if venueOf[channel] != [2]string{f.Feed.LoopOf, f.Feed.LoopRow} || f.Provenance.Redundant != (name == "reset.3/8@1") {
			t.Errorf("%s has the facts %+v", name, f)
		}
	}
}

func TestFramingKeepsItsHeartbeatInterval(t *testing.T) {
	all := readArchive(golden(zip12, "archive"))
	for _, name := range []string{"acme.3/7@1", "reset.3/8@1", "reset.3/8@2"} {
		if all[name].facts.Quiet != 5*time.Second {
			t.Errorf("%s has %v, want 5s", name, all[name].facts.Quiet)
		}
	}
}

func TestSecondChannelNamesASchemaByItsHash(t *testing.T) {
	fsys := golden(zip12, ".")
	log := parseChain[event](read(fsys, "archive/audit.log"))
	second := log[slices.IndexFunc(log, func(e event) bool { return e.Channel == "killed" })]
	first := log[slices.IndexFunc(log, func(e event) bool { return e.SHA256 == second.SHA256 })]
	if second.Schema != nil || !bytes.Equal(must(gunzip(first.Schema)), read(fsys, "orchard.xml")) {
		t.Error("the schema differs, or is stored twice")
	}
}

func TestWitnessHasSeenTheEnd(t *testing.T) {
	w := readArchive(golden(zip12, "archive"))["tail/DAY@1"].witnesses[0]
	last := w.Packets[len(w.Packets)-1]
	if !last.End || last.Next != 51 || w.Watched[0].To < last.Time || w.Repeated[0].To != last.Time {
		t.Errorf("got %+v", w)
	}
}

func TestDatesOnHoldLimitsAndUnits(t *testing.T) {
	var got []string
	for _, e := range parseChain[event](read(golden(zip13, "archive"), "audit.log")) {
		switch {
		case e.Event == "hold_date":
			from := time.Unix(0, e.From).UTC().Format(time.DateTime)
			got = append(got, fmt.Sprintln(e.Event, e.Channel, e.FirstDate, from, time.Duration(e.Until-e.From)))
		case e.Event == "release_date":
			got = append(got, fmt.Sprintln(e.Event, e.Channel, e.FirstDate))
		case e.Event == "limits", e.Event == "limits_wait":
			got = append(got, fmt.Sprintln(e.Event, e.Limits.MaxBytes))
		case e.Calendar.Units != "":
			got = append(got, fmt.Sprintln(e.Event, e.Channel, e.Calendar.Units))
		}
	}
	want := []string{
		"hours units 1-2\n",
		"limits 2000000\n",
		"hold_date case 2026-12-28 2026-12-27 15:00:00 24h0m0s\n",
		"hold_date case 2026-12-30 2026-12-30 00:00:00 24h0m0s\n",
		"release_date case 2026-12-30\n",
		"limits_wait 100\n",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestWitnessesHaveTheOffsetsOfTheirClocks(t *testing.T) {
	all := readArchive(golden(zip13, "archive"))
	for name, isOfOtherBase := range map[string]bool{"ahead/DAY@1": false, "beats/DAY@1": false, "filed/DAY@1": true, "third/DAY@1": true} {
		isAhead := func(w witness) bool {
			return w.Offset.Round(time.Second) == 20*time.Second && (w.Base != "") == isOfOtherBase
		}
		if !slices.ContainsFunc(all[name].witnesses, isAhead) {
			t.Errorf("%s has the witnesses %+v, want one that is 20s ahead", name, all[name].witnesses)
		}
	}
}

func TestWitnessHasARestartWithAClockThatWentBack(t *testing.T) {
	w := readArchive(golden(zip13, "archive"))["stepped/PM@1"].witnesses[0]
	restart := w.Restarts[0]
	if w.Site == "" || restart.Started >= restart.Stopped || w.Packets[0].File != restart.FirstFile {
		t.Errorf("got %+v", w)
	}
}
