package verify

import (
	"fmt"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// This file names the ways in which a recording can differ from its signed statements; statements.go finds them. A person can
// accept such a fault, and the audit log then stores its ID. A later version must compute the same ID, or the accepted fault
// would return. So the text for people is kept apart from the text that is hashed.

// The kinds of differences between a recording and its statements.
const (
	listedVanished verdict.Kind = "listed vanished" // messages with a hash are neither held nor pruned
	namedVanished  verdict.Kind = "named vanished"  // the same for messages that were not sealed yet
	otherMessages  verdict.Kind = "other messages"
	otherTimes     verdict.Kind = "other times"
)

// listedTerms say how these faults are shown and identified.
var listedTerms = map[verdict.Kind]struct {
	problem string // for people; it may be reworded at any time

	// label identifies the kind in audit logs, so it must never change. Version 1.0 has hashed
	// its sentences, and the labels repeat them.
	label string
}{
	listedVanished: {
		problem: "the statement lists them, but some have vanished without a prune",
		label:   "the statement lists them, but some have vanished without a prune",
	},
	namedVanished: {
		problem: "the statement names them as not yet sealed, but they have vanished without a prune",
		label:   "the statement names them as not yet sealed, but they have vanished without a prune",
	},
	otherMessages: {
		problem: "they differ from their hash in the statement",
		label:   "they differ from their hash in the statement",
	},
	otherTimes: {
		problem: "their times differ from their hash in the statement",
		label:   "their times differ from their hash in the statement",
	},
}

// listedID returns the ID of such a fault. Like the labels, its form must never change.
func listedID(f store.Fault, found []byte) string {
	label := listedTerms[f.Kind].label
	return history.HashOf(fmt.Appendf(nil, "%s%s%s: messages %d..%d: %s", found, f.Session, f.File, f.FirstSeq, f.LastSeq, label))
}
