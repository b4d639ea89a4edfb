package merge

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

// This file has the rules for heartbeats and ends (End of Session packets). Both carry only the sender's next number, so
// they cannot be compared with stored bytes. Their meaning depends on the head, which is one past the highest stored
// message. With a head of 100:
//
//	next 105   Messages 100 to 104 were lost. That is a claim, and holds until a packet contradicts it.
//	next 100   The sender is idle, or has ended.
//	next 90    If another address is sending messages, this one is a stale sender: a site that the feed has left.
//	          Otherwise it is a sequence regression: the sender lacks 90 to 99, and may use these numbers again.
//
// A stale sender is ignored. A regression leads to a discontinuity (a possible restart) at the head, unless the sender
// repeats a stored message.
//
// A take is the recording of one run of a sender's numbers. Its high-water mark is one past the highest message that is
// known to exist. Take.End is the number in its End of Session, or 0, and Take.Ended says that this end is confirmed.
//
// A Sender is one address on one line. snd.reached is the highest number that its packets have shown, and t.active is when any
// sender last continued the take. The rules leave their findings in three places: t.Gaps has the missing ranges,
// t.Discontinuities the possible restarts, and t.Writer stores what a later process must know.
//
// t.seqRegressions, t.regressedHead and t.unsureHead hold the head at which it was put in doubt: by a regression of one sender,
// by one that also contradicts its line, or by a change of address. They hold that number in place of a flag, so the doubt
// expires when the head moves on.

// A claim is a heartbeat above the head, or an End of Session. Nothing can verify it, so the take remembers enough to
// withdraw it when a later packet contradicts it.
type claim struct {
	by      *Sender // nil if there is no claim
	at      moldcast.Instant
	control moldcast.ControlPacket
	file    int32        // see Packet.File
	from    moldcast.Seq // the high-water mark before the claim
}

// yieldsTo reports whether p disproves c: another address on the same line sends messages below the claimed number.
func (c *claim) yieldsTo(snd *Sender, p *Packet) bool {
	return c.by != nil && c.by != snd && c.by.Line == snd.Line && p.Range().Next < c.control.Next
}

// acceptControl handles a heartbeat or an End of Session.
func (t *Take) acceptControl(snd *Sender, m moldcast.ControlPacket) {
	ch := t.channel
	newEnd := m.Kind == moldcast.End && t.End == 0 && m.Next >= t.Head
	if newEnd {
		t.forgetAbove(snd, min(m.Next, t.HighWaterMark))
	}
	beginsTake := t.Packets == 1 // The first number of the take then rests on this packet alone.
	if newEnd || m.Next > t.HighWaterMark || beginsTake {
		if t.claim.by == nil {
			t.claim.from = t.HighWaterMark
		}
		t.claim.by = snd
		t.claim.at = ch.Now
		t.claim.file = ch.File
		t.claim.control = m
		t.claim.control.Datagram = nil // It points into the packet, and an end has none.
		t.SkipTo(m.Next, 0)            // The messages up to m.Next are now missing. The time of that message is unknown (0).
	}
	// After a pause of the process, the repetitions of an end are read at once. Their own times then show that the end has held.
	isRepeatedEnd := m.Kind == moldcast.End && m.Next == t.End
	if isRepeatedEnd && time.Duration(m.Stamp-t.claim.control.Stamp) > ch.Silence() {
		t.ConfirmEnd()
	}
	switch {
	case newEnd: // ConfirmEnd stores it later, unless a packet contradicts it first.
		t.End = m.Next
		t.HighWaterMark = max(t.End, t.First, t.Head)
	case m.Kind == moldcast.Heartbeat:
		t.Writer.AddControl(m)
	case t.Ended && m.Next == t.End: // The sender repeats its end.
		t.Writer.AddControl(m)
		ch.SawEnd = true
	}
}

// ConfirmEnd stores an End of Session that nothing has contradicted.
func (t *Take) ConfirmEnd() {
	if t.End != 0 && !t.Ended {
		t.Ended = true
		t.channel.SawEnd = true
		t.channel.File = t.claim.file
		t.Writer.AddControl(t.claim.control)
	}
}

// EndsBefore reports whether p lies beyond the End of Session.
func (t *Take) EndsBefore(p *Packet) bool { return t.End != 0 && p.Range().Next > t.End }

// replaceClaim withdraws the claim of a stale sender. If the take has nothing else, it begins anew with p.
func (t *Take) replaceClaim(snd *Sender, p *Packet) {
	t.withdraw(snd)
	if !t.HasMessages() {
		t.Gaps.Forget(moldcast.Range{First: 1, Next: t.HighWaterMark})
		t.StartIgnoringFrom(p.First, p.Stamp)
		t.Continuity.ContinueAt(p.First, p.Stamp)
	}
}

