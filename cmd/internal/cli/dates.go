package cli

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

// A range such as 2026-07 selects many dates, so a command reports it with one row for each. A date without a recording has its row
// too, because that is what a user looks for.

// rangeDates are all dates of a command's names, in order, if one of those is a range. Otherwise there are none.
type rangeDates []string

func rangeDatesOf(s span.Selection) (dates rangeDates) {
	if !slices.ContainsFunc(s.Days, func(d span.Day) bool { return d.IsOfRange }) {
		return nil
	}
	for _, d := range s.Days {
		dates = append(dates, d.Date)
	}
	slices.Sort(dates)
	return slices.Compact(dates)
}

// print writes the table, unless there is no date. The titles are separated by tabs.
func (dates rangeDates) print(w io.Writer, titles string, cellsOf func(date string) []any) {
	if len(dates) == 0 {
		return
	}
	t := term.NewTable(w, "DATE\tDAY\t"+titles)
	for _, date := range dates {
		t.Row(slices.Concat([]any{date, hours.WeekdayOf(date).String()[:3]}, cellsOf(date))...)
	}
	t.Flush()
}

// printDays writes the verdicts. For a range, each row has the worst one of its date, with the reasons of a channel that has it.
func (dates rangeDates) printDays(w io.Writer, zone term.Zone, days []*verify.Day) {
	if len(dates) == 0 {
		printDays(w, zone, days)
		return
	}
	dates.print(w, "VERDICT\tCHANNELS\tMESSAGES\tLOST\tWHAT HAPPENED", func(date string) []any {
		ofDate := daysOn(date, days)
		if len(ofDate) == 0 {
			return []any{"-", 0, 0, 0, "no recording is judged"}
		}
		worst := worstOf(ofDate)
		var messages, lost uint64
		for _, d := range ofDate {
			messages += d.Messages
			lost += d.Missing + d.LostOutside
		}
		happened := explain.WhatHappened(worst, zone.Location)
		differs := func(d *verify.Day) bool { return explain.WhatHappened(d, zone.Location) != happened }
		if happened != "" && slices.ContainsFunc(ofDate, differs) {
			happened = worst.Channel + ": " + happened
		}
		verdict := worst.Verdict
		if !slices.ContainsFunc(ofDate, func(d *verify.Day) bool { return d.Absence != verify.Unknown }) { // Nothing is there to be intact.
			verdict = ""
		}
		return []any{cmp.Or(verdict, "-"), len(ofDate), term.Comma(messages), term.Comma(lost), cmp.Or(happened, "-")}
	})
	term.Fprintln(w)
	noteCorrections(w, days)
}

func daysOn(date string, days []*verify.Day) []*verify.Day {
	return slices.DeleteFunc(slices.Clone(days), func(d *verify.Day) bool { return d.Date != date })
}

// worstOf returns the first day with the worst verdict, or an empty one. A day without trading has no verdict.
func worstOf(days []*verify.Day) *verify.Day {
	worst := new(verify.Day)
	for i, d := range days {
		if i == 0 || d.Verdict != "" && (worst.Verdict == "" || d.Verdict.IsWorseThan(worst.Verdict)) {
			worst = d
		}
	}
	return worst
}

// wordOf removes the FILE/ and the CHANNEL/ from a name.
func wordOf(name string) string {
	for !store.MeansDate(name) && strings.Contains(name, "/") {
		_, name, _ = strings.Cut(name, "/")
	}
	_, word := store.SplitName(name)
	return word
}
