// Package explain says in words why recordings and days have their verdict. The commands and the console share these texts.
//
// A text is a count of messages, followed by clauses that each begin with "; ", so that they can be concatenated:
//
//	1,200 messages, 1..1205; 5 missing: ...; no End of Session
//
// The callers of Parts choose how many examples a clause lists, because a last line must stay short.
package explain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// FixtureCaveat limits every verdict on a fixture.
const FixtureCaveat = "fixture of some symbols with new numbers, and not the venue's feed"

// RawCaveat limits every verdict on a raw feed.
const RawCaveat = "raw feed without sequence numbers, so loss on the network cannot be seen"

// The labels of what keeps a recording from being complete.
const (
	labelLate          = "joined late, never recorded"
	labelLive          = "still live"
	labelNoEnd         = "no End of Session"
	labelNoBefore      = "no packet before the period"
	labelNoAfter       = "no packet after the period"
	labelRunning       = "the period is not over"
	labelLongChange    = "a whole session may have passed between the end and the next recording"
	labelUnconfirmed   = "no heartbeat or end confirms the last number before the next recording"
	labelOutside       = "no packet in the period"
	labelAccepted      = "accepted"
	labelDiscontinuity = "possible restart"
	labelUnknownSender = "from an unknown sender"
	labelOutage        = "an outage may hide messages"
	labelLoss          = "loss of unknown size"
	labelStrays        = "no take holds the strays, which `moldtape cat RECORDING --strays` prints"
)

// labels has the order in which the reasons are printed, the most important one first.
var labels = []string{labelLoss, labelOutage, labelDiscontinuity, labelStrays, labelAccepted, labelLate, labelLive, labelNoEnd, labelRunning, labelLongChange, labelUnconfirmed, labelNoBefore, labelNoAfter, labelOutside, FixtureCaveat, RawCaveat, labelUnknownSender}

// VerdictLine is the last line of capture, import and sessions.
func VerdictLine(list []store.Summary) string {
	var recordings []verify.Recording
	for _, s := range list {
		recordings = append(recordings, verify.Recording{Summary: s})
	}
	text := fmt.Sprintf("%s: %s", store.WorstOf(list), Summary(recordings))
	if slices.ContainsFunc(list, func(s store.Summary) bool { return s.Fault != "" }) {
		text += "; files have faults, which `moldtape verify` lists"
	}
	return text
}

// Contents says in one line what recordings hold, and why they are not complete.
func Contents(list []verify.Recording) string { return describe(list, FullClause) }

// IntactFiles is Summary for recordings from capture files that are intact: they have no known fault, but are not proved
// complete. Nearly every file lacks the start or the end of its session, so that must not sound like a fault.
func IntactFiles(list []verify.Recording) string {
	seen := map[string]bool{}
	for _, r := range list {
		// If a later recording of a channel lacks its start, an outage may have split one session. That is reported plainly.
		if seen[r.Channel] && r.NeverRecorded > 0 {
			return Summary(list)
		}
		seen[r.Channel] = true
	}
	var edges []string
	text := describe(list, func(label string, items []string) string {
		edge := map[string]string{labelLate: "start", labelNoEnd: "end"}[label]
		if edge == "" || len(items) == 0 {
			return ShortClause(label, items)
		}
		edges = append(edges, edge)
		return ""
	})
	if len(edges) == 0 {
		return text
	}
	return text + `; no known fault ("complete" also needs proof of the session's ` + strings.Join(edges, " and ") + ")"
}

// Findings lists why a recording is not complete. It counts the lost messages, and does not name them.
func Findings(info store.Info) []string {
	_, findings := Parts([]verify.Recording{{Info: info}}, FullClause)
	lost := info.Missing - info.Awaited // The awaited messages are still being requested.
	clauses := Counted(lost, "message", " lost") + findings
	return strings.Split(clauses, "; ")[1:] // Nothing precedes the first "; ".
}

// maxSummary is the most characters that Summary returns.
const maxSummary = 180

// Summary is Contents for the last line of a command, and has at most maxSummary characters. To fit, it gives fewer
// examples, then none, and then leaves out the least important reasons.
func Summary(list []verify.Recording) (text string) {
	for _, clause := range []func(string, []string) string{FullClause, ShortClause, bareClause} {
		text = describe(list, clause)
		if len(text) <= maxSummary {
			return text
		}
	}
	const rest = "; and more"
	return text[:strings.LastIndex(text[:maxSummary-len(rest)], ";")] + rest
}

func describe(list []verify.Recording, clause func(label string, items []string) string) string {
	contents, findings := Parts(list, clause)
	return contents + findings
}

