package importer

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

const (
	pollEvery   = 25 * time.Millisecond  // of the channel's clock, between two calls of Arbiter.Poll
	untimedStep = 100 * time.Microsecond // between the packets of a file without times
	maxStep     = 24 * time.Hour         // keeps damaged times from overflowing the clock
	maxRewind   = time.Minute            // If a line goes further back in time, another file begins there, as after `cat`.
)

// A channel passes the packets of one channel to its arbiter, which merges the redundant lines and stores the messages. It
// also stands in for the clock of a live capture.
//
// The arbiter needs a clock that never goes back, but the times in files may do anything. So now only advances, by the amount
// by which each packet exceeds the highest time so far:
//
//	time of the packet    10:00:00   10:00:02   10:00:01   10:00:03
//	now                   0 s        2 s        2 s        3 s
//
// When a batch (the files that are read together) ends, or a line goes far back, the arbiter stores or rejects all packets
// that it still holds, and the times begin anew.
type channel struct {
	im       *importer
	name     string
	feed     feed.Properties
	periods  hours.Periods
	arbiter  *arbiter.Arbiter
	batcher  arbiter.Batcher            // holds packets back, so flush must precede each other use of the arbiter
	groups   []string                   // the address of each line, by its number
	controls knownControls              // recognizes heartbeats and the like that are stored already
	captured map[arbiter.ID]*store.View // the recordings that a running capture writes; see divert

	isUnwanted bool // its packets are skipped, because the files are read again only for other channels

	now, nextPoll moldcast.Instant // now begins at 1, because the instant 0 means never

	// These describe the current batch.
	latest, previous moldcast.Stamp                // the highest time, and that of the last packet
	offered          moldcast.Stamp                // the time of the last packet, even if that is invented
	lastOnLine       [moldcast.AnswerLine]position // by the number of the line; all those are below AnswerLine
	waiting          []*merge.Packet               // packets whose time may be wrong (outlier.go); releaseAll offers them
}

// channel finds or adds a channel. Each feed has its own, even under the same name.
func (im *importer) channel(name string, f feed.Framing) *channel {
	props := f.Properties()
	if i := slices.IndexFunc(im.channels, func(c *channel) bool { return c.name == name && c.feed == props }); i >= 0 {
		return im.channels[i]
	}
	c := &channel{im: im, name: name, feed: props, now: 1, captured: map[arbiter.ID]*store.View{}, controls: knownControls{counts: map[uint64]controlCount{}}}
	if im.Periods != nil {
		c.periods = im.Periods(name)
	}
	c.periods.Lasts = cmp.Or(c.periods.Lasts, props.Lasts)
	// Offline says that the packets come from files. No gap times out and no recording closes after a silence, because the
	// files may still have packets for it. The arbiter stores through sink.
	c.arbiter = arbiter.New(arbiter.Config{
		Feed: props, Offline: true, KeepOpen: true, Gap: gap.Config{Timeout: gap.Forever}, PeriodAt: c.periods.At,
	}, sink{c})
	im.channels = append(im.channels, c)
	return c
}

// file returns the file of the packet that the arbiter is storing. That packet may have waited while others were read.
func (c *channel) file() *file { return c.im.files[c.arbiter.File()] }

// lineIn returns the number of a group in groups, and adds the group if it is new. If no number is left, further groups share
// the last one.
func lineIn(groups *[]string, group string) uint8 {
	if i := slices.Index(*groups, group); i >= 0 {
		return uint8(i)
	}
	if len(*groups) < moldcast.AnswerLine {
		*groups = append(*groups, group)
	}
	return uint8(len(*groups) - 1)
}

// offer advances the clock to a packet and passes it to the arbiter.
func (c *channel) offer(p *merge.Packet) {
	if p.Origin.Untimed {
		c.advance(untimedStep)
	} else {
		if time.Duration(c.lastOnLine[p.Line].stamp-p.Stamp) > maxRewind {
			c.decideAll()
		}
		var step time.Duration
		if c.latest != 0 {
			step = time.Duration(p.Stamp - c.latest)
		}
		c.advance(step)
		c.latest = max(c.latest, p.Stamp)
		c.previous = p.Stamp
		c.lastOnLine[p.Line] = positionOf(p)
	}
	c.offered = p.Stamp
	c.batcher.Offer(c.arbiter, c.now, p)
}

func (c *channel) flush() { c.batcher.Flush(c.arbiter, c.now) }

// addAnswer imports a retransmission, which only fills gaps and does not advance the clock. The arbiter cannot
// return a failure of the archive, so the importer keeps that in its field err.
func (c *channel) addAnswer(p *merge.Packet) error {
	c.releaseAll()
	c.flush()
	c.arbiter.OfferAnswer(c.now, p)
	return c.im.err
}

func (c *channel) advance(step time.Duration) {
	// Each packet has its own instant, so that the arbiter sees their order.
	next := c.now.Add(min(max(step, 1), maxStep))
	if next >= c.nextPoll {
		c.flush()
		c.nextPoll = next.Add(pollEvery)
		c.arbiter.Poll(next)
	}
	c.now = next
}

// endBatch must be called after the last packet of each batch.
func (c *channel) endBatch() {
	c.releaseAll()
	c.decideAll()
}

// decideAll makes the arbiter store or reject the packets that it still holds, and lets a long silence pass. What follows is
// then judged as it would be in an import of its own.
func (c *channel) decideAll() {
	c.flush()
	c.arbiter.Close(c.now)
	c.now = c.now.Add(c.arbiter.Silence())
	c.latest, c.previous = 0, 0
	clear(c.lastOnLine[:])
	if n := c.arbiter.Counters.QueueDropped; n > 0 { // The arbiter had no room to hold them until it knew their recording.
		c.im.fail(fmt.Errorf("channel %s: %d messages could not be assigned to a take; import each group alone with `moldtape import --filter G:P`", c.name, n))
	}
}
