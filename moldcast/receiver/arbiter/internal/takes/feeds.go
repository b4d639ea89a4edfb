package takes

import (
	"bytes"
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file has the routing rules for feeds other than MoldUDP64. They differ in three ways:
//
//   - A dated feed has no session names. The venue announces a sequence reset instead, which begins another take (the
//     recording of one run of its numbers). One line may lose that announcement, so a reset also applies to the other
//     lines.
//   - Some packets have no sequence number, or reuse the previous one. They are stored as control packets.
//   - A raw feed has no numbers at all, so its datagrams are numbered by arrival.
//
// A probation is a series of packets that waits for the decision about its take, and its target is the take that it is
// compared with. A sender is one address on one of the feed's redundant lines, and High is the next number expected of it.
//
// The Router assigns each packet to a take. r.Takes are the open takes, oldest first, and r.reset is the newest announced reset.
// A take's HighWaterMark is one past its highest known number. Comparing a packet with a take gives Same or Different if the
// take has stored messages with those numbers, and pr.same counts such equal packets of a probation.

const day = moldcast.Stamp(24 * time.Hour)

// A reset is the newest announcement of a venue that its numbers begin again.
type reset struct {
	target *merge.Take  // the take that it ends
	first  moldcast.Seq // where the numbers begin again
	at     moldcast.Instant
}

// announce notes a reset. A faster line may have lost it, and already be waiting in a probation.
func (r *Router) announce(announced reset) {
	r.reset = announced
	for _, snd := range r.senders {
		if pr := snd.probation; pr != nil && r.resets(snd, &pr.Packets[0].Packet) {
			pr.reset = true
		}
	}
}

// beganWith reports whether p is only a copy of the reset that has begun t, which may be nil.
func (r *Router) beganWith(t *merge.Take, p *merge.Packet) bool {
	if t == nil {
		return false
	}
	match := t.Compare(p)
	hasJustBegunThere := r.channel.Recent(t.Began) && continuity.Distance(t.First, p.First) <= merge.MaxRepeat
	// If there are no bytes to compare, it suffices that t has just begun at about the number of p.
	return match == merge.Same || match != merge.Different && hasJustBegunThere
}

// resets reports whether p is a reset, or follows one that only another line has delivered.
func (r *Router) resets(snd *sender, p *merge.Packet) bool {
	last := &r.reset
	if p.First == snd.High() { // p simply continues the numbers, even if it is marked as a reset.
		return false
	}
	if p.Reset {
		return true
	}
	// A line has just announced a reset of the take of snd. p follows it if p lies just above the new first number, and
	// cannot be the old numbers after a gap. "Just above" means within ConfirmPackets packets.
	announced := last.target != nil && last.target == snd.Take() && r.channel.Recent(last.at)
	leavesOldNumbers := last.first > snd.High() || p.First < snd.High()
	return announced && leavesOldNumbers && p.First >= last.first && snd.Near(p.First, last.first, ConfirmPackets)
}

// mayHideReset reports whether snd may have skipped to q because it lost a reset.
// In some feeds (ResetsUp), a reset may raise the numbers. A skip of a few packets is still treated as a plain gap.
func (snd *sender) mayHideReset(q moldcast.Seq, t *merge.Take) bool {
	if q <= t.HighWaterMark || !snd.channel.Feed.Dated() {
		return false
	}
	mayResetUp := snd.channel.Feed.ResetsUp && !snd.Near(q, t.HighWaterMark, continuity.NearPackets)
	// A very large skip is always suspect. A smaller one is only if several senders currently deliver t.
	return snd.channel.Jumps(q, t.HighWaterMark) || mayResetUp && t.Followers() > 1
}

// isOnSecondLine reports whether a slower line waits with the same first packet as pr, so that it is no damaged packet.
// Only a dated feed uses this, to store the beginning of a session at once.
func (r *Router) isOnSecondLine(pr *probation) bool {
	p := pr.Packets[0]
	if !r.channel.Feed.Dated() || p.Kind != moldcast.Data || pr.same > 0 {
		return false
	}
	return slices.ContainsFunc(r.senders, func(o *sender) bool {
		if o.probation == nil || o.Line == pr.sender.Line {
			return false
		}
		other := o.probation.Packets[0]
		later := cmp.Or(cmp.Compare(other.Stamp, p.Stamp), cmp.Compare(other.Line, p.Line)) > 0 // so that only one of the two is confirmed
		return later && other.First == p.First && bytes.Equal(other.Msgs.Framed(), p.Msgs.Framed())
	})
}

// begunElsewhere returns the take that another line has begun with the first packet of pr, or nil.
func (r *Router) begunElsewhere(pr *probation) *merge.Take {
	if !r.channel.Feed.Dated() || pr.Packets[0].match == merge.Same {
		return nil
	}
	for _, t := range slices.Backward(r.Takes) {
		if t == pr.target {
			break
		}
		if !t.IsDormant() && t.Compare(&pr.Packets[0].Packet) == merge.Same {
			return t
		}
	}
	return nil
}

// repeats reports whether p reuses the previous number of snd with other bytes,
// as the venue may do. Such a packet is kept without its number.
func (snd *sender) repeats(p *merge.Packet) bool {
	mayRepeat := p.Repeatable || p.First == snd.repeatable // p or the packet before it is of a kind whose number may be used twice.
	if !mayRepeat || p.Kind != moldcast.Data || snd.probation != nil {
		return false
	}
	// CME numbers its heartbeats, so one of them may be the first packet of a restart that is not lost.
	mayBeginTake := snd.channel.Feed.Counts == feed.CountsPackets && p.First <= 1+continuity.NearPackets
	if mayBeginTake && time.Duration(p.Stamp-snd.stamp) >= snd.channel.Heartbeat && !snd.channel.Offline {
		return false
	}
	at := snd.PresentOrLast()
	// p ends where the previous packet ended. Or it has the next number, which the new site may have used after a failover.
	atItsPlace := p.Range().Next == at.High() || p.Repeatable && p.First == at.High()
	return at.Take() != nil && atItsPlace && merge.MatchOf(at.Take().Writer.CompareRecent(p.First, p.Msgs)) == merge.Different
}

// routeUnnumbered keeps a packet that has no sequence number with the take that
// is being received.
func (r *Router) routeUnnumbered(snd *sender, p *merge.Packet) {
	if snd.probation != nil {
		snd.probation.Queue.Push(r.channel, p)
		return
	}
	t := r.targetOf(snd, p)
	if n := len(r.Takes); n > 0 && !r.Takes[n-1].HasStarted() { // The newest take still waits for its first numbered packet.
		t = r.Takes[n-1]
	}
	if t == nil || beginsNextDay(t, p) {
		if newest := r.newestNamed(r.channel.NameOf(p)); newest != nil {
			t = newest
		} else if created, _ := r.createTake(p, ""); created != nil {
			t = created
		}
	}
	if t == nil {
		r.channel.Drop(p)
		return
	}
	t.AcceptUnnumbered(snd.Sender, p)
}

// beginsNextDay reports whether p is reference data after the end of t. That may precede the first numbered message of a day.
func beginsNextDay(t *merge.Take, p *merge.Packet) bool {
	isImportedAgain := p.Timed() && t.TimeApart(p) == 0
	isOtherDay := p.Stamp/day != t.UnnumberedStamp/day
	return t.Ended && p.Kind == moldcast.Unsequenced && isOtherDay && !isImportedAgain
}

// newestNamed returns the newest open take with a name, or nil.
func (r *Router) newestNamed(name moldcast.Session) *merge.Take {
	for _, t := range slices.Backward(r.Takes) {
		if t.Name == name {
			return t
		}
	}
	return nil
}

// routeArrival gives a datagram of a raw feed the next number. Such a feed cannot
// show what was lost while moldtape was stopped. So a take begins at each start, and each day.
func (r *Router) routeArrival(p *merge.Packet) {
	p.Sender = netip.AddrPort{} // All senders share the numbers.
	snd := r.senderOf(p)
	if snd.Take() == nil || p.Stamp/day > snd.Take().FirstStamp/day {
		t, first := r.takeOfArrival(p)
		if t == nil {
			r.channel.Drop(p)
			return
		}
		snd.Follow(t, first, 0)
	}
	p.First = snd.High()
	r.accept(snd.Take(), snd, p)
	snd.AdvanceTo(p.First + 1)
}

// takeOfArrival returns the take that an import continues or repeats with p, or else a new one,
// and the number of p. The take is nil if none can be created.
func (r *Router) takeOfArrival(p *merge.Packet) (*merge.Take, moldcast.Seq) {
	for _, t := range slices.Backward(r.Takes) {
		if t.History.Place == nil { // Only an import sets Place.
			continue
		}
		if first := t.History.Place(p); first != 0 {
			return t, first
		}
	}
	p.First = 1
	t, _ := r.createTake(p, "")
	return t, 1
}

// Dropped skips the numbers of so many datagrams that this host has dropped on a raw line, so that the recording has a
// hole. It returns false if the line has no recording yet.
func (r *Router) Dropped(line int, datagrams uint64) (noted bool) {
	for _, snd := range r.senders {
		if snd.Line == line && snd.Take() != nil {
			snd.AdvanceTo(snd.High() + moldcast.Seq(datagrams))
			snd.Take().SkipTo(snd.High(), 0)
			noted = true
		}
	}
	return noted
}
