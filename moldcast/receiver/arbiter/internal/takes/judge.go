package takes

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

// This file decides where a probation belongs. A probation is a series of packets that did not simply continue a take, and
// waits in memory. Its target is the take that it is compared with. It may continue the target, begin another take because
// the sender has restarted, or be rejected and kept as strays.
//
// The rules are switches in which the first case that fits wins. judge looks for restarts and strays, and judgePlace
// handles the rest by where the numbers lie. conditions.go explains each condition, and decide.go carries the decision
// out. In doubt, the rules prefer a needless take, which only stores messages twice, to the wrong take, which would
// mix them.
//
// A take is the recording of one run of a sender's numbers. The established stream is the one that has delivered the target
// so far. A rival is a packet of that stream on the line of the probation, and speaks against a restart. A probe requests a
// message of the target and one of the probation from the sources of repairs, to see whether one take holds both.
//
// The probation has collected the evidence while it waited: pr.First and pr.Next bound its numbers, pr.expected is the number
// that its sender would have sent next in the target, and pr.data and pr.different count its packets with messages and those
// that contradict stored ones. In the target, Head follows the highest stored message, and HighWaterMark the highest one that
// is known to exist. Controls are packets without messages: heartbeats and ends of the session.

const (
	// takeoverWait is how long a stream must pause before an announced reset replaces it.
	takeoverWait = 20 * time.Millisecond

	// lineWait is the longest lag between two lines. So long does one line wait for the other to reach its packets.
	lineWait = 10 * time.Second
)

// A decision says what happens to a probation. Any value other than the first four
// begins a take, and its text gives the reason.
type decision string

const (
	wait     decision = "wait"
	sameTake decision = "same take"
	reject   decision = "reject"
	stale    decision = "stale" // The heartbeats or ends of a stale sender are ignored while they repeat their number.

	firstTake   decision = "" // The first take of a session needs no reason.
	otherPeriod decision = "the calendar expects another session after this silence"
	followsEnd  decision = "messages follow the End of Session"
)

// evidence says how long a probation has waited, and whether it is a real stream.
type evidence struct {
	forced    bool // the decision cannot wait any longer
	final     bool // the normal waiting time is over
	unopposed bool // it is final, and the established stream has not continued
	confirmed bool // it has enough packets in a row to be a stream, and not a few isolated ones
}

// ifConfirmed returns d for a confirmed probation, and finally rejects an unconfirmed one.
func (e evidence) ifConfirmed(d decision) decision {
	if e.confirmed {
		return d
	}
	return e.waitOrReject()
}

// waitOrReject waits for more evidence until the time is over.
func (e evidence) waitOrReject() decision {
	if e.final {
		return reject
	}
	return wait
}

// orUnopposed lowers the bar: even a single packet counts as confirmed if the established stream has stopped.
func (e evidence) orUnopposed() evidence {
	e.confirmed = e.confirmed || e.unopposed
	return e
}

// weighEvidence sums up the wait of pr. pr.rivals counts the rivals since its last packet, and pr.streak its packets since
// the last rival or the last repetition of a stored message.
func (pr *probation) weighEvidence(force bool) (e evidence) {
	e.forced = force
	e.final = force || pr.channel.Now >= pr.due || pr.rivals >= ConfirmPackets || pr.isOutvoted()
	// A rival just after the probation began may only have been reordered, so it does not count. pr.rivalAt is the time of the
	// last one.
	e.unopposed = e.final && pr.rivals == 0 && pr.rivalAt.Sub(pr.began) < continuity.ReorderWindow
	runsBeside := pr.different >= ConfirmPackets && e.final // Two senders use the name at the same time.
	e.confirmed = pr.streak >= ConfirmPackets || pr.streak >= 2 && e.unopposed || runsBeside
	return e
}

// judge applies the rules of the package documentation. It finds strays and restarts, and leaves all other probations to
// judgePlace. isOnSecondLine says that another line has delivered the same first packet, which rules out damage.
func (pr *probation) judge(e evidence, isOnSecondLine bool) decision {
	t := pr.target
	contradictsItself := pr.sender.BelongsTo(t) && pr.conflicts()
	back := pr.goesBack()
	restart := e // the evidence for the cases that begin a take
	isOwnRestart := back && contradictsItself && !pr.channel.Offline
	isNextSession := pr.channel.Feed.Dated() && (back || pr.isOfOtherPeriod()) // A dated feed has no session names.
	if isNextSession || pr.reset || isOwnRestart {
		// These restarts need less evidence. No new session name announces them, and a quiet feed may send only one packet.
		restart.confirmed = isOnSecondLine || e.orUnopposed().confirmed || pr.continuesReset()
	}
	repeatsNumbers := pr.conflicts() && (back || !pr.mayBeStandby())
	switch {
	case pr.isOutvoted() && !pr.followsTarget: // It has no messages, a rival has arrived, and its sender did not follow the target.
		return pr.judgeOutvoted(e)
	case pr.endsTarget(), repeatsNumbers && pr.reset:
		return restart.ifConfirmed("the venue has reset its sequence numbers")
	case repeatsNumbers:
		return restart.ifConfirmed("the sender repeats sequence numbers with other messages")
	case t.BeginsAfterRollOver(&pr.Packets[0].Packet):
		return "the file is from before a roll-over of the sequence numbers"
	case pr.mayHideNewDay():
		return restart.orUnopposed().ifConfirmed("the session was silent for 12 hours")
	case pr.leavesEmpty && pr.same == 0:
		return restart.orUnopposed().ifConfirmed("the sequence numbers begin again")
	case pr.beginsBelow():
		return restart.ifConfirmed("the sequence numbers begin again")
	case pr.newAddress && !pr.takesOver() && !e.orUnopposed().confirmed && pr.compareEnds(t) != merge.Same:
		return e.waitOrReject() // A few packets from an unknown address neither continue nor repeat the take.
	}
	return pr.judgePlace(e)
}