// Parts returns the count of the messages, and the clauses that follow it. clause formats one reason with its examples; it
// is usually FullClause or ShortClause.
func Parts(list []verify.Recording, clause func(label string, items []string) string) (contents, findings string) {
	var sum store.Info
	var holes []string
	reasons := map[string][]string{}
	for _, r := range list {
		name := ""
		if len(list) > 1 {
			name = r.Ref().String() + " "
		}
		sum.Messages += r.Messages
		sum.Missing += r.Missing
		sum.Awaited += r.Awaited
		sum.PrunedMessages += r.PrunedMessages
		sum.Unsequenced += r.Unsequenced
		sum.UnsequencedLost += r.UnsequencedLost
		sum.Strays += r.Strays
		for _, h := range r.HoleList {
			holes = append(holes, name+h.String())
		}
		eachReason(r, func(label, detail string) { reasons[label] = append(reasons[label], strings.TrimSpace(name+detail)) })
	}
	contents = term.Count(sum.Messages, "message")
	if len(list) != 1 {
		contents += " in " + term.Count(len(list), "recording")
	} else if sum.Messages > 0 {
		contents += fmt.Sprintf(", %d..%d", list[0].FirstSeq, list[0].HeadSeq-1) // HeadSeq is exclusive.
	}
	findings += Counted(sum.Unsequenced, "unsequenced packet", "") + Counted(sum.UnsequencedLost, "unsequenced packet", " lost")
	findings += Counted(sum.Strays, "stray message", "")
	findings += clause(term.Comma(sum.Missing-sum.Awaited)+" lost", holes) + Counted(sum.Awaited, "message", " still requested")
	findings += Pruned(sum.PrunedMessages)
	for _, label := range labels {
		findings += clause(label, reasons[label])
	}
	return contents, findings
}

// eachReason calls add for what is not proved about a recording, and for its doubts. A doubt is a place where messages may
// be missing although no numbers are, such as a possible restart of the venue. It is open until it is accepted.
func eachReason(r verify.Recording, add func(label, detail string)) {
	for _, d := range r.Doubts {
		switch {
		case d.IsOpenDiscontinuity():
			add(labelDiscontinuity, d.String())
		case d.IsOpenLoss():
			add(labelLoss, d.String())
		case d.State == moldcast.Open:
			add(labelStrays, "")
		default:
			add(labelAccepted, d.Describe())
		}
	}
	// The verdict may be about a period. A side of it that is zero means the start or the end of the whole session.
	// HasStart and HasEnd say that a stored packet, or the bound of the session, proves that side.
	period := r.PeriodOrZero()
	if period.From.IsZero() && r.NeverRecorded > 0 {
		add(labelLate, fmt.Sprintf("1..%d", r.NeverRecorded))
	}
	if len(r.Blind) > 0 { // No packets cover these times.
		add(labelOutage, "")
	}
	if period.IsOutside {
		add(labelOutside, "")
	}
	if !period.From.IsZero() && !period.HasStart {
		add(labelNoBefore, "")
	}
	switch {
	case period.IsRunning:
		add(labelRunning, "")
	case period.HasEnd: // The end is proved, so there is nothing to add.
	case period.IsUnconfirmed && r.HasEnd:
		add(labelLongChange, "")
	case period.IsUnconfirmed:
		add(labelUnconfirmed, "")
	case !period.To.IsZero():
		add(labelNoAfter, "")
	case r.State == store.Live:
		add(labelLive, "")
	case !r.HasEnd:
		add(labelNoEnd, "")
	}
	if r.IsFixture {
		add(FixtureCaveat, "")
	}
	if r.IsRaw() {
		add(RawCaveat, "")
	}
	if r.UnknownSender {
		add(labelUnknownSender, "from "+r.Sender.String())
	}
}

// Counted returns "; N nouns suffix", or nothing if n is 0.
func Counted(n uint64, noun, suffix string) string {
	if n == 0 {
		return ""
	}
	return "; " + term.Count(n, noun) + suffix
}

// Pruned returns "; N pruned", or nothing if n is 0.
func Pruned(n uint64) string {
	if n == 0 {
		return ""
	}
	return "; " + term.Comma(n) + " pruned"
}

// FullClause returns "; label: items", or nothing if there are no items.
func FullClause(label string, items []string) string {
	if len(items) == 0 {
		return ""
	}
	return strings.TrimSuffix("; "+label+": "+term.Some(items), ": ")
}

// ShortClause is FullClause with one item.
func ShortClause(label string, items []string) string {
	if len(items) < 2 {
		return FullClause(label, items)
	}
	return fmt.Sprintf("; %s: %s and %d more", label, items[0], len(items)-1)
}

// bareClause is FullClause without the items.
func bareClause(label string, items []string) string {
	if len(items) == 0 {
		return ""
	}
	return "; " + label
}
