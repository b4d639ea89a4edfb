package gap

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	// firstTimeout lasts until the first measurement. A server that is 300 ms away gets three requests.
	firstTimeout = 60 * time.Millisecond

	firstLimit     = 1024 // messages in a request; one answer rarely holds more
	maxGrowthPause = 32   // After the limit was lowered, it does not grow for at most so many timeouts.

	// A silent server gets less than two requests a second.
	silenceAfter = 3 * time.Second
	probeEvery   = 1500 * time.Millisecond // A probe consists of two requests.
	freshEvery   = 2 * time.Second         // A live gap may get one request this often.
	freshBurst   = 4                       // So many of those may be sent at once.
)

// A server holds what has been learned about one MoldUDP64 request server. The protocol has no errors and publishes no
// limits, so three things are estimated from its answers:
//
//   - The round trip, which sets the timeout of a request, as in TCP.
//   - The longest request that it answers. That limit grows with the answers, and shrinks when only a shorter request
//     works.
//   - Whether it is silent, and probably dead. It then gets few requests: a probe every 1.5 s, and some for new gaps.
//
// All schedules of a channel share it through their Pace. A part is a missing range that a schedule wants to request. Its
// rank is below rankOld if it is a gap of the live stream, and has not failed often.
type server struct {
	roundTrip, variation time.Duration // smoothed as in RFC 6298; roundTrip is 0 before a measurement
	leastTimeout         time.Duration // a lower bound of the timeout, until the next measurement

	longest   uint64           // the most messages in one answer
	limit     uint64           // the most messages in the next request
	growsAt   moldcast.Instant // when limit may grow again
	lowerings int              // counts the calls of lowerLimit

	answeredAt moldcast.Instant // of its newest answer, or 0
	silentAt   moldcast.Instant // when it counts as silent, unless it answers before; Never while few requests are unanswered
	unanswered int              // requests since its last answer
	probes     int              // probes since its last answer
	nextProbe  moldcast.Instant // while it is silent, when the next probe is allowed
	nextFresh  moldcast.Instant // while it is silent, when the next request for a live gap is allowed
}

func newServer() server {
	// With this variation, an answer within a millisecond is usual even before a measurement.
	return server{variation: time.Millisecond / 4, leastTimeout: firstTimeout, limit: firstLimit, silentAt: moldcast.Never}
}

// timeout is how long an answer may take.
func (v *server) timeout() time.Duration {
	margin := max(v.roundTrip, 4*v.variation)
	return min(max(v.roundTrip+margin, minRetry, v.leastTimeout), maxTimeout)
}

// measure notes the time from a request that was not repeated to its answer.
func (v *server) measure(sample time.Duration) {
	if v.roundTrip > 0 {
		v.variation = (3*v.variation + (v.roundTrip - sample).Abs()) / 4
		v.roundTrip = (7*v.roundTrip + sample) / 8
	} else {
		v.variation = sample / 2
		v.roundTrip = sample
	}
	v.leastTimeout = 0
}

// isUsual reports whether an answer after so long a time fits the measurements.
func (v *server) isUsual(sample time.Duration) bool {
	return (v.roundTrip - sample).Abs() <= 4*v.variation
}

// admits reports whether the server may receive a request for p now. A silent server gets only probes, a small budget of
// requests for live gaps, and the first try of each gap from before the start.
func (v *server) admits(now moldcast.Instant, p *part) bool {
	switch {
	case now < v.silentAt || now >= v.nextProbe:
		return true
	case p.rank() < rankOld: // It is a live gap.
		return now >= v.nextFresh
	}
	return p.tries == 0
}

// noteRequest counts a request that the server has admitted, and reports whether it is a probe.
func (v *server) noteRequest(now moldcast.Instant, p *part) (isProbe bool) {
	v.unanswered++
	// A single lost request says nothing about the server. If a line fills its gap, it is never repeated.
	if v.unanswered == quickTries {
		v.silentAt = now.Add(silenceAfter)
	}
	switch {
	case now < v.silentAt: // It does not count as silent, so no budget applies.
	case now >= v.nextProbe:
		v.nextProbe = now.Add(probeEvery)
		v.probes++
		return true
	case p.rank() < rankOld:
		// This is a token bucket: each request costs freshEvery, and a pause saves up to freshBurst requests.
		v.nextFresh = max(v.nextFresh, now.Add(-(freshBurst-1)*freshEvery)).Add(freshEvery)
	}
	return false
}

// noteAnswer notes an answer of n messages. It reports whether the server has returned after a failed probe.
func (v *server) noteAnswer(now moldcast.Instant, n uint64) (hasReturned bool) {
	hasReturned = v.probes > 1 // This may be the answer to the newest probe, so only an earlier one has failed.
	v.probes = 0
	v.unanswered = 0
	v.answeredAt = now
	v.silentAt = moldcast.Never
	v.longest = max(v.longest, n)
	// The next request may be twice as long as this answer, unless the limit was lowered recently.
	if now >= v.growsAt {
		v.limit = max(v.limit, 2*n)
	}
	return hasReturned
}

// lowerLimit notes that a request for n messages got no answer, but a shorter one did.
// If that was only a loss, the limit still allows the longest answer so far.
func (v *server) lowerLimit(now moldcast.Instant, n uint64) {
	v.limit = max(v.longest, n/4)
	v.growsAt = now.Add(Backoff(v.timeout(), maxGrowthPause*v.timeout(), v.lowerings))
	v.lowerings++
}
