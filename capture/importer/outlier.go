package importer

import (
	"bytes"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
)

// A silence of arbiter.NewDay begins a new take, but a few packets with wrong times
// must not. So a packet that is so far from its predecessor waits for its followers.
// If few of them share its time, it may be an outlier. The arbiter judges an outlier
// by the time of a neighbour, but its own time is stored.

const (
	maxOutliers = 8                 // packets within a window
	window      = 2*maxOutliers + 1 // packets; the outliers are then a minority
	maxLost     = 256               // messages between an outlier and its neighbour; a few full packets
)

// A position is what is remembered of the previous packet of a line.
type position struct {
	stamp moldcast.Stamp // 0 before the first packet
	id    arbiter.ID
	next  moldcast.Seq // 0 before the first numbered packet
}

func idOf(p *arbiter.Packet) arbiter.ID { return arbiter.ID{Session: p.Session, Unit: p.Unit} }

// after returns the position of the line after p. A packet without a number changes only the time.
func (at position) after(p *arbiter.Packet) position {
	if p.First == 0 {
		return position{p.Stamp, at.id, at.next}
	}
	return position{p.Stamp, idOf(p), p.Range().Next}
}

func (at position) continuesWith(p *arbiter.Packet) bool {
	return at.next != 0 && at.id == idOf(p) && at.next <= p.First && p.First-at.next <= maxLost
}

func sameDay(a, b moldcast.Stamp) bool { return time.Duration(a-b).Abs() < arbiter.NewDay }

// add imports a packet, which must have an Origin. An error ends the import.
func (c *channel) add(p *arbiter.Packet) error {
	if len(c.held) == 0 && !c.suspicious(p) {
		c.offer(p)
		return c.im.err
	}
	held, origin := *p, *p.Origin
	held.Origin = &origin
	held.Msgs = p.Msgs.Clone()
	held.Datagram = bytes.Clone(p.Datagram)
	c.held = append(c.held, &held)
	for len(c.held) == window || len(c.held) > 0 && !c.suspicious(c.held[0]) {
		c.releaseFirst()
	}
	return c.im.err
}

func (c *channel) suspicious(p *arbiter.Packet) bool {
	return !p.Origin.Untimed && (c.previous == 0 || !sameDay(c.previous, p.Stamp))
}

// releaseAll offers the packets that wait, because no other one follows.
func (c *channel) releaseAll() {
	for len(c.held) > 0 {
		c.releaseFirst()
	}
}

func (c *channel) releaseFirst() {
	p := c.held[0]
	if stamp := c.neighbourOf(p); stamp != 0 {
		p.Origin.Time = p.Stamp
		p.Stamp = stamp
		c.outliers++
		if c.outliers == 1 {
			c.firstOutlier = p.First
		}
	}
	c.held = c.held[1:]
	c.offer(p)
}

// heldOnDay counts the waiting packets whose time is near stamp.
func (c *channel) heldOnDay(stamp moldcast.Stamp) (n int) {
	for _, p := range c.held {
		if sameDay(p.Stamp, stamp) {
			n++
		}
	}
	return n
}

// neighbourOf returns the time by which the first waiting packet p is judged, or 0 if p is no outlier.
func (c *channel) neighbourOf(p *arbiter.Packet) moldcast.Stamp {
	switch {
	case !c.suspicious(p) || c.heldOnDay(p.Stamp) > maxOutliers:
		return 0
	case c.previous == 0:
		return c.neighbourAtStart(p)
	case c.heldOnDay(c.previous) > 0: // The times return.
		return c.previous
	case len(c.held) <= maxOutliers && c.lastOnLine[p.Line].continuesWith(p): // The file ends.
		return c.previous
	}
	return 0
}

// neighbourAtStart is neighbourOf for the first packet of a file. The majority has the
// right time. It must continue the line of p, or else p is the rest of another day.
func (c *channel) neighbourAtStart(p *arbiter.Packet) moldcast.Stamp {
	inMajority := func(q *arbiter.Packet) bool { return 2*c.heldOnDay(q.Stamp) > len(c.held) }
	var at position
	for _, q := range c.held {
		switch {
		case q.Line != p.Line:
		case !inMajority(q):
			at = at.after(q)
		case q.First == 0 || q.Unit != p.Unit: // It cannot show whether the numbers continue.
		case at.continuesWith(q):
			return c.held[slices.IndexFunc(c.held, inMajority)].Stamp
		default:
			return 0
		}
	}
	return 0
}

// ignoreOutliers corrects the times of a stored take. An outlier keeps its own time in the
// archive, so the take would otherwise seem to reach into another day.
func (t *take) ignoreOutliers(held *moldcast.Held, h *arbiter.History) {
	const reach = window * maxLost // messages that hold a window of packets
	coverage := t.View().Coverage()
	if len(coverage) == 0 {
		return
	}
	lowest, highest := coverage[0], coverage[len(coverage)-1]
	lowest.Next = lowest.First + min(lowest.Next-lowest.First, reach)
	highest.First = highest.Next - min(highest.Next-highest.First, reach)
	first, last := t.timesOf(lowest), t.timesOf(highest)
	if len(first) == 0 || len(last) == 0 {
		return
	}
	begin, end := median(first[:min(len(first), window)]), median(last[max(0, len(last)-window):])
	if h.From < begin && !sameDay(h.From, begin) {
		h.From = begin
	}
	if h.To > end && !sameDay(h.To, end) {
		h.To = end
	}
	if !sameDay(held.HeadTime, end) {
		held.HeadTime = end
	}
}

// timesOf returns the times of the stored packets in r, as far as they can be read.
func (t *take) timesOf(r moldcast.Range) (times []moldcast.Stamp) {
	for cursor := t.View().Cursor(r.First); cursor.Seq() < r.Next; {
		piece, err := cursor.Next()
		if err != nil {
			break
		}
		times = append(times, piece.Time)
	}
	return times
}

func median(times []moldcast.Stamp) moldcast.Stamp {
	return slices.Sorted(slices.Values(times))[len(times)/2]
}

// noteOutliers reports the outliers of the current file.
func (c *channel) noteOutliers() {
	if c.outliers > 0 {
		c.im.report.notef("%s: channel %s: a wrong time, %g h or more from its neighbours, was stored but begins no new take "+
			"(packets: %d, first at sequence %d)", c.im.current.Name, c.name, arbiter.NewDay.Hours(), c.outliers, c.firstOutlier)
	}
	c.outliers = 0
}