// withdraw cancels the claim, which a packet of snd has contradicted. The messages that only the claim had announced are
// no longer missing, and an End of Session no longer holds.
func (t *Take) withdraw(snd *Sender) {
	c := &t.claim
	if certain := max(t.Head, t.First, c.from); c.by != nil && certain < t.HighWaterMark {
		t.forgetAbove(snd, certain)
		t.HighWaterMark = certain
		t.Continuity.ContinueAt(t.Head, t.HeadStamp)
	}
	t.claim = claim{}
	t.End, t.Ended = 0, false
	t.Writer.Withdraw()
}

// forgetAbove forgets the announced messages from q on. If snd itself has announced
// them, it now contradicts itself, and may have restarted.
func (t *Take) forgetAbove(snd *Sender, q moldcast.Seq) {
	// The claim is from snd, and the newest packet of snd lies below it.
	goesBack := q < t.HighWaterMark && snd == t.claim.by && snd.report.next < t.HighWaterMark
	announced := moldcast.Range{First: q, Next: t.HighWaterMark}
	switch {
	case goesBack && t.HasMessages():
		t.Discontinuities.Open(moldcast.Skipped, t.rangeAroundHead(messagesMayFollow))
	case goesBack: // A whole take may be lost, and no stored message can be compared to rule that out.
		t.Discontinuities.Open(moldcast.Replaced, announced)
	}
	t.Gaps.Forget(announced)
}

// ContinueAbove lets a take that was loaded from the archive continue at q. The messages between its end and q were sent
// while no capture ran, and become a gap.
func (t *Take) ContinueAbove(snd *Sender, q moldcast.Seq, stamp moldcast.Stamp) {
	skipped := moldcast.Range{First: t.HighWaterMark, Next: q}
	t.addBelow(moldcast.Hole{Range: skipped, Before: t.HeadStamp, After: stamp})
	t.Gaps.AllowFullQuota(skipped) // Unlike the messages before a late join, these belong to the recording.
	t.claim = claim{by: snd, at: t.channel.Now, control: moldcast.ControlPacket{Next: q}, from: t.HighWaterMark}
	t.HighWaterMark = q
}

// A report is the next number according to the newest packet of a sender.
type report struct {
	next     moldcast.Seq
	since    moldcast.Instant // when the sender first sent this number
	outvoted bool             // Another address has continued the take while this one sent only heartbeats or ends.
	doubted  bool             // This report has already opened a discontinuity.
}

// NoteReport notes the next number according to p.
func (snd *Sender) NoteReport(now moldcast.Instant, p *Packet) {
	if next := p.Range().Next; next != snd.report.next {
		snd.report = report{next: next, since: now}
	}
}

// ScreenControl inspects a heartbeat or end before it is routed, and records a stale sender or a sequence regression. It
// returns false if p is from a stale sender, and must be ignored. followsRestart says that p continues packets which
// contradict t and still wait for a take of their own.
func (t *Take) ScreenControl(snd *Sender, p *Packet, followsRestart bool) bool {
	ch := t.channel
	site := moldcast.StaleSender{Addr: snd.Addr, Next: p.First}
	// Another address has continued the take beside snd: earlier, just now, or according to an earlier process.
	isStale := p.First != t.Head && (snd.report.outvoted || t.HasOvertaken(snd) || slices.Contains(t.staleSenders, site))
	if isStale {
		t.Writer.AddStaleSender(site)
	}
	if p.First < snd.reached { // The numbers of snd go back, so its messages before and after p may be of two takes.
		snd.Continuity.Interrupt()
	}
	// A packet that arrives just after the highest message may only have been overtaken by it.
	isLow := p.First < t.Head && time.Duration(p.Stamp-t.HeadStamp) > continuity.ReorderWindow
	// A stale sender is harmless only while the address that has replaced it is still being received.
	isOnlyStale := isStale && !t.mayBeStandby(snd)
	isHarmless := isOnlyStale && ch.Now.Sub(t.active) <= ch.Quiet()
	if !isLow || isHarmless {
		return !isStale
	}
	// p is a sequence regression. It counts against snd, and against the whole take unless the line of p is only slow.
	t.seqRegressions[snd] = t.Head
	if t.ContradictsLine(snd, p) {
		t.regressedHead = t.Head
		if !isOnlyStale && !t.Ended { // The next day's heartbeats must not change a finished recording.
			t.Writer.AddSeqRegression(snd.seqRegressionOf(t))
		}
		if !isStale && !followsRestart && t.isStandingSeqRegression(snd, p) {
			snd.report.doubted = true // No message may follow, so the discontinuity cannot wait for one.
			t.Discontinuities.Open(moldcast.Skipped, t.rangeAroundHead(t.End != 0))
		}
	}
	return !isStale
}

