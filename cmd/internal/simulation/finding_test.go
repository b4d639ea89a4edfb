package simulation

import (
	"fmt"
	"slices"
	"strings"
)

// A severity is the kind of a finding.
type severity string

const (
	unsafe          severity = "unsafe"           // A message is lost or changed, or a verdict is too good.
	needlessFailure severity = "needless failure" // A day fails, although a site has all of it.
	waste           severity = "waste"            // Messages are stored twice, or a site writes again.
)

// severityOf lists only the harmless rules, so that a new rule is unsafe until somebody decides otherwise.
func severityOf(rule string) severity {
	switch rule {
	case goodDaysPass, sitesConverge:
		return needlessFailure
	case oneCopySuffices, writingStops:
		return waste
	}
	return unsafe
}

// A finding is a broken promise. Shrinking keeps its rule.
type finding struct {
	rule, when, text string
}

func (f *finding) isUnsafe() bool { return severityOf(f.rule) == unsafe }

// name is what the line "open" of a script says about f.
func (f *finding) name() string { return fmt.Sprintf("%s: %s", severityOf(f.rule), f.rule) }

func (f *finding) String() string { return fmt.Sprintf("%s at %s: %s", f.name(), f.when, f.text) }

// An outcome is the result of a play.
type outcome struct {
	findings []*finding // the first one of each rule
	counts   map[string]int
}

// finding returns nil if the play has kept the rule.
func (o outcome) finding(rule string) *finding {
	for _, f := range o.findings {
		if f.rule == rule {
			return f
		}
	}
	return nil
}

// reportf keeps the first finding of each rule. The caller holds the mutex.
func (w *plant) reportf(rule, format string, args ...any) {
	if w.outcome.finding(rule) != nil || w.isOver {
		return
	}
	text := strings.ReplaceAll(fmt.Sprintf(format, args...), w.dir+"/", "")
	w.outcome.findings = append(w.outcome.findings, &finding{rule, w.clock(), text})
}

// hasUnsafeFinding reports whether the play may end. A harmless finding must not end it, because an unsafe one may follow.
func (w *plant) hasUnsafeFinding() (has bool) {
	w.locked(func() { has = slices.ContainsFunc(w.outcome.findings, (*finding).isUnsafe) })
	return has
}
