package gate

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
)

// The packets of an unknown sender wait in a flow until the members show whether they are alive.

const (
	maxFlows     = 1024
	flowSample   = 8        // A new flow replaces the smallest one in a sample of this size.
	maxFlowBytes = 64 << 20 // of all flows
	passAtOnce   = 1024     // packets of one flow, so that the live stream does not wait

	// More than this is passed on only as fast as the archive takes it.
	backlogBytes = 256 << 10

	// A fast feed fills the memory before a heartbeat is due. It counts as silent after this time.
	fastSilence = 250 * time.Millisecond

	// Messages that wait this long are reported, because they are not durable.
	reportAfter = 1500 * time.Millisecond

	takeoverPackets = 4 // Fewer packets are no stream.

	// staleBeats is how long an old site may still send heartbeats after the new one has continued.
	staleBeats = 10 * time.Second
)

type flowKey struct {
	id   arbiter.ID
	addr netip.Addr
	line int
}

func keyOf(p *arbiter.Packet) flowKey { return flowKey{p.ID(), p.Sender.Addr(), p.Line} }

// sessionID names the session in Gate.Strangers.
func (k flowKey) sessionID() arbiter.ID {
	k.id.Sender.Addr = k.addr
	return k.id
}

// A flow is what one unknown sender sends on one line under one session name.
type flow struct {
	flowKey
	waiting       []*heldPacket
	bytes         int
	packets       int
	began, active moldcast.Instant

	// unopposed counts the packets since the last one of a member on its line.
	unopposed struct {
		packets, data int
		since         moldcast.Stamp
		after         moldcast.Instant
	}

	hasMessages bool
	opposed     bool // it has sent something of its own beside a member
	echoes      bool // it has repeated a packet of the venue's take
	mirrors     bool // it has repeated messages
	allotment
}

type heldPacket struct {
	arbiter.Packet
	at moldcast.Instant
}

// A flowTable holds the flows in a fixed order, so that the decisions can be repeated.
type flowTable struct {
	list     []*flow
	byKey    map[flowKey]*flow
	bytes    int
	replaced int
}

func (t *flowTable) hasWaiting(p *arbiter.Packet) bool {
	if t.bytes == 0 {
		return false
	}
	f := t.byKey[keyOf(p)]
	return f != nil && len(f.waiting) > 0
}

// pop removes the oldest packet of f.
func (t *flowTable) pop(f *flow) {
	size := f.waiting[0].Cost()
	f.waiting[0] = nil
	f.waiting = f.waiting[1:]
	f.bytes -= size
	t.bytes -= size
}

// hold copies p into its flow.
func (g *Gate) hold(p *arbiter.Packet) *flow {
	f := g.flows.byKey[keyOf(p)]
	if f == nil {
		f = g.newFlow(keyOf(p))
	}
	f.waiting = append(f.waiting, &heldPacket{p.Clone(), g.now})
	f.hasMessages = f.hasMessages || p.Kind == moldcast.Data
	u := &f.unopposed
	if last := g.lastOnLine(f); u.packets == 0 || last > u.after {
		u.packets, u.data = 0, 0
		u.since = p.Stamp
		u.after = last
	}
	u.packets++
	if p.Kind == moldcast.Data || p.Kind == moldcast.Unsequenced {
		u.data++
	}
	f.packets++
	f.active = g.now
	f.bytes += p.Cost()
	g.flows.bytes += p.Cost()
	if g.flows.bytes > maxFlowBytes {
		g.spill()
	}
	return f
}

func (g *Gate) newFlow(k flowKey) *flow {
	t := &g.flows
	f := &flow{flowKey: k, began: g.now}
	if len(t.list) < maxFlows {
		t.list = append(t.list, f)
	} else {
		sample := t.list[t.replaced*flowSample%maxFlows:][:flowSample]
		smallest := slices.MinFunc(sample, func(a, b *flow) int {
			return cmp.Or(cmp.Compare(g.prospect(a), g.prospect(b)), cmp.Compare(a.packets, b.packets))
		})
		g.endFlow(smallest)
		sample[slices.Index(sample, smallest)] = f
		t.replaced++
	}
	t.byKey[k] = f
	return f
}

// endFlow refuses what still waits. The caller removes f from the list.
func (g *Gate) endFlow(f *flow) {
	for len(f.waiting) > 0 {
		g.refuse(f)
	}
	if f.recorded {
		g.closeStranger(f.flowKey)
	}
	delete(g.flows.byKey, f.flowKey)
}

// prospect ranks a flow by its chance to be the venue.
func (g *Gate) prospect(f *flow) (rank int) {
	if g.member(f.addr, f.line) != nil || g.continues(f) {
		rank += 2
	}
	if !f.opposed {
		rank++
	}
	return rank
}

