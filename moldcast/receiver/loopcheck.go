package receiver

import (
	"log/slog"

	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

const loopCheckPackets = 100

// A loopCheck finds out from the first packets whether a loop is received as an incremental feed.
type loopCheck struct {
	detector feed.LoopDetector
	packets  int
	isDone   bool
}

func (c *loopCheck) add(p *feed.Packet) {
	if !c.isDone {
		c.detector.Add(p)
		c.packets++
	}
}

// warn logs at most once.
func (c *loopCheck) warn(log *slog.Logger, f feed.Framing) {
	if c.isDone || c.packets < loopCheckPackets {
		return
	}
	c.isDone = true
	if c.detector.IsLoop() && !c.detector.CountsOn() {
		log.Warn("the lines carry a loop of snapshots or definitions, whose numbers identify no message; change the feed",
			"want", f.Properties().Name+feed.LoopSuffix)
	}
}
