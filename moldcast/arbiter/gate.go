package arbiter

import (
	"net/netip"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
)

// GateConfig configures a Gate.
type GateConfig struct {
	Sink  Sink         // for the recordings of strangers
	Named []netip.Addr // for each line, the sender that the operator has named, or the zero address
	Room  func() bool  // reports whether the archive can take more than the live stream now

	// Senders is the last result of Gate.AppendSenders before a restart.
	Senders []moldcast.LineSender

	// HasRecordings says that the channel is not new. Without Senders, its first sender is
	// then only a substitute.
	HasRecordings bool
}

// Attributed is a Recording that stores who has sent it. Both sinks of a Gate must return such ones.
type Attributed interface {
	Provenance() moldcast.Provenance
	SetProvenance(moldcast.Provenance)
}

// Gate keeps the packets of strangers away from an Arbiter, and records them with a second
// one. The package comment has the rules. The owner of the Arbiter owns the Gate.
type Gate struct {
	// Strangers has the takes of strangers. It requests nothing, and has its own counters.
	Strangers *Arbiter

	cfg   GateConfig
	venue *Arbiter

	began, now moldcast.Instant

	members    []*member // oldest first
	flooders   map[netip.Addr]moldcast.Instant
	takeovers  price
	newTakes   *rate.Limiter // of the members that are not proven
	flows      flowTable
	share      share
	volume     volume
	nextReview moldcast.Instant
	backlog    bool // some flows have more packets to pass on at once
	closing    bool
	sighting   Sighting
}

// A Sighting is a packet of a stranger.
type Sighting struct {
	Addr netip.Addr
	Line int
	At   moldcast.Instant // 0 if there was none
}

// NewGate puts a Gate before an Arbiter of a feed with sequence numbers. From then on, the
// packets of the lines must go to Gate.Offer.
func NewGate(now moldcast.Instant, venue *Arbiter, cfg GateConfig) *Gate {
	apart := venue.cfg
	apart.Gap.Sources = nil
	g := &Gate{
		Strangers: New(apart, cfg.Sink), cfg: cfg, venue: venue, began: now, now: now,
		flooders:  map[netip.Addr]moldcast.Instant{},
		takeovers: price{free: freeTakeovers * len(cfg.Named)},
		newTakes:  newTakeLimit(venue.cfg.Feed),
		flows:     flowTable{byKey: map[flowKey]*flow{}},
		share:     newShare(now),
	}
	venue.mayCreate = g.memberMayCreate
	g.Strangers.mayCreate = g.strangerMayCreate
	g.Strangers.bySender = true
	g.remember()
	return g
}

// silence is the time without a packet after which a sender is no longer alive. One lost
// heartbeat must not let a stranger in.
func (g *Gate) silence() time.Duration { return 2 * g.venue.quiet() }

func (g *Gate) within(at moldcast.Instant, d time.Duration) bool {
	return at != 0 && g.now.Sub(at) < d
}

func (g *Gate) setNow(now moldcast.Instant) {
	g.now = now
	g.venue.now = now
	g.Strangers.now = now
}

// Offer is Arbiter.Offer. It reports whether the packet may be the venue's, so that its
// line is not silent.
func (g *Gate) Offer(now moldcast.Instant, p *Packet) (ofVenue bool) {
	g.setNow(now)
	if !g.venue.wants(p.Session) {
		g.venue.Counters.WrongSession++
		return true
	}
	m := g.memberFor(p)
	if m != nil {
		g.notePacket(m, p)
	}
	if m != nil && !g.flows.hasWaiting(p) && g.pass(m, p) {
		return true
	}
	if g.dropsFlood(p) {
		return false
	}
	f := g.hold(p)
	g.advance(f)
	mayTakeOver := !f.opposed && f.unopposed.packets > strayPackets
	return mayTakeOver || g.member(f.addr, f.line) != nil
}

// dropsFlood counts a packet of a flooder without copying it, unless its flow is recorded.
func (g *Gate) dropsFlood(p *Packet) bool {
	k := keyOf(p)
	if !g.isFlooder(k.addr) {
		return false
	}
	if f := g.flows.byKey[k]; f != nil && f.recorded && !f.noted {
		return false
	}
	g.flooders[k.addr] = g.now
	g.sighting = Sighting{k.addr, k.line, g.now}
	g.venue.Counters.WrongSession++
	return true
}

