package explain

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// This file explains the verdict of one channel on one date, for the daily report. Besides the faults of its recordings, a
// day has reasons of its own: outages, no recording at all, or messages that are lost outside the trading hours.

// absenceTexts say why a channel has no recording on a day.
var absenceTexts = map[verify.Absence]string{
	verify.Closed:      "no trading",
	verify.NotBegun:    "the period has not begun",
	verify.NotRecorded: "no recording within the trading hours",
	verify.Unknown:     "no recording, and no key hours that would require one",
}

const (
	labelHiddenSession = "without the key hours, an outage may hide a session"
	labelLostHours     = "a damaged line of the audit log may have had the trading hours, so repair it from a backup"
)

// DayLine returns a line such as "itch/2026-12-23 is unverified: the lines were silent since 09:41:07 EST".
func DayLine(d *verify.Day, zone *time.Location) string {
	return fmt.Sprintf("%s/%s is %s", d.Channel, d.Date, DayVerdict(d, zone))
}

// DayVerdict returns the verdict of a day, followed by its reasons.
func DayVerdict(d *verify.Day, zone *time.Location) string {
	verdict := string(d.Verdict)
	if verdict == "" {
		verdict = "not judged"
	}
	return strings.TrimSuffix(verdict+": "+WhatHappened(d, zone), ": ")
}

// WhatHappened returns the reasons for the verdict of a day, and what else a reader should know of it. It may be empty.
func WhatHappened(d *verify.Day, zone *time.Location) string {
	_, findings := Parts(d.Recordings, ShortClause)
	// findings are the faults of the recordings. "The key hours" in a text is the configuration key for the trading hours.
	// Each clause begins with "; ". Counted and FullClause return nothing for a zero or an empty list, and the
	// remaining empty clauses are removed at the end.
	text := "; " + absenceTexts[d.Absence] + "; " + term.Some(outagesOf(d, zone)) + findings
	if mayHideSession(d) {
		text += "; " + labelHiddenSession
	}
	text += ShortClause("a whole session may have passed before message 1", timesOf(d, d.Unlinked, zone))
	text += Counted(d.LostOutside, "message", " lost outside the trading hours")
	text += Counted(d.MissedBeginning, "message", " not received at the beginning of a session, although the capture was running")
	text += Counted(d.BeforeJoin, "message", " not recorded before a late join, outside the hours")
	text += Counted(d.DuringStop, "message", " not recorded during an orderly stop outside the hours")
	if d.Hours == "" { // No trading hours were applied, so only a requested period can have left messages out.
		text += Counted(d.MissingOutside, "message", " lost outside the period")
	}
	if ahead := time.Duration(d.ClockAhead * float64(time.Second)); ahead != 0 {
		side := map[bool]string{true: "ahead of", false: "behind"}[ahead > 0]
		text += fmt.Sprintf("; the clock of the other site or file is %v %s ours", ahead.Abs().Round(time.Millisecond), side)
	}
	if d.IsStoredTwice {
		text += "; two recordings have the same messages; repair from another node to remove one copy"
	}
	if d.MayHaveLostHours {
		text += "; " + labelLostHours
	}
	if d.MayBeMisdated {
		text += "; estimated times may put some fetched messages on another date, so replay the session by its name"
	}
	text += FullClause("this trusts a clock that could not be compared with ours", d.TrustedClocks)
	text += FullClause("a unit may be unrecorded, because these lines have never delivered", d.UnusedLines)
	clauses := slices.DeleteFunc(strings.Split(text, "; "), func(clause string) bool { return clause == "" })
	return strings.Join(clauses, "; ")
}

// mayHideSession reports whether a day has an outage but no trading hours. A whole session may then have been missed.
func mayHideSession(d *verify.Day) bool {
	hasPeriod := !d.From.IsZero() || !d.To.IsZero()
	return len(d.Blind) > 0 && !hasPeriod
}

// outagesOf describes when our capture was down (d.Outages), and the other times that no packets cover (d.Blind), such as
// those of silent lines. It leaves out the date of the day.
func outagesOf(d *verify.Day, zone *time.Location) (texts []string) {
	isInOutages := func(o store.Outage) bool { return o.Cause == store.Down && len(d.Outages) > 0 }
	for _, o := range slices.Concat(slices.DeleteFunc(slices.Clone(d.Blind), isInOutages), d.Outages) {
		text := o.Describe(zone)
		if d.Verdict == store.Complete { // Every message is stored, so the outage has lost nothing.
			text = "a lossless interruption " + o.When(zone)
		}
		texts = append(texts, strings.ReplaceAll(text, d.Date+" ", ""))
	}
	return texts
}

// timesOf describes when each of some outages was, without the date of the day.
func timesOf(d *verify.Day, outages store.Outages, zone *time.Location) (texts []string) {
	for _, o := range outages {
		texts = append(texts, strings.ReplaceAll(o.When(zone), d.Date+" ", ""))
	}
	return texts
}

// OfDays returns clauses for the last line of a command. They name the faults that no recording shows, such as a channel
// that has none.
func OfDays(days []*verify.Day) (text string) {
	const labelUnits = "a unit may be unrecorded, so set the key units"
	channels := map[string][]string{} // by the label of their fault
	for _, d := range days {
		label := absenceTexts[d.Absence]
		if isRange := days[0].Date != days[len(days)-1].Date; isRange && d.Absence == verify.Closed { // Each month has weekends.
			label = ""
		}
		if len(d.UnusedLines) > 0 { // A line that has delivered nothing may be that of a unit, a separately numbered part of the feed.
			label = labelUnits
		} else if d.MayHaveLostHours {
			label = labelLostHours
		} else if mayHideSession(d) {
			label = labelHiddenSession
		}
		if !slices.Contains(channels[label], d.Channel) { // A range has each channel on many dates.
			channels[label] = append(channels[label], d.Channel)
		}
	}
	for _, reason := range []verify.Absence{verify.NotRecorded, verify.Unknown, verify.NotBegun, verify.Closed} {
		text += ShortClause(absenceTexts[reason], channels[absenceTexts[reason]])
	}
	for _, label := range []string{labelUnits, labelLostHours, labelHiddenSession} {
		text += ShortClause(label, channels[label])
	}
	return text
}
