package gate

import (
	"bytes"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/feed"
)

// This file finds the lines that are retransmission groups. The package comment has the rules.

const (
	maxUnclearBytes = 4 << 20 // of one line
	livePackets     = 64      // An answer of Cboe has fewer packets.
)

// A role is what is known about the use of a line.
type role struct {
	isLive bool       // it carries the live stream; nothing ends that
	first  netip.Addr // its first sender, if the channel was new
	group  netip.Addr // seems to resend only

	unclear []*heldPacket
	bytes   int

	reset []byte // its newest one, in a feed that marks retransmissions

	// These are for a feed that marks nothing.
	next     [maxUnits]moldcast.Seq     // after its newest message
	idleAt   [maxUnits]moldcast.Instant // of its newest heartbeat without a number beside a running take
	streak   [maxUnits]int              // packets in sequence; only such a heartbeat ends livePackets
	isProven bool                       // such a heartbeat has followed its messages
}

func (r *role) remove(i int) *heldPacket {
	p := r.unclear[i]
	r.bytes -= p.Cost()
	if i == 0 {
		r.unclear[0] = nil
		r.unclear = r.unclear[1:]
	} else {
		r.unclear = slices.Delete(r.unclear, i, i+1)
	}
	return p
}

// divert takes a packet that is, or may be, of a retransmission group. It returns false for any other.
func (g *Gate) divert(p *arbiter.Packet) bool {
	marking := g.venue.Feed().Resends
	if marking == feed.ResendsElsewhere {
		return false
	}
	r := &g.roles[p.Line]
	if !r.first.IsValid() && !r.isLive && !g.cfg.HasRecordings && g.isAtStart(p.Line) {
		r.first = p.Sender.Addr()
	}
	switch {
	case p.Resent || p.Unavailable:
		r.group = p.Sender.Addr()
		g.passResent(p)
		return true
	case r.isLive || len(g.roles) == 1:
		return false
	case marking == feed.ResendsMarked && g.isUnclearOpening(r, p), marking == feed.ResendsUnmarked && g.isUnclearRepeat(r, p):
		r.unclear = append(r.unclear, &heldPacket{p.Clone(), g.now})
		r.bytes += p.Cost()
		g.reviewRole(r)
		return true
	}
	g.reviewRole(r)
	return false
}

// isUnclearOpening judges a packet without the mark of a retransmission.
func (g *Gate) isUnclearOpening(r *role, p *arbiter.Packet) bool {
	if p.Reset {
		r.reset = append(r.reset[:0], p.Msgs.Framed()...)
	}
	if p.IsOpening() || p.Kind == moldcast.Heartbeat && p.Sender.Addr() == r.group {
		return true
	}
	if hasLostReset := p.First == 2 && r.reset == nil; hasLostReset {
		for i := range g.roles {
			if o := &g.roles[i]; g.mayOpen(o) && !g.hasRivalReset(o) {
				g.releaseAll(o)
			}
		}
	}
	r.isLive = p.First != 0
	return false
}

// isUnclearRepeat judges a packet of a feed that does not mark retransmissions.
func (g *Gate) isUnclearRepeat(r *role, p *arbiter.Packet) bool {
	t, unit := g.runningBeside(p), g.unitOf(p.ID())
	switch {
	case p.Kind == moldcast.Heartbeat && p.First == 0:
		if t != nil && !g.isIntruder(p) {
			r.group = p.Sender.Addr()
			r.idleAt[unit] = g.now
			r.streak[unit] = 0
		}
		return false
	case p.Kind != moldcast.Data:
		r.isLive = true
		return false
	case r.streak[unit] == livePackets:
		return false
	}
	isFarBelow := t != nil && t.BeginsFarAbove(p)
	if p.First == r.next[unit] && !isFarBelow {
		r.streak[unit]++
	} else {
		r.streak[unit] = 0
	}
	r.next[unit] = p.Range().Next
	mayBeGroup := p.Sender.Addr() == r.group && r.streak[unit] < livePackets
	isPassed := t != nil && !t.IsExtendedBy(p) && !t.IsContradictedBy(p)
	if isFarBelow || isPassed && mayBeGroup {
		return true
	}
	g.releaseAll(r)
	return false
}

// runningBeside returns the take of p if another line continues it and no restart is near, or nil.
func (g *Gate) runningBeside(p *arbiter.Packet) *arbiter.Take {
	t := g.venue.Current(p.ID())
	if t == nil || !t.HasMessages() || !g.within(t.ContinuedBeside(p.Line), g.silence()) {
		return nil
	}
	if len(g.venue.TakesOf(p.ID())) > 1 && g.within(t.Began(), g.silence()) {
		return nil
	}
	return t
}