// mayBeStandby reports whether snd may be a standby that is about to take over: it has never sent messages, and lacks so
// few that it may have lost their packets by chance.
func (t *Take) mayBeStandby(snd *Sender) bool {
	isNear := func(o *Sender) bool { return o.Near(snd.report.next, t.Head, continuity.NearPackets) }
	return !snd.hasSent && slices.ContainsFunc(t.senders, isNear)
}

// Outvote marks snd as a stale sender, because another address has continued the take beside its heartbeats. t is nil if
// the session has no take.
func (t *Take) Outvote(snd *Sender) {
	snd.report.outvoted = true
	if t == nil {
		return
	}
	t.Writer.AddStaleSender(moldcast.StaleSender{Addr: snd.Addr, Next: snd.report.next})
	if !t.mayBeStandby(snd) {
		delete(t.seqRegressions, snd)
		t.regressedHead = 0
	}
}

// HasOvertaken reports whether another address on the line of snd has delivered messages
// since snd first sent its present number.
func (t *Take) HasOvertaken(snd *Sender) bool {
	return slices.ContainsFunc(t.SendersOn(snd.Line), func(o *Sender) bool { return o != snd && o.messageAt > snd.report.since })
}

// ContradictsLine reports whether the heartbeat or end p lies below an earlier packet of its own line. If it does not,
// that line may only be slower than the others. A dormant take was only loaded from the archive, so its earlier packets
// are unknown, and p always counts as a contradiction.
func (t *Take) ContradictsLine(snd *Sender, p *Packet) bool {
	return t.IsDormant() || slices.ContainsFunc(t.SendersOn(snd.Line), func(o *Sender) bool { return p.First < o.reached })
}

// isStandingSeqRegression reports whether snd has repeated p for two heartbeat intervals, in which nobody has continued t.
// Three cases do not count. The heartbeats of a restarted sender lead to another take. A session that ends at 1 has no
// message that could be lost. A packet of another day says nothing about t.
func (t *Take) isStandingSeqRegression(snd *Sender, p *Packet) bool {
	ch := t.channel
	unopposed := ch.Now.Sub(max(snd.report.since, t.active)) >= 2*ch.Interval()
	beginsAgain := p.Kind == moldcast.Heartbeat && (t.Ended || ch.GoesBack(p.First, t.Head))
	endsEmptySession := p.Kind == moldcast.End && p.First == 1
	isOfOtherDay := time.Duration(p.Stamp-max(t.LastStamp, t.IdleUntil)) >= continuity.NewDay
	return unopposed && !beginsAgain && !endsEmptySession && !isOfOtherDay && !snd.report.doubted
}

// noteSeqRegression opens a discontinuity if p continues or ends t while the head is in doubt, after a sequence regression
// or a change of address. A packet that repeats a stored message shows the same take, and removes the doubt. equal says
// that the caller has already found such a message.
func (t *Take) noteSeqRegression(snd *Sender, p *Packet, equal bool) {
	isHeadInDoubt := t.HasMessages() && (snd.HasRegressed(t) || t.unsureHead == t.Head)
	if !isHeadInDoubt {
		return
	}
	switch {
	case equal, t.Compare(p) == Same: // The doubt ends without a discontinuity.
	case p.Kind == moldcast.Data && p.Range().Next > t.Head:
		snd.Continuity.Suspect(moldcast.Skipped) // The discontinuity opens when the messages of p are stored.
	case p.Kind == moldcast.End && p.First == t.Head && (t.End == 0 || snd.HasRegressed(t)):
		t.Discontinuities.Open(moldcast.Skipped, t.rangeAroundHead(nothingFollows))
	default:
		return
	}
	delete(t.seqRegressions, snd)
	t.unsureHead = 0
}

// The values of the parameter isLast of rangeAroundHead.
const messagesMayFollow, nothingFollows = false, true

// rangeAroundHead returns the range of a discontinuity that puts the highest message in doubt. Unless isLast is set, the
// range includes the next number. It always includes the message before the highest one. A server ends its answer at a
// discontinuity of its own, so a mere copy of t then cannot deliver the whole range as a proof.
func (t *Take) rangeAroundHead(isLast bool) moldcast.Range {
	r := moldcast.Range{First: max(t.Head, 3) - 2, Next: t.Head} // the two highest messages; the numbers begin at 1
	if !isLast {
		r.Next++
	}
	return r
}
