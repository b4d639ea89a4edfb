package receiver

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// A network card or a switch may stamp the packets of each of a feed's redundant lines with its own clock. The messages of a
// recording come from whichever line is first, so their times would jump back and forth if two such clocks disagreed. This
// file therefore gives all lines of a channel one clock.
//
// The line whose clock is nearest to the host's is the leader. A packet keeps its own time if that agrees with the leader.
// Any other packet gets the host's time, plus the leader's difference from the host.

const (
	// Clocks agree if they differ by at most clockTolerance. That includes the jitter of the host's times.
	clockTolerance = 100 * time.Millisecond

	// A clock no longer leads if it has shown no usable time during clockTimeout of packets.
	clockTimeout = 10 * time.Second
)

// LineClock describes the times that a card or a switch takes for one line.
type LineClock struct {
	// Inexact counts the datagrams that had no time, or one that was beyond moldcast.MaxSkew or
	// did not agree with another line.
	Inexact uint64

	InexactAt moldcast.Instant // when the last inexact datagram arrived, or 0
	Lacked    bool             // That datagram had no time.
	WrongBy   time.Duration    // Otherwise, this is its time minus the host's.

	Skew time.Duration // the last usable time minus the host's

	distance time.Duration    // the absolute value of Skew
	usableAt moldcast.Instant // when Skew was measured, or 0
	packetAt moldcast.Instant // when the line last delivered a packet
}

// noLeader stands in for the leader while no line has a usable time. Its distance is so large that any line replaces it.
var noLeader = LineClock{distance: 2 * moldcast.MaxSkew}

type clocks struct {
	timestamps moldcast.Timestamps
	lines      []LineClock
	leader     *LineClock
}

// times returns the times of a datagram of a line. d.Stamp is the host's time, and d.Exact that of the card or switch, or 0.
// The latter is usable if it is within moldcast.MaxSkew of the host's. In the result, Skew is what to add to the host's time.
func (c *clocks) times(now moldcast.Instant, d *mcast.Datagram) merge.Times {
	l := &c.lines[d.Line]
	_, arrival, isUsable := c.timestamps.Times(d.Stamp, d.Exact)
	skew := time.Duration(d.Exact-d.Stamp) + c.timestamps.Offset
	if isUsable {
		l.Skew = skew
		l.distance = skew.Abs()
		l.usableAt = now
	}
	// The timeout counts from the previous packet, because a pause of all lines says nothing about a clock.
	// The lower bound of 1 excludes the lines whose usableAt is still 0.
	c.elect(max(l.packetAt.Add(-clockTimeout), 1))
	l.packetAt = now
	if isUsable && (skew-c.leader.Skew).Abs() <= clockTolerance {
		return merge.Times{Skew: moldcast.Stamp(skew), Arrival: arrival, IsExact: true}
	}
	l.Inexact++
	l.InexactAt = now
	l.Lacked = d.Exact == 0
	l.WrongBy = skew
	return merge.Times{Skew: moldcast.Stamp(c.leader.Skew), Arrival: arrival}
}

// elect chooses the leader among the lines that have had a usable time since an instant. Another line must be nearer to
// the host by more than the tolerance, so that jitter does not change the leader.
func (c *clocks) elect(since moldcast.Instant) {
	if c.leader.usableAt < since {
		c.leader = &noLeader
	}
	for i := range c.lines {
		l := &c.lines[i]
		isNearer := l.distance+clockTolerance < c.leader.distance
		if isNearer && l.usableAt >= since {
			c.leader = l
		}
	}
}

// Clock describes the times of a line. It is zero if the host takes them.
func (r *Receiver) Clock(line int) LineClock { return r.clocks.lines[line] }
