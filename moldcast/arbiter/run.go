package arbiter

import (
	"bytes"
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
)

const (
	maxJump        = 100_000 // messages above the head that need no confirmation
	maxBack        = 1000    // a step back by up to this many messages is not a restart
	maxRepeat      = 100     // the same in a short session, or after a pause
	confirmPackets = 16
	nearPackets    = 4                      // this many packets in a row may be lost by chance
	maxDelay       = 100 * time.Millisecond // of a packet that is only out of order
	maxEqual       = 8 << 20                // bytes of a run that only repeats stored messages
	packetCost     = 240                    // bytes of memory beside the messages
)

// A position is where a sender is in a take.
type position struct {
	take   *Take
	high   moldcast.Seq // one past its highest message
	passed moldcast.Seq // it has sent two packets at or above this
	newest moldcast.Seq // the first sequence of its newest packet
	port   uint16       // a restarted sender usually has another UDP port
	active moldcast.Instant
}

// A sender is one address on one line.
type sender struct {
	session *session
	line    int
	addr    netip.Addr
	since   moldcast.Instant // see seniorityOf
	position
	previous  position         // before its last restart
	last      position         // before its last pause
	stamp     moldcast.Stamp   // of its newest packet
	storedAt  moldcast.Instant // when it last delivered a new message
	messageAt moldcast.Instant // when it last delivered messages to a take, new or not
	run       *run             // nil unless packets wait for a decision
	rejected  *run             // the last one, without its packets
	size      int              // the most messages in one packet
	conflicts int              // packets with other bytes since its last equal one

	reportedTo *Take // see reportAddress

	stretch stretch
	suspect moldcast.DoubtReason // if set, its next new message makes a join with this reason
	report  report
	reached moldcast.Seq // the highest next number of its packets in its take
	denies  moldcast.Seq // the head that its heartbeat or end has contradicted, or 0

	repeatable bool // of its newest packet; see feed.Packet
}

// A queue holds copies of packets.
type queue struct {
	packets []*waitingPacket
	bytes   int
}

type waitingPacket struct {
	Packet
	match Match // with the home of its run
}

func (p *waitingPacket) hasMessages() bool { return p.Kind == moldcast.Data }

// Clone returns a copy that shares no bytes with p.
func (p *Packet) Clone() Packet {
	c := *p
	c.Msgs, c.Datagram = p.Msgs.Clone(), bytes.Clone(p.Datagram)
	if p.Origin != nil {
		c.Origin = new(*p.Origin)
	}
	return c
}

// Cost returns the bytes of memory that a copy of p needs.
func (p *Packet) Cost() int { return packetCost + len(p.Msgs.Framed()) + len(p.Datagram) }

// enqueue copies p. If memory is short it keeps only the first packet of a
// queue, so that the dropped ones become a gap.
func (a *Arbiter) enqueue(q *queue, p *Packet) {
	if a.waiting > maxWaiting && len(q.packets) > 0 {
		a.drop(&waitingPacket{Packet: *p})
		return
	}
	size := p.Cost()
	q.packets = append(q.packets, &waitingPacket{Packet: p.Clone()})
	q.bytes += size
	a.waiting += size
}

func (a *Arbiter) dequeue(q *queue) []*waitingPacket {
	packets := q.packets
	a.waiting -= q.bytes
	*q = queue{}
	return packets
}

// drop counts packets that could not be stored.
func (a *Arbiter) drop(packets ...*waitingPacket) {
	for _, p := range packets {
		a.Counters.Packets++
		a.Counters.QueueDropped += uint64(p.Msgs.Len())
		if p.Kind == moldcast.Unsequenced {
			a.Counters.QueueDropped++
		}
	}
}

// A run is a series of packets that does not simply continue a take.
type run struct {
	queue
	moldcast.Range       // from its lowest to its highest number
	home           *Take // the take that it would continue; nil in a new session
	sender         *sender
	from           moldcast.Seq
	port           uint16
	began, due     moldcast.Instant

	known    bool // its sender follows home
	stranger bool // home has had only other senders on its line
	newPort  bool // its sender used another port before a pause
	homeLive bool // home was receiving packets when the run began
	reset    bool // see Arbiter.resets
	proved   bool // a source of repairs holds both the run and its home

	// These count packets, and are the result of compare.
	compared, data, ends   int
	same, different, fills int
	agreeing               int  // equal packets since the last conflict
	streak                 int  // packets since the last equal or rival one
	consecutive            bool // one packet has exactly continued another
	doubted                bool // see Arbiter.doubt
	unread                 bool // the stored messages for a packet could not be read in time

	// A rival is a packet that continues home on the same line.
	rivals  int // since the last packet of the run
	rivalAt moldcast.Instant

	probe probe
}

