package cli

import (
	"cmp"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// absenceTexts say why a channel has no recording on a day.
var absenceTexts = map[verify.Absence]string{
	verify.Closed:      "no trading",
	verify.NotBegun:    "the period has not begun",
	verify.NotRecorded: "no recording within the trading hours",
	verify.Unknown:     "no recording, and no key hours that would require one",
}

// printDays writes a table with one row for each channel, for each date.
func printDays(w io.Writer, zone term.Zone, days []*verify.Day) {
	defer noteCorrections(w, days)
	for _, ofDate := range ordered.Runs(days, func(d *verify.Day) string { return d.Date }) {
		date := ofDate[0].Date
		midnight, _ := time.Parse(time.DateOnly, date)
		term.Fprintf(w, "Report for %v %s, with times in %v\n\n", midnight.Weekday(), date, zone)
		t := term.NewTable(w, "CHANNEL\tPERIOD\tVERDICT\tMESSAGES\tMISSING\tWHAT HAPPENED")
		for _, d := range ofDate {
			t.Row(d.Channel, periodText(zone, d), cmp.Or(d.Verdict, "-"), term.Comma(d.Messages), term.Comma(d.Missing), whatHappened(zone, d))
		}
		t.Flush()
		term.Fprintln(w)
	}
}

// periodText leaves out the date of the heading. Without a period, it names the recordings that were judged whole.
func periodText(zone term.Zone, d *verify.Day) string {
	if d.From.IsZero() && d.To.IsZero() {
		return cmp.Or(term.Some(d.Names), "-")
	}
	return betweenTimes(d.From, d.To, func(t time.Time) string { return strings.TrimPrefix(zone.Time(&t), d.Date+" ") })
}

// betweenTimes describes a period. A zero time is an open side.
func betweenTimes(from, to time.Time, format func(time.Time) string) string {
	describe := func(t time.Time, open string) string {
		if t.IsZero() {
			return open
		}
		return format(t)
	}
	return describe(from, "the beginning") + " to " + describe(to, "the end")
}

func whatHappened(zone term.Zone, d *verify.Day) string {
	var outages []string
	for _, o := range d.Outages {
		text := o.Describe(zone.Location)
		if d.Verdict == store.Complete {
			text = "a lossless interruption " + o.When(zone.Location)
		}
		outages = append(outages, strings.ReplaceAll(text, d.Date+" ", ""))
	}
	_, findings := explain.Parts(d.Recordings, explain.ShortClause)
	outside := explain.Counted(d.MissingOutside, "message", " missing outside the period")
	parts := []string{absenceTexts[d.Absence], term.Some(outages), strings.TrimPrefix(findings+outside, "; ")}
	parts = slices.DeleteFunc(parts, func(part string) bool { return part == "" })
	return cmp.Or(strings.Join(parts, "; "), "-")
}

// describeAbsences returns the clauses of a last line about channels without a recording.
func describeAbsences(days []*verify.Day) (text string) {
	channels := map[verify.Absence][]string{}
	for _, d := range days {
		channels[d.Absence] = append(channels[d.Absence], d.Channel)
	}
	for _, reason := range []verify.Absence{verify.NotRecorded, verify.Unknown, verify.NotBegun, verify.Closed} {
		text += explain.ShortClause(absenceTexts[reason], channels[reason])
	}
	return text
}

// noteCorrections names the hours that a person has corrected, and the configured ones that do not apply.
func noteCorrections(w io.Writer, days []*verify.Day) {
	var corrections, ignoring []string
	for _, d := range days {
		if d.Correction != "" {
			corrections = append(corrections, d.Date+" "+d.Correction)
		}
		if d.IgnoresConfig {
			ignoring = append(ignoring, d.Channel+"/"+d.Date)
		}
	}
	printEach(w, "corrected: %s", slices.Compact(corrections))
	if len(ignoring) > 0 {
		term.Fprintf(w, "note: the stored hours of %s apply, and not the configured ones; `moldtape hours` corrects them\n", term.Some(ignoring))
	}
}

// noteLines writes one note for each line that was dead or lossy, however many channels it has.
func noteLines(w io.Writer, groups []health.Group) {
	for _, g := range groups {
		var cases []string
		for _, p := range g.Cases {
			cases = append(cases, p.Channel+" ("+p.Text+")")
		}
		term.Fprintf(w, "note: %s: %s\n", g.Title, term.Some(cases))
	}
}