// judgeOutvoted judges heartbeats or ends from a new address, while the old address continues the take. They are from a
// stale sender (a site that the feed has left), unless the messages that they announce exist or may have been lost.
func (pr *probation) judgeOutvoted(e evidence) decision {
	t := pr.target
	if pr.First <= t.Head || t.HasOvertaken(pr.sender.Sender) {
		return stale
	}
	// We may have lost the announced messages if they are few, or if the lines have paused since the last stored one.
	mayBeLost := pr.First-t.Head <= merge.MaxRepeat || t.CutAt > t.StoredAt
	switch match := pr.probeSources(e.forced); {
	case match == merge.Pending:
		return wait
	case match == merge.Same, mayBeLost:
		return sameTake
	}
	return stale
}

// judgePlace judges a probation without a conflict by where it lies in its target.
func (pr *probation) judgePlace(e evidence) decision {
	switch {
	case pr.controlsBelowHead():
		return e.waitOrReject() // Only messages can show their take.
	case pr.goesBack(), pr.onlyFillsAfterPause():
		return pr.judgeBack(e)
	case pr.channel.Jumps(pr.First, pr.target.HighWaterMark) && !e.confirmed:
		return e.waitOrReject()
	case pr.awaitsReset(e):
		return wait
	case pr.needsNoProof(), pr.continuesWithoutPause():
		return sameTake
	case pr.mayHaveMissedRestart():
		return pr.judgeAhead(e)
	case pr.leadsOtherLines():
		return pr.judgeOtherLine(e)
	}
	return sameTake
}

// judgeOtherLine judges a line that begins above the messages of the other lines.
// Usually it is only faster, and they soon deliver the same bytes.
func (pr *probation) judgeOtherLine(e evidence) decision {
	match := pr.compareEnds(pr.target)
	if match == merge.Unknown {
		if pr.Next <= pr.target.HighWaterMark {
			return sameTake // The other lines have announced these messages, and lost them.
		}
		match = pr.probeSources(e.forced)
	}
	switch {
	case match == merge.Different:
		return e.ifConfirmed("the lines carry different messages")
	case match == merge.Same:
		return sameTake
	case e.forced, e.final && pr.channel.Overdue(pr.target.ActiveAt()): // Time is up, or the other lines have stopped.
		pr.sender.Continuity.Suspect(moldcast.Skipped) // The take records a possible restart before these messages.
		return sameTake
	case !e.final, pr.channel.Now.Sub(pr.began) < lineWait:
		return wait
	}
	return e.ifConfirmed("the lines carry different sequence numbers")
}

// judgeBack judges a probation that goes back to lower numbers without contradicting a stored message. It is either a
// repetition, late packets, or a restart whose numbers the take does not hold.
func (pr *probation) judgeBack(e evidence) decision {
	switch {
	case pr.isFileOfOtherPeriod():
		return otherPeriod
	case pr.unproven() && e.confirmed: // A needless take only stores messages twice, whereas strays have a limit.
		return "the sequence numbers go back, and the stored messages cannot be read"
	case pr.isSlowLine(), pr.isSlowLineStillIdle(), pr.hasCaughtUp():
		return sameTake
	case pr.restartsAfterEnd():
		return e.ifConfirmed("the sequence numbers begin again")
	case pr.rivals >= 2: // The established stream continues, so the probation is only late.
		return sameTake
	case !e.final:
		return wait
	case !e.confirmed && pr.beginsNextDay(): // In the target, this heartbeat would stretch yesterday's times into today.
		return e.orUnopposed().ifConfirmed("the session was silent for 12 hours")
	case !e.confirmed, !pr.looksLikeNewStream(): // That is too little to begin a take.
		return sameTake
	case pr.isEarlierPart(), pr.connects() && !pr.mayBeOfOtherDay(), pr.onlyLaterControls():
		return sameTake
	}
	return "the sequence numbers begin again"
}

// judgeAhead judges a probation that lies above its target, so that no message can be compared. A probe requests both
// sides from the sources of repairs. Without a result, the probation usually continues the take, and package continuity
// records the doubt.
func (pr *probation) judgeAhead(e evidence) decision {
	switch match := pr.probeSources(e.forced); {
	case match == merge.Pending:
		return wait
	case match == merge.Different:
		return "a supplier holds other messages than the archive"
	case match == merge.Same:
		return sameTake
	case pr.isOfOtherPeriod() && !pr.hasNextNumber():
		return otherPeriod
	case pr.target.End != 0 && pr.First > pr.target.End+merge.MaxRepeat && !pr.onlyEnds():
		return e.orUnopposed().ifConfirmed(followsEnd)
	case !pr.mayBeTestSender(): // It continues the take, without waiting for the old address.
	case !e.final:
		return wait
	case pr.hasLivePredecessor():
		return "another sender uses the session name at the same time"
	}
	return sameTake
}
