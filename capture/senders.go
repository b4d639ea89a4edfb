package capture

import (
	"fmt"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file reports who sends on the lines. A line without source= records all of them.

// senderWarnEvery is long, so that another sender cannot fill the log.
const senderWarnEvery = 10 * time.Minute

// senderAdvice is what was reported about the senders of one line.
type senderAdvice struct {
	warnedSource, warnedResent bool
}

// unknownSender lasts for a while after the messages of a line without source=
// have come from another address. A raw feed may have any number of senders.
func (c check) unknownSender() string {
	seen := c.receiver.Senders(c.cond.line)
	isWatched := len(c.cfg.Lines[c.cond.line].Senders) == 0 && c.feed.Counts != feed.CountsArrivals
	if !isWatched || !c.isRecent(seen.ChangedAt, warnEvery) {
		return ""
	}
	return fmt.Sprintf("both %v and %v have sent messages on line %s", seen.From, seen.To, c.cond.Line)
}

func (c *Channel) adviseIfAllHaveSent(now moldcast.Instant, line int) {
	seen := c.receiver.Senders(line)
	allHaveSent := seen.Since != 0 && now.Sub(seen.Since) >= c.silenceLimit()/2 // An idle host sends heartbeats.
	if allHaveSent {
		c.adviseOnSenders(line)
	}
}

// adviseOnSenders gives each warning about the configuration of a line once.
func (c *Channel) adviseOnSenders(line int) {
	seen, h := c.receiver.Senders(line), &c.health.senders[line]
	configured := c.cfg.Lines[line]
	if len(configured.Senders) == 0 && len(seen.Addrs) > 0 && !h.warnedSource {
		h.warnedSource = true
		configured.Addr = c.inbox.Line(line).Addr
		c.log.Warn("the line has no source=, so it records every sender; use this line, with each address of the venue and no other",
			"line", moldcast.LineName(line), "use", configured.String()+","+mcast.SourceOptions(seen.Addrs))
	}
	if seen.Resends && !h.warnedResent {
		h.warnedResent = true
		c.log.Warn("the line carries retransmissions, which only fill gaps; name a retransmission group with answers= in --request-server, and not as a line",
			"line", moldcast.LineName(line), "group", configured.Addr)
	}
}
