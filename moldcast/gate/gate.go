package gate

import (
	"net/netip"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
)

const (
	reviewEvery = 25 * time.Millisecond
	day         = 24 * time.Hour
)

// Config configures a Gate.
type Config struct {
	Sink  arbiter.Sink // for the recordings of strangers
	Named []netip.Addr // for each line, the sender that the operator has named, or the zero address
	Room  func() bool  // reports whether the archive can take more than the live stream now

	// Senders is the last result of Gate.AppendSenders before a restart.
	Senders []moldcast.LineSender

	// HasRecordings says that the channel is not new. Without Senders, its first sender is
	// then only a substitute.
	HasRecordings bool
}

// Gate keeps the packets of strangers away from an Arbiter, and records them with a second
// one. The package comment has the rules. The owner of the Arbiter owns the Gate.
type Gate struct {
	// Strangers has the takes of strangers. It requests nothing, and has its own counters.
	Strangers *arbiter.Arbiter

	cfg   Config
	venue arbiter.Control
	apart arbiter.Control // of Strangers

	began, now moldcast.Instant

	roles      []role    // of the lines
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

// New puts a Gate before an Arbiter of a feed with sequence numbers. From then on, the
// packets of the lines must go to Gate.Offer.
func New(now moldcast.Instant, venue *arbiter.Arbiter, cfg Config) *Gate {
	g := &Gate{
		Strangers: venue.NewApart(cfg.Sink), cfg: cfg, began: now, now: now,
		roles:     make([]role, len(cfg.Named)),
		flooders:  map[netip.Addr]moldcast.Instant{},
		takeovers: price{free: freeTakeovers * len(cfg.Named)},
		flows:     flowTable{byKey: map[flowKey]*flow{}},
		share:     newShare(now),
	}
	g.venue = venue.Control(g.memberMayCreate)
	g.apart = g.Strangers.Control(g.strangerMayCreate)
	g.newTakes = newTakeLimit(g.venue.Feed())
	g.remember()
	return g
}

// silence is the time without a packet after which a sender is no longer alive. One lost
// heartbeat must not let a stranger in.
func (g *Gate) silence() time.Duration { return 2 * g.venue.Quiet() }

func (g *Gate) within(at moldcast.Instant, d time.Duration) bool {
	return at != 0 && g.now.Sub(at) < d
}

func (g *Gate) setNow(now moldcast.Instant) {
	g.now = now
	g.venue.SetNow(now)
	g.apart.SetNow(now)
}

// Offer is Arbiter.Offer. It reports whether the packet may be the venue's, so that its
// line is not silent.
func (g *Gate) Offer(now moldcast.Instant, p *arbiter.Packet) (ofVenue bool) {
	g.setNow(now)
	if !g.venue.Wants(p.Session) {
		g.venue.Counters.WrongSession++
		return true
	}
	return g.divert(p) || g.judge(p)
}

// judge is Offer for a packet of a live line.
func (g *Gate) judge(p *arbiter.Packet) (ofVenue bool) {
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
	mayTakeOver := !f.opposed && f.unopposed.packets > arbiter.StrayPackets
	return mayTakeOver || g.member(f.addr, f.line) != nil
}

// dropsFlood counts a packet of a flooder without copying it, unless its flow is recorded.
func (g *Gate) dropsFlood(p *arbiter.Packet) bool {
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
func (g *Gate) pass(m *member, p *arbiter.Packet) bool {
	id := p.ID()
	t := g.venue.Current(id)
	if m.IsSubstitute() && !g.permits(m, t, p) {
		return false
	}
	switch {
	case !g.venue.Has(id):
		g.closeStranger(keyOf(p)) // The sink may want to continue that take.
	case t == nil:
	case g.endedBefore(m, t, p):
		if p.Kind != moldcast.Data || t.IsCopy(p) {
			g.venue.Counters.StrangerPackets++
			return true
		}
		if t.Repairing() {
			return false
		}
		g.venue.CloseSession(id)
	case g.isUsurped(m, t, p):
		g.venue.CloseSession(id) // The sink then chooses the take anew.
	}
	g.share.earn(p)
	g.volume.add(g.now, p.Cost())
	g.venue.OfferFrom(m.LineSender, p)
	return true
}

// permits reports whether a substitute may pass p now.
func (g *Gate) permits(m *member, t *arbiter.Take, p *arbiter.Packet) bool {
	yields := g.mustYield(m, p.ID())
	if yields && !g.onlyFills(m, t, p) {
		return false
	}
	hasLiveSenior := slices.ContainsFunc(g.members, func(o *member) bool { return g.precedes(o, m) && g.isAlive(o) })
	m.Beside = yields || m.Beside && hasLiveSenior
	g.weigh(m, p)
	return true
}

// onlyFills reports whether p adds at most messages that the venue has announced. A substitute
// may do that on a line whose own sender is silent, because one line can move alone.
func (g *Gate) onlyFills(m *member, t *arbiter.Take, p *arbiter.Packet) bool {
	sharesLine := slices.ContainsFunc(g.members, func(o *member) bool {
		return o != m && o.Line == m.Line && o.active > g.began && g.isAlive(o)
	})
	return !sharesLine && t != nil && t.IsOnlyFilledBy(p)
}

// endedBefore reports whether p names a take that had ended when m took over.
func (g *Gate) endedBefore(m *member, t *arbiter.Take, p *arbiter.Packet) bool {
	if !t.Ended() || !m.CameAfter(t.HeadTime()) || t.Provenance().Stranger || g.venue.IsFollowedBy(p.ID(), m.Addr) {
		return false
	}
	return t.HasNameFor(p)
}

// isUsurped reports whether somebody else has begun t, and p must not be judged by it.
func (g *Gate) isUsurped(m *member, t *arbiter.Take, p *arbiter.Packet) bool {
	by := t.Provenance()
	switch {
	case !by.Sender.IsValid():
		return false
	case by.Stranger && !m.IsSubstitute():
		return true
	case t.ChosenFor().IsValid() && g.isMember(t.ChosenFor()), g.isMember(by.Sender):
		return false
	}
	return by.Stranger || p.First != 0 && !t.IsContinuedBy(p) && !t.IsCopy(p)
}

// disown marks the takes of a session as those of a stranger, and closes them. It does
// nothing if the session has another sender that is or was a member.
func (g *Gate) disown(id arbiter.ID, addr netip.Addr) {
	if !g.venue.IsLoaded(id) || !g.venue.IsFollowedBy(id, addr) {
		return
	}
	takes := g.venue.TakesOf(id)
	isForeign := func(t *arbiter.Take) bool { return t.Creator() != addr && t.Provenance().Sender != addr }
	if g.venue.HasSender(id, g.isMember) || slices.ContainsFunc(takes, isForeign) {
		return
	}
	for _, t := range takes {
		t.Recording().(arbiter.Attributed).SetProvenance(moldcast.Provenance{Sender: addr, Stranger: true})
		if g.isFlooder(addr) {
			t.NoteCut()
		}
	}
	g.venue.CloseSession(id)
}

func (g *Gate) closeStranger(k flowKey) {
	if g.apart.IsLoaded(k.sessionID()) {
		g.apart.CloseSession(k.sessionID())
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
		g.reviewRoles()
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
		if by, at := t.LastSender(); t.Provenance().Stranger && at > g.sighting.At {
			g.sighting = Sighting{by.Addr, by.Line, at}
		}
	}
}

// Close passes all waiting packets on. The caller then closes both arbiters.
func (g *Gate) Close(now moldcast.Instant) {
	g.setNow(now)
	g.closing = true
	g.reviewRoles()
	g.expelFlooders()
	g.reviewFlows()
}

// LastStranger returns the newest packet that was found to be of a stranger.
func (g *Gate) LastStranger() Sighting { return g.sighting }

// Undecided is Take.Undecided for the packets that wait in the Gate.
func (g *Gate) Undecided(t *arbiter.Take) bool {
	return !t.Ended() && slices.ContainsFunc(g.flows.list, func(f *flow) bool {
		return f.id == t.SessionID() && f.unopposed.data > 0 && len(f.waiting) > 0 && !f.recorded
	})
}

// Busy reports whether packets of a member still wait.
func (g *Gate) Busy() bool {
	return slices.ContainsFunc(g.flows.list, func(f *flow) bool {
		m := g.member(f.addr, f.line)
		return len(f.waiting) > 0 && m != nil && !g.mustYield(m, f.id)
	})
}