// goesBack is GoesBack for numbers that may have rolled over.
func (a *Arbiter) goesBack(q, high moldcast.Seq) bool {
	if a.cfg.Feed.RollsOver && q > feed.Lap && q < high {
		q, high = feed.OnWire(q), high-q+feed.OnWire(q)
	}
	return GoesBack(q, high)
}

// GoesBack reports whether q is too far below high to be a standby's repetition.
// The first packets of a restart may be lost, so "from 1" means nearer to 1.
func GoesBack(q, high moldcast.Seq) bool {
	if q >= high {
		return false
	}
	nearStart := q <= max(1, high/4) || q <= high/2 && high-q > maxRepeat
	return high-q > maxBack || nearStart
}

func distance(a, b moldcast.Seq) moldcast.Seq { return max(a, b) - min(a, b) }

// near reports whether at most so many packets of snd lie between a and b.
func (snd *sender) near(a, b moldcast.Seq, packets int) bool {
	return distance(a, b) <= moldcast.Seq(packets*snd.size)
}

// route passes a packet to the take of its sender, or to a run.
func (a *Arbiter) route(s *session, p *Packet) {
	if a.cfg.Feed.Counts == feed.CountsArrivals {
		a.routeArrival(s, p)
		return
	}
	snd := a.senderOf(s, p)
	if snd == nil {
		a.Counters.WrongSession++
		return
	}
	if a.cfg.Feed.RollsOver && p.First != 0 {
		p.First = snd.home(p).number(p.First)
	}
	if snd.repeats(p) {
		p.Kind = moldcast.Unsequenced
		p.First = 0
		p.Msgs = moldcast.Messages{}
	}
	if p.First == 0 {
		a.routeUnnumbered(snd, p)
		return
	}
	snd.repeatable = p.Repeatable
	a.routeNumbered(snd, p)
}

func (a *Arbiter) routeNumbered(snd *sender, p *Packet) {
	if !a.screen(snd, p) {
		a.Counters.Packets++
		return
	}
	snd.size = max(snd.size, p.Msgs.Len())
	// During a pause the sender may have restarted. Arrival times show a pause
	// even if this process was suspended.
	if snd.take != nil && (!a.recent(snd.active) || a.paused(snd.stamp, p)) {
		snd.becomePaused()
	}
	snd.stamp = p.Stamp
	if snd.previous.take != nil && snd.run == nil {
		a.returnIfContinued(snd, p)
	}
	if snd.take != nil && !snd.runClaims(p) && a.continues(snd, p) {
		snd.take.accept(snd, p)
		return
	}
	if a.recognize(snd, p) {
		return
	}
	if r := snd.run; r != nil && a.breaksRun(r, p) {
		r.consecutive = false // Packets in random order are not a stream.
		a.decide(snd, true)
		if snd.run != r {
			a.route(snd.session, p)
			return
		}
	}
	a.hold(snd, p)
	a.decide(snd, false)
}

// becomePaused makes snd follow no take, and remembers where it was.
func (snd *sender) becomePaused() {
	snd.last = snd.position
	snd.position = position{}
	snd.previous = position{}
}

// breaksRun reports whether p lies too far from r to belong to it.
func (a *Arbiter) breaksRun(r *run, p *Packet) bool {
	return !r.sender.near(p.First, r.Next, confirmPackets) && (a.goesBack(p.First, r.Next) || a.jumps(p.First, r.Next))
}

func (a *Arbiter) paused(since moldcast.Stamp, p *Packet) bool {
	return since != 0 && time.Duration(p.Stamp-since) > a.Silence()
}

// senderOf finds or adds the sender of p. It returns nil if the table is full.
func (a *Arbiter) senderOf(s *session, p *Packet) *sender {
	for _, snd := range s.senders {
		if snd.line == p.Line && snd.addr == p.Sender.Addr() {
			return snd
		}
	}
	if len(s.senders) >= a.limits.senders {
		return nil
	}
	snd := &sender{session: s, line: p.Line, addr: p.Sender.Addr(), since: s.seniorityOf(p.Sender.Addr(), a.now)}
	s.senders = append(s.senders, snd)
	return snd
}