func (g *Gate) reviewRoles() {
	for i := range g.roles {
		g.reviewRole(&g.roles[i])
	}
}

// reviewRole passes on the packets of a line that are no longer unclear.
func (g *Gate) reviewRole(r *role) {
	for decided := true; decided && len(r.unclear) > 0; {
		switch {
		case r.isLive:
			g.release(r.remove(0))
		case g.venue.Feed().Resends == feed.ResendsMarked:
			decided = g.decideOpening(r)
		default:
			decided = g.decideRepeat(r)
		}
	}
}

// decideOpening has no time limit beside a live line, because a group may be idle all day.
func (g *Gate) decideOpening(r *role) bool {
	isOverdue := !g.within(r.unclear[0].at, g.silence())
	switch {
	case g.mayOpen(r) && (g.closing || g.linesWithReset(r.reset) > 1 || isOverdue && !g.hasRivalReset(r)):
		g.release(r.remove(0))
	case g.closing, r.bytes > maxUnclearBytes:
		r.remove(max(0, slices.IndexFunc(r.unclear, func(p *heldPacket) bool { return !p.Reset })))
		g.venue.Counters.Implausible++
	default:
		return false
	}
	return true
}

// mayOpen reports whether the waiting packets of a line may be the beginning of the live stream.
func (g *Gate) mayOpen(r *role) bool {
	return len(r.unclear) > 0 && r.unclear[0].Sender.Addr() != r.group && g.countRoles(func(o *role) bool { return o.isLive }) == 0
}

func (g *Gate) linesWithReset(reset []byte) int {
	return g.countRoles(func(o *role) bool { return o.reset != nil && bytes.Equal(o.reset, reset) })
}

// hasRivalReset reports whether another line, which is no known group, has a different reset.
func (g *Gate) hasRivalReset(r *role) bool {
	isRival := func(o *role) bool { return o.reset != nil && !o.group.IsValid() && !bytes.Equal(o.reset, r.reset) }
	return r.reset != nil && g.countRoles(isRival) > 0
}

func (g *Gate) countRoles(match func(*role) bool) (n int) {
	for i := range g.roles {
		if match(&g.roles[i]) {
			n++
		}
	}
	return n
}

// decideRepeat tells a retransmission from a slow line or a restart. In doubt, it is none.
func (g *Gate) decideRepeat(r *role) bool {
	p := r.unclear[0]
	t := g.venue.Current(p.ID())
	sameTake := t != nil && t.Began() <= p.at
	continued := sameTake && t.ContinuedBeside(p.Line) > p.at.Add(arbiter.MaxDelay)
	mustDecide := !sameTake || g.closing || r.bytes > maxUnclearBytes || !g.within(p.at, g.silence())
	hasIdled := r.idleAt[g.unitOf(p.ID())] > p.at
	switch {
	case continued && p.Sender.Addr() == r.group && (hasIdled || r.isProven && mustDecide):
		r.isProven = true
		r.remove(0)
		if g.isKnown(r.group) || t.BeginsFarAbove(&p.Packet) || !t.MayLack(&p.Packet) {
			g.passResent(&p.Packet)
		} else {
			g.release(p) // As a resent packet of a substitute, it might be refused.
		}
	case mustDecide:
		r.group = netip.Addr{}
		g.releaseAll(r)
	default:
		return false
	}
	return true
}

func (g *Gate) releaseAll(r *role) {
	for len(r.unclear) > 0 {
		g.release(r.remove(0))
	}
}

func (g *Gate) release(p *heldPacket) {
	p.Age += g.now.Sub(p.at)
	g.judge(&p.Packet)
}

// passResent lets p fill gaps. That makes its sender no member, and does not show that the venue is alive.
func (g *Gate) passResent(p *arbiter.Packet) {
	from := moldcast.LineSender{Addr: p.Sender.Addr(), Line: p.Line}
	r := &g.roles[p.Line]
	switch {
	case g.isKnown(from.Addr):
	case g.isFlooder(from.Addr), g.isIntruder(p):
		g.venue.Counters.WrongSession++
		g.sighting = Sighting{from.Addr, p.Line, g.now}
		return
	case from.Addr != r.first || r.isLive:
		from.Since = p.Stamp // It is treated like a substitute.
	}
	p.Resent = true
	g.venue.OfferFrom(from, p)
}

// isIntruder reports whether p comes from an unknown address on a line with a living member.
func (g *Gate) isIntruder(p *arbiter.Packet) bool {
	hasOwner := slices.ContainsFunc(g.members, func(m *member) bool { return m.Line == p.Line && g.isAlive(m) })
	return hasOwner && g.member(p.Sender.Addr(), p.Line) == nil
}
