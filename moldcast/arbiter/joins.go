package arbiter

import (
	"cmp"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/joins"
)

// This file finds the unchecked joins. It sees each packet just before it is stored, so
// a wrong decision about a run cannot hide one. proofs.go ends them.

// A point is a place in a stream: the number that follows, and the time.
type point struct {
	next  moldcast.Seq
	stamp moldcast.Stamp
}

func (p *Packet) start() point  { return point{p.First, p.Stamp} }
func (p *Packet) finish() point { return point{p.Range().Next, p.Stamp} }
func (p *Packet) untimed() bool { return p.Origin != nil && p.Origin.Untimed }

// A stretch is a series of packets of one sender, which had no time to restart in between.
type stretch struct {
	take   *Take
	end    point
	from   moldcast.Seq // its first message that the take holds, or 0
	linked bool         // its messages need no further proof
}

// interval is the longest time between two packets of an idle sender.
func (a *Arbiter) interval() time.Duration { return max(a.cfg.Heartbeat, a.cfg.Feed.Quiet) }

// quiet is that interval with a margin.
func (a *Arbiter) quiet() time.Duration { return a.interval() * 5 / 4 }

// noRestart reports whether snd had no time to restart between two points.
func (t *Take) noRestart(snd *sender, from, to point) bool {
	pause := time.Duration(to.stamp - from.stamp).Abs()
	switch {
	case to.next < from.next:
		return false
	case to.next == from.next:
		return pause < NewDay || from.stamp == 0
	case snd.near(from.next, to.next, nearPackets):
		return pause <= t.arbiter.quiet()
	}
	return pause <= maxDelay
}

// inStretch reports whether p continues the stretch of snd. A long skip never does,
// because the packet before it may have been a late copy from before a restart.
func (t *Take) inStretch(snd *sender, p *Packet) bool {
	s := &snd.stretch
	switch {
	case s.take != t:
		return false
	case p.untimed():
		return p.First >= s.end.next
	}
	return snd.near(s.end.next, p.First, nearPackets) && t.noRestart(snd, s.end, p.start())
}

// followsEdge reports whether p continues the newest packet of t without a proof.
func (t *Take) followsEdge(snd *sender, p *Packet) bool {
	switch {
	case t.lowest == 0:
		return true
	case p.untimed():
		return p.First == t.edge.next
	case p.First < t.edge.next: // A heartbeat has overtaken it.
		return p.First >= t.head && time.Duration(p.Stamp-t.edge.stamp).Abs() <= maxDelay
	case t.edgeAt == 0 && !t.arbiter.cfg.Offline && !snd.near(t.edge.next, p.First, nearPackets):
		return false // The time of a stored message may be estimated.
	}
	return t.noRestart(snd, t.edge, p.start())
}

// skipsUnchecked reports whether p has new messages above a skip that needs a proof.
func (t *Take) skipsUnchecked(snd *sender, p *Packet) bool {
	if p.Kind != moldcast.Data || p.First <= t.edge.next || p.First < t.head {
		return false
	}
	linked := snd.stretch.linked && t.inStretch(snd, p)
	return !linked && !t.followsEdge(snd, p)
}

// link adds p to the stretch of snd, and reports the join that its messages make.
// equal says that p repeats a stored message.
func (t *Take) link(snd *sender, p *Packet, equal bool) {
	if t.arbiter.cfg.Feed.Counts == feed.CountsArrivals {
		return // The numbers are our own.
	}
	s := &snd.stretch
	if !t.inStretch(snd, p) {
		isDuplicate := equal && s.take == t && p.Range().Next == s.end.next
		if !isDuplicate {
			*s = stretch{take: t}
		}
	}
	s.end = p.finish()
	switch {
	case p.Kind != moldcast.Data:
		s.linked = s.linked || t.followsEdge(snd, p)
		if !s.linked && p.First > t.known {
			t.distrust() // The sources may have restarted with the sender.
		}
	case equal || p.proved:
		snd.suspect = ""
		s.include(p)
	case t.firstNew(p) != 0:
		if t.goesBackInEmpty(p) {
			t.noteReplaced()
		}
		t.noteJoinOf(snd, p)
		s.include(p)
	}
	raisesHead := p.Kind == moldcast.Data && s.end.next > t.head
	if s.linked && (raisesHead || s.end.next >= t.edge.next) {
		t.edge = s.end
		t.edgeAt = t.arbiter.now
	}
}

// goesBackInEmpty reports whether p fills a take that has only a hole, after a pause.
func (t *Take) goesBackInEmpty(p *Packet) bool {
	isLate := time.Duration(p.Stamp-t.edge.stamp) > maxDelay
	return t.lowest == 0 && !t.arbiter.cfg.Offline && p.First < t.known && t.first < t.known && isLate
}

