package takes

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

const (
	// takeoverWait is how long a stream must pause before an announced reset replaces it.
	takeoverWait = 20 * time.Millisecond

	// lineWait is how long a new line waits for slower lines to reach its first packet.
	lineWait = 10 * time.Second
)

// This file decides where a run belongs. It only reads the takes. decide.go carries the verdict out.

// A verdict says what happens to a run. Any value other than the first four
// begins a take, and its text gives the reason.
type verdict string

const (
	wait     verdict = "wait"
	sameTake verdict = "same take"
	reject   verdict = "reject"
	leftOver verdict = "left over" // The heartbeats or ends of an old site are ignored while they repeat their number.

	firstTake  verdict = ""
	followsEnd verdict = "messages follow the End of Session"
)

// evidence is what time and the other packets say about a run.
type evidence struct {
	forced    bool // the decision cannot wait any longer
	final     bool // the normal waiting time is over
	unopposed bool // it is final, and the established stream has not continued
	confirmed bool
}

// ifConfirmed returns v for a confirmed run, and finally rejects an unconfirmed one.
func (e evidence) ifConfirmed(v verdict) verdict {
	switch {
	case e.confirmed:
		return v
	case e.final:
		return reject
	}
	return wait
}

// alone also accepts a single packet that nothing contradicts.
func (e evidence) alone() evidence {
	e.confirmed = e.confirmed || e.unopposed
	return e
}

func (r *run) weigh(force bool) (e evidence) {
	e.forced = force
	e.final = force || r.channel.Now >= r.due || r.rivals >= ConfirmPackets || r.isOutvoted()
	e.unopposed = e.final && r.rivals == 0 && r.rivalAt.Sub(r.began) < continuity.ReorderWindow
	switch {
	case r.streak >= ConfirmPackets:
		e.confirmed = true
	case r.different >= ConfirmPackets:
		e.confirmed = e.final // Two senders use the name at the same time.
	default:
		e.confirmed = r.streak >= 2 && e.unopposed
	}
	return e
}

// judge applies the table of the package documentation. It finds strays and restarts,
// and leaves all other runs to judgePlace. For isEchoed, see Router.echoed.
func (r *run) judge(e evidence, isEchoed bool) verdict {
	t := r.home
	back := r.channel.GoesBack(r.First, r.from)
	restart := e
	if r.channel.Feed.Dated() && back || r.reset {
		// No new name announces such a session, and nobody would send its packets again.
		restart.confirmed = isEchoed || e.alone().confirmed || r.continuesReset()
	}
	switch {
	case r.isOutvoted() && !r.known:
		return r.judgeOutvoted(e)
	case r.endsHome():
		return restart.ifConfirmed("the venue has reset its sequence numbers")
	case r.conflicts() && (back || !r.mayBeStandby()):
		return restart.ifConfirmed("the sender repeats sequence numbers with other messages")
	case t.BeginsAfterRollOver(&r.Packets[0].Packet):
		return "the file is from before a roll-over of the sequence numbers"
	case r.beginsBelow():
		return restart.ifConfirmed("the sequence numbers begin again")
	case r.newAddress && !r.takesOver() && !e.alone().confirmed && r.sample(t) != merge.Same:
		return e.ifConfirmed(wait)
	}
	return r.judgePlace(e)
}

// judgeOutvoted judges the heartbeats or ends of a new address, beside which the old one continues. They are
// from an old site, unless the messages that they announce exist, or may have been lost.
func (r *run) judgeOutvoted(e evidence) verdict {
	t := r.home
	if r.First <= t.Head || t.HasOvertaken(r.sender.Sender) {
		return leftOver
	}
	mayBeLost := r.First-t.Head <= merge.MaxRepeat || t.CutAt > t.StoredAt
	switch match := r.probeSources(e.forced); {
	case match == merge.Pending:
		return wait
	case match == merge.Same, mayBeLost:
		return sameTake
	}
	return leftOver
}

// judgePlace judges a run without a conflict by where it lies in its home.
func (r *run) judgePlace(e evidence) verdict {
	switch {
	case r.marksBelowHead():
		return evidence{final: e.final}.ifConfirmed(wait) // Only messages can show their take.
	case r.channel.GoesBack(r.First, r.from), r.onlyFillsAfterPause():
		return r.judgeBack(e)
	case r.channel.Jumps(r.First, r.home.Known) && !e.confirmed:
		return e.ifConfirmed(wait)
	case r.awaitsReset(e):
		return wait
	case r.needsNoProof(), r.continuesWithoutPause():
		return sameTake
	case r.mayHaveMissedRestart():
		return r.judgeAhead(e)
	case r.leadsOtherLines():
		return r.judgeOtherLine(e)
	}
	return sameTake
}

// judgeOtherLine judges a line that begins above the messages of the other lines.
// Usually it is only faster, and they soon deliver the same bytes.
func (r *run) judgeOtherLine(e evidence) verdict {
	match := r.sample(r.home)
	if match == merge.Unknown {
		if r.Next <= r.home.Known {
			return sameTake // The other lines have announced these messages, and lost them.
		}
		match = r.probeSources(e.forced)
	}
	switch {
	case match == merge.Different:
		return e.ifConfirmed("the lines carry different messages")
	case match == merge.Same:
		return sameTake
	case e.forced, e.final && r.channel.Overdue(r.home.Active):
		r.sender.Continuity.Suspect = moldcast.Skipped
		return sameTake
	case !e.final, r.channel.Now.Sub(r.began) < lineWait:
		return wait
	}
	return e.ifConfirmed("the lines carry different sequence numbers")
}

// judgeBack judges a run that goes back and has no conflict.
func (r *run) judgeBack(e evidence) verdict {
	switch {
	case r.fromAnotherDay():
		return "the session was silent for 12 hours"
	case r.unproven() && e.confirmed:
		// A needless take only stores messages twice. Continuing the wrong take would discard them.
		return "the sequence numbers go back, and the stored messages cannot be read"
	case r.isSlowLine(), r.hasCaughtUp():
		return sameTake
	case r.restartsAfterEnd():
		return e.ifConfirmed("the sequence numbers begin again")
	case r.rivals >= 2: // The established stream continues, so the run is only late.
		return sameTake
	case !e.final:
		return wait
	case !e.confirmed, !r.looksLikeNewStream():
		return sameTake
	case r.isEarlierPart(), r.connects() && !r.nextDay(), r.onlyLaterMarks():
		return sameTake
	}
	return "the sequence numbers begin again"
}

// judgeAhead judges a run that has no message in common with its home.
func (r *run) judgeAhead(e evidence) verdict {
	switch match := r.probeSources(e.forced); {
	case match == merge.Pending:
		return wait
	case match == merge.Different:
		return "a source of repairs holds other messages than the archive"
	case match == merge.Same:
		return sameTake
	case r.nextDay() && (r.data > 0 || r.First != r.home.Known):
		return "the session was silent for 12 hours"
	case r.home.End != 0 && r.First > r.home.End+merge.MaxRepeat && !r.onlyEnds():
		return e.alone().ifConfirmed(followsEnd)
	case !r.mayBeTestSender():
	case !e.final:
		return wait
	case r.hasLivePredecessor():
		return "another sender uses the session name at the same time"
	}
	return sameTake
}
