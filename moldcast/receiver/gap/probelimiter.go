package gap

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

const minComparePause, maxComparePause = 300 * time.Millisecond, 10 * time.Second

// A ProbeLimiter limits the requests outside a Schedule that go to batch servers.
type ProbeLimiter struct {
	rounds [MaxSources]uint16
	due    moldcast.Instant
}

// Choose returns the batch server of the round that begins now, or -1. The servers take turns, because
// they may share a group of answers.
func (r *ProbeLimiter) Choose(now moldcast.Instant, sources []Limits) int {
	chosen := -1
	for i, source := range sources {
		hasRounds := source.Quota == nil || r.rounds[i] < MaxTries
		isCandidate := source.IsBatch() && hasRounds && r.IsDue(now)
		isNext := chosen < 0 || r.rounds[i] < r.rounds[chosen]
		if isCandidate && isNext && source.Access(false) == Granted {
			chosen = i
		}
	}
	if chosen >= 0 {
		r.Count(now, chosen, maxComparePause)
	}
	return chosen
}

// IsDue reports whether the pause after the last round is over.
func (r *ProbeLimiter) IsDue(now moldcast.Instant) bool { return now >= r.due }

// Count notes a round at a source. The pauses grow up to longestPause.
func (r *ProbeLimiter) Count(now moldcast.Instant, source int, longestPause time.Duration) {
	r.due = now.Add(Backoff(minComparePause, longestPause, int(r.rounds[source])))
	r.rounds[source]++
}
