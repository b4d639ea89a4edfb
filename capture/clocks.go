package capture

import (
	"fmt"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// A line may take its packet times from the network card or from a switch (the configuration key `timestamps`) instead of the
// host. This file reports a line on which those times are missing, or differ from the host's clock.
//
// The receiver compares the two clocks for each packet, and c.receiver.Clock returns the results for a line. A check is a
// Channel during one run of the health rules, and c.cond says which line the current rule is about.

// adviseOnClock warns once for each line whose clock has a notable offset, and suggests the setting that corrects it.
func (c *Channel) adviseOnClock(line int) {
	if skew := c.receiver.Clock(line).Skew; skew.Abs() >= moldcast.NotableSkew {
		// The skew is the line's time minus the host's. A device that counts TAI instead of UTC is 37 s ahead.
		c.health.clocks[line].Do(func() {
			skew := skew.Round(time.Second)
			c.log.Warn("the line's times differ from the host's; if its clock counts TAI, set timestamp_offset", "line", moldcast.LineName(line),
				"ahead", skew, "use", c.cfg.Receiver.Timestamps.Offset-skew)
		})
	}
}

// inexactTimes is a health rule (see rules.go). It describes the problem if a recent packet of the line had no time, or one too
// far from the host's. Otherwise it returns "".
func (c check) inexactTimes() string {
	line := c.cond.line
	clock, source := c.receiver.Clock(line), c.cfg.Receiver.Timestamps.Source
	if !c.isRecent(clock.InexactAt, warnEvery) {
		return ""
	}
	if clock.Lacked {
		return fmt.Sprintf("packets on line %s have no %s timestamp; check the key timestamps, that the device stamps this port, and that the line of a switch has tap",
			moldcast.LineName(line), source)
	}
	return fmt.Sprintf("the %s times of line %s differ from the host's by %v, so they do not order the recording; check both clocks, and timestamp_offset",
		source, moldcast.LineName(line), clock.WrongBy.Round(time.Millisecond))
}
