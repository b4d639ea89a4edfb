package importer

import (
	"bytes"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
)

// A silence of arbiter.NewDay begins a new take, but one packet with a wrong time
// must not. So a packet that is so far from its predecessor waits for the next two.
// If it turns out to be alone, it is judged by the time of a neighbour. Its own
// time is stored all the same.

// A position is what is remembered of the previous packet of a file.
type position struct {
	stamp   moldcast.Stamp // 0 before the first packet
	session moldcast.Session
	next    moldcast.Seq
}

func positionOf(p *arbiter.Packet) position { return position{p.Stamp, p.Session, p.Range().Next} }

func (at position) farFrom(p *arbiter.Packet) bool {
	return at.stamp == 0 || time.Duration(p.Stamp-at.stamp).Abs() >= arbiter.NewDay
}

func (at position) continuesWith(p *arbiter.Packet) bool {
	return at.stamp != 0 && at.session == p.Session && at.next == p.First
}

// add imports a packet, which must have an Origin. An error ends the import.
func (c *channel) add(p *arbiter.Packet) error {
	if len(c.held) == 0 && !c.suspicious(p) {
		c.offer(p)
		return c.im.err
	}
	held, origin := *p, *p.Origin
	held.Origin, held.Msgs = &origin, moldcast.MessagesOf(bytes.Clone(p.Msgs.Framed()), p.Msgs.Len())
	c.held = append(c.held, &held)
	for len(c.held) == 3 || len(c.held) > 0 && !c.suspicious(c.held[0]) {
		c.releaseFirst()
	}
	return c.im.err
}

func (c *channel) suspicious(p *arbiter.Packet) bool {
	return !p.Origin.Untimed && c.previous.farFrom(p)
}

// releaseAll offers the packets that wait, because no other one follows.
func (c *channel) releaseAll() {
	for len(c.held) > 0 {
		c.releaseFirst()
	}
}

func (c *channel) releaseFirst() {
	p, following := c.held[0], c.held[1:]
	if c.suspicious(p) {
		if stamp := c.neighbourOf(p, following); stamp != 0 {
			p.Origin.Time, p.Stamp = p.Stamp, stamp
		}
	}
	c.held = following
	c.offer(p)
}

// neighbourOf returns the time by which a suspicious packet is judged, or 0 if it is not alone.
func (c *channel) neighbourOf(p *arbiter.Packet, following []*arbiter.Packet) moldcast.Stamp {
	own := positionOf(p)
	switch {
	case len(following) == 0 && c.previous.continuesWith(p):
		return c.previous.stamp
	case len(following) == 0 || slices.ContainsFunc(following, func(q *arbiter.Packet) bool { return !own.farFrom(q) }):
		return 0
	case !c.previous.farFrom(following[0]):
		return c.previous.stamp
	case c.previous.stamp == 0 && own.continuesWith(following[0]):
		return following[0].Stamp
	}
	return 0
}