// pass gives a packet of a member to the venue's arbiter. It returns false if the member
// has no right to that session.
func (g *Gate) pass(m *member, p *Packet) bool {
	s := g.venue.find(p.id())
	if m.IsSubstitute() && !g.permits(m, s, p) {
		return false
	}
	switch {
	case s == nil:
		g.closeStranger(keyOf(p)) // The sink may want to continue that take.
	case s.current == nil:
	case g.endedBefore(m, s, p):
		if p.Kind != moldcast.Data || s.current.isCopy(p) {
			g.venue.Counters.StrangerPackets++
			return true
		}
		if s.current.Repairing() {
			return false
		}
		g.venue.closeSession(s)
	case g.isUsurped(m, s.current, p):
		g.venue.closeSession(s) // The sink then chooses the take anew.
	}
	p.from = m.LineSender
	g.share.earn(p)
	g.volume.add(g.now, p.cost())
	g.venue.Offer(g.now, p)
	return true
}

// permits reports whether a substitute may pass p now.
func (g *Gate) permits(m *member, s *session, p *Packet) bool {
	yields := g.mustYield(m, p.id())
	if yields && !g.onlyFills(m, s, p) {
		return false
	}
	hasLiveSenior := slices.ContainsFunc(g.members, func(o *member) bool { return g.precedes(o, m) && g.isAlive(o) })
	m.Beside = yields || m.Beside && hasLiveSenior
	g.weigh(m, p)
	return true
}

// onlyFills reports whether p adds at most messages that the venue has announced. A substitute
// may do that on a line whose own sender is silent, because one line can move alone.
func (g *Gate) onlyFills(m *member, s *session, p *Packet) bool {
	sharesLine := slices.ContainsFunc(g.members, func(o *member) bool {
		return o != m && o.Line == m.Line && o.active > g.began && g.isAlive(o)
	})
	if sharesLine || s == nil || s.current == nil {
		return false
	}
	t := s.current
	if p.Kind != moldcast.Data {
		return t.isCopy(p)
	}
	q := t.number(p.First)
	precedesLateJoin := q < t.first && t.first > maxBack
	if precedesLateJoin || q+moldcast.Seq(p.Msgs.Len()) > t.known {
		return false
	}
	match := t.compare(p)
	return match == Same || match == Unknown
}

// endedBefore reports whether p names a take that had ended when m took over.
func (g *Gate) endedBefore(m *member, s *session, p *Packet) bool {
	t := s.current
	if !t.ended || !m.CameAfter(t.headStamp) || t.provenance().Stranger || s.isFollowedBy(m.Addr) {
		return false
	}
	return g.venue.idOf(s, p).Session == t.name
}

// isUsurped reports whether somebody else has begun t, and p must not be judged by it.
func (g *Gate) isUsurped(m *member, t *Take, p *Packet) bool {
	by := t.provenance()
	switch {
	case !by.Sender.IsValid():
		return false
	case by.Stranger && !m.IsSubstitute():
		return true
	case t.chosenFor.IsValid() && g.isMember(t.chosenFor), g.isMember(by.Sender):
		return false
	}
	return by.Stranger || p.First != 0 && !t.isContinuedBy(p) && !t.isCopy(p)
}

// disown marks the takes of a session as those of a stranger, and closes them. It does
// nothing if s is nil, or if it has another sender that is or was a member.
func (g *Gate) disown(s *session, addr netip.Addr) {
	if s == nil || !s.loaded || !s.isFollowedBy(addr) {
		return
	}
	hasMember := slices.ContainsFunc(s.senders, func(snd *sender) bool { return g.isMember(snd.addr) })
	isForeign := func(t *Take) bool { return t.creator != addr && t.provenance().Sender != addr }
	if hasMember || slices.ContainsFunc(s.takes, isForeign) {
		return
	}
	for _, t := range s.takes {
		t.rec.(Attributed).SetProvenance(moldcast.Provenance{Sender: addr, Stranger: true})
		if g.isFlooder(addr) {
			t.noteCut()
		}
	}
	g.venue.closeSession(s)
}

