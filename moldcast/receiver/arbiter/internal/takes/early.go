package takes

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

// This file has the rules for an early restart: one that happens among the first 100 numbers of a take (the recording of one run
// of a sender's numbers). The other rules recognize a restart because its numbers go far back. Here they do not, and a few
// lost packets can hide the step back entirely. Suppose that a take holds 1 to 4, and its sender restarts:
//
//	line A   3 4 5 6 …   has lost 1 and 2. Only the bytes of 3 and 4 show the restart, and 5 seems to continue the old take.
//	line B   5 6 …       has lost 1 to 4, and shows nothing.
//
// So two rules apply to those numbers:
//
//  1. If a sender has other bytes after a pause, it has restarted. Its following packets belong to that restart.
//  2. Once one line shows such a restart, the other lines add nothing to the old take until they can be compared with the
//     new one, its successor. Equal bytes move them there. A line that is only slow shows other bytes, or its own restart.
//
// A packet waits in a probation meanwhile, whose target is the old take. A damaged packet may cause a needless take by these
// rules. That only stores messages twice, whereas a restart that counts as a conflict would lose messages. The rules do not
// apply to an import (the channel is Offline), which reports the conflict, because its file still has the messages.

// An earlyRestart links a take to its successor. The zero value links nothing.
type earlyRestart struct {
	ended, successor *merge.Take
	reached          moldcast.Seq // the next number of ended, according to the line that has shown the restart
}

// isEarlyNumber reports whether q is one of the first numbers. They are all within the reach of a standby that repeats messages.
func isEarlyNumber(q moldcast.Seq) bool { return q <= merge.MaxRepeat }

// mayFollowEarlyRestart reports whether p has one of the first numbers, and follows a pause that is long enough for a restart.
// The pause began at stamp, when the sender had reached next. A standby repeats the newest numbers, so those need a longer pause.
func mayFollowEarlyRestart(ch *merge.Channel, next moldcast.Seq, stamp moldcast.Stamp, p *merge.Packet) bool {
	if !isEarlyNumber(p.First) || ch.Offline {
		return false
	}
	pause := time.Duration(p.Stamp - stamp)
	if isNearerToOne := 2*p.First <= next; isNearerToOne {
		return pause > continuity.ReorderWindow
	}
	return pause > ch.Heartbeat*5/4
}

// mayHaveRestartedEarly reports whether other bytes in p would count as a restart of snd.
func (snd *sender) mayHaveRestartedEarly(p *merge.Packet) bool {
	return mayFollowEarlyRestart(snd.channel, snd.PresentOrLast().High(), *snd.dataStamp, p)
}

// dataStampOf returns the stamp that all senders of a line share. A standby that takes over at once has then not paused.
func (r *Router) dataStampOf(line int) *moldcast.Stamp {
	for _, snd := range r.senders {
		if snd.Line == line {
			return snd.dataStamp
		}
	}
	return new(moldcast.Stamp)
}

// noteMessages notes that the line of snd has continued t. A packet that fills a hole may be of a restart, and does not count.
func (snd *sender) noteMessages(t *merge.Take, p *merge.Packet) {
	fillsHole := isEarlyNumber(p.First) && p.Range().Next < t.Head && t.FirstNew(p.Range()) != 0
	if !fillsHole {
		*snd.dataStamp = p.Stamp
	}
}

// isEarlyRestart reports whether pr is a restart by rule 1.
func (pr *probation) isEarlyRestart() bool { return pr.isEarly && pr.conflicts() }

// claimsAfterEarlyRestart reports whether p belongs to pr by rule 1, even if it could continue the target too.
func (pr *probation) claimsAfterEarlyRestart(p *merge.Packet) bool {
	return pr.isEarlyRestart() && pr.sender.Near(p.First, pr.Next, ConfirmPackets)
}

