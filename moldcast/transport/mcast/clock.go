package mcast

import (
	"context"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Clock provides the time to receivers and senders, so that tests and the simulation can replace it. Now measures
// durations, and Wall stamps data. Instants of different clocks cannot be compared.
type Clock interface {
	Now() moldcast.Instant // monotonic, in ns
	Wall() moldcast.Stamp
}

// SystemClock is the real Clock. In a testing/synctest bubble it is virtual.
type SystemClock struct{ origin time.Time }

// NewClock returns a clock that starts now.
func NewClock() *SystemClock { return &SystemClock{origin: time.Now()} }

// Now returns the time since NewClock plus 1 ns, so it is never 0.
func (c *SystemClock) Now() moldcast.Instant { return moldcast.Instant(time.Since(c.origin)) + 1 }

// Wall returns the time of day.
func (c *SystemClock) Wall() moldcast.Stamp { return moldcast.StampOf(time.Now()) }

// Sleep waits for d, or until ctx is done. It returns the error of ctx.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}
