package gate

import (
	"maps"
	"math/bits"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/feed"
)

// This file has the members of a Gate: the known senders and their substitutes.

const (
	// Probation is the time after which a substitute becomes a known sender. It is longer
	// than any weekend, in which everybody can be a substitute.
	Probation = 7 * 24 * time.Hour

	maxUnits      = 256
	maxMembers    = 8 // of one line
	freeTakeovers = 4 // for each line; see price

	// Members that are not proven may begin so many takes at once, and then one in each interval.
	takeBurst, takeInterval = 32, 15 * time.Minute

	provenAfter = time.Minute // of the first sender of a line
	floodMemory = time.Hour
)

// A member is a sender whose packets reach the venue's arbiter.
type member struct {
	moldcast.LineSender
	joined      moldcast.Instant // 0 if it is remembered or named
	active      moldcast.Instant
	firstUnit   uint32 // for which it has taken over
	messages    uint64 // as a substitute
	hasMessages bool
	hasEnded    bool // it has sent an End of Session
	hasTake     bool
	floods      bool
	wasStranger bool // it has sent beside the venue before it took over
	units       [maxUnits]newest
}

// newest describes the last packet of a member for one unit.
type newest struct {
	at      moldcast.Instant
	session moldcast.Session
	first   moldcast.Seq
	isBusy  bool // it has messages, or announces a new session
}

// unitOf returns an index of member.units. Each unit of a venue may have its own sender.
func (g *Gate) unitOf(id arbiter.ID) uint32 {
	if g.venue.Feed().Covers == feed.CoversUnit {
		return id.Unit % maxUnits
	}
	return 0
}

func newTakeLimit(f *feed.Properties) *rate.Limiter {
	if f.Covers == feed.CoversUnit { // Each unit begins a take every day.
		return rate.NewLimiter(rate.Every(takeInterval), maxUnits/2)
	}
	return rate.NewLimiter(rate.Every(takeInterval), takeBurst)
}

// remember adds the named and the stored senders. They count as alive at first, or a
// stranger could use each restart.
func (g *Gate) remember() {
	for line, addr := range g.cfg.Named {
		if addr.IsValid() {
			g.add(&member{LineSender: moldcast.LineSender{Addr: addr, Line: line}, hasMessages: true})
		}
	}
	for _, s := range g.cfg.Senders {
		if s.Line >= 0 && s.Line < len(g.cfg.Named) && !g.cfg.Named[s.Line].IsValid() {
			g.add(&member{LineSender: s, hasMessages: true, messages: 1 << uint(s.Weight) / 2})
		}
	}
}

// AppendSenders appends the known senders and the substitutes, oldest first. A sender
// of nothing but heartbeats is not worth remembering.
func (g *Gate) AppendSenders(list []moldcast.LineSender) []moldcast.LineSender {
	for _, m := range g.members {
		if m.hasMessages {
			list = append(list, m.LineSender)
		}
	}
	return list
}

func (g *Gate) member(addr netip.Addr, line int) *member {
	for _, m := range g.members {
		if m.Addr == addr && m.Line == line {
			return m
		}
	}
	return nil
}

func (g *Gate) isMember(addr netip.Addr) bool {
	return slices.ContainsFunc(g.members, func(m *member) bool { return m.Addr == addr })
}

func (g *Gate) isKnown(addr netip.Addr) bool {
	return slices.ContainsFunc(g.members, func(m *member) bool { return m.Addr == addr && !m.IsSubstitute() })
}

// isAtStart reports whether a line has no member, and the other lines have only new ones.
func (g *Gate) isAtStart(line int) bool {
	return !slices.ContainsFunc(g.members, func(m *member) bool { return m.Line == line || !g.within(m.joined, g.silence()) })
}

// memberFor returns the member that has sent p, or nil. A known sender may use any line.
func (g *Gate) memberFor(p *arbiter.Packet) *member {
	addr := p.Sender.Addr()
	m := g.member(addr, p.Line)
	if m == nil && g.isKnown(addr) {
		m = &member{LineSender: moldcast.LineSender{Addr: addr, Line: p.Line}, joined: g.now}
		g.add(m)
	}
	return m
}