// spill frees a sixteenth of the memory. It begins with the largest of the flows that have the least prospect.
func (g *Gate) spill() {
	const keep = maxFlowBytes / 16 * 15
	flows := slices.SortedStableFunc(slices.Values(g.flows.list), func(a, b *flow) int {
		return cmp.Or(cmp.Compare(g.prospect(a), g.prospect(b)), cmp.Compare(b.bytes, a.bytes))
	})
	for _, f := range flows {
		if g.flows.bytes > keep && g.continues(f) && g.mayTakeOver(f, true) {
			g.adopt(f, true)
		}
		for g.flows.bytes > keep && len(f.waiting) > 0 {
			if !g.passOldest(f) && !g.record(f, true) {
				g.refuse(f)
			}
		}
	}
}

// A volume counts the bytes of the venue in its last seconds.
type volume struct {
	since moldcast.Instant
	bytes int
	high  moldcast.Instant // when a second last had more than an eighth of maxFlowBytes
}

func (v *volume) add(now moldcast.Instant, bytes int) {
	if now.Sub(v.since) > time.Second {
		v.since = now
		v.bytes = 0
	}
	v.bytes += bytes
	if v.bytes > maxFlowBytes/8 {
		v.high = now
	}
}

func (v *volume) isHigh(now moldcast.Instant) bool {
	return v.high != 0 && now.Sub(v.high) < 3*time.Second
}

func (g *Gate) reviewFlows() {
	for _, f := range g.flows.list {
		g.advance(f)
	}
	g.flows.list = slices.DeleteFunc(g.flows.list, func(f *flow) bool {
		isOver := g.closing || !g.within(f.active, arbiter.CloseAfter+2*g.silence())
		if isOver {
			g.endFlow(f)
		}
		return isOver
	})
}

// advance passes on those packets of a flow about which enough is known.
func (g *Gate) advance(f *flow) {
	if g.mayTakeOver(f, g.closing) {
		g.adopt(f, g.closing)
	}
	for n := 0; len(f.waiting) > 0; n++ {
		if !g.closing && n >= passAtOnce {
			g.backlog = true
			return
		}
		if !g.step(f) {
			return
		}
	}
}

// step decides about the oldest packet of a flow. It returns false if that must wait.
func (g *Gate) step(f *flow) bool {
	p := f.waiting[0]
	isBacklog := g.member(f.addr, f.line) != nil && f.bytes > backlogBytes
	switch {
	case isBacklog && !g.closing && (!g.cfg.Room() || g.venue.Waiting() > backlogBytes):
		g.backlog = true
		return false
	case g.passOldest(f):
		return true
	case g.homeOf(f).IsCopy(&p.Packet) && (f.mirrors || !f.recorded), g.isSpareMark(f, p):
		g.dropCopy(f)
		return true
	}
	return g.isOfStranger(f, p) && g.record(f, g.closing)
}

// passOldest gives the oldest packet to the venue's arbiter if its sender is a member now.
func (g *Gate) passOldest(f *flow) bool {
	m := g.member(f.addr, f.line)
	if m == nil {
		return false
	}
	if f.recorded && !g.mustYield(m, f.id) {
		g.promote(f)
	}
	p := f.waiting[0].Packet
	p.Age += g.now.Sub(f.waiting[0].at)
	if !g.pass(m, &p) {
		return false
	}
	g.flows.pop(f)
	return true
}

// promote lets the venue's arbiter load the take that a flow has begun as a stranger.
func (g *Gate) promote(f *flow) {
	t := g.homeOf(f)
	if t != nil && !f.mirrors && !g.within(g.venue.LastPacket(f.id), g.venue.Quiet()) && !t.Repairing() {
		g.venue.CloseSession(f.id)
	}
	g.closeStranger(f.flowKey)
	f.allotment = allotment{}
}

// homeOf returns the venue's take with the name of a flow, or nil.
func (g *Gate) homeOf(f *flow) *arbiter.Take { return g.venue.Current(f.id) }

// isSpareMark reports whether a substitute's packet fills no gap, and the venue's own line
// has continued after it. That line has its own heartbeats and unsequenced packets.
func (g *Gate) isSpareMark(f *flow, p *heldPacket) bool {
	m := g.member(f.addr, f.line)
	isMark := p.Kind == moldcast.Heartbeat || p.Kind == moldcast.Unsequenced
	return isMark && m != nil && m.Beside && (g.closing || g.isAliveElsewhere(f, g.now.Sub(p.at)))
}

func (g *Gate) dropCopy(f *flow) {
	f.echoes = true
	f.mirrors = f.mirrors || f.waiting[0].Kind == moldcast.Data
	if g.lastOnLine(f) > f.began.Add(g.silence()) {
		g.noteStranger(f)
	}
	g.venue.Counters.StrangerPackets++
	g.flows.pop(f)
}

