package importer

import (
	"bytes"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
)

// A silence of arbiter.NewDay begins a new take, but one packet with a wrong time
// must not. So a packet that is so far from its predecessor waits for the next one.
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
	c.release(p)
	if p.Origin.Untimed || !c.previous.farFrom(p) {
		c.offer(p)
		return c.im.err
	}
	held, origin := *p, *p.Origin
	held.Origin, held.Msgs = &origin, moldcast.MessagesOf(bytes.Clone(p.Msgs.Framed()), p.Msgs.Len())
	c.held = &held
	return c.im.err
}

// release offers the packet that waits, if there is one. At the end of a file, next is nil.
func (c *channel) release(next *arbiter.Packet) {
	p := c.held
	if p == nil {
		return
	}
	c.held = nil
	judgeAt := func(neighbour moldcast.Stamp) { p.Origin.Time, p.Stamp = p.Stamp, neighbour }
	switch own := positionOf(p); {
	case next == nil || next.Origin.Untimed:
		if c.previous.continuesWith(p) {
			judgeAt(c.previous.stamp)
		}
	case !own.farFrom(next):
	case !c.previous.farFrom(next):
		judgeAt(c.previous.stamp)
	case c.previous.stamp == 0 && own.continuesWith(next):
		judgeAt(next.Stamp)
	}
	c.offer(p)
}