// add makes m the newest member. On a full line it replaces a substitute, or else the oldest sender.
func (g *Gate) add(m *member) {
	ofLine := slices.DeleteFunc(slices.Clone(g.members), func(o *member) bool { return o.Line != m.Line })
	if len(ofLine) >= maxMembers {
		replaced := ofLine[max(0, slices.IndexFunc(ofLine, (*member).IsSubstitute))]
		g.remove(func(o *member) bool { return o == replaced })
	}
	m.active = g.now
	g.members = append(g.members, m)
}

func (g *Gate) remove(match func(*member) bool) { g.members = slices.DeleteFunc(g.members, match) }

// adopt makes the sender of a flow a member.
func (g *Gate) adopt(f *flow, hurry bool) {
	isBeside := g.isAliveElsewhere(f, g.waitOf(f, hurry))
	g.remove(func(m *member) bool {
		isOutvoted := m.IsSubstitute() && m.Line == f.line && !g.opposes(m, f)
		return isOutvoted || !m.hasMessages && !g.isAlive(m)
	})
	m := &member{LineSender: moldcast.LineSender{Addr: f.addr, Line: f.line}, joined: g.now}
	m.hasMessages = f.unopposed.data > 0
	m.wasStranger = f.recorded
	m.firstUnit = g.unitOf(f.id)
	if g.cfg.HasRecordings || !g.isAtStart(f.line) {
		m.Since = f.unopposed.since
		m.Beside = isBeside
	}
	g.add(m)
	g.takeovers.pay(g.now)
	if g.sighting.Addr == f.addr {
		g.sighting = Sighting{}
	}
}

func (g *Gate) isAlive(m *member) bool { return g.within(m.active, g.silence()) }

// precedes reports whether o is a substitute that came after m. The lines of one site begin together.
func (g *Gate) precedes(m, o *member) bool {
	since := m.Since
	if m.Line != o.Line {
		since += moldcast.Stamp(g.silence())
	}
	return m.Addr != o.Addr && o.CameAfter(since)
}

func (g *Gate) outranks(m, o *member) bool { return m.hasMessages && g.precedes(m, o) }

// mustYield reports whether a living sender has a better right to a session than m.
func (g *Gate) mustYield(m *member, id arbiter.ID) bool {
	if !m.IsSubstitute() {
		return false
	}
	if m.Beside && g.within(g.began, g.silence()) && !g.closing {
		return true // The venue has had no time to show itself.
	}
	return slices.ContainsFunc(g.members, func(o *member) bool { return g.precedes(o, m) && g.claims(o, m, id) })
}

// claims reports whether a member keeps a later one out of a session.
func (g *Gate) claims(senior, m *member, id arbiter.ID) bool {
	unit := g.unitOf(id)
	last := &senior.units[unit]
	silence := g.silence()
	if g.closing && last.isBusy {
		silence = fastSilence
	}
	isReplaced := !m.Beside && last.at <= m.joined && (senior.Line == m.Line || unit == m.firstUnit)
	switch {
	case !g.within(last.at, silence) || isReplaced:
		return false
	case !senior.hasMessages:
		return last.session == id.Session
	case last.isBusy || m.Beside:
		return true
	}
	// An idle old site does not interrupt a take that m has continued, or begun.
	if !g.venue.IsFollowedBy(id, m.Addr) {
		return true
	}
	return last.session == id.Session && !g.venue.Current(id).Knows(last.first)
}

// weigh counts the messages of a substitute. It ends the earlier substitutes that are silent and
// have sent less, so that a sender of the night has no claim against a venue that has moved.
func (g *Gate) weigh(m *member, p *arbiter.Packet) {
	m.messages += uint64(p.Msgs.Len())
	m.Weight = bits.Len64(m.messages)
	g.remove(func(o *member) bool {
		return o.IsSubstitute() && o.Weight < m.Weight && g.precedes(o, m) && !g.isAlive(o)
	})
}