// restartsEarlyAt reports whether the sender has restarted between pr and p. It is false while stored messages are still being
// read for pr, because a forced decision would then discard pr.
func (pr *probation) restartsEarlyAt(p *merge.Packet) bool {
	newest := pr.Packets[len(pr.Packets)-1]
	return p.First < pr.Next && mayFollowEarlyRestart(pr.channel, pr.Next, newest.Stamp, p) && pr.compared == len(pr.Packets)
}

// noteEarlyRestart remembers that pr begins the take t, if that is an early restart of its target.
func (r *Router) noteEarlyRestart(pr *probation, t *merge.Take) {
	if pr.target == nil || pr.target.IsDormant() || pr.newAddress || r.channel.Offline {
		return
	}
	reached := pr.sender.Reached() // It is 0 if that line has lost all packets.
	if isEarlyNumber(cmp.Or(reached, pr.target.Head)) {
		r.early = earlyRestart{ended: pr.target, successor: t, reached: reached}
	}
}

// hasRestartedOnOtherLine reports whether a line other than that of snd has shown an early restart of t.
func (r *Router) hasRestartedOnOtherLine(snd *sender, t *merge.Take) bool {
	showsRestart := func(o *sender) bool {
		return o.Line != snd.Line && o.probation != nil && o.probation.target == t && o.probation.isEarlyRestart()
	}
	hasSuccessor := r.early.ended == t && !r.early.successor.FollowedOn(snd.Line)
	return hasSuccessor || slices.ContainsFunc(r.senders, showsRestart)
}

// mayBeOfSuccessor reports whether p must wait by rule 2.
func (r *Router) mayBeOfSuccessor(snd *sender, p *merge.Packet) bool {
	t := snd.Take()
	if !isEarlyNumber(p.First) || !r.hasRestartedOnOtherLine(snd, t) {
		return false
	}
	return p.Range().Next > t.HighWaterMark || p.Kind == moldcast.Data && t.FirstNew(p.Range()) != 0
}

// compareWithSuccessor applies rule 2 to pr. The result is Same if pr belongs to the successor of its target, and Pending if
// pr must wait. After any other result, the usual rules decide.
func (r *Router) compareWithSuccessor(pr *probation, force bool) merge.Match {
	hasLowHeartbeats := pr.data == 0 && pr.First < pr.expected
	hasOwnEvidence := pr.same+pr.different > 0 || pr.reset || hasLowHeartbeats || pr.mayBeOfOtherDay()
	if hasOwnEvidence || !isEarlyNumber(pr.First) || !r.hasRestartedOnOtherLine(pr.sender, pr.target) {
		return merge.Unknown
	}
	pr.isHeld = true
	match := merge.Unknown
	if r.early.ended == pr.target {
		match = pr.compareEnds(r.early.successor)
	}
	switch {
	case match == merge.Same, match == merge.Different:
		return match
	case pr.precedesRestart: // Its line is only slow, and has reached the restart now.
		return merge.Unknown
	case !force && r.channel.Now.Sub(pr.began) < lineWait:
		return merge.Pending
	}
	// Nothing has shown its take, so its messages are stored in doubt. Its own line would prove a mere skip at once.
	pr.sender.Continuity.Suspect(moldcast.Conflict)
	return merge.Unknown
}

// doubtIfMixed is called before pr moves to t. A faster line may have lost the restart, and stored messages of the successor in
// the ended take before any line has shown it. There are two signs of that: pr has repeated such messages after its conflicts, or
// pr is that line, and passes into the successor without a step back. The messages of that line are then put in doubt.
func (e earlyRestart) doubtIfMixed(pr *probation, t *merge.Take) {
	if t != e.successor || e.ended.Head <= e.reached || e.ended.End != 0 {
		return
	}
	hasRepeatedThem := pr.conflicts() && pr.agreeing > 0 && pr.began.Sub(e.ended.StoredAt) <= lineWait
	hasCrossed := pr.sender.BelongsTo(e.ended) && pr.First >= e.ended.Head
	if hasRepeatedThem || hasCrossed {
		e.ended.Discontinuities.Open(moldcast.Conflict, moldcast.Range{First: max(e.reached, 2) - 1, Next: e.ended.Head})
	}
}
