package gate

import (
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
	group  netip.Addr // has shown that it only resends

	unclear []*heldPacket
	bytes   int

	next   [maxUnits]moldcast.Seq // after its newest message
	streak int                    // packets in sequence that kept up with the take
	keptUp int                    // all such packets, even out of sequence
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
	if p.IsOpening() || p.Kind == moldcast.Heartbeat && p.Sender.Addr() == r.group {
		return true
	}
	r.isLive = p.First != 0
	return false
}

// isUnclearRepeat judges a packet of a feed that does not mark retransmissions.
func (g *Gate) isUnclearRepeat(r *role, p *arbiter.Packet) bool {
	t, next := g.venue.Current(p.ID()), &r.next[g.unitOf(p.ID())]
	isGroup := p.Sender.Addr() == r.group
	switch {
	case p.Kind == moldcast.Heartbeat && p.First == 0:
		return isGroup || g.runsElsewhere(t, p.Line) && (*next == 0 || t.Knows(*next))
	case p.Kind != moldcast.Data:
		r.isLive = true
		return false
	}
	isOld := t != nil && t.IsOld(p)
	keepsUp := t == nil || t.IsExtendedBy(p) || !isOld && !isGroup
	if keepsUp {
		r.keptUp++
	}
	if keepsUp && p.First == *next {
		r.streak++
	} else {
		r.streak = 0
	}
	*next = p.Range().Next
	r.isLive = r.streak >= livePackets
	return isGroup || isOld && g.runsElsewhere(t, p.Line) && !t.IsContradictedBy(p)
}

// runsElsewhere reports whether t, which may be nil, is being received on another line, which has a
// better claim to be live. Two equal lines must not take each other's restart for a retransmission.
func (g *Gate) runsElsewhere(t *arbiter.Take, line int) bool {
	isBetter := func(o role) bool { return o.isLive || o.keptUp > 2*g.roles[line].keptUp }
	return t != nil && slices.ContainsFunc(g.roles, isBetter) && g.within(t.ContinuedBeside(line), g.silence())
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

// decideOpening lets packets wait without a time limit, because a group may be idle all day.
func (g *Gate) decideOpening(r *role) bool {
	switch {
	case g.closing && r.unclear[0].Sender.Addr() != r.group && !g.hasLiveLine():
		g.release(r.remove(0))
	case g.closing, r.bytes > maxUnclearBytes:
		r.remove(max(0, slices.IndexFunc(r.unclear, func(p *heldPacket) bool { return !p.Reset })))
		g.venue.Counters.Implausible++
	default:
		return false
	}
	return true
}

func (g *Gate) hasLiveLine() bool {
	return slices.ContainsFunc(g.roles, func(r role) bool { return r.isLive })
}

// decideRepeat tells a retransmission from a restart, after which the other lines would not continue.
func (g *Gate) decideRepeat(r *role) bool {
	p := r.unclear[0]
	t := g.venue.Current(p.ID())
	sameTake := t != nil && t.Began() <= p.at
	continued := sameTake && t.ContinuedBeside(p.Line) > p.at.Add(arbiter.MaxDelay)
	isFull := r.bytes > maxUnclearBytes
	isOverdue := !g.within(p.at, g.silence())
	if sameTake && !continued && !isFull && !isOverdue && !g.closing {
		return false
	}
	r.remove(0)
	if continued && p.Kind == moldcast.Heartbeat && r.streak == 0 {
		r.group = p.Sender.Addr()
	}
	// A line that has never kept up is no evidence for a restart, unless it outlives the others.
	isCutShort := sameTake && !isOverdue && p.Kind == moldcast.Data
	if p.Sender.Addr() == r.group || continued && p.Kind == moldcast.Data || isCutShort {
		g.passResent(&p.Packet)
	} else {
		g.release(p)
	}
	return true
}

func (g *Gate) release(p *heldPacket) {
	p.Age += g.now.Sub(p.at)
	g.judge(&p.Packet)
}

// passResent lets p fill gaps. That makes its sender no member, and does not show that the venue is alive.
func (g *Gate) passResent(p *arbiter.Packet) {
	from := moldcast.LineSender{Addr: p.Sender.Addr(), Line: p.Line}
	hasOwner := slices.ContainsFunc(g.members, func(m *member) bool { return m.Line == p.Line && g.isAlive(m) })
	r := &g.roles[p.Line]
	switch {
	case g.isKnown(from.Addr):
	case g.isFlooder(from.Addr), hasOwner && g.member(from.Addr, p.Line) == nil:
		g.venue.Counters.WrongSession++
		g.sighting = Sighting{from.Addr, p.Line, g.now}
		return
	case from.Addr != r.first || r.isLive:
		from.Since = p.Stamp // It is treated like a substitute.
	}
	p.Resent = true
	g.venue.OfferFrom(from, p)
}
