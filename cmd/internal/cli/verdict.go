package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/store"
)

// verdictWord begins the last line of capture, sessions and verify.
func verdictWord(complete bool) string {
	if complete {
		return "complete"
	}
	return "incomplete"
}

// rawCaveat keeps "complete" from promising too much.
const rawCaveat = "raw feed without sequence numbers, so loss on the network cannot be seen"

func isRaw(i store.Info) bool { return i.Properties().Counts == feed.CountsArrivals }

// hasLost reports whether a recording has a hole or has lost an unsequenced packet.
func hasLost(list []store.Verdict) bool {
	return slices.ContainsFunc(list, func(v store.Verdict) bool { return v.Missing > 0 || v.UnsequencedLost > 0 })
}

// lacks reports whether a recording has lost something or began late.
func lacks(list []store.Verdict) bool {
	return hasLost(list) || slices.ContainsFunc(list, func(v store.Verdict) bool { return v.NeverRecorded > 0 })
}

// describeContents says in one line what recordings hold and what they lack.
func describeContents(list []store.Verdict) string {
	var messages, missing, pruned, unsequenced, lost uint64
	var holes, late, raw []string
	states := map[store.State][]string{}
	for _, v := range list {
		name := ""
		if len(list) > 1 {
			name = v.Ref().String() + " "
		}
		messages += v.Messages
		missing += v.Missing
		pruned += v.PrunedMessages
		unsequenced += v.Unsequenced
		lost += v.UnsequencedLost
		if isRaw(v.Info) {
			raw = append(raw, strings.TrimSpace(name))
		}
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
	if unsequenced > 0 {
		text += "; " + term.Count(unsequenced, "unsequenced packet")
	}
	if lost > 0 {
		text += "; " + term.Count(lost, "unsequenced packet") + " lost"
	}
	text += clause(term.Comma(missing)+" missing", holes) + clause("joined late, never recorded", late)
	if pruned > 0 {
		text += "; " + term.Comma(pruned) + " pruned"
	}
	return text + clause("still live", states[store.Live]) + clause("no End of Session", states[store.Opened]) + clause(rawCaveat, raw)
}

// clause returns "; label: items", or nothing if there are no items.
func clause(label string, items []string) string {
	if len(items) == 0 {
		return ""
	}
	return strings.TrimSuffix("; "+label+": "+term.Some(items), ": ")
}
