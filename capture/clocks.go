package capture

import (
	"fmt"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file reports the lines that lack the times of their card or switch.

func (c *Channel) adviseOnClock(line int) {
	if skew := c.receiver.Clock(line).Skew; skew.Abs() >= moldcast.NotableSkew {
		c.health.clocks[line].Do(func() {
			skew := skew.Round(time.Second)
			c.log.Warn("the line's times differ from the host's; if its clock counts TAI, set timestamp_offset", "line", moldcast.LineName(line),
				"ahead", skew, "use", c.cfg.Receiver.Timestamps.Offset-skew)
		})
	}
}

// inexactTimes lasts for a while after a line has delivered a packet without a usable time.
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
