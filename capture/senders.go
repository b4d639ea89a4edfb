package capture

import (
	"fmt"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A line (one multicast group of a feed) without the option source= records every host that sends to its group, so a test sender
// could spoil the recording. This file reports a second sender, and advises the operator how to configure the line.
//
// A Channel records one feed. Its receiver tracks the addresses that have sent on each line, and c.cfg.Lines has those that
// source= allows. A check is the Channel while one of its rules of health is evaluated, here for the line c.cond.line.
// A rule returns the text of its problem, or "" if there is none.

// senderWarnEvery is long, so that another sender cannot fill the log.
const senderWarnEvery = 10 * time.Minute

// senderAdvice remembers which warnings a line has had.
type senderAdvice struct {
	warnedSource, warnedResent bool
}

// unknownSender is the rule (see rules.go) that finds a line without source= whose sender has recently changed. A raw feed may
// have any number of senders.
func (c check) unknownSender() string {
	seen := c.receiver.Senders(c.cond.line)
	hasSource := len(c.cfg.Lines[c.cond.line].Senders) > 0
	isRaw := c.feed.Counts == feed.CountsArrivals
	if hasSource || isRaw || !c.isRecent(seen.ChangedAt, warnEvery) {
		return ""
	}
	return fmt.Sprintf("both %v and %v have sent messages on line %s", seen.From, seen.To, c.cond.Line)
}

// adviseIfAllHaveSent waits until each sender of the line has had time to send, so that the suggested source= is complete.
func (c *Channel) adviseIfAllHaveSent(now moldcast.Instant, line int) {
	seen := c.receiver.Senders(line)
	// Half the silence limit is one and a half heartbeat intervals, in which even an idle host sends.
	allHaveSent := seen.Since != 0 && now.Sub(seen.Since) >= c.silenceLimit()/2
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
