package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

// This file is "moldtape show" for a name that selects several recordings, such as a date of a plant. Their details would fill
// many screens, so each gets one row. A row describes what the name has selected: for a date, it has the messages of that date,
// and the verdict of the channel on it.

// A showRow is one recording, or a channel that lacks one.
type showRow struct {
	name, state, from, to string
	verdict               store.Verdict
	messages              uint64
	findings              string
	isAbsent              bool // the channel has no recording on the date
}

// printTable writes the rows, the problems of the lines, the command that describes the worst row, and the verdict.
func (c *showCommand) printTable(w io.Writer, spans []span.Span) {
	var rows []showRow
	isListed := map[*verify.Day]bool{}
	for _, s := range spans {
		day := c.dayOf(s)
		isListed[day] = true
		rows = append(rows, c.rowOf(s, day))
	}
	for _, d := range c.days {
		if !isListed[d] && d.Verdict != "" {
			findings := explain.WhatHappened(d, c.zone.Location)
			rows = append(rows, showRow{name: d.Channel + "/" + d.Date, state: "-", from: "-", to: "-", verdict: d.Verdict, findings: findings, isAbsent: true})
		}
	}
	t := term.NewTable(w, "RECORDING", "STATE", "VERDICT", c.zone.Title("FROM"), "TO", "MESSAGES", "WHAT HAPPENED")
	for _, r := range rows {
		t.Row(r.name, r.state, r.verdict, r.from, r.to, term.Comma(r.messages), cmp.Or(r.findings, "-"))
	}
	t.Flush()
	term.Fprintln(w)
	noteLines(w, capture.LinesOfDays(c.days))
	if worst := worstRow(rows); worst.isAbsent {
		term.Fprintln(w, "For the details of one channel:", c.commander()("verify", worst.name))
	} else {
		term.Fprintln(w, "For the details of one recording:", c.commander()("show", worst.name))
	}
	term.Fprintln(w, countVerdicts(rows)+c.files.clauses())
}

// showUnrecorded prints the table for a date without any recording, if a channel was expected on it.
func (c *showCommand) showUnrecorded(ctx context.Context, a *store.Archive, names []string) (err error) {
	c.days, err = verify.Days(ctx, a, c.zone.Now(), names)
	if slices.ContainsFunc(c.days, func(d *verify.Day) bool { return d.Verdict != "" }) {
		c.printTable(c.stdout, nil)
	}
	return err
}

// worstRow returns the first row with the worst verdict.
func worstRow(rows []showRow) showRow {
	worst := rows[0]
	for _, r := range rows {
		if r.verdict.IsWorseThan(worst.verdict) {
			worst = r
		}
	}
	return worst
}

// rowOf describes a span. The day is nil unless a date has selected it.
func (c *showCommand) rowOf(s span.Span, day *verify.Day) showRow {
	summary := s.View.Summary()
	r := showRow{name: s.String(), state: string(summary.State), from: "-", to: "-", messages: moldcast.CountIn(s.View.Coverage(), s.Whole)}
	if r.messages > 0 {
		first, last := span.TimeSpan(s.View, s.Whole)
		r.from = c.zone.Time(&first)
		r.to = c.zone.Time(&last)
	}
	if day != nil && day.Verdict != "" {
		r.verdict = day.Verdict
		r.findings = explain.WhatHappened(day, c.zone.Location)
	} else {
		r.verdict = c.files.limit(summary.Verdict)
		_, r.findings = explain.Parts([]verify.Recording{{Summary: summary}}, explain.ShortClause)
	}
	if summary.Fault != "" {
		r.findings += "; files have faults, which `moldtape verify` lists"
	}
	r.findings = strings.TrimPrefix(r.findings, "; ")
	return r
}

// countVerdicts returns a line that begins with the worst verdict, such as "incomplete: 1 incomplete, 19 complete".
func countVerdicts(rows []showRow) string {
	counts := map[store.Verdict]int{}
	var verdicts []store.Verdict
	for _, r := range rows {
		counts[r.verdict]++
		verdicts = append(verdicts, r.verdict)
	}
	var parts []string
	for _, v := range []store.Verdict{store.Incomplete, store.Unverified, store.Intact, store.Complete} {
		if counts[v] > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", counts[v], v))
		}
	}
	return fmt.Sprintf("%s: %s", store.Worst(verdicts...), strings.Join(parts, ", "))
}
