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

// Problem is one thing that is wrong now, on one channel or line, or on the node. An operator wants to read each cause once,
// and not each of its symptoms. So Grouped combines the problems that share a cause.
type Problem struct {
	Kind      Kind      `json:"kind"`
	Channel   string    `json:"channel,omitempty"` // empty for the node
	Line      string    `json:"line,omitempty"`
	Cause     string    `json:"cause,omitempty"` // what channels may share, such as "interface eth2"
	Recording string    `json:"recording,omitempty"`
	Date      string    `json:"date,omitempty"` // the trading day, if the problem is one of a past day
	Since     time.Time `json:"since,omitzero"`
	Text      string    `json:"text"`
}

// HasLasted reports whether p is old enough to be reported. Each Kind has a Class, which gives that age (Patience), and also
// the severity, the title and the advice.
func (p Problem) HasLasted(now time.Time) bool {
	return max(now.Sub(p.Since), 0) >= p.Kind.class().Patience
}

// IsOutage reports whether the process cannot do its job. A fault of the feed or of a recording is no outage.
func (p Problem) IsOutage() bool {
	return slices.Contains([]Kind{Unreadable, Failed, NotStoring, DiskSlow}, p.Kind)
}

// Group has the problems that probably have one cause. It has the kind of the most urgent one.
type Group struct {
	Kind     Kind      `json:"kind"`
	Severity Severity  `json:"severity"`
	Title    string    `json:"title"`
	Headline string    `json:"headline"` // the title, and where
	Advice   string    `json:"advice"`
	Cases    []Problem `json:"cases"` // one for each channel and line, or one for the node
}

// Channels names each channel of the cases once.
func (g Group) Channels() (names []string) {
	for _, p := range g.Cases {
		if !slices.Contains(names, p.Channel) {
			names = append(names, p.Channel)
		}
	}
	return names
}

// Suspect returns the Cause of p, or else its line. It is empty without both.
func (p Problem) Suspect() string {
	if p.Cause == "" && p.Line != "" {
		return "line " + p.Line
	}
	return p.Cause
}

// groupKey is equal for the problems of one Group. Three kinds share a key, because a dead interface may show as any of them,
// depending on its carrier and on the other lines of each channel.
func (p Problem) groupKey() string {
	if slices.Contains([]Kind{NoPackets, InterfaceDown, LineSilent}, p.Kind) {
		return "silence " + p.Suspect()
	}
	return string(p.Kind) + " " + p.Suspect()
}

// Grouped combines the problems that share a cause, and returns the most urgent group first. In problems, those of one channel
// must be next to each other. Equally urgent ones keep their order.
func Grouped(problems []Problem) []Group {
	byUrgency := func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Kind.rank(), b.Kind.rank()), cmp.Compare(a.Suspect(), b.Suspect()))
	}
	var keys []string
	byKey := map[string][]Problem{}
	for _, p := range slices.SortedStableFunc(slices.Values(problems), byUrgency) {
		key := p.groupKey()
		if byKey[key] == nil {
			keys = append(keys, key)
		}
		byKey[key] = append(byKey[key], p)
	}
	groups := []Group{}
	for _, key := range keys {
		groups = append(groups, groupOf(byKey[key]))
	}
	return groups
}

// groupOf makes a group of problems that have one groupKey. The first one must be the most urgent.
func groupOf(problems []Problem) Group {
	first := problems[0]
	class := first.Kind.class()
	g := Group{Kind: class.Kind, Severity: class.Severity, Advice: class.Advice}
	for _, same := range ordered.Runs(problems, func(p Problem) string { return p.Channel + " " + p.Line }) {
		g.Cases = append(g.Cases, merged(same))
	}
	if slices.ContainsFunc(problems, func(p Problem) bool { return p.Kind == InterfaceDown }) { // The cause is then certain.
		g.Advice = InterfaceDown.class().Advice
	}
	title := class.Title
	if first.Cause != "" && len(g.Cases) > 1 {
		// Several cases have this cause, and some kinds have another title for that.
		title = cmp.Or(sharedTitles[g.Kind], title)
	}
	g.Title = first.fill(title)
	// The headline counts only the channels that have the most urgent kind, because the title describes that one.
	worst := Group{Cases: slices.DeleteFunc(slices.Clone(g.Cases), func(p Problem) bool { return p.Kind != g.Kind })}
	g.Headline = g.Title + where(worst.Channels())
	return g
}

// fill replaces the placeholders of a Class.Title.
func (p Problem) fill(title string) string {
	return strings.ReplaceAll(strings.ReplaceAll(title, "LINE", p.Line), "CAUSE", p.Cause)
}

// Severity returns the severity of p's kind, which may be milder than that of its Group.
func (p Problem) Severity() Severity { return p.Kind.class().Severity }

// withoutEffects removes the problems that only follow from another one of their channel, as a lag does from a full disk. A
// problem of the node (without a channel) may follow from one of any channel. A missing interface also explains the servers and
// settings that need it.
func withoutEffects(problems []Problem) []Problem {
	explained := map[Problem]bool{} // The keys are patterns, with only some fields set.
	for _, p := range problems {
		for _, effect := range effects[p.Kind] {
			explained[Problem{Kind: effect, Channel: p.Channel}] = true
			explained[Problem{Kind: effect}] = true
		}
		if p.Kind == InterfaceDown {
			explained[Problem{Kind: NotInUse, Cause: p.Cause}] = true
			explained[Problem{Kind: NotServing, Cause: p.Cause}] = true
		}
	}
	return slices.DeleteFunc(problems, func(p Problem) bool {
		return explained[Problem{Kind: p.Kind, Channel: p.Channel}] || explained[Problem{Kind: p.Kind, Channel: p.Channel, Cause: p.Cause}]
	})
}

// merged combines the problems of one channel and line. It keeps only the last one and counts the others, so that the size of
// a report does not depend on the number of recordings.
func merged(problems []Problem) Problem {
	others := len(problems) - 1
	p := problems[others]
	if others > 0 {
		p.Text += fmt.Sprintf(" (and %d more of this kind)", others)
	}
	return p
}

func where(channels []string) string {
	switch {
	case len(channels) > 1:
		return " on " + english.Plural(len(channels), "channel", "")
	case channels[0] != "":
		return " on channel " + channels[0]
	}
	return ""
}

var number = regexp.MustCompile(`\d+`)

// CompareNames orders c2 before c10.
func CompareNames(a, b string) int {
	padded := func(digits string) string { return fmt.Sprintf("%020s", digits) }
	return cmp.Compare(number.ReplaceAllStringFunc(a, padded), number.ReplaceAllStringFunc(b, padded))
}
