package moldcast

import "time"

// This file has the rules for comparing the wall-clock times of packets. They are here so that all packages agree on when
// a time is wrong, and on what a long silence can hide.

// A TimeFault says what is wrong with one time in a series that should not decrease.
type TimeFault uint8

// The faults of a time.
const (
	NoFault  TimeFault = iota // This includes a lasting step forwards, because that looks like a pause.
	Outlier                   // Only this time is wrong.
	StepBack                  // The clock was set back, and the series continues from this time.
)

// JudgeTime decides whether the time own is wrong. before is the latest right time that precedes it, and after is the next
// time. Disorder of up to the tolerance is no fault.
//
// A time is an outlier if it is far from both neighbours, and the next one returns to the previous one, as 500 in 100,
// 500, 101. Any other time that lies back is a step, as 40 in 100, 40, 41.
func JudgeTime(before, own, after Stamp, tolerance time.Duration) TimeFault {
	isFar := func(a, b Stamp) bool { return distance(a, b) > uint64(tolerance) }
	neighboursAgree := after >= before || !isFar(after, before)
	returns := neighboursAgree && distance(after, before) < distance(after, own)
	switch {
	case !isFar(own, before):
		return NoFault
	case isFar(own, after) && returns:
		return Outlier
	case own < before:
		return StepBack
	}
	return NoFault
}

// distance does not overflow, even for damaged times.
func distance(a, b Stamp) uint64 { return uint64(max(a, b)) - uint64(min(a, b)) }

// NewDay is the longest silence across which the next number, or an equal beginning, shows that a take continues. After it, the
// packets may be those of another day. That is a limit of proofs; a Period chooses the recording.
const NewDay = 12 * time.Hour

// LongestAlike is the number of messages that may be equal at the start of two days, such as Cboe's Unit Clear and its first
// Time messages. A received message that equals the stored one normally shows that the sender has not restarted. After a
// silence of NewDay, it does so only if its number is above LongestAlike.
const LongestAlike Seq = 100

// SameDay reports whether two times are less than NewDay apart.
func SameDay(a, b Stamp) bool { return distance(a, b) < uint64(NewDay) }
