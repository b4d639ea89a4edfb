package gap

import (
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
)

// unansweredRate is the number of requests per second that may stay unanswered.
const unansweredRate = 1000

// Pace limits the requests of one channel, so that a large loss does not flood the servers. Three limits apply: that of
// the channel, that of the process, and 1,000 unanswered requests a second. Each answer permits one more request, so the
// rate exceeds 1,000 a second only while the servers keep up.
//
// A Pace also holds what is known about each request server. So all its users must number their sources alike.
type Pace struct {
	unanswered, channel, process *rate.Limiter
	credit                       int // answers that have not permitted a request yet

	servers []server // by source
}

// NewLimit allows perSecond requests, and a quarter of them at once.
func NewLimit(perSecond int) *rate.Limiter {
	return rate.NewLimiter(rate.Limit(perSecond), max(1, perSecond/4))
}

// NewPace allows at most perSecond requests. Channels with the same clock may
// share the limit of their process, which may be nil.
func NewPace(perSecond int, process *rate.Limiter) *Pace {
	servers := slices.Repeat([]server{newServer()}, MaxSources)
	return &Pace{unanswered: NewLimit(unansweredRate), channel: NewLimit(perSecond), process: process, servers: servers}
}

// Share returns a Pace with the same limits, for another goroutine with the same clock. It returns nil for nil.
func (p *Pace) Share() *Pace {
	if p == nil {
		return nil
	}
	shared := NewPace(DefaultRate, p.process)
	shared.channel = p.channel
	return shared
}

// Allow reports whether a request may be sent now, and counts it if so.
func (p *Pace) Allow(now moldcast.Instant) bool {
	at := time.Unix(0, int64(now))
	if p.credit == 0 && p.unanswered.TokensAt(at) < 1 || p.channel.TokensAt(at) < 1 {
		return false
	}
	if p.process != nil && !p.process.AllowN(at, 1) {
		return false
	}
	if p.credit > 0 {
		p.credit--
	} else {
		p.unanswered.AllowN(at, 1)
	}
	return p.channel.AllowN(at, 1)
}

// answered permits one more request beyond unansweredRate. The credit is limited, so that it cannot add up to a flood.
func (p *Pace) answered() { p.credit = min(p.credit+1, MaxOutstanding) }

// Retry returns how long to wait for an answer of a source before the next try. tries is the
// number of requests so far, including the one that waits. It is for requests outside a Schedule.
func (p *Pace) Retry(source, tries int) time.Duration {
	return Backoff(p.servers[source].timeout(), maxTimeout, tries-1)
}

// SilentAt returns about when a source has last failed to answer, or 0 if it does not count as silent.
func (p *Pace) SilentAt(now moldcast.Instant, source int) moldcast.Instant {
	v := &p.servers[source]
	if now < v.silentAt { // silentAt is when the server begins to count as silent, unless it answers before.
		return 0
	}
	return max(v.silentAt, v.nextProbe) // nextProbe advances with each request that tests a silent server.
}

// Backoff returns least, doubled for each failure, but no more than most.
func Backoff(least, most time.Duration, failures int) time.Duration {
	for ; failures > 0 && least < most; failures-- {
		least *= 2
	}
	return min(least, most)
}
