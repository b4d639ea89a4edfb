package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
)

// verdictWord begins the last line of capture, sessions and verify.
func verdictWord(complete bool) string {
	if complete {
		return "complete"
	}
	return "incomplete"
}

// lacks reports whether a recording has a hole or began late.
func lacks(list []store.Verdict) bool {
	return slices.ContainsFunc(list, func(v store.Verdict) bool { return v.Missing > 0 || v.NeverRecorded > 0 })
}

// describeContents says in one line what recordings hold and what they lack.
func describeContents(list []store.Verdict) string {
	var messages, missing, pruned uint64
	var holes, late []string
	states := map[store.State][]string{}
	for _, v := range list {
		name := ""
		if len(list) > 1 {
			name = v.Ref().String() + " "
		}
		messages, missing, pruned = messages+v.Messages, missing+v.Missing, pruned+v.PrunedMessages
		for _, h := range v.HoleList {
			holes = append(holes, name+h.String())
		}
		if v.NeverRecorded > 0 {
			late = append(late, fmt.Sprintf("%s1..%d", name, v.NeverRecorded))
		}
		state := v.State
		if v.SupersededBy != "" {
			state = store.Opened // Its sender stopped without an End of Session.
		}
		states[state] = append(states[state], strings.TrimSpace(name))
	}
	text := term.Count(messages, "message")
	if len(list) != 1 {
		text += " in " + term.Count(len(list), "recording")
	} else if messages > 0 {
		text += fmt.Sprintf(", %d..%d", list[0].FirstSeq, list[0].HeadSeq-1)
	}
	text += clause(term.Comma(missing)+" missing", holes) + clause("joined late, never recorded", late)
	if pruned > 0 {
		text += "; " + term.Comma(pruned) + " pruned"
	}
	return text + clause("still live", states[store.Live]) + clause("no End of Session", states[store.Opened])
}

// clause returns "; label: items", or nothing if there are no items.
func clause(label string, items []string) string {
	if len(items) == 0 {
		return ""
	}
	return strings.TrimSuffix("; "+label+": "+term.Some(items), ": ")
}
