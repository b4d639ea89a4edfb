package continuity

import (
	"iter"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the rule for live packets. It decides whether the sender may have restarted before a packet, so that the
// recording would join two takes (two runs of the sender with the same numbers). Such a place becomes a discontinuity. The
// head is one past the highest stored message. A line is one of the redundant copies of the feed.
//
// The two sides of a discontinuity are the first and the last message of its range. Its reason says where it came from:
// Skipped is a jump above the head, Late a packet that came too late for its hole, Source a repair, and Conflict other
// bytes for a stored message.
//
// A discontinuity is open until a proof ends it: evidence that both sides are of one take, such as one sender that delivers
// both with the stored bytes.

const (
	// NewDay is the silence after which even the next number needs a proof.
	NewDay = moldcast.NewDay

	// ReorderWindow is the longest delay of a packet that is only out of order. No sender restarts in so short a time.
	ReorderWindow = 100 * time.Millisecond

	// reorderWindowInStream replaces ReorderWindow while the sender continues the take without a pause.
	reorderWindowInStream = time.Second

	// NearPackets is how many packets in a row may be lost by chance.
	NearPackets = 4
)

// A Packet is a packet of a line, with the numbers of its take. The range of a heartbeat or an end is empty.
type Packet struct {
	moldcast.Range
	Msgs      moldcast.Messages
	Stamp     moldcast.Stamp
	IsUntimed bool // It is from a file without times.
}

// A point is a place in a stream: the number that follows, and the time.
type point struct {
	next  moldcast.Seq
	stamp moldcast.Stamp
}

func (p *Packet) start() point  { return point{p.First, p.Stamp} }
func (p *Packet) finish() point { return point{p.Next, p.Stamp} }

// A Sender is what Lines knows about one address on one line.
type Sender struct {
	size      int                  // the most messages in one packet
	suspicion moldcast.DoubtReason // if set, its next new message makes a discontinuity with this reason
	stretch   stretch              // its latest packets
	inTake    moldcast.Stamp       // when it last continued the newest message, or repeated a stored one
}

// NewSender returns a Sender whose packets have had up to size messages.
func NewSender(size int) Sender { return Sender{size: size} }

// Size returns the most messages that one packet of snd has had.
func (snd *Sender) Size() int { return snd.size }

// NoteSize notes a packet with so many messages.
func (snd *Sender) NoteSize(messages int) { snd.size = max(snd.size, messages) }

// Suspect makes the next new message of snd open a discontinuity, unless snd repeats a stored one first.
func (snd *Sender) Suspect(reason moldcast.DoubtReason) { snd.suspicion = reason }

// ClearSuspicion undoes Suspect.
func (snd *Sender) ClearSuspicion() { snd.suspicion = "" }

// Interrupt makes the next packet of snd need its own evidence.
func (snd *Sender) Interrupt() { snd.stretch = stretch{} }

// Distance returns the difference of two numbers.
func Distance(a, b moldcast.Seq) moldcast.Seq { return max(a, b) - min(a, b) }

// Near reports whether at most so many packets of snd lie between a and b.
func (snd *Sender) Near(a, b moldcast.Seq, packets int) bool {
	return Distance(a, b) <= moldcast.Seq(packets*snd.size)
}

// LowestNear returns the lowest number from which snd may have skipped to q by chance.
func (snd *Sender) LowestNear(q moldcast.Seq) moldcast.Seq {
	return q - min(q, moldcast.Seq(NearPackets*snd.size))
}

// A stretch is a series of packets of one sender that follow each other too closely for a restart in between. All of them
// are of one take, so evidence for one packet holds for the whole stretch.
type stretch struct {
	rule       *Lines       // identifies the take that it belongs to
	generation int          // Lines.generation when the stretch began
	end        point        // after its newest packet
	from       moldcast.Seq // its first message that the take holds, or 0
	linked     bool         // It is connected to the take, so its messages need no further proof.

	// isSteady says that the sender has not paused since it last sent messages, or announced the highest known number.
	// It has a meaning only while the take is empty.
	isSteady bool

	unbroken moldcast.Range // its latest messages that the take holds, if it has lost none between them
}

// include adds p, whose messages the take holds or is about to store.
func (s *stretch) include(p *Packet) {
	if s.from == 0 {
		s.from = p.First
	}
	if p.First != s.unbroken.Next {
		s.unbroken.First = p.First
	}
	s.unbroken.Next = p.Next
	s.linked = true
}

// Lines opens and ends the discontinuities between the packets of the lines of one take.
//
// A restart takes time, and shows in the numbers unless packets are lost. So new messages need no proof if they follow the
// take closely enough in number and time. Suppose that the head is 100, and a heartbeat is due each second:
//
//	100, an hour later    has the next number, and needs no proof
//	102, 1 s later        skips a few packets within a heartbeat interval, which is ordinary loss
//	9000, 50 ms later     follows too soon for a restart
//	9000, a minute later  may be from a restart; 99..9000 becomes a discontinuity
//
// Lines sees each packet just before it is stored, after the router has chosen its take. So a wrong decision of the router
// cannot hide a discontinuity.
type Lines struct {
	table   *Table                                             // the open discontinuities of the take, which Lines adds to and ends
	extent  *Extent                                            // what the take has stored, and its holes; Lines only reads it
	isEqual func(first moldcast.Seq, m moldcast.Messages) bool // compares messages with the stored ones
	quiet   time.Duration                                      // the longest pause of an idle sender
	offline bool                                               // The packets are from files.

	edge       point // the place after the newest packet that needs no further proof
	isEdgeLive bool  // A packet has set edge, and not the archive.
	generation int   // counts the calls of Unlink, which make all earlier stretches invalid

	// replaced is the range that a source has begun to supply while the lines were silent, and idleUntil is the time of the last
	// heartbeat that has announced its end. The range is empty once the lines have delivered anything else.
	replaced  moldcast.Range
	idleUntil moldcast.Stamp
}

// NewLines returns the rule for a take. isEqual reports whether messages repeat stored ones.
// quiet is the longest pause of an idle sender, and offline says that the packets are from files.
func NewLines(table *Table, extent *Extent, isEqual func(moldcast.Seq, moldcast.Messages) bool, quiet time.Duration, offline bool) *Lines {
	return &Lines{table: table, extent: extent, isEqual: isEqual, quiet: quiet, offline: offline}
}

// ContinueAt sets the place from which the lines may continue without a proof. It is for a message that Link has not seen,
// such as the last one of a loaded take. next is the number after that message.
func (l *Lines) ContinueAt(next moldcast.Seq, stamp moldcast.Stamp) { l.edge = point{next, stamp} }

// IdleUntil returns until when a stored take is known to have been alive: the time of the last heartbeat that continues
// it, or else that of its highest message. The controls must be in the order of their arrival.
//
// A heartbeat after a silence of NewDay may be from another day's session, so neither it nor the later ones count. If all
// messages are pruned, the heartbeats after them may be pruned too. The first remaining one then counts anyway.
func IdleUntil(h moldcast.Held, controls iter.Seq[moldcast.ControlPacket]) moldcast.Stamp {
	last := h.HeadTime
	followsPruned := h.Floor >= h.HighWaterMark
	for m := range controls {
		announcesHead := m.Kind == moldcast.Heartbeat && !m.Unnumbered && m.Next == h.HighWaterMark
		if announcesHead && (followsPruned || time.Duration(m.Stamp-last) < NewDay) {
			last = max(last, m.Stamp)
			followsPruned = false
		}
	}
	return last
}

func (l *Lines) isStored(p *Packet) bool { return l.isEqual(p.First, p.Msgs) }

// owns reports whether s was begun in this take, and since the last Unlink.
func (l *Lines) owns(s *stretch) bool { return s.rule == l && s.generation == l.generation }

// noRestart reports whether snd had no time to restart between two points.
func (l *Lines) noRestart(snd *Sender, from, to point) bool {
	pause := time.Duration(to.stamp - from.stamp).Abs()
	switch {
	case to.next < from.next:
		return false
	case to.next == from.next: // A stamp of 0 is unknown.
		return pause < NewDay || from.stamp == 0
	case snd.Near(from.next, to.next, NearPackets):
		return pause <= l.quiet
	}
	return pause <= ReorderWindow
}

// inStretch reports whether p continues the stretch of snd. A long skip never does,
// because the packet before it may have been a late copy from before a restart.
func (l *Lines) inStretch(snd *Sender, p *Packet) bool {
	s := &snd.stretch
	switch {
	case !l.owns(s):
		return false
	case p.IsUntimed:
		return p.First >= s.end.next
	}
	return snd.Near(s.end.next, p.First, NearPackets) && l.noRestart(snd, s.end, p.start())
}

// followsEdge reports whether p continues the newest packet of the take without a proof.
func (l *Lines) followsEdge(snd *Sender, p *Packet) bool {
	switch {
	case !l.extent.HasMessages():
		return true
	case p.IsUntimed:
		return p.First == l.edge.next
	case p.First < l.edge.next: // A heartbeat has overtaken it.
		return p.First >= l.extent.Head && time.Duration(p.Stamp-l.edge.stamp).Abs() <= ReorderWindow
	case !l.isEdgeLive && !l.offline && !snd.Near(l.edge.next, p.First, NearPackets):
		return false // The time of a stored message may be estimated.
	}
	return l.noRestart(snd, l.edge, p.start())
}

// SkipsUnchecked reports whether p has new messages above a skip that needs a proof.
func (l *Lines) SkipsUnchecked(snd *Sender, p *Packet) bool {
	if p.Empty() || p.First <= l.edge.next || p.First < l.extent.Head {
		return false
	}
	linked := snd.stretch.linked && l.inStretch(snd, p)
	return !linked && !l.followsEdge(snd, p)
}

// Link is called for each packet just before it is stored. It adds p to the stretch of snd, and opens a discontinuity if
// the new messages of p need one. equal says that p repeats a stored message, and isProved that an earlier comparison has
// placed p in this take. The result is true for a heartbeat that skips numbers after a pause.
func (l *Lines) Link(snd *Sender, p *Packet, equal, isProved bool) (mayHaveRestarted bool) {
	if !l.replaced.Empty() {
		l.followReplaced(snd, p)
	}
	s := &snd.stretch
	if !l.extent.HasMessages() && l.fillsHoleLate(s, p) { // No stored message can be compared to rule out a restart.
		l.table.Open(moldcast.Replaced, l.announced())
	}
	if !l.inStretch(snd, p) {
		isDuplicate := equal && l.owns(s) && p.Next == s.end.next // A second copy of its last packet does not end a stretch.
		if !isDuplicate {
			*s = stretch{rule: l, generation: l.generation}
		}
	}
	if !l.extent.HasMessages() {
		// A full disk keeps the take empty. Messages have been judged above, so the packets that follow them need no second doubt.
		isPlaced := !p.Empty() || p.Next >= l.extent.HighWaterMark
		s.isSteady = isPlaced || l.staysSteady(s, p)
	}
	s.end = p.finish()
	switch {
	case p.Empty(): // p is a heartbeat or an end.
		s.linked = s.linked || l.followsEdge(snd, p)
		mayHaveRestarted = !s.linked && p.First > l.extent.HighWaterMark
	case equal || isProved:
		snd.ClearSuspicion()
		snd.inTake = p.Stamp
		s.include(p)
	case l.extent.FirstNew(p.Range) != 0: // p has new messages.
		l.openIfUnproved(snd, p)
		s.include(p)
	}
	// If p is connected to the take and is its newest packet, later packets may continue from p without a proof.
	raisesHead := !p.Empty() && s.end.next > l.extent.Head
	if s.linked && (raisesHead || s.end.next >= l.edge.next) {
		l.edge = s.end
		l.isEdgeLive = true
		snd.inTake = p.Stamp
	}
	return mayHaveRestarted
}

// fillsHoleLate reports whether p has messages that heartbeats have announced before a pause. s is the stretch of its sender.
// In files, only the heartbeats of that sender count, because the others may be from a later part or have another clock.
func (l *Lines) fillsHoleLate(s *stretch, p *Packet) bool {
	fillsHole := !l.announced().Empty() && p.First < l.extent.HighWaterMark && l.extent.FirstNew(p.Range) != 0
	if l.offline {
		return fillsHole && l.owns(s) && p.First < s.end.next && time.Duration(p.Stamp-s.end.stamp) > ReorderWindow
	}
	return fillsHole && time.Duration(p.Stamp-l.edge.stamp) > ReorderWindow && !l.staysSteady(s, p)
}

// staysSteady reports whether p continues a steady stretch. Its line then only lags, because a whole take and a restart
// do not fit into so short a pause. They may fit between the heartbeats of a feed that sends those rarely.
func (l *Lines) staysSteady(s *stretch, p *Packet) bool {
	const longestPause = 2 * time.Second
	isPrompt := time.Duration(p.Stamp-s.end.stamp) <= min(l.quiet, longestPause)
	return l.owns(s) && s.isSteady && p.First >= s.end.next && isPrompt
}

// announced returns all numbers that the take is known to have.
func (l *Lines) announced() moldcast.Range {
	return moldcast.Range{First: l.extent.First, Next: l.extent.HighWaterMark}
}

// NoteReplaced is called before a source supplies the first messages of a take whose lines are silent. It puts the whole range
// in doubt. Its bounds may be from before a restart, and no stored message can be compared to rule that out.
func (l *Lines) NoteReplaced() {
	r := l.announced()
	wasIdleAtEnd := l.isEdgeLive && l.edge.next == r.Next
	if wasIdleAtEnd && !l.table.Touches(r) {
		l.replaced = r
		l.idleUntil = l.edge.stamp
	}
	l.table.Open(moldcast.Replaced, r)
}

// followReplaced checks whether the lines continue the replaced range with exactly the next number. The sender has then not
// restarted, so a source can prove the supplied messages against that of the line. A heartbeat does not suffice, because an old
// site may still send it.
func (l *Lines) followReplaced(snd *Sender, p *Packet) {
	r := l.replaced
	continues := p.First == r.Next && l.noRestart(snd, point{r.Next, l.idleUntil}, p.start())
	if continues && p.Empty() {
		l.idleUntil = p.Stamp
		return
	}
	l.replaced = moldcast.Range{}
	if continues && !l.table.Conflicts().Overlaps(r) {
		l.table.makeProvable(r)
	}
}

// Unlink makes the next message of each line need a proof.
func (l *Lines) Unlink() {
	l.edge = point{}
	l.generation++
}

// openIfUnproved reports a discontinuity for the new messages of p, unless they need no proof.
func (l *Lines) openIfUnproved(snd *Sender, p *Packet) {
	reason := snd.suspicion
	snd.ClearSuspicion()
	if reason == "" && !snd.stretch.linked {
		reason = l.ReasonToDoubt(snd, p)
	}
	// The stretch has begun with late messages that are in doubt, and p has new ones beyond that doubt.
	if d := l.lateAround(snd.stretch.from); reason == "" && d != nil && p.First > d.Last() {
		reason = moldcast.Late // The line has lost the upper side of d, which would have proved d or shown a conflict.
		if d.LowerBy == snd && snd.stretch.from == d.Range.First {
			d.continuedAt = p.First // The proof of the new discontinuity will then end d too.
		}
		snd.stretch.from = 0
	}
	if reason != "" {
		l.table.Open(reason, l.RangeToNeighbour(l.extent.FirstNew(p.Range)))
	}
}

// lateAround returns the open discontinuity with the reason Late that has q below its upper side, or nil.
func (l *Lines) lateAround(q moldcast.Seq) *Discontinuity {
	open := l.table.Provable()
	mayBeInside := l.table.Reaches(q + 1) // A live stream is usually above all discontinuities.
	for i := 0; mayBeInside && i < len(open); i++ {
		if d := &open[i]; d.Reason == moldcast.Late && d.Range.Contains(q) && q != d.Last() {
			return d
		}
	}
	return nil
}

// ReasonToDoubt judges the new messages of p by their place and time. It returns "" if
// they need no proof.
func (l *Lines) ReasonToDoubt(snd *Sender, p *Packet) moldcast.DoubtReason {
	q := l.extent.FirstNew(p.Range)
	switch {
	case l.followsEdge(snd, p), l.isStored(p):
		return ""
	case q >= l.extent.Head && p.First >= l.edge.next:
		return moldcast.Skipped
	case q >= l.extent.Head:
		return moldcast.Late
	}
	// p fills a hole. It needs no proof if it is in time, and so close to one neighbour that no restart fits between them.
	hole := l.extent.HoleAt(q) // Before and After are the times of its stored neighbours.
	followsLower := hole.Before != 0 && l.noRestart(snd, point{hole.Range.First, hole.Before}, p.start())
	leadsToUpper := l.noRestart(snd, p.finish(), point{hole.Range.Next, hole.After})
	switch {
	case !snd.inTime(p, hole), l.lateAround(hole.Range.Next) != nil:
		return moldcast.Late
	case followsLower, leadsToUpper:
		return ""
	}
	return moldcast.Skipped
}

// inTime reports whether p arrived between the neighbours of a hole, or was only out of order.
func (snd *Sender) inTime(p *Packet, hole moldcast.Hole) bool {
	longest := ReorderWindow
	if time.Duration(p.Stamp-snd.inTake).Abs() <= ReorderWindow {
		longest = reorderWindowInStream
	}
	early, late := time.Duration(hole.Before-p.Stamp), time.Duration(p.Stamp-hole.After)
	return !p.IsUntimed && early <= ReorderWindow && late <= longest
}

// RangeToNeighbour returns the range from the new message q to its stored neighbour.
func (l *Lines) RangeToNeighbour(q moldcast.Seq) moldcast.Range {
	if q >= l.extent.Head {
		return moldcast.Range{First: max(l.extent.Head, 2) - 1, Next: q + 1}
	}
	// q lies in a hole, so the range reaches up to the message after it, or further if that message is in doubt itself.
	return l.table.Link(moldcast.Only(q), max(l.extent.HoleAt(q).Range.Next, q))
}

// NoteConflict reports that snd has other bytes for stored messages in r. The discontinuity grows
// when snd delivers a new message, so that it includes both sides.
func (l *Lines) NoteConflict(snd *Sender, r moldcast.Range) {
	snd.Suspect(moldcast.Conflict)
	snd.Interrupt()
	r.First = max(r.First-1, l.extent.Lowest)
	r.Next = min(r.Next, l.extent.Head)
	l.table.Open(moldcast.Conflict, r)
}

// ProveByLine ends the discontinuities that a line has ruled out, without any request. That is so if the stretch of snd
// has delivered both sides with the stored bytes, or if p has closed a skip. p is stored already, and isNew says that it
// had new messages.
func (l *Lines) ProveByLine(snd *Sender, p *Packet, isNew bool) {
	r, from := p.Range, snd.stretch.from
	var proved moldcast.Seq // the lower side of the discontinuity that p has just ended; the newest comes first
	l.table.End(func(d *Discontinuity) bool {
		if r.Contains(d.Range.First) && l.isStored(p) {
			d.LowerBy = snd
		}
		// LowerBy cannot name a sender that delivered the lower side before d existed. That is always so for a skip. It is
		// so for a repair if the source was faster than the line.
		wasEarlier := d.Reason == moldcast.Skipped || d.Reason == moldcast.Source && snd.stretch.unbroken.Contains(d.Range.First)
		hasLower := from != 0 && from <= d.Range.First && (d.LowerBy == snd || wasEarlier)
		// The stream that delivered the lower side of d has continued into the discontinuity that p has just ended.
		leadsToProved := proved != 0 && d.continuedAt == proved && !l.table.Touches(moldcast.Range{First: d.Range.Next, Next: r.Next})
		if leadsToProved || hasLower && l.showsUpperSide(snd, d, r) && l.isStored(p) {
			proved = d.Range.First
			return true
		}
		d.Filled = d.Filled || isNew && d.Inner().Overlaps(r)
		return r.Overlaps(d.Range) && l.skipIsGone(d)
	})
}

// showsUpperSide reports whether the stored messages r of snd are of the take of the upper side of d.
// A slow line may have lost that side itself. If r was new, openIfUnproved has put it in doubt.
func (l *Lines) showsUpperSide(snd *Sender, d *Discontinuity, r moldcast.Range) bool {
	if r.First > d.Last() && l.lateAround(snd.stretch.from) == d {
		return !l.table.Touches(moldcast.Range{First: d.Range.Next, Next: r.Next})
	}
	return r.Contains(d.Last())
}

// skipIsGone reports whether the lines have delivered all that d had skipped, and none of
// it is in doubt. Each packet then has the next number, which needs no proof.
func (l *Lines) skipIsGone(d *Discontinuity) bool {
	if d.Reason != moldcast.Skipped || !d.Filled || d.Repaired {
		return false
	}
	missing := l.extent.Gaps.Missing(d.Range)
	doubtsFill := func(o Discontinuity) bool { return o.Reason != moldcast.Skipped && d.Inner().Overlaps(o.Range) }
	return missing.Empty() && !d.Inner().Overlaps(l.table.Conflicts()) && !slices.ContainsFunc(l.table.Provable(), doubtsFill)
}
