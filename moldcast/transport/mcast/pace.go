package mcast

import "time"

// A Loop reads its rings on a timer, because the kernel reports only finished blocks. This file sets that timer.

// Without a Delay, the rings are read at these intervals. The longer one applies while nothing arrives.
const (
	busyRingWait = 2 * time.Millisecond
	idleRingWait = 4 * time.Millisecond
)

// A turn on one packet costs nearly as much as one on ten, because the channel's state has left the processor's cache. So many
// busy channels wait longer, up to a limit that keeps their requests prompt.
const (
	waitPerBusyLine = 25 * time.Microsecond
	longestBusyWait = 8 * time.Millisecond
)

// fastestFeed is the rate in bytes per second at which a ring may fill at most half during a wait. It is 10 Gbit/s.
const fastestFeed = 1.25e9

// A Delay lets datagrams accumulate in the receive rings of a busy Loop. That saves CPU time, because there are fewer wake-ups,
// and each receiver gets larger batches. The first datagram after a silence is not delayed.
type Delay struct {
	Longest time.Duration // 0 for none

	// Ended is called when the receivers have had their turns on the datagrams of one delay, at most once in Longest.
	// It must not wait.
	Ended func()
}

// A pace follows the Delay of a Loop.
type pace struct {
	Delay
	endsAt  time.Time // of the current delay
	hasRead bool      // Datagrams were read since Ended was last called.
}

// next is called after the round that began at now. It returns how long the rings may be left alone.
func (p *pace) next(now time.Time, o *outlook) time.Duration {
	if o.smallestRing == 0 {
		return longestWait
	}
	p.hasRead = p.hasRead || o.busyLines > 0
	if p.Longest > 0 && p.hasRead && !now.Before(p.endsAt) {
		p.Ended()
		p.hasRead = false
		p.endsAt = now.Add(p.Longest)
	}
	wait := time.Until(p.endsAt)
	switch {
	case wait > 0:
	case o.busyLines > 0:
		wait = min(max(busyRingWait, time.Duration(o.busyLines)*waitPerBusyLine), longestBusyWait)
	default:
		wait = idleRingWait
	}
	return min(wait, time.Duration(float64(o.smallestRing/2)/fastestFeed*float64(time.Second)))
}
