package ledger

import (
	"cmp"
	"fmt"
)

// ClockState says whether a time daemon keeps the host's clock right.
type ClockState string

// The states of a clock, from the best to the worst.
const (
	Synchronized   ClockState = "synchronized"   // A time daemon corrects the clock.
	ClockUnknown   ClockState = "unknown"        // The state was not read.
	Unsynchronized ClockState = "unsynchronized" // No time daemon reports to the kernel.
)

// Clock records how far the times of a capture can be trusted. It is one reading of what the kernel claims about the host's
// clock, or the worst of all readings while some messages were captured. The zero value stands for no reading at all, so its
// state is unknown.
type Clock struct {
	State    ClockState `json:"state"`
	MaxError float64    `json:"max_error_seconds,omitempty"` // the largest that was read
}

// String names the error only of a synchronized clock, because no other has a real bound.
func (c Clock) String() string {
	if c.State == Synchronized {
		return fmt.Sprintf("%s, maximum error %.0f us", c.State, c.MaxError*1e6)
	}
	if c.State == Unsynchronized {
		return "unsynchronized, maximum error unknown"
	}
	return string(ClockUnknown)
}

// OrUnknown turns the zero value into a reading with the state ClockUnknown.
func (c Clock) OrUnknown() Clock {
	c.State = cmp.Or(c.State, ClockUnknown)
	return c
}

// Include makes c the worst of c and o. A zero value adds nothing, so pass o.OrUnknown()
// for messages that may have no reading.
func (c *Clock) Include(o Clock) {
	c.MaxError = max(c.MaxError, o.MaxError)
	switch {
	case o.State == "" || c.State == Unsynchronized: // o adds nothing, or c is the worst already.
	case c.State == "" || o.State != Synchronized:
		c.State = o.State
	}
}
