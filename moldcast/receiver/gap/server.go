package gap

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	// firstTimeout lasts until the first measurement. A server that is 300 ms away gets three requests.
	firstTimeout = 60 * time.Millisecond

	firstLimit   = 1024 // messages in a request; one answer rarely holds more
	longestPause = 32   // timeouts without growth, after the limit was lowered

	// A silent server gets less than two requests a second.
	silenceAfter = 3 * time.Second
	probeEvery   = 1500 * time.Millisecond // two requests
	freshEvery   = 2 * time.Second         // one request for a new gap
	freshBurst   = 4
)

// A server is what the answers of a request server have shown.
type server struct {
	roundTrip, variation time.Duration // smoothed as in RFC 6298; roundTrip is 0 before a measurement
	leastTimeout         time.Duration // until the next measurement

	longest   uint64           // the most messages in one answer
	limit     uint64           // the most messages in the next request
	growsAt   moldcast.Instant // when limit may grow again
	lowerings int

	answeredAt moldcast.Instant // of its newest answer, or 0
	silentAt   moldcast.Instant // unless it answers before; Never while few requests are unanswered
	unanswered int              // requests since its last answer
	probes     int              // likewise
	nextProbe  moldcast.Instant
	nextFresh  moldcast.Instant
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

// admits reports whether the server may receive a request for p now. While it is silent, the gaps
// of the live stream have requests of their own, and each gap from before the start gets its first one.
func (v *server) admits(now moldcast.Instant, p *part) bool {
	switch {
	case now < v.silentAt || now >= v.nextProbe:
		return true
	case p.rank() < rankOld:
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
	case now < v.silentAt:
	case now >= v.nextProbe:
		v.nextProbe = now.Add(probeEvery)
		v.probes++
		return true
	case p.rank() < rankOld:
		v.nextFresh = max(v.nextFresh, now.Add(-(freshBurst-1)*freshEvery)).Add(freshEvery)
	}
	return false
}

// noteAnswer notes an answer of n messages. It reports whether the server has returned after a failed probe.
func (v *server) noteAnswer(now moldcast.Instant, n uint64) (hasReturned bool) {
	hasReturned = v.probes > 1
	v.probes = 0
	v.unanswered = 0
	v.answeredAt = now
	v.silentAt = moldcast.Never
	v.longest = max(v.longest, n)
	if now >= v.growsAt {
		v.limit = max(v.limit, 2*n)
	}
	return hasReturned
}

// lowerLimit notes that a request for n messages got no answer, but a shorter one did.
// If that was only a loss, the limit still allows the longest answer so far.
func (v *server) lowerLimit(now moldcast.Instant, n uint64) {
	v.limit = max(v.longest, n/4)
	v.growsAt = now.Add(Backoff(v.timeout(), longestPause*v.timeout(), v.lowerings))
	v.lowerings++
}