// notePacket ends the substitute of m. An idle sender ends only a silent one.
func (g *Gate) notePacket(m *member, p *arbiter.Packet) {
	isData := p.Kind == moldcast.Data
	wasIdle := !m.hasMessages
	m.active = g.now
	m.hasMessages = m.hasMessages || isData
	m.hasEnded = m.hasEnded || p.Kind == moldcast.End
	isBusy := isData || p.First <= 1
	m.units[g.unitOf(p.ID())] = newest{g.now, p.Session, p.First, isBusy}
	if m.IsSubstitute() && isData && time.Duration(p.Stamp-m.Since) >= Probation {
		m.LineSender = moldcast.LineSender{Addr: m.Addr, Line: m.Line}
	}
	i := slices.IndexFunc(g.members, func(o *member) bool {
		return o.Line == m.Line && g.outranks(m, o) && (isBusy || !g.isAlive(o))
	})
	if i >= 0 {
		g.expel(g.members[i], wasIdle)
	}
}

// expel makes a member a stranger. What it has sent may have been the venue's, unless it
// has no message, or m is known to be false.
func (g *Gate) expel(m *member, isFalse bool) {
	g.remove(func(o *member) bool { return o == m || m.floods && o.Addr == m.Addr })
	for _, id := range slices.Backward(g.venue.Sessions()) {
		isEmpty := !slices.ContainsFunc(g.venue.TakesOf(id), (*arbiter.Take).HasMessages)
		if isFalse || isEmpty {
			g.disown(id, m.Addr)
		}
	}
}

// memberMayCreate limits the takes of all members that could be strangers. Even the first
// sender of a new channel can be one.
func (g *Gate) memberMayCreate(p *arbiter.Packet) bool {
	m := g.member(p.Sender.Addr(), p.Line)
	if m == nil {
		return !g.isFlooder(p.Sender.Addr())
	}
	hasSenior := slices.ContainsFunc(g.members, func(o *member) bool { return g.outranks(o, m) })
	isProven := !hasSenior && (m.hasEnded || !g.within(m.joined, provenAfter))
	if !isProven && m.hasTake && !g.newTakes.AllowN(time.Unix(0, int64(g.now)), 1) {
		m.floods = true
	}
	m.hasTake = true
	return !m.floods
}

func (g *Gate) expelFlooders() {
	maps.DeleteFunc(g.flooders, func(addr netip.Addr, _ moldcast.Instant) bool { return !g.isFlooder(addr) })
	if i := slices.IndexFunc(g.members, func(m *member) bool { return m.floods }); i >= 0 {
		m := g.members[i]
		g.flooders[m.Addr] = g.now
		g.sighting = Sighting{m.Addr, m.Line, g.now}
		g.expel(m, true)
		g.venue.RenewSessionLimit() // The flood has used it up.
	}
}

// isFlooder reports whether an address has begun more sessions than a venue would. Each
// flooder has paid a price, which bounds their number.
func (g *Gate) isFlooder(addr netip.Addr) bool { return g.within(g.flooders[addr], floodMemory) }

// lastOnLine returns when a member that opposes a flow has last sent on its line, or 0.
func (g *Gate) lastOnLine(f *flow) (last moldcast.Instant) {
	for _, m := range g.members {
		if m.Line == f.line && g.opposes(m, f) {
			last = max(last, m.active)
		}
	}
	return last
}

// opposes reports whether m keeps a flow out while it is alive. Two kinds of members have
// a right only to their own sessions: one that has never sent a message, and a former
// stranger if the flow continues where the venue has just stopped.
func (g *Gate) opposes(m *member, f *flow) bool {
	switch {
	case m.Addr == f.addr:
		return false
	case !m.hasMessages && f.hasMessages:
		return m.units[g.unitOf(f.id)].session == f.id.Session
	case m.wasStranger && g.within(m.joined, arbiter.CloseAfter) && g.continues(f):
		return g.venue.IsFollowedBy(f.id, m.Addr)
	}
	return true
}

// isAliveElsewhere reports whether the venue has sent the unit of a flow on another line
// within d. A new member does not count, because the lines of one site begin together.
func (g *Gate) isAliveElsewhere(f *flow, d time.Duration) bool {
	return slices.ContainsFunc(g.members, func(m *member) bool {
		isAlive := g.within(m.units[g.unitOf(f.id)].at, d) || m.joined == 0 && g.within(g.began, d)
		return m.Line != f.line && isAlive && !g.within(m.joined, g.silence()) && g.opposes(m, f)
	})
}