func (g *Gate) closeStranger(k flowKey) {
	if s := g.Strangers.find(k.sessionID()); s != nil && s.loaded {
		g.Strangers.closeSession(s)
	}
}

// Poll makes the decisions that are due, and returns when to call it again. Call it
// before each Arbiter.Poll.
func (g *Gate) Poll(now moldcast.Instant) moldcast.Instant {
	g.setNow(now)
	if now >= g.nextReview || g.backlog {
		g.nextReview = now.Add(reviewEvery)
		g.backlog = false
		g.share.refill(now)
		g.expelFlooders()
		g.reviewFlows()
		g.reviewTakes()
	}
	_, next := g.Strangers.Poll(now)
	switch {
	case g.backlog:
		return now.Add(time.Millisecond)
	case len(g.flows.list) > 0:
		return min(next, g.nextReview)
	}
	return next
}

// reviewTakes finds a substitute that uses the name of a recording that has ended.
func (g *Gate) reviewTakes() {
	for t := range g.venue.Takes {
		if t.provenance().Stranger && t.sender != nil && t.active > g.sighting.At {
			g.sighting = Sighting{t.sender.addr, t.sender.line, t.active}
		}
	}
}

// Close passes all waiting packets on. The caller then closes both arbiters.
func (g *Gate) Close(now moldcast.Instant) {
	g.setNow(now)
	g.closing = true
	g.expelFlooders()
	g.reviewFlows()
}

// LastStranger returns the newest packet that was found to be of a stranger.
func (g *Gate) LastStranger() Sighting { return g.sighting }

// Undecided is Take.Undecided for the packets that wait in the Gate.
func (g *Gate) Undecided(t *Take) bool {
	return !t.ended && slices.ContainsFunc(g.flows.list, func(f *flow) bool {
		return f.id == t.session.id && f.unopposed.data > 0 && len(f.waiting) > 0 && !f.recorded
	})
}

// Busy reports whether packets of a member still wait.
func (g *Gate) Busy() bool {
	return slices.ContainsFunc(g.flows.list, func(f *flow) bool {
		m := g.member(f.addr, f.line)
		return len(f.waiting) > 0 && m != nil && !g.mustYield(m, f.id)
	})
}

// noteSubstitute stores that t rests on the word of a substitute, before p is stored.
func (t *Take) noteSubstitute(p *Packet) {
	by := t.provenance()
	isNewEnd := p.Kind == moldcast.End && t.end == 0
	if !by.Substitute.IsValid() && (isNewEnd || t.firstNew(p) != 0) {
		by.Substitute = p.from.Addr
		t.rec.(Attributed).SetProvenance(by)
	}
}

// noteCut stores that the next packets of t are refused.
func (t *Take) noteCut() {
	if report := t.arbiter.cfg.Unchecked; report != nil {
		report(t.rec, moldcast.Doubt{Reason: moldcast.Dropped})
	}
}

func (t *Take) provenance() moldcast.Provenance { return t.rec.(Attributed).Provenance() }

// isCopy reports whether p tells nothing that t does not hold. t may be nil.
func (t *Take) isCopy(p *Packet) bool {
	switch {
	case t == nil || p.Kind == moldcast.Unsequenced:
		return false
	case p.First == 0:
		return true
	case p.Kind == moldcast.End:
		return p.First == t.end
	case p.Kind == moldcast.Heartbeat:
		q := t.number(p.First)
		return q <= t.known && !t.arbiter.goesBack(q, t.known)
	}
	same, _ := t.rec.CompareRecent(t.number(p.First), p.Msgs)
	return same == p.Msgs.Len()
}

// isContinuedBy reports whether p lies where a standby would continue t, which may be nil.
func (t *Take) isContinuedBy(p *Packet) bool {
	if t == nil || t.end != 0 || p.First == 0 {
		return false
	}
	q := t.number(p.First)
	return distance(q, t.known) <= maxBack && !t.arbiter.goesBack(q, t.known)
}

// isFollowedBy reports whether a take of s, which may be nil, has received packets of an address.
func (s *session) isFollowedBy(addr netip.Addr) bool {
	return s != nil && slices.ContainsFunc(s.senders, func(snd *sender) bool {
		return snd.addr == addr && (snd.take != nil || snd.last.take != nil)
	})
}
