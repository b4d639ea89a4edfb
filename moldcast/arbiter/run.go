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
	strayPackets   = 2       // this many packets may be forged
	confirmPackets = 16
	nearPackets    = 4                      // this many packets in a row may be lost by chance
	maxDelay       = 100 * time.Millisecond // of a packet that is only out of order
	maxEqual       = 8 << 20                // bytes of a run that only repeats stored messages
	packetCost     = 160                    // bytes of memory beside the messages

	creditPerPacket, maxCredit = 4, 4096 // requests
)

// A position is where a source is in a take.
type position struct {
	take   *Take
	high   moldcast.Seq // one past its highest message
	passed moldcast.Seq // it has sent two packets at or above this
	newest moldcast.Seq // the first sequence of its newest packet
	port   uint16       // a restarted sender usually has another UDP port
	active moldcast.Instant
}

// A source is one sender on one line.
type source struct {
	session *session
	line    int
	addr    netip.Addr
	position
	previous position         // before its last restart
	last     position         // before its last pause
	stamp    moldcast.Stamp   // of its newest packet
	storedAt moldcast.Instant // when it last delivered a new message
	run      *run             // nil unless packets wait for a decision
	rejected *run             // the last one, without its packets
	size     int              // the most messages in one packet
	disputed *moldcast.Piece  // see Take.dispute

	repeatable bool // of its newest packet; see feed.Packet

	// Its address may be forged. Until it has answered, it gets only a few requests
	// for each of its packets.
	answered bool
	credit   int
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

func (p *Packet) clone() Packet {
	c := *p
	c.Msgs, c.Datagram = p.Msgs.Clone(), bytes.Clone(p.Datagram)
	if p.Origin != nil {
		c.Origin = new(*p.Origin)
	}
	return c
}

// enqueue copies p. If memory is short it keeps only the first packet of a
// queue, so that the dropped ones become a gap.
func (a *Arbiter) enqueue(q *queue, p *Packet) {
	if a.waiting > maxWaiting && len(q.packets) > 0 {
		a.drop(&waitingPacket{Packet: *p})
		return
	}
	size := packetCost + len(p.Msgs.Framed()) + len(p.Datagram)
	q.packets = append(q.packets, &waitingPacket{Packet: p.clone()})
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
	sender         *source
	from           moldcast.Seq
	port           uint16
	began, due     moldcast.Instant

	known    bool // its source follows home
	stranger bool // home has had only other senders on its line
	newPort  bool // its source used another port before a pause
	homeLive bool // home was receiving packets when the run began
	reset    bool // see Arbiter.resets

	// These count packets, and are the result of compare.
	compared, data, ends   int
	same, different, fills int
	earlier                int  // packets of rejected runs that it continues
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

// goesBack reports whether q is too far below high to be a standby's repetition.
// The first packets of a restart may be lost, so "from 1" means nearer to 1.
func (a *Arbiter) goesBack(q, high moldcast.Seq) bool {
	if a.cfg.Feed.RollsOver && q > feed.Lap && q < high {
		q, high = feed.OnWire(q), high-q+feed.OnWire(q)
	}
	if q >= high {
		return false
	}
	nearStart := q <= max(1, high/4) || q <= high/2 && high-q > maxRepeat
	return high-q > maxBack || nearStart
}

func distance(a, b moldcast.Seq) moldcast.Seq { return max(a, b) - min(a, b) }

// near reports whether at most so many packets of src lie between a and b.
func (src *source) near(a, b moldcast.Seq, packets int) bool {
	return distance(a, b) <= moldcast.Seq(packets*src.size)
}

// route passes a packet to the take of its source, or to a run.
func (a *Arbiter) route(s *session, p *Packet) {
	if a.cfg.Feed.Counts == feed.CountsArrivals {
		a.routeArrival(s, p)
		return
	}
	src := a.source(s, p)
	if src == nil {
		a.Counters.WrongSession++
		return
	}
	if a.cfg.Feed.RollsOver && p.First != 0 {
		p.First = src.home(p).number(p.First)
	}
	if src.repeats(p) {
		p.Kind = moldcast.Unsequenced
		p.First = 0
		p.Msgs = moldcast.Messages{}
	}
	if p.First == 0 {
		a.routeUnnumbered(src, p)
		return
	}
	src.repeatable = p.Repeatable
	a.routeNumbered(src, p)
}

func (a *Arbiter) routeNumbered(src *source, p *Packet) {
	src.credit = min(src.credit+creditPerPacket, maxCredit)
	src.size = max(src.size, p.Msgs.Len())
	// During a pause the sender may have restarted. Arrival times show a pause
	// even if this process was suspended.
	if src.take != nil && (!a.recent(src.active) || a.paused(src.stamp, p)) {
		src.becomePaused()
	}
	src.stamp = p.Stamp
	if src.previous.take != nil && src.run == nil {
		a.returnIfContinued(src, p)
	}
	if src.take != nil && !src.runClaims(p) && a.continues(src, p) {
		src.take.accept(src, p)
		return
	}
	if a.recognize(src, p) {
		return
	}
	if r := src.run; r != nil && a.breaksRun(r, p) {
		r.consecutive = false // Packets in random order are not a stream.
		a.decide(src, true)
		if src.run != r {
			a.route(src.session, p)
			return
		}
	}
	a.hold(src, p)
	a.decide(src, false)
}

// becomePaused makes src follow no take, and remembers where it was.
func (src *source) becomePaused() {
	src.last = src.position
	src.position = position{}
	src.previous = position{}
}

// breaksRun reports whether p lies too far from r to belong to it.
func (a *Arbiter) breaksRun(r *run, p *Packet) bool {
	return !r.sender.near(p.First, r.Next, confirmPackets) && (a.goesBack(p.First, r.Next) || a.jumps(p.First, r.Next))
}

func (a *Arbiter) paused(since moldcast.Stamp, p *Packet) bool {
	return since != 0 && time.Duration(p.Stamp-since) > a.Silence()
}

// source finds or adds the source of p. In a full table it replaces one that
// follows no take. It returns nil if there is none.
func (a *Arbiter) source(s *session, p *Packet) *source {
	for _, src := range s.sources {
		if src.line == p.Line && src.addr == p.Sender.Addr() {
			return src
		}
	}
	if len(s.sources) >= maxSources && !a.cfg.Offline {
		i := slices.IndexFunc(s.sources, func(src *source) bool { return !a.recent(src.active) })
		if i < 0 {
			return nil
		}
		if s.sources[i].run != nil {
			a.reject(s.sources[i])
		}
		s.sources = slices.Delete(s.sources, i, i+1)
	}
	src := &source{session: s, line: p.Line, addr: p.Sender.Addr()}
	s.sources = append(s.sources, src)
	return src
}

// returnIfContinued moves src back to its previous take if p continues that one.
// The packet is then late, or the restart was forged.
func (a *Arbiter) returnIfContinued(src *source, p *Packet) {
	old := src.previous
	q, samePort := old.take.number(p.First), old.port == src.port
	switch {
	case !a.recent(old.active), samePort && src.near(src.high, old.high, nearPackets):
		src.previous = position{} // The two takes cannot be distinguished any more.
	case p.Sender.Port() != old.port, !src.near(q, old.high, confirmPackets):
	case samePort && (src.near(p.First, src.high, nearPackets) || distance(p.First, src.high) < distance(q, old.high)):
	case old.take.end != 0 && q+moldcast.Seq(p.Msgs.Len()) > old.take.end:
	case MatchOf(old.take.rec.CompareRecent(q, p.Msgs)) != Different:
		p.First = q
		src.position, src.previous = old, src.position
	}
}

// runClaims reports whether p belongs to the run of src rather than to its take.
func (src *source) runClaims(p *Packet) bool {
	r, port := src.run, p.Sender.Port()
	switch {
	case r == nil:
		return false
	case (port == r.port) != (port == src.port):
		return port == r.port
	case r.different > 1 && r.rivals == 0 && src.near(p.First, r.Next, nearPackets):
		return true
	}
	return distance(p.First, r.Next) <= distance(p.First, src.high)
}

// continues reports whether p certainly belongs to the take of src.
func (a *Arbiter) continues(src *source, p *Packet) bool {
	t := src.take
	switch {
	case a.resets(src, p):
		return false
	case a.goesBack(p.First, src.high):
		// After a roll-over, even the first packet of a restart may fit a hole.
		return src.run == nil && t.fitsHole(p) && (!a.cfg.Feed.RollsOver || p.First <= feed.Lap)
	case p.Last && p.First == t.end: // The venue repeats its last message with a new number.
		return true
	case t.end != 0 && p.First > t.end, t.ended && p.Range().Next > t.end:
		return false
	case a.mayHideReset(src, p.First, t):
		return false
	case p.First > t.known && (p.Sender.Port() != src.port || a.overdue(t.active)):
		return src.near(p.First, t.known, nearPackets)
	}
	return !a.jumps(p.First, t.known)
}

func (a *Arbiter) jumps(q, head moldcast.Seq) bool {
	return q > head && q-head > maxJump && !a.cfg.Offline
}

// hold adds p to the run of src, and begins one if necessary.
func (a *Arbiter) hold(src *source, p *Packet) {
	if src.run == nil {
		a.beginRun(src, p)
	} else if p.First == src.run.Next {
		src.run.consecutive = true
	}
	r := src.run
	r.First = min(r.First, p.First)
	r.Next = max(r.Next, p.Range().Next)
	r.rivals = 0
	a.enqueue(&r.queue, p)
}

// beginRun gives src an empty run for p, and converts p to the numbers of its home.
func (a *Arbiter) beginRun(src *source, p *Packet) {
	s := src.session
	r := &run{
		sender: src, home: src.take, known: src.take != nil,
		port: p.Sender.Port(), began: a.now, due: a.now.Add(2 * a.cfg.Heartbeat), reset: a.resets(src, p),
	}
	switch {
	case r.known:
	case src.last.take != nil && p.First == src.last.high:
		r.home = src.last.take
	default:
		r.home = s.nearest(p)
	}
	p.First = r.home.number(p.First)
	r.Range = p.Range()
	if t := r.home; t != nil {
		r.from = cmp.Or(src.high, t.head)
		r.homeLive = a.recent(t.active) && !a.paused(t.lastStamp, p)
		r.newPort = src.last.take == t && src.last.port != r.port
		r.stranger = !src.belongsTo(t) && slices.ContainsFunc(s.sources, func(o *source) bool { return o.line == src.line && o.belongsTo(t) })
		if !r.homeLive {
			t.confirmEnd()
		}
		r.continueRejected(src.rejected)
	}
	if p.Reset && !r.home.beganWith(p) {
		a.announce(s, reset{r.home, p.First, a.now})
	}
	src.run = r
	src.rejected = nil
	s.runs++
}

// continueRejected lets r inherit the evidence of a run that it exactly continues.
// On a very quiet feed, each packet of a restart arrives after the previous run was rejected.
func (r *run) continueRejected(old *run) {
	if old != nil && old.home == r.home && old.Next == r.First && r.home.active <= old.began {
		r.First = old.First
		r.consecutive = true
		r.earlier = old.earlier + old.compared
		r.streak = old.streak
		r.different = old.different
	}
}

func (src *source) belongsTo(t *Take) bool { return src.take == t || src.last.take == t }

func (a *Arbiter) endRun(src *source) []*waitingPacket {
	r := src.run
	src.run = nil
	src.session.runs--
	return a.dequeue(&r.queue)
}

// noteRival notes in each run on a line that the established stream continues.
func (s *session) noteRival(rival *source, now moldcast.Instant) {
	for _, src := range s.sources {
		if r := src.run; r != nil && src.line == rival.line && r.home == rival.take {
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
	if r.agreeing >= confirmPackets && r.different < 2 {
		r.different = 0 // One damaged packet among equal ones is not a restart.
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
