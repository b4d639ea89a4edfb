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
	listedVanished verdict.Kind = "listed vanished" // a statement has their hash, but they are neither stored nor pruned
	namedVanished  verdict.Kind = "named vanished"  // the same for messages that it only names, because they were not sealed yet
	otherMessages  verdict.Kind = "other messages"  // their bytes differ from the hash
	otherTimes     verdict.Kind = "other times"     // only their arrival times differ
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

// listedID returns the ID of such a fault. found is the hash that the messages have now, or nil if they have vanished. So a
// further change gives a new fault. Like the labels, the hashed text must never change.
func listedID(f store.Fault, found []byte) string {
	label := listedTerms[f.Kind].label
	return history.HashOf(fmt.Appendf(nil, "%s%s%s: messages %d..%d: %s", found, f.Session, f.File, f.FirstSeq, f.LastSeq, label))
}
