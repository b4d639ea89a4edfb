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

// This file has the rules that MoldUDP64 does not need.

const (
	// maxRollOver is how many messages may be missing across a roll-over. After a
	// longer gap, the low numbers count as a restart.
	maxRollOver = 1 << 24

	// maxLineLag is how much later than another line a slow line of a file may deliver a packet.
	maxLineLag = time.Minute

	day = moldcast.Stamp(24 * time.Hour)
)

// venue reports whether the feed is not MoldUDP64.
func (a *Arbiter) venue() bool {
	return a.cfg.Feed.Name != "" && a.cfg.Feed.Name != moldcast.DefaultFeed
}

// idOf returns the ID under which the Sink stores what begins with p.
func (a *Arbiter) idOf(s *session, p *Packet) ID {
	id := s.id
	if a.cfg.Feed.Dated() {
		id.Session = a.cfg.Feed.DateName(id.Unit, p.Stamp)
	}
	return id
}

// number converts a sequence to the count of t, which continues after a roll-over.
// It accepts a number from the wire, or one in the count of any take.
func (t *Take) number(q moldcast.Seq) moldcast.Seq {
	if t == nil || !t.arbiter.cfg.Feed.RollsOver {
		return q
	}
	q = feed.OnWire(q)
	if t.known == 0 {
		return q
	}
	q += t.known - feed.OnWire(t.known)
	switch {
	case q < t.known && q+feed.Lap-t.known <= maxRollOver:
		return q + feed.Lap
	case q > max(t.known, feed.Lap) && q-t.known > feed.Lap/2:
		return q - feed.Lap // The packet is from before the roll-over.
	}
	return q
}

// beginsAfterRollOver reports whether the numbers have rolled over between a packet of a
// file and t. The packet cannot join t, because its number would have to be below 1.
func (t *Take) beginsAfterRollOver(p *Packet) bool {
	if !t.arbiter.cfg.Feed.RollsOver || p.Origin == nil || p.First == 0 || t.known == 0 {
		return false
	}
	farAbove := t.number(p.First) > t.known+feed.Lap/2
	later := p.timed() && time.Duration(p.Stamp-t.history.To) > maxLineLag
	return farAbove && !later
}

// home returns the take that the packets of snd are compared with, or nil.
func (snd *sender) home(p *Packet) *Take {
	if snd.run != nil {
		return snd.run.home
	}
	if t := cmp.Or(snd.take, snd.last.take); t != nil {
		return t
	}
	return snd.session.nearest(p)
}

// A reset is the newest announcement of a venue that its numbers begin again.
type reset struct {
	home  *Take // the take that it ends
	first moldcast.Seq
	at    moldcast.Instant
}

// announce notes a reset. A faster line may have lost it, and already be waiting in a run.
func (a *Arbiter) announce(s *session, announced reset) {
	s.reset = announced
	for _, snd := range s.senders {
		if r := snd.run; r != nil && a.resets(snd, &r.packets[0].Packet) {
			r.reset = true
		}
	}
}

// beganWith reports whether p is only a copy of the reset that has begun t, which may be nil.
func (t *Take) beganWith(p *Packet) bool {
	if t == nil {
		return false
	}
	match := t.compare(p)
	return match == Same || match != Different && t.arbiter.recent(t.began) && distance(t.first, p.First) <= maxRepeat
}

// resets reports whether p is a reset, or follows one that only another line has delivered.
func (a *Arbiter) resets(snd *sender, p *Packet) bool {
	r := &snd.session.reset
	if p.First == snd.high {
		return false
	}
	if p.Reset {
		return true
	}
	announced := r.home != nil && r.home == snd.take && a.recent(r.at)
	leavesOldNumbers := r.first > snd.high || p.First < snd.high
	return announced && leavesOldNumbers && p.First >= r.first && snd.near(p.First, r.first, confirmPackets)
}

// mayHideReset reports whether snd may have skipped to q because it lost a reset.
// A gap of a few packets is not delayed for that.
func (a *Arbiter) mayHideReset(snd *sender, q moldcast.Seq, t *Take) bool {
	if q <= t.known || !a.cfg.Feed.Dated() {
		return false
	}
	return a.jumps(q, t.known) || a.cfg.Feed.ResetsUp && !snd.near(q, t.known, nearPackets) && t.followers() > 1
}

// endsHome reports whether r begins with a reset that its home does not contain.
func (a *Arbiter) endsHome(r *run) bool {
	t := r.home
	if !r.reset || t.first == 0 || r.First == t.known || r.same > 0 {
		return false
	}
	// The line that began the take may have lost the reset.
	ownReset := r.First == t.first || r.First < t.first && t.first-r.First <= maxRepeat && a.recent(t.began)
	nextStart := r.data == 0 && (t.ended || a.nextDay(r))
	return (!ownReset || r.conflicts() || nextStart) && r.sample(t) != Same
}

// beginsBelow reports whether r begins a session of a dated feed, far below a take that
// was joined late. A new line of a new take may only be slow.
func (a *Arbiter) beginsBelow(r *run) bool {
	t := r.home
	if !a.cfg.Feed.Dated() || a.cfg.Offline {
		return false
	}
	farBelow := r.First == 1 && r.data > 0 && t.lowest > r.Next+maxBack
	return farBelow && (r.known || !a.recent(t.began))
}

// echoed reports whether a slower line waits with the same first packet as r. Only a
// dated feed uses this, to store the beginning of a session at once.
func (a *Arbiter) echoed(r *run) bool {
	p := r.packets[0]
	if !a.cfg.Feed.Dated() || p.Kind != moldcast.Data || r.same > 0 {
		return false
	}
	return slices.ContainsFunc(r.sender.session.senders, func(o *sender) bool {
		if o.run == nil || o.line == r.sender.line {
			return false
		}
		other := o.run.packets[0]
		later := cmp.Or(cmp.Compare(other.Stamp, p.Stamp), cmp.Compare(other.Line, p.Line)) > 0
		return later && other.First == p.First && bytes.Equal(other.Msgs.Framed(), p.Msgs.Framed())
	})
}

