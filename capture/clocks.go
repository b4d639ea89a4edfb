package capture

import (
	"fmt"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file reports the lines that lack the times of their card or switch.

// taiOffset is TAI minus UTC since 2017.
const taiOffset = 37 * time.Second

// clockHealth is what was reported about the times of one line.
type clockHealth struct {
	inexact condition
	advised sync.Once
}

// watchClocks degrades the channel for a while after a line has delivered a packet without a usable time.
func (c *Channel) watchClocks(now moldcast.Instant) {
	for i := range c.cfg.Lines {
		clock, h := c.receiver.Clock(i), &c.health.clocks[i]
		if h.inexact.set(now, clock.InexactAt > max(now.Add(-warnEvery), 0), now) {
			c.log.Info("recovered: line no longer lacks exact times", "line", moldcast.LineName(i), "after", now.Sub(h.inexact.since))
		}
		if h.inexact.shouldLog(now) {
			c.log.Warn("degraded: "+c.describeClock(i), "reason", ReasonTimestamps)
		}
		if (clock.Skew - taiOffset).Abs() < time.Second {
			h.advised.Do(func() {
				c.log.Warn("the line's clock is 37 s ahead of the host's, so it seems to count TAI; to store UTC, set timestamp_offset", "line", moldcast.LineName(i),
					"use", c.cfg.Receiver.Timestamps.Offset-taiOffset)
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