func (g *Gate) noteStranger(f *flow) {
	if f.active >= g.sighting.At {
		g.sighting = Sighting{f.addr, f.line, f.active}
	}
}

// continues reports whether the oldest packet of a flow would continue the venue's take.
func (g *Gate) continues(f *flow) bool {
	return len(f.waiting) > 0 && g.homeOf(f).IsContinuedBy(&f.waiting[0].Packet)
}

// mayTakeOver reports whether the sender of a flow becomes a member now. In a hurry, the
// packets cannot wait for the whole silence.
func (g *Gate) mayTakeOver(f *flow, hurry bool) bool {
	last := g.lastOnLine(f)
	if g.isFlooder(f.addr) || g.member(f.addr, f.line) != nil || last > f.unopposed.after {
		return false
	}
	wait := g.waitOf(f, hurry)
	isPresent := len(f.waiting) > 0 || f.echoes && g.within(f.active, wait)
	if g.within(last, wait) || !isPresent || f.unopposed.packets < g.priceOfTakeover(f) {
		return false
	}
	if g.isAliveElsewhere(f, wait) {
		return f.echoes || g.repeatsVenue(f)
	}
	isStream := f.unopposed.data > 0 && f.unopposed.packets >= takeoverPackets
	outlivesVenue := !f.recorded || f.mirrors || f.active.Sub(last) >= wait
	return g.isAtStart(f.line) || outlivesVenue && (isStream || g.continues(f))
}

// priceOfTakeover keeps the strangers of the night from blocking a move during the day.
func (g *Gate) priceOfTakeover(f *flow) (packets int) {
	packets = g.takeovers.packets(g.now)
	isDay := slices.ContainsFunc(g.members, func(m *member) bool { return !m.IsSubstitute() && g.within(m.active, arbiter.CloseAfter) })
	if isDay && g.continues(f) && !g.isAliveElsewhere(f, g.silence()) {
		return min(packets, arbiter.ConfirmPackets)
	}
	return packets
}

// waitOf returns how long the members must be silent before a flow takes over. So the flow
// that continues the venue's take comes first, and one that ran beside the venue comes last.
func (g *Gate) waitOf(f *flow, hurry bool) time.Duration {
	continues := f.mirrors || !f.recorded && g.continues(f)
	isUndisputed := f.unopposed.packets >= arbiter.ConfirmPackets && (f.mirrors || !f.opposed && !g.within(g.sighting.At, arbiter.CloseAfter))
	switch {
	case g.closing && continues && isUndisputed:
		return arbiter.TakeoverWait
	case hurry && continues && g.volume.isHigh(g.now):
		return fastSilence
	case f.opposed && !continues:
		return 2 * g.silence()
	case hurry:
		return g.venue.Heartbeat() * 5 / 4
	case continues:
		return g.silence()
	}
	return g.silence() + arbiter.MaxDelay
}

// repeatsVenue reports whether a flow has a copy. Its oldest packet may fill a gap, and its
// newest one may be ahead. For a slow line, it also reads the disk.
func (g *Gate) repeatsVenue(f *flow) bool {
	t := g.homeOf(f)
	if t == nil || len(f.waiting) == 0 {
		return false
	}
	oldest, middle := &f.waiting[0].Packet, &f.waiting[len(f.waiting)/2].Packet
	return t.IsCopy(oldest) || t.IsCopy(middle) || t.Holds(oldest)
}

// isOfStranger reports whether it is too late for p to become the venue's.
func (g *Gate) isOfStranger(f *flow, p *heldPacket) bool {
	last := g.lastOnLine(f)
	isAlive := g.within(f.active, g.silence())
	if f.hasMessages && !g.within(p.at, reportAfter) && g.member(f.addr, f.line) == nil {
		g.noteStranger(f)
	}
	if last > p.at.Add(arbiter.MaxDelay) {
		f.opposed = true
		mayOutlive := isAlive && g.isAhead(f) && g.within(p.at, staleBeats)
		return g.closing || !mayOutlive
	}
	isOld := !g.within(p.at, 2*g.silence()+arbiter.MaxDelay)
	if isOld {
		g.noteStranger(f)
	}
	// The heartbeats of a new site wait for its first messages.
	awaitsMessages := isAlive && f.unopposed.data < takeoverPackets && !f.recorded && !g.isAliveElsewhere(f, g.silence())
	hasMissedItsTurn := !isAlive && !g.within(last, 2*g.silence())
	return g.closing || g.isFlooder(f.addr) || isOld && !awaitsMessages || hasMissedItsTurn
}

// isAhead reports whether a flow continues the venue's take with messages that the members have not sent.
func (g *Gate) isAhead(f *flow) bool {
	t, p := g.homeOf(f), f.waiting[0]
	return g.continues(f) && t.IsExtendedBy(&p.Packet)
}
