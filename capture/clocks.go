package capture

import (
	"fmt"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file reports the lines that lack the times of their card or switch.

// clockHealth is what was reported about the times of one line.
type clockHealth struct {
	inexact condition
	advised sync.Once
}

// watchClocks degrades the channel for a while after a line has delivered a packet without a usable time.
func (c *Channel) watchClocks(now moldcast.Instant) {
	for i := range c.cfg.Lines {
		clock, h := c.receiver.Clock(i), &c.health.clocks[i]
		isRecent := clock.InexactAt > max(now.Add(-warnEvery), 0)
		h.inexact.set(now, isRecent, now)
		if h.inexact.shouldLog(now) {
			c.log.Warn("degraded: "+c.describeClock(i), "reason", ReasonTimestamps)
		}
		if clock.Skew.Abs() >= moldcast.NotableSkew {
			h.advised.Do(func() {
				skew := clock.Skew.Round(time.Second)
				c.log.Warn("the line's times differ from the host's; if its clock counts TAI, set timestamp_offset", "line", moldcast.LineName(i),
					"ahead", skew, "use", c.cfg.Receiver.Timestamps.Offset-skew)
			})
		}
	}
}

func (c *Channel) describeClock(line int) string {
	clock, source := c.receiver.Clock(line), c.cfg.Receiver.Timestamps.Source
	if clock.Lacked {
		return fmt.Sprintf("packets on line %s have no %s timestamp; check the key timestamps, that the device stamps this port, and that the line of a switch has tap",
			moldcast.LineName(line), source)
	}
	return fmt.Sprintf("the %s times of line %s differ from the host's by %v, so they do not order the recording; check both clocks, and timestamp_offset",
		source, moldcast.LineName(line), clock.WrongBy.Round(time.Millisecond))
}
