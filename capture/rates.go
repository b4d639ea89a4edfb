package capture

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/store"
)

// This file derives recent figures from counters that only grow: the rate of a channel, the recent loss of each line, and how
// long messages wait until they are durable. Channel.Status and the rules that detect problems read them.
//
// A Channel is the running capture of one feed. Its arbiter, which merges the redundant lines, has the counters, and c.samples
// has their values of the last four seconds.

// Rate is the average per second over the last four seconds.
type Rate struct {
	Packets  float64 `json:"packets"`
	Messages float64 `json:"messages"`
	Bytes    float64 `json:"bytes"`
}

// A sample has the counters at one review, which is the channel's periodic check, every reviewEvery.
type sample struct {
	at       moldcast.Instant
	counters merge.Counters
}

// sample adds the current counters, and drops the samples that are too old for Rate.
func (c *Channel) sample(now moldcast.Instant) {
	const kept = int(4 * time.Second / reviewEvery)
	c.samples = append(c.samples[max(0, len(c.samples)-kept):], sample{now, c.receiver.Arbiter.Counters})
}

// lineSamples has three readings of the counters of each line: newer is from the last rotation, older is from the one a minute
// before, and latest is the most recent. So the difference between older and latest is the loss of the last one to two minutes.
// In the totals, days without a fault would hide a new one.
type lineSamples struct {
	older, newer, latest [MaxLines]measure.LineCounters
	due                  moldcast.Instant // of the next rotation
}

// rotate shifts the samples once a minute.
func (s *lineSamples) rotate(now moldcast.Instant, arb *arbiter.Arbiter) {
	if now < s.due {
		return
	}
	s.due = now.Add(time.Minute)
	s.older = s.newer
	s.setLatest(arb.Stats())
	s.newer = s.latest
}

// setLatest sets the latest counters. Only rotate and Channel.Status call it, because the totals are too costly for each review.
func (s *lineSamples) setLatest(totals *measure.LineTotals) {
	for i := range min(len(totals.Lines), MaxLines) {
		s.latest[i] = totals.Lines[i].LineCounters
	}
}

func (c *Channel) rate(now moldcast.Instant) Rate {
	if len(c.samples) == 0 || now == c.samples[0].at {
		return Rate{}
	}
	from, to := &c.samples[0].counters, &c.receiver.Arbiter.Counters
	seconds := now.Sub(c.samples[0].at).Seconds()
	return Rate{
		Packets:  float64(to.Packets-from.Packets) / seconds,
		Messages: float64(to.Messages-from.Messages) / seconds,
		Bytes:    float64(to.Bytes-from.Bytes) / seconds,
	}
}

// A lag remembers when the messages arrived that are not durable yet.
type lag struct {
	points []lagPoint       // the oldest first
	due    moldcast.Instant // when note should be called again
}

// A lagPoint says that the messages below head had been received by that instant.
type lagPoint struct {
	at   moldcast.Instant
	head moldcast.Seq
}

// note drops the points whose messages are durable by now, and may add one. Points are an eighth of the lag apart, so that even
// a lag of a year needs fewer than 200.
func (l *lag) note(now moldcast.Instant, rec *store.Recording) {
	_, durable, head := rec.Watermarks() // The messages from durable to head-1 are those that may not be on disk yet.
	l.due = now.Add(10 * time.Millisecond)
	l.points = slices.DeleteFunc(l.points, func(p lagPoint) bool { return p.head <= durable })
	if n := len(l.points); n == 0 || now.Sub(l.points[n-1].at) >= l.age(now, durable)/8 {
		l.points = append(l.points, lagPoint{now, head})
	}
}

// age is the time since the oldest message arrived that is not durable.
func (l *lag) age(now moldcast.Instant, durable moldcast.Seq) time.Duration {
	for _, p := range l.points {
		if p.head > durable {
			return now.Sub(p.at)
		}
	}
	return 0
}
