package statement

import (
	"regexp"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// timesPattern matches the text of a verdict line, such as "complete, 2026-12-23T09:00:00Z to 2026-12-23T21:00:00Z".
var timesPattern = regexp.MustCompile(`^\w+, (\S+Z) to (\S+Z)`)

// Days says to which days the signed statements assign a recording. The auditor's script check.sh knows only the statements,
// and requires each recording of the days that it checks. So an export must include those, even if the archive now assigns a
// recording to fewer days because a repair has filled a loss.
//
// As in that script, the times only widen, so no later statement can take a recording out of a day.
type Days struct {
	times    ledger.Times
	isAnyDay bool // its first verdict has a known or possible loss and no times, so it may concern every day
}

// add reads the text of a line with a verdict. The flag isFirst says that no earlier statement has mentioned the recording.
func (d *Days) add(text string, isFirst bool) {
	groups := timesPattern.FindStringSubmatch(text)
	if groups == nil {
		word, _, _ := strings.Cut(text, ",")
		maybeLost := !verdict.Verdict(word).Sound() // It is neither complete nor intact.
		d.isAnyDay = d.isAnyDay || isFirst && maybeLost
		return
	}
	for _, group := range groups[1:] {
		if t, err := time.Parse(time.RFC3339, group); err == nil {
			d.times.Add(moldcast.StampOf(t))
		}
	}
}

// Has reports whether the recording has a part of the day that begins at this time.
func (d Days) Has(day time.Time) bool {
	overlaps := d.times.From.Time().Before(day.AddDate(0, 0, 1)) && !d.times.To.Time().Before(day)
	return overlaps || d.isAnyDay
}
