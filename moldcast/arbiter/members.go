package arbiter

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
)

// This file has the members of a Gate: the known senders and their substitutes.

const (
	// Probation is the time after which a substitute becomes a known sender. It is longer
	// than any weekend, in which everybody can be a substitute.
	Probation = 7 * 24 * time.Hour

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
	hasMessages bool
	hasEnded    bool // it has sent an End of Session
	hasTake     bool
	floods      bool
}

func newTakeLimit(f feed.Properties) *rate.Limiter {
	if f.Covers == feed.CoversUnit { // Each unit begins a take every day.
		return rate.NewLimiter(rate.Every(takeInterval), maxSessions/2)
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
			g.add(&member{LineSender: s, hasMessages: true})
		}
	}
}

// Senders lists the known senders and the substitutes, oldest first.
func (g *Gate) Senders() []moldcast.LineSender {
	list := []moldcast.LineSender{}
	for _, m := range g.members {
		list = append(list, m.LineSender)
	}
	return list
}

// HasSenders reports whether Senders would return that list. It does not allocate.
func (g *Gate) HasSenders(list []moldcast.LineSender) bool {
	return slices.EqualFunc(g.members, list, func(m *member, s moldcast.LineSender) bool { return m.LineSender == s })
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

func (g *Gate) isNewLine(line int) bool {
	return !slices.ContainsFunc(g.members, func(m *member) bool { return m.Line == line })
}

// memberFor returns the member that has sent p, or nil. A known sender may use any line.
func (g *Gate) memberFor(p *Packet) *member {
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
func (g *Gate) adopt(f *flow) {
	g.remove(func(m *member) bool { return m.Line == f.line && !m.hasMessages })
	m := &member{LineSender: moldcast.LineSender{Addr: f.addr, Line: f.line}, joined: g.now, hasMessages: f.unopposed.data > 0}
	isLate := slices.ContainsFunc(g.members, func(o *member) bool { return !g.within(o.joined, g.silence()) })
	if g.cfg.HasRecordings || isLate || !g.isNewLine(f.line) {
		m.Since = f.unopposed.since
	}
	g.add(m)
	g.takeovers.pay(g.now)
	if g.sighting.Addr == f.addr {
		g.sighting = Sighting{}
	}
}

// outranks reports whether o is a substitute for m.
func (m *member) outranks(o *member) bool {
	return o.Line == m.Line && o.CameAfter(m.Since)
}

// hasLiveSenior reports whether a sender that m has replaced sends heartbeats again.
func (g *Gate) hasLiveSenior(m *member) bool {
	return slices.ContainsFunc(g.members, func(o *member) bool {
		return o.outranks(m) && o.active > max(g.began, m.joined) && g.within(o.active, g.silence())
	})
}

// notePacket ends the substitutes of m. A heartbeat ends only the silent ones, because an
// idle old site must not interrupt the recording of the new one.
func (g *Gate) notePacket(m *member, p *Packet) {
	isData := p.Kind == moldcast.Data
	m.active = g.now
	m.hasMessages = m.hasMessages || isData
	m.hasEnded = m.hasEnded || p.Kind == moldcast.End
	if m.IsSubstitute() && isData && time.Duration(p.Stamp-m.Since) >= Probation {
		m.Since = 0
	}
	i := slices.IndexFunc(g.members, func(o *member) bool {
		return m.outranks(o) && (isData || !g.within(o.active, g.silence()))
	})
	if i >= 0 {
		g.expel(g.members[i])
	}
}

// expel makes a member a stranger. What it has sent may have been the venue's, unless it
// floods or has sent no message.
func (g *Gate) expel(m *member) {
	g.remove(func(o *member) bool { return o == m || m.floods && o.Addr == m.Addr })
	for _, s := range slices.Backward(g.venue.sessions) {
		isEmpty := !slices.ContainsFunc(s.takes, func(t *Take) bool { return t.lowest != 0 })
		if m.floods || isEmpty {
			g.disown(s, m.Addr)
		}
	}
}

// memberMayCreate limits the takes of all members that could be strangers. Even the first
// sender of a new channel can be one.
func (g *Gate) memberMayCreate(p *Packet) bool {
	m := g.member(p.from.Addr, p.Line)
	if m == nil {
		return !g.isFlooder(p.from.Addr)
	}
	hasSenior := slices.ContainsFunc(g.members, func(o *member) bool { return o.outranks(m) })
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
		g.expel(m)
		g.venue.newSessions = newSessionLimit() // The flood has used it up.
	}
}

// isFlooder reports whether an address has begun more sessions than a venue would. Each
// flooder has paid a price, which bounds their number.
func (g *Gate) isFlooder(addr netip.Addr) bool { return g.within(g.flooders[addr], floodMemory) }

// lastOnLine returns when a member has last sent on the line of a flow, or 0.
func (g *Gate) lastOnLine(f *flow) (last moldcast.Instant) {
	for _, m := range g.members {
		if m.Line == f.line && m.Addr != f.addr {
			last = max(last, m.active)
		}
	}
	return last
}

// hasDoubtfulVenue reports whether the channel has known senders, and all are silent. A
// stranger may then be the real venue.
func (g *Gate) hasDoubtfulVenue() bool {
	hasKnown := slices.ContainsFunc(g.members, func(m *member) bool { return !m.IsSubstitute() })
	return hasKnown && !slices.ContainsFunc(g.members, func(m *member) bool { return !m.IsSubstitute() && g.within(m.active, g.silence()) })
}

// isAliveElsewhere reports whether the venue sends on another line what a flow claims to
// be. A new member does not count, because all lines of a site begin together.
func (g *Gate) isAliveElsewhere(f *flow) bool {
	hasMember := slices.ContainsFunc(g.members, func(m *member) bool {
		return m.Line != f.line && m.Addr != f.addr && g.within(m.active, g.silence()) && !g.within(m.joined, g.silence())
	})
	hasUnit := f.id.Unit == 0 || slices.ContainsFunc(g.venue.sessions, func(s *session) bool {
		return s.id.Unit == f.id.Unit && g.within(s.active, g.silence())
	})
	return hasMember && hasUnit
}
