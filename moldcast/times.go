package moldcast

import "time"

// A TimeFault says what is wrong with one time in a series that should not decrease.
type TimeFault uint8

// The faults of a time.
const (
	NoFault  TimeFault = iota // A step forwards has none, because it looks like a pause.
	Outlier                   // Only this time is wrong.
	StepBack                  // The clock was set back, and the series continues from this time.
)

// JudgeTime is the one rule for wrong times. It compares a time with the latest right one
// before it, and with the next one. Disorder of up to the tolerance is no fault.
//
// A time is an outlier if it is far from both neighbours, and the next one returns to the
// previous one. Any other time that lies back is a step.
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

// NewDay is the silence after which a session name is assumed to be reused.
const NewDay = 12 * time.Hour

// LongestAlike is the number of messages with which the takes of two days may begin alike, such as a Unit Clear
// and the first Time messages of Cboe. Across a silence of NewDay, only a later common message shows one take.
const LongestAlike Seq = 100

// SameDay reports whether two times are less than NewDay apart.
func SameDay(a, b Stamp) bool { return distance(a, b) < uint64(NewDay) }