// returnIfContinued moves snd back to its previous take if p continues that one.
// The packet is then late, or the restart was only a few damaged packets.
func (a *Arbiter) returnIfContinued(snd *sender, p *Packet) {
	old := snd.previous
	q, samePort := old.take.number(p.First), old.port == snd.port
	switch {
	case !a.recent(old.active), samePort && snd.near(snd.high, old.high, nearPackets):
		snd.previous = position{} // The two takes cannot be distinguished any more.
	case p.Sender.Port() != old.port, !snd.near(q, old.high, confirmPackets):
	case samePort && (snd.near(p.First, snd.high, nearPackets) || distance(p.First, snd.high) < distance(q, old.high)):
	case old.take.end != 0 && q+moldcast.Seq(p.Msgs.Len()) > old.take.end:
	case MatchOf(old.take.rec.CompareRecent(q, p.Msgs)) != Different:
		p.First = q
		snd.position, snd.previous = old, snd.position
	}
}

// runClaims reports whether p belongs to the run of snd rather than to its take.
func (snd *sender) runClaims(p *Packet) bool {
	r, port := snd.run, p.Sender.Port()
	switch {
	case r == nil:
		return false
	case (port == r.port) != (port == snd.port):
		return port == r.port
	case r.different > 1 && r.rivals == 0 && snd.near(p.First, r.Next, nearPackets):
		return true
	}
	return distance(p.First, r.Next) <= distance(p.First, snd.high)
}

// continues reports whether p certainly belongs to the take of snd.
func (a *Arbiter) continues(snd *sender, p *Packet) bool {
	t := snd.take
	switch {
	case a.resets(snd, p):
		return false
	case a.goesBack(p.First, snd.high):
		// After a roll-over, even the first packet of a restart may fit a hole.
		return snd.run == nil && t.fitsHole(p) && (!a.cfg.Feed.RollsOver || p.First <= feed.Lap)
	case t.endsBefore(p):
		return false
	case a.mayHideReset(snd, p.First, t), t.skipsUnchecked(snd, p):
		return false
	case t.contradictsOlder(snd, p):
		return false
	case p.First > t.known && (p.Sender.Port() != snd.port || a.overdue(t.active)):
		return snd.near(p.First, t.known, nearPackets)
	}
	return !a.jumps(p.First, t.known)
}

// contradictsOlder reports whether snd goes back further than a standby, and has other bytes.
func (t *Take) contradictsOlder(snd *sender, p *Packet) bool {
	return p.Kind == moldcast.Data && p.First+maxRepeat < snd.high && MatchOf(t.rec.CompareRecent(p.First, p.Msgs)) == Different
}

func (a *Arbiter) jumps(q, head moldcast.Seq) bool {
	return q > head && q-head > a.limits.jump
}

// hold adds p to the run of snd, and begins one if necessary.
func (a *Arbiter) hold(snd *sender, p *Packet) {
	if snd.run == nil {
		a.beginRun(snd, p)
	} else if p.First == snd.run.Next {
		snd.run.consecutive = true
	}
	r := snd.run
	r.First = min(r.First, p.First)
	r.Next = max(r.Next, p.Range().Next)
	r.rivals = 0
	a.enqueue(&r.queue, p)
}

// beginRun gives snd an empty run for p, and converts p to the numbers of its home.
func (a *Arbiter) beginRun(snd *sender, p *Packet) {
	s := snd.session
	r := &run{
		sender: snd, home: snd.take, known: snd.take != nil,
		port: p.Sender.Port(), began: a.now, due: a.now.Add(2 * a.cfg.Heartbeat), reset: a.resets(snd, p),
	}
	switch {
	case r.known:
	case snd.last.take != nil && p.First == snd.last.high:
		r.home = snd.last.take
	default:
		r.home = s.nearest(p)
	}
	p.First = r.home.number(p.First)
	r.Range = p.Range()
	if t := r.home; t != nil {
		r.from = cmp.Or(snd.high, t.head)
		r.homeLive = a.recent(t.active) && !a.paused(t.lastStamp, p)
		r.newPort = snd.last.take == t && snd.last.port != r.port
		r.stranger = !snd.belongsTo(t) && len(t.sendersOn(snd.line)) > 0
		if !r.homeLive {
			t.confirmEnd()
		}
		r.continueRejected(snd.rejected)
	}
	if r.stranger && p.Kind != moldcast.Data { // Only the next packet of the established sender can outvote it.
		r.due = a.now.Add(2 * a.interval())
	}
	if p.Reset && !r.home.beganWith(p) {
		a.announce(s, reset{r.home, p.First, a.now})
	}
	snd.run = r
	snd.rejected = nil
	s.runs++
}

