// Package verdict has the one function that says whether a recording is complete. It is
// pure. Every command, metric and view shows its result.
//
// A take is one run of a sender's sequence numbers, which ends if the sender restarts. A hole is a range of missing messages.
package verdict

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// A Verdict is one of the four constants.
type Verdict string

// The verdicts, from the best to the worst.
const (
	Complete   Verdict = "complete"   // Every message from the first to the end is stored and unchanged, and all are of one take.
	Intact     Verdict = "intact"     // Nothing is known to be lost or wrong, but that is no proof.
	Unverified Verdict = "unverified" // There is a possible restart, a stray, or a time within the trading hours that nothing proves.
	Incomplete Verdict = "incomplete" // There is a hole, a loss of unknown size, or a damaged, replaced or missing file.
)

// All lists the verdicts from the best to the worst.
var All = []Verdict{Complete, Intact, Unverified, Incomplete}

// Sound reports whether nothing is known or suspected to be wrong. An unknown value is not sound.
func (v Verdict) Sound() bool { return v == Complete || v == Intact }

// IsWorseThan compares two verdicts. The empty one is better than all others.
func (v Verdict) IsWorseThan(o Verdict) bool { return slices.Index(All, v) > slices.Index(All, o) }

// Worst returns the verdict of several recordings. An empty list is only Intact, and an unknown value is Incomplete.
func Worst(verdicts ...Verdict) Verdict {
	if len(verdicts) == 0 {
		return Intact
	}
	worst := 0
	for _, v := range verdicts {
		rank := slices.Index(All, v)
		if rank < 0 {
			return Incomplete
		}
		worst = max(worst, rank)
	}
	return All[worst]
}

// Evidence is what is known about a recording, or about a period of one. Its zero value
// proves nothing.
type Evidence struct {
	// HasStart and HasEnd say that no message lies beyond either side.
	HasStart, HasEnd bool

	Numbered bool // the sender numbers its messages, so a loss on the network shows
	Pruned   bool // retention has deleted some messages
	Pending  bool // a writer still repairs gaps, or has not synced all messages

	Missing uint64 // messages in holes, and lost unsequenced packets
	Damaged bool   // a file has a fault

	// Doubts are possible restarts, strays and losses of unknown size. One is open until it is ruled out or a person accepts it.
	Doubts []moldcast.Doubt
}

// Of returns the verdict.
func Of(e Evidence) Verdict {
	isWhole := e.HasStart && e.HasEnd && e.Numbered && !e.Pruned && !e.Pending
	switch {
	case e.Missing > 0, e.Damaged, slices.ContainsFunc(e.Doubts, moldcast.Doubt.IsOpenLoss):
		return Incomplete
	case slices.ContainsFunc(e.Doubts, func(d moldcast.Doubt) bool { return d.State == moldcast.Open }):
		return Unverified
	case isWhole && len(e.Doubts) == 0: // Even an accepted doubt prevents the proof.
		return Complete
	}
	return Intact
}
