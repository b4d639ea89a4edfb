package pace

import (
	"time"
)

// The bounds of how much faster than the schedule a replay catches up.
const (
	MinCatchUp = 1.01
	MaxCatchUp = 1000
)

// baseSlack is the usual slack. The slack is how far the releases may lag behind the real time, so the late packets of such
// a period may be sent as one batch.
const baseSlack = Instant(100 * time.Microsecond)

// Limiter lets a late replay catch up without a burst. A packet is due at its time in the schedule, and is released
// when it may really be sent. Late packets keep their distances, divided by a factor k:
//
//	release = max(due, previous release + (due - previous due) / k)
//
// After a stall of length d, the replay is on time again within d·k/(k-1). If the
// lateness still grows, the slack grows fourfold, which permits larger batches.
type Limiter struct {
	inverseFactor float64 // 1/k; 0: no limit
	slack         Instant // the current slack, which grows while the replay falls further behind
	due           Instant // when the previous packet was due
	released      Instant // the release of the previous packet, but at most slack before it was really sent
	worst         Instant // the lateness when the slack was last set; 0 while the replay is on time
}

// NewLimiter returns a Limiter for k in MinCatchUp..MaxCatchUp, or +Inf for no
// limit.
func NewLimiter(k float64) Limiter {
	return Limiter{inverseFactor: 1 / max(k, MinCatchUp), slack: baseSlack}
}

// Release returns the earliest time for the next packet.
func (l *Limiter) Release(due Instant) Instant {
	return max(due, l.released+l.distanceTo(due))
}

// Forget resets the limiter, as after a seek.
func (l *Limiter) Forget() { *l = Limiter{inverseFactor: l.inverseFactor, slack: baseSlack} }

// distanceTo returns the least time between the previous packet and one that is due at due.
func (l *Limiter) distanceTo(due Instant) Instant {
	if due <= l.due {
		return 0
	}
	return Instant(float64(uint64(due)-uint64(l.due)) * l.inverseFactor)
}

// Sent records that a packet was sent at or after its release.
func (l *Limiter) Sent(due, now Instant) {
	at := l.Release(due)
	switch late := now - due; {
	case late <= baseSlack: // The replay is on time.
		l.slack = baseSlack
		l.worst = 0
	case l.worst == 0: // It has just become late.
		l.worst = late
	case late > l.worst+l.slack: // It falls further behind, so its batches are too small to catch up.
		l.worst = late
		l.slack = min(4*l.slack, Instant(time.Minute))
	}
	l.due = due
	l.released = max(min(at, now), now-l.slack)
}