// continueRejected lets r inherit the evidence of a run that it exactly continues.
// On a very quiet feed, each packet of a restart arrives after the previous run was rejected.
// The same holds for a slow test sender beside the venue.
func (r *run) continueRejected(old *run) {
	if old != nil && old.home == r.home && old.Next == r.First && (r.stranger || r.home.active <= old.began) {
		r.First = old.First
		r.consecutive = true
		r.streak = old.streak
		r.different = old.different
	}
}

func (snd *sender) belongsTo(t *Take) bool { return snd.take == t || snd.last.take == t }

func (snd *sender) lastActive() moldcast.Instant { return max(snd.active, snd.last.active) }

func (a *Arbiter) endRun(snd *sender) []*waitingPacket {
	r := snd.run
	snd.run = nil
	snd.session.runs--
	return a.dequeue(&r.queue)
}

// Undecided reports whether a kill could lose packets of t, or of its successor. That is so
// while a run with new messages or unsequenced packets has waited for 10 ms or more.
func (t *Take) Undecided() bool {
	for _, snd := range t.session.senders {
		r := snd.run
		if r != nil && r.home == t && t.arbiter.now.Sub(r.began) >= undecidedAfter && slices.ContainsFunc(r.packets, t.lacks) {
			return true
		}
	}
	return false
}

// lacks reports whether p holds anything that t is not known to hold.
func (t *Take) lacks(p *waitingPacket) bool {
	if p.Kind != moldcast.Data {
		return p.Kind == moldcast.Unsequenced
	}
	return p.match != Same || t.firstNew(&p.Packet) != 0
}

// noteRival notes in each run on a line that the established stream continues with p. An old
// site may still send heartbeats, so those say nothing against the messages of another address.
func (s *session) noteRival(rival *sender, p *Packet, now moldcast.Instant) {
	for _, snd := range s.senders {
		r := snd.run
		if r == nil || snd.line != rival.line || r.home != rival.take {
			continue
		}
		if p.Kind == moldcast.Data || snd == rival || r.data == 0 {
			r.rivals++
			r.streak = 0
			r.rivalAt = now
		}
	}
}

// compare compares the new packets of r with its home. It returns false while
// the disk is being read, unless the decision cannot wait.
func (a *Arbiter) compare(r *run, force bool) bool {
	for _, p := range r.packets[r.compared:] {
		if p.Kind == moldcast.Data {
			p.match = r.home.compare(&p.Packet)
			if p.match == Pending && !force {
				return false
			}
			r.data++
			r.unread = r.unread || p.match == Pending
		}
		r.compared++
		if p.First == 0 {
			continue
		}
		r.streak++
		switch {
		case p.Kind == moldcast.End:
			r.ends++
		case p.match == Different:
			r.different++
			r.agreeing = 0
		case p.match == Same:
			a.agree(r)
		case r.home.fitsHole(&p.Packet):
			r.fills++
		}
	}
	return true
}

// unproven reports whether r repeats numbers, and none of them could be compared.
func (r *run) unproven() bool { return r.unread && r.same == 0 }

func (a *Arbiter) agree(r *run) {
	r.same++
	r.agreeing++
	if r.different < 2 {
		r.streak = 0
	}
	// A restarted sender may begin with the same messages. They are kept for its
	// take, and nothing new waits behind them.
	if r.same == r.data && r.bytes < maxEqual {
		r.due = a.now.Add(2 * a.cfg.Heartbeat)
	}
}

// sample compares both ends of r with a take.
func (r *run) sample(t *Take) (result Match) {
	n := min(len(r.packets), confirmPackets)
	for _, p := range slices.Concat(r.packets[:n], r.packets[max(n, len(r.packets)-n):]) {
		result = max(result, t.compare(&p.Packet))
	}
	return result
}
