package retention

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
)

// maxClockStep is the longest time between two seals that counts as age.
const maxClockStep = 7 * 24 * time.Hour

// ages returns the age of each segment. The segments are sorted by compareAge and
// include pruned ones.
//
// An age is the sum of the steps from seal to seal, and then to now. A step that
// is negative or longer than maxClockStep counts as zero, so a clock that is
// wrong by years makes nothing old. The second result counts the long steps.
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
		// The monotonic clock proves the age on a node that seals nothing more.
		sum = max(sum, time.Since(s.Loaded))
		ages[i] = sum
		// Several processes seal out of order, which makes the sum too large.
		if plain := now.Sub(s.Sealed); plain > -maxClockStep {
			ages[i] = min(sum, max(plain, 0))
		}
		if s.State != store.Pruned {
			ignored = steps
		}
	}
	return ages, ignored
}

// compareAge puts older segments first. The numbers of one directory give that order
// without a clock. Files of other ranks come from several nodes, so only their times do.
func compareAge(a, b store.File) int {
	byNumber := cmp.Or(cmp.Compare(a.Rank, b.Rank), cmp.Compare(a.Number, b.Number))
	byTime := a.Sealed.Compare(b.Sealed)
	if a.Rank > 0 {
		return cmp.Or(byTime, byNumber)
	}
	return cmp.Or(byNumber, byTime)
}