// begunElsewhere returns the take that another line has begun with the first packet of r, or nil.
func (a *Arbiter) begunElsewhere(r *run) *Take {
	if !a.cfg.Feed.Dated() || r.packets[0].match == Same {
		return nil
	}
	for _, t := range slices.Backward(r.sender.session.takes) {
		if t == r.home {
			break
		}
		if t.active != 0 && t.compare(&r.packets[0].Packet) == Same {
			return t
		}
	}
	return nil
}

// repeats reports whether p reuses the previous number of snd with other bytes,
// as the venue may do. Such a packet is kept without its number.
func (snd *sender) repeats(p *Packet) bool {
	if !p.Repeatable && !snd.repeatable || p.Kind != moldcast.Data || snd.run != nil {
		return false
	}
	at := &snd.position
	if at.take == nil {
		at = &snd.last
	}
	atItsPlace := p.Range().Next == at.high || p.Repeatable && p.First == at.high // The new site may have used that number.
	return at.take != nil && atItsPlace && MatchOf(at.take.rec.CompareRecent(p.First, p.Msgs)) == Different
}

// routeUnnumbered keeps a packet that has no sequence number with the take that
// is being received.
func (a *Arbiter) routeUnnumbered(snd *sender, p *Packet) {
	if snd.run != nil {
		a.enqueue(&snd.run.queue, p)
		return
	}
	s, t := snd.session, snd.home(p)
	if n := len(s.takes); n > 0 && s.takes[n-1].first == 0 {
		t = s.takes[n-1]
	}
	// Reference data may precede the first numbered message of a day.
	during := t != nil && p.timed() && t.apart(p) == 0 // A file is imported again.
	nextDay := t != nil && p.Kind == moldcast.Unsequenced && p.Stamp/day != t.unnumberedStamp/day
	if t == nil || t.ended && nextDay && !during {
		if newest := s.newestNamed(a.idOf(s, p).Session); newest != nil {
			t = newest
		} else if created, _ := a.createTake(s, p, ""); created != nil {
			t = created
		}
	}
	if t == nil {
		a.drop(&waitingPacket{Packet: *p})
		return
	}
	t.acceptUnnumbered(snd, p)
}

// newestNamed returns the newest open take with a name, or nil.
func (s *session) newestNamed(name moldcast.Session) *Take {
	for _, t := range slices.Backward(s.takes) {
		if t.name == name {
			return t
		}
	}
	return nil
}

func (t *Take) acceptUnnumbered(snd *sender, p *Packet) {
	t.arbiter.Counters.Packets++
	t.unnumberedAt = t.arbiter.now
	if p.Kind == moldcast.Unsequenced {
		t.unnumberedStamp = p.Stamp
	}
	t.measure(p, 0)
	next := t.known
	if snd.take == t { // A slower line has not reached the take's newest message.
		next = max(snd.high, snd.newest)
	} else if t.sender != nil && t.sender.line != snd.line && p.Stamp-t.firstStamp < moldcast.Stamp(maxDelay) {
		next = t.first // It has not reached the first message yet.
	}
	t.rec.Mark(moldcast.Mark{Kind: p.Kind, Next: next, Unnumbered: true, Stamp: p.Stamp, Line: uint8(p.Line), Datagram: p.Datagram})
}

// routeArrival gives a datagram of a raw feed the next number. Such a feed cannot
// show what was lost while moldtape was stopped. So a take begins at each start, and each day.
func (a *Arbiter) routeArrival(s *session, p *Packet) {
	p.Sender = netip.AddrPort{} // All senders share the numbers.
	snd := a.senderOf(s, p)
	if snd.take == nil || p.Stamp/day > snd.take.firstStamp/day {
		p.First = 1
		t := a.takeOfArrival(s, p)
		if t == nil {
			a.drop(&waitingPacket{Packet: *p})
			return
		}
		snd.position = position{take: t, high: 1}
	}
	p.First = snd.high
	snd.take.accept(snd, p)
	snd.high = p.First + 1
}

// takeOfArrival returns the take that p was imported into before, or else a new one.
// It returns nil if none can be created.
func (a *Arbiter) takeOfArrival(s *session, p *Packet) *Take {
	for _, t := range s.takes {
		if t.history.Holds != nil && t.history.Holds(p) {
			return t
		}
	}
	t, _ := a.createTake(s, p, "")
	return t
}

// Dropped reports that this host has dropped so many datagrams of a raw line. Their
// numbers are skipped, so that the recording has a hole. It returns false if the line has
// no recording yet.
func (a *Arbiter) Dropped(now moldcast.Instant, line int, datagrams uint64) (noted bool) {
	a.now = now
	for _, s := range a.sessions {
		for _, snd := range s.senders {
			if snd.line == line && snd.take != nil {
				snd.high += moldcast.Seq(datagrams)
				snd.take.skipTo(snd.high, 0)
				noted = true
			}
		}
	}
	return noted
}

// awaited reports whether t must stay open although it is silent. That is so if it
// waits for its first numbered packet, or if it holds the count of a raw feed.
func (t *Take) awaited() bool {
	s := t.session
	if t.arbiter.cfg.Feed.Counts == feed.CountsArrivals {
		return slices.ContainsFunc(s.senders, func(snd *sender) bool { return snd.take == t })
	}
	return t.first == 0 && t.unnumberedAt != 0 && t == s.takes[len(s.takes)-1]
}
