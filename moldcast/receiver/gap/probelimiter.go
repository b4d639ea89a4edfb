package gap

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// The pause between two rounds of probes stays within these limits.
const minRoundPause, maxRoundPause = 300 * time.Millisecond, 10 * time.Second

// A ProbeLimiter protects the quota of batch servers (the venues' own retransmission services) from requests that no
// Schedule counts, because a Schedule plans only the requests for gaps. The others are the probes, which request messages to check
// whether the sender has restarted, and the requests of clients. Both come in rounds. The pause between two rounds begins at
// 300 ms and doubles. The zero value is ready to use.
type ProbeLimiter struct {
	rounds [MaxSources]uint16 // so far, for each source
	due    moldcast.Instant   // the end of the pause
}

// Choose returns the batch server for the round that begins now, and counts that round. It returns -1 if none may be used.
// A server with a quota gets at most MaxTries rounds. The servers take turns, because they may send their answers to the
// same multicast group.
func (r *ProbeLimiter) Choose(now moldcast.Instant, sources []Limits) int {
	chosen := -1
	for i, source := range sources {
		hasRounds := source.Quota == nil || r.rounds[i] < MaxTries
		isCandidate := source.IsBatch() && hasRounds && r.IsDue(now)
		hasFewestRounds := chosen < 0 || r.rounds[i] < r.rounds[chosen]
		const spare = false // A probe is urgent, and may use the whole quota.
		if isCandidate && hasFewestRounds && source.Access(spare) == Granted {
			chosen = i
		}
	}
	if chosen >= 0 {
		r.Count(now, chosen, maxRoundPause)
	}
	return chosen
}

// IsDue reports whether the pause after the last round is over.
func (r *ProbeLimiter) IsDue(now moldcast.Instant) bool { return now >= r.due }

// Count notes a round at a source. The pauses grow up to longestPause.
func (r *ProbeLimiter) Count(now moldcast.Instant, source int, longestPause time.Duration) {
	r.due = now.Add(Backoff(minRoundPause, longestPause, int(r.rounds[source])))
	r.rounds[source]++
}