// noteReplaced reports that the bounds of an empty take may be from before a restart.
// No stored message is left that could prove the opposite.
func (t *Take) noteReplaced() {
	t.noteUnchecked(moldcast.Replaced, moldcast.Range{First: t.first, Next: t.known})
}

// unlinkLines makes the next message of each line need a proof.
func (t *Take) unlinkLines() {
	t.edge = point{}
	for _, snd := range t.session.senders {
		if snd.stretch.take == t {
			snd.stretch = stretch{}
		}
	}
}

func (s *stretch) include(p *Packet) {
	s.from = cmp.Or(s.from, p.First)
	s.linked = true
}

// firstNew returns the first message of p that t would store, or 0.
func (t *Take) firstNew(p *Packet) moldcast.Seq {
	r := p.Range()
	r.First = max(r.First, t.floor, t.history.Pruned)
	switch {
	case r.Empty():
		return 0
	case r.First >= t.head || r.First < t.lowest:
		return r.First
	}
	if missing, _ := t.gaps.Missing(r); !missing.Empty() {
		return missing.First
	}
	if r.Next > t.head {
		return t.head
	}
	return 0
}

// noteJoinOf reports a join for the new messages of p, unless they need no proof.
func (t *Take) noteJoinOf(snd *sender, p *Packet) {
	reason := snd.suspect
	snd.suspect = ""
	if reason == "" && !snd.stretch.linked {
		reason = t.reasonToDoubt(snd, p)
	}
	if j := t.lateJoinOf(snd.stretch.from); reason == "" && j != nil && p.First > j.Last() {
		reason = moldcast.Late // The sender has lost the packet that would have proved j, or shown a conflict.
		snd.stretch.from = 0
	}
	if reason != "" {
		t.noteUnchecked(reason, t.joinAt(t.firstNew(p)))
	}
}

// lateJoinOf returns the open join behind which q has arrived late, or nil.
func (t *Take) lateJoinOf(q moldcast.Seq) *joins.Join {
	open := t.joins.Joins()
	mayBeInside := t.joins.Reaches(q + 1) // A live stream is usually above all joins.
	for i := 0; mayBeInside && i < len(open); i++ {
		if j := &open[i]; j.Reason == moldcast.Late && j.Range.Contains(q) && q != j.Last() {
			return j
		}
	}
	return nil
}

// reasonToDoubt judges the new messages of p by their place and time. It returns "" if
// they need no proof.
func (t *Take) reasonToDoubt(snd *sender, p *Packet) moldcast.DoubtReason {
	q := t.firstNew(p)
	switch {
	case t.followsEdge(snd, p), t.compare(p) == Same:
		return ""
	case q >= t.head && p.First >= t.edge.next:
		return moldcast.Skipped
	case q >= t.head:
		return moldcast.Late
	}
	hole := t.holeAt(q)
	followsLower := hole.Before != 0 && t.noRestart(snd, point{hole.Range.First, hole.Before}, p.start())
	leadsToUpper := t.noRestart(snd, p.finish(), point{hole.Range.Next, hole.After})
	switch {
	case !inTime(p, hole), t.lateJoinOf(hole.Range.Next) != nil:
		return moldcast.Late
	case followsLower, leadsToUpper:
		return ""
	}
	return moldcast.Skipped
}

// inTime reports whether p arrived between the neighbours of a hole, or was only out of order.
func inTime(p *Packet, hole moldcast.Hole) bool {
	const margin = moldcast.Stamp(maxDelay)
	return !p.untimed() && p.Stamp >= hole.Before-margin && p.Stamp <= hole.After+margin
}

// holeAt returns the missing range around q, which must be missing and below the head.
func (t *Take) holeAt(q moldcast.Seq) moldcast.Hole {
	if q < t.lowest {
		return moldcast.Hole{Range: moldcast.Range{First: q, Next: t.lowest}, After: t.lowestStamp}
	}
	return t.gaps.Hole(q)
}

// joinAt returns the range from the new message q to its stored neighbour.
func (t *Take) joinAt(q moldcast.Seq) moldcast.Range {
	if q >= t.head {
		return moldcast.Range{First: max(t.head, 2) - 1, Next: q + 1}
	}
	return t.joins.Link(moldcast.Only(q), max(t.holeAt(q).Range.Next, q))
}

// noteConflict reports that snd has other bytes for stored messages in r. The join grows
// when snd delivers a new message, so that it includes both sides.
func (t *Take) noteConflict(snd *sender, r moldcast.Range) {
	snd.suspect = moldcast.Conflict
	snd.stretch = stretch{}
	r.First = max(r.First-1, t.lowest)
	r.Next = min(r.Next, t.head)
	if !r.Empty() {
		t.noteUnchecked(moldcast.Conflict, r)
	}
}
