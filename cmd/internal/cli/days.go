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

// This file prints the daily report, for verify, evidence, diff and repair. A verify.Day is the verdict of one channel on
// one date, judged against its trading hours. Some feeds are divided into units, which have their own sequence numbers. Each
// unit then has its own Day: its Channel is, for example, "cboe.3", and its Base is "cboe".

// printDays writes a table with one row for each channel, for each date.
func printDays(w io.Writer, zone term.Zone, days []*verify.Day) {
	defer noteCorrections(w, days)
	for _, ofDate := range ordered.Runs(days, func(d *verify.Day) string { return d.Date }) {
		date := ofDate[0].Date
		midnight, _ := time.Parse(time.DateOnly, date)
		term.Fprintf(w, "Report for %v %s, with times in %v\n\n", midnight.Weekday(), date, zone)
		t := term.NewTable(w, "CHANNEL\tPERIOD\tVERDICT\tMESSAGES\tLOST\tWHAT HAPPENED")
		for _, d := range ofDate {
			happened := explain.WhatHappened(d, zone.Location)
			// Missing counts the trading hours, and LostOutside the rest of the date.
			t.Row(d.Channel, periodText(zone, d), cmp.Or(d.Verdict, "-"), term.Comma(d.Messages), term.Comma(d.Missing+d.LostOutside), cmp.Or(happened, "-"))
		}
		t.Flush()
		term.Fprintln(w)
	}
}

// printDayLines writes one line for each day that has a verdict, and returns these verdicts.
func printDayLines(w io.Writer, zone term.Zone, prefix string, days []*verify.Day) (verdicts []store.Verdict) {
	for _, d := range days {
		if d.Verdict != "" {
			term.Fprintln(w, prefix+explain.DayLine(d, zone.Location))
			verdicts = append(verdicts, d.Verdict)
		}
	}
	return verdicts
}

// periodText returns the period for which a day was judged, without the date that the heading has. If there is no period,
// it names the recordings that were judged as a whole.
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

// adviseOnDays names the setting or the command that lets a day be complete.
func adviseOnDays(w io.Writer, days []*verify.Day, archiveFlags string) {
	// A line that has delivered nothing may belong to a unit that was never seen.
	hasUnusedLine := func(d *verify.Day) bool { return len(d.UnusedLines) > 0 }
	if i := slices.IndexFunc(days, hasUnusedLine); i >= 0 {
		const advice = "next: check the lines %s, and list the expected units with the key units; `moldtape hours %s/%s --units LIST --reason TEXT%s` does that for this date\n"
		term.Fprintf(w, advice, strings.Join(days[i].UnusedLines, ", "), days[i].Base, days[i].Date, archiveFlags)
	}
	isMissingUnit := func(d *verify.Day) bool { return d.Absence == verify.NotRecorded && d.Channel != d.Base }
	if i := slices.IndexFunc(days, isMissingUnit); i >= 0 {
		const advice = "next: repair %s from another node; if the venue has removed that unit, run `moldtape hours %s/%s --units LIST --reason TEXT%s`\n"
		term.Fprintf(w, advice, days[i].Channel, days[i].Base, days[i].Date, archiveFlags)
	}
	// Without trading hours, it is unknown whether a date without a recording was a holiday.
	isAbsentWithoutHours := func(d *verify.Day) bool { return d.Absence == verify.Unknown && d.Verdict != "" }
	if i := slices.IndexFunc(days, isAbsentWithoutHours); i >= 0 && days[0].Date != days[len(days)-1].Date {
		term.Fprintf(w, "next: give %s the keys hours and holidays, which say on which dates it must have a recording\n", days[i].Base)
	} else if i >= 0 {
		const advice = "next: give %s the key hours; if the channel was removed, run `moldtape hours %[1]s/%s --end --reason TEXT%s`\n"
		term.Fprintf(w, advice, days[i].Base, days[i].Date, archiveFlags)
	}
}

// noteCorrections names the dates whose hours a person has corrected. It also names those for which the archive has stored
// other hours than the configuration has now, because the stored ones apply.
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

// noteLines writes one note for each problem of the lines, such as a dead or lossy one, however many channels it affects.
func noteLines(w io.Writer, groups []health.Group) {
	for _, g := range groups {
		var cases []string
		for _, p := range g.Cases {
			cases = append(cases, p.Channel+" ("+p.Text+")")
		}
		term.Fprintf(w, "note: %s: %s\n", g.Title, term.Some(cases))
	}
}
