package retention

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
)

// This file computes how old a segment is, for Rules.Keep. The obvious answer, now minus the time at which it was sealed
// (finished), is dangerous: a host that boots with a clock ten years ahead would delete the whole archive.

// maxClockStep is the longest time between two seals that counts as age.
const maxClockStep = 7 * 24 * time.Hour

// ages returns the age of each segment. The segments are sorted by compareAge and include pruned ones.
//
// An age is the sum of the steps from seal to seal, and then to now. A step that is negative or longer than maxClockStep
// counts as zero, so a clock that is wrong by years makes nothing old. For seals on 1, 2 and 3 March and a clock that then
// jumps by a year, the ages are 2, 1 and 0 days. The second result counts the long steps after the oldest segment that is
// not pruned.
func ages(segments []store.File, now time.Time) (ages []time.Duration, ignored int) {
	ages = make([]time.Duration, len(segments))
	var sum time.Duration
	later, steps := now, 0
	for i, s := range slices.Backward(segments) {
		if step := later.Sub(s.Sealed); step.Abs() > maxClockStep {
			steps++
		} else if step > 0 {
			sum += step
		}
		later = s.Sealed
		// A node that seals nothing more has one long last step, which counts as zero. But a segment is at least as old as the
		// time since this process first loaded it, and the monotonic clock measures that.
		sum = max(sum, time.Since(s.Loaded))
		ages[i] = sum
		// Several processes may seal out of order, which makes the sum too large. So the plain difference limits it.
		if plain := now.Sub(s.Sealed); plain > -maxClockStep { // A clock that is far behind must not limit the age.
			ages[i] = min(sum, max(plain, 0))
		}
		if s.State != store.Pruned {
			ignored = steps
		}
	}
	return ages, ignored
}

// compareAge puts older segments first. The file numbers of one directory give that order without a clock. In a bucket,
// each uploading node has its own rank from 1 on, and its own numbers, so only the times can be compared.
func compareAge(a, b store.File) int {
	byNumber := cmp.Or(cmp.Compare(a.Rank, b.Rank), cmp.Compare(a.Number, b.Number))
	byTime := a.Sealed.Compare(b.Sealed)
	if a.Rank > 0 { // The files may come from several nodes.
		return cmp.Or(byTime, byNumber)
	}
	return cmp.Or(byNumber, byTime)
}
