package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store/report"
)

// This file is the part of "moldtape show" that compares the lines of a channel: the redundant copies A and B of the feed.
// For each line it prints how many packets it delivered first, how many messages it missed, and its lag behind the fastest
// line.

// printLines prints the totals of each line, and when a line was late. It prints nothing without measurements.
func printLines(w io.Writer, zone term.Zone, title string, lines report.Lines) {
	const mostLatePeriods = 5
	printList(w, title+"\nLINE\tPACKETS\tFASTEST\tLINE LOSS\tMEDIAN LAG, MAX\tMEDIAN LATENCY, MAX\tGROUP\tSTATE", lines.Lines, func(t term.Table, l report.LineSeries) {
		state := l.State
		if state == report.StateLineLoss {
			state = "line loss"
		}
		t.Row(slices.Concat([]any{l.Line}, lineCells(l.Total), []any{spreadText(l.Total.Latency), l.Group, state})...)
	})
	lines.KeepLongest(mostLatePeriods)
	printList(w, "late lines", lines.Late, func(t term.Table, s report.LateSpan) {
		from, to := s.From.In(zone.Location).Format(time.TimeOnly), s.To.In(zone.Location).Format(time.TimeOnly)
		t.Row(fmt.Sprintf("line %s is late from %s to %s: median %v, at most %v", s.Line, from, to, term.Seconds(s.Lag.Median), term.Seconds(s.Lag.Max)))
	})
	if lines.OmittedLate > 0 {
		term.Fprintf(w, "… and %s\n", term.Count(lines.OmittedLate, "more period"))
	}
	if lines.Fault != "" {
		term.Fprintf(w, "note: %s\n", lines.Fault)
	}
}

// printLineSteps prints a row for each step, which is a period of lines.StepSeconds, with the lines side by side.
func printLineSteps(w io.Writer, zone term.Zone, lines report.Lines) {
	if len(lines.Lines) == 0 {
		// A capture stores the measurements of a second about 2 s later, or 11 s later if a line is silent.
		term.Fprintf(w, "\nThe lines have no measurements for this period. A running capture stores them up to 11 s later.\n")
		return
	}
	var titles strings.Builder
	titles.WriteString("\nSECOND")
	for _, l := range lines.Lines {
		titles.WriteString(strings.ReplaceAll("\t@ PACKETS\tFASTEST\tLINE LOSS\tLAG, MAX", "@", l.Line))
	}
	t := term.NewTable(w, titles.String())
	defer t.Flush()
	for i := range lines.Lines[0].Steps {
		from := lines.From.Add(time.Duration(int64(i)*lines.StepSeconds) * time.Second)
		cells := []any{from.In(zone.Location).Format(time.TimeOnly)}
		for _, l := range lines.Lines {
			cells = append(cells, lineCells(l.Steps[i])...)
		}
		t.Row(cells...)
	}
}

// lineCells returns the columns PACKETS, FASTEST, LINE LOSS and LAG.
func lineCells(s report.LineStep) []any {
	first := "-" // No other line was measured.
	if s.Lag != nil {
		first = term.Comma(s.First)
	}
	return []any{term.Comma(s.Packets), first, term.Comma(s.Lost), spreadText(s.Lag)}
}

func spreadText(s *report.Spread) string {
	if s == nil {
		return "-"
	}
	return fmt.Sprintf("%v, %v", delayOf(s.Median), delayOf(s.Max))
}

// delayOf rounds a delay for a table. A long one keeps its microseconds: a clock that counts TAI adds 37 s to each latency, and
// rounding that to a few digits would hide the latency itself.
func delayOf(seconds float64) time.Duration {
	d := time.Duration(seconds * float64(time.Second))
	if d.Abs() >= time.Second {
		return d.Round(time.Microsecond)
	}
	return term.Brief(d)
}
