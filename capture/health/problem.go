package health

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/moldcast/support/ordered"
)

// Problem is one thing that is wrong now.
type Problem struct {
	Kind      Kind      `json:"kind"`
	Channel   string    `json:"channel,omitempty"` // empty for the node
	Line      string    `json:"line,omitempty"`
	Recording string    `json:"recording,omitempty"`
	Since     time.Time `json:"since,omitzero"`
	Text      string    `json:"text"`
}

// HasLasted reports whether p is old enough to be reported.
func (p Problem) HasLasted(now time.Time) bool {
	return max(now.Sub(p.Since), 0) >= p.Kind.class().Patience
}

// IsOutage reports whether the process cannot do its job. A fault of the feed or of a recording is none.
func (p Problem) IsOutage() bool {
	return slices.Contains([]Kind{Unreadable, Failed, NotStoring, DiskSlow}, p.Kind)
}

// Group has the problems of one kind and line, which probably have one cause.
type Group struct {
	Kind     Kind      `json:"kind"`
	Severity Severity  `json:"severity"`
	Title    string    `json:"title"`
	Headline string    `json:"headline"` // the title, and where
	Advice   string    `json:"advice"`
	Cases    []Problem `json:"cases"` // one for each channel, or one for the node
}

// Channels names the channels of the cases.
func (g Group) Channels() (names []string) {
	for _, p := range g.Cases {
		names = append(names, p.Channel)
	}
	return names
}

// Grouped returns the most urgent group first. The problems of a channel must be neighbours, and keep their order.
func Grouped(problems []Problem) []Group {
	byCause := func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Kind.rank(), b.Kind.rank()), cmp.Compare(a.Line, b.Line))
	}
	groups := []Group{}
	sorted := slices.SortedStableFunc(slices.Values(problems), byCause)
	for _, same := range ordered.Runs(sorted, func(p Problem) string { return string(p.Kind) + p.Line }) {
		class := same[0].Kind.class()
		g := Group{Kind: class.Kind, Severity: class.Severity, Title: strings.ReplaceAll(class.Title, "LINE", same[0].Line), Advice: class.Advice}
		for _, ofChannel := range ordered.Runs(same, func(p Problem) string { return p.Channel }) {
			g.Cases = append(g.Cases, merged(ofChannel))
		}
		g.Headline = g.Title + where(g.Cases)
		groups = append(groups, g)
	}
	return groups
}

// merged keeps the last problem, so that the size of a report does not depend on the number of recordings.
func merged(problems []Problem) Problem {
	others := len(problems) - 1
	p := problems[others]
	if others > 0 {
		p.Text += fmt.Sprintf(" (and %d more of this kind)", others)
	}
	return p
}

func where(cases []Problem) string {
	switch {
	case len(cases) > 1:
		return " on " + english.Plural(len(cases), "channel", "")
	case cases[0].Channel != "":
		return " on channel " + cases[0].Channel
	}
	return ""
}

var number = regexp.MustCompile(`\d+`)

// CompareNames orders c2 before c10.
func CompareNames(a, b string) int {
	padded := func(digits string) string { return fmt.Sprintf("%020s", digits) }
	return cmp.Compare(number.ReplaceAllStringFunc(a, padded), number.ReplaceAllStringFunc(b, padded))
}
