package moldcast

import "time"

// This file has the two kinds of time. A Stamp is on the wall clock: it is stored, and may jump. An Instant is on the
// monotonic clock of this process: it drives timers, and means nothing to another process. Two types keep them from being
// mixed.

// Stamp is a wall-clock time in ns since 1970 (UTC). The value 0 means unknown.
type Stamp int64

// Time converts s to a time in UTC.
func (s Stamp) Time() time.Time { return time.Unix(0, int64(s)).UTC() }

// TimeOrZero is Time, but returns the zero time if s is unknown.
func (s Stamp) TimeOrZero() time.Time {
	if s == 0 {
		return time.Time{}
	}
	return s.Time()
}

// StampOf converts t, which must lie in the years 1678 to 2262.
func StampOf(t time.Time) Stamp { return Stamp(t.UnixNano()) }

// Shift returns the same moment on a clock that is ahead by skew. An unknown time stays unknown.
func (s Stamp) Shift(skew Stamp) Stamp {
	if s == 0 {
		return 0
	}
	return s + skew
}

// TimeOrNil is Time for JSON. It returns nil if s is unknown.
func (s Stamp) TimeOrNil() *time.Time {
	if s == 0 {
		return nil
	}
	return new(s.Time())
}

// TimeOrZero returns the zero time for a time that is absent, so that it sorts first.
func TimeOrZero(t *time.Time) time.Time {
	if t == nil {
		return time.Time{}
	}
	return *t
}

// Instant is a monotonic time in ns with an arbitrary origin. Use it only for
// timers. Do not store it or compare it with a wall clock.
type Instant int64

// Never is the instant of a timer that is not set.
const Never Instant = 1<<63 - 1

// Add returns the instant d after i, or Never if that is later. d must not be negative.
func (i Instant) Add(d time.Duration) Instant { return i + min(Instant(d), Never-max(i, 0)) }

// Sub returns the time from earlier to i.
func (i Instant) Sub(earlier Instant) time.Duration { return time.Duration(i - earlier) }
