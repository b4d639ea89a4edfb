package arbiter

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// A peer has its own lines, so it may change its take while ours continues. This file compares
// a source again before and after its repairs. No repair waits long for that, because a ring may
// be short. Nor does it get a join at once, because two peers would inherit those from each other.

const (
	renewAfter   = 800 * time.Millisecond
	longestPause = time.Second      // between two answers of a source that has kept its take
	renewalLimit = 10 * time.Second // for the comparison after a repair
	renewalTries = 2                // A request to a stream waits for them, because it could overtake the check.
)

// A renewal follows the repairs that a source has supplied since its newest comparison.
type renewal struct {
	repairs   moldcast.Range // includes all of them
	neighbour moldcast.Seq   // of a recent one, and no such repair itself; or 0
	due       moldcast.Instant

	// They follow a pause, or only the common beginning links them. Without a comparison, they get a doubt.
	isNeeded bool
}

// followsOtherLines reports whether a source may change its take although our lines do not.
// Only a receiver that requests proofs looks for that.
func (t *Take) followsOtherLines(source int) bool {
	cfg := &t.arbiter.cfg
	return cfg.Proved != nil && !cfg.Gap.Sources[source].AtSender
}

func (t *Take) hasPaused(source int) bool {
	c := &t.checks[source]
	pause := t.arbiter.now.Sub(max(c.equalAt, c.filledAt))
	return t.followsOtherLines(source) && t.lowest != 0 && pause > longestPause+t.gaps.RoundTrip()
}

// isOnlyBeginning reports whether q may be equal in a take that differs in r.
// Above the head, no source can offer more than a lower message.
func (t *Take) isOnlyBeginning(q moldcast.Seq, r moldcast.Range) bool {
	return q <= CommonBeginning && q < r.First && r.Next < t.head && t.arbiter.cfg.Proved != nil
}

// noteLinked is called before a source fills r without a join.
func (t *Take) noteLinked(source int, r moldcast.Range) {
	n := &t.renewals[source]
	isWeak := t.hasPaused(source) || t.isOnlyBeginning(slices.Max(t.supplierOf(source).equal), r)
	if !n.isNeeded {
		n.due = t.arbiter.now.Add(renewalLimit)
		n.isNeeded = isWeak
	}
	if n.isNeeded {
		t.chooseNeighbour(source, t.gaps.HoleAround(r))
	}
	if n.isNeeded || t.followsOtherLines(source) {
		n.repairs = n.repairs.Span(r)
	}
}

// chooseNeighbour restarts the check with a message next to a hole. A short ring may soon hold no other.
func (t *Take) chooseNeighbour(source int, hole moldcast.Range) {
	c, n := &t.checks[source], &t.renewals[source]
	q := hole.First - 1
	if q < t.lowest || t.isOnlyBeginning(q, hole) {
		q = hole.Next
	}
	if n.repairs.Contains(q) {
		q = cmp.Or(n.neighbour, n.repairs.First-1)
	}
	if q != n.neighbour {
		n.neighbour = q
		c.tries = min(c.tries, 1)
		c.due = 0
	}
}

// renew notes that the source of p has repeated stored messages. It reports whether that is enough.
func (t *Take) renew(p *Answer) bool {
	n := &t.renewals[p.Source]
	hasOthers := t.lowest < n.repairs.First || n.repairs.Next < t.head
	mayBeItsOwn := hasOthers && n.repairs.Contains(p.First) && p.First != n.neighbour
	isEnough := !n.isNeeded || !mayBeItsOwn && !t.isOnlyBeginning(p.First, n.repairs)
	if isEnough {
		*n = renewal{}
	}
	return isEnough
}

// needsRenewal reports whether a source must be checked, although it has held t.
func (t *Take) needsRenewal(source int) bool {
	c, n := &t.checks[source], &t.renewals[source]
	now := t.arbiter.now
	isOld := c.match == Same && t.followsOtherLines(source) && now.Sub(c.equalAt) > renewAfter
	// After its last repair, a server gets an inquiry instead.
	isLastOfStream := !n.repairs.Empty() && t.arbiter.cfg.Gap.Sources[source].Reports && c.tries < streamRounds
	return n.isNeeded || isOld && (t.gaps.Busy(now) || isLastOfStream)
}

// reviewRenewals gives up those that are overdue, or all if final is set.
func (t *Take) reviewRenewals(final bool) {
	for source := range t.renewals {
		if n := &t.renewals[source]; final || t.arbiter.now >= n.due {
			t.endRenewal(n, false)
		}
	}
}

func (t *Take) endRenewal(n *renewal, isSuspect bool) {
	if (n.isNeeded || isSuspect) && !n.repairs.Empty() {
		t.noteUnchecked(moldcast.Unconfirmed, n.repairs)
	}
	*n = renewal{}
}

// noteDifferent stops the use of a source. If the lines continue t, they did not show when the source left it.
func (t *Take) noteDifferent(source int) {
	linesContinue := !t.arbiter.overdue(t.active) && !t.mayRestart()
	t.endRenewal(&t.renewals[source], linesContinue)
	t.checks[source].match = Different
	t.checks[source].by = nil
}

// Renewing reports whether Close would put repairs in doubt, because their comparison is still expected.
func (t *Take) Renewing() bool {
	return slices.ContainsFunc(t.renewals, func(n renewal) bool { return n.isNeeded })
}
