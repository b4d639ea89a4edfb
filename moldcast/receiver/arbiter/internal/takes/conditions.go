package takes

import (
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

// This file names the conditions of judge, judgePlace and judgeBack. Each one states
// its rule. All need a run that has a home, and none changes anything.

// onlyEnds reports whether every packet of r is an End of Session.
func (r *run) onlyEnds() bool { return r.ends == r.compared }

// onlyLaterMarks reports whether r has no messages, and does not begin a session.
// Without bytes to compare, it cannot prove a restart.
func (r *run) onlyLaterMarks() bool { return r.data == 0 && r.First > 1 }

// nextDay reports whether a long silence lies between r and its home.
func (r *run) nextDay() bool {
	if r.channel.Offline {
		return r.home.Apart(&r.Packets[0].Packet) >= continuity.NewDay
	}
	if t := r.home; t.Active == 0 {
		return t.LastStamp != 0 && time.Duration(r.Packets[0].Stamp-t.LastStamp).Abs() >= continuity.NewDay
	}
	return r.began.Sub(r.home.Active) >= continuity.NewDay
}

// The conditions of judge.

// isOutvoted reports whether r has no messages, and the established stream has continued beside it.
func (r *run) isOutvoted() bool { return r.data == 0 && r.rivalAt != 0 }

// conflicts reports whether r contradicts stored messages. One different packet that
// equal ones follow is only damaged.
func (r *run) conflicts() bool { return r.different > 1 || r.different == 1 && r.agreeing == 0 }

// mayBeStandby reports whether a standby may have sent r, which does not go back. A standby
// repeats only the newest numbers of a running session, so its conflicts are no restart.
func (r *run) mayBeStandby() bool {
	newest := continuity.Distance(r.First, r.from) <= merge.MaxRepeat && (r.homeLive || r.First >= r.from/2)
	running := !r.home.Ended && r.home.Active != 0
	return newest && running
}

// takesOver reports whether r simply continues its home, as after a failover. A sender that
// has nothing to do with the take would hardly hit these numbers.
func (r *run) takesOver() bool {
	t := r.home
	if r.data == 0 {
		return r.First == t.Head
	}
	reaches := r.First <= t.Known || r.sender.Near(r.First, t.Known, continuity.NearPackets)
	unopposed := r.different == 0 && r.rivalAt == 0
	return reaches && unopposed && !r.channel.GoesBack(r.First, t.Head)
}

// continuesReset reports whether the sender has announced a reset and continued from
// there, and its old stream has stopped. A wrong decision only causes a needless take.
func (r *run) continuesReset() bool {
	stopped := r.rivals == 0 && r.channel.Now.Sub(max(r.began, r.rivalAt)) >= takeoverWait
	return r.reset && r.streak >= 2 && r.data > 0 && stopped
}

// endsHome reports whether r begins with a reset that its home does not contain.
func (r *run) endsHome() bool {
	t := r.home
	if !r.reset || t.First == 0 || r.First == t.Known || r.same > 0 {
		return false
	}
	// The line that began the take may have lost the reset.
	ownReset := r.First == t.First || r.First < t.First && t.First-r.First <= merge.MaxRepeat && r.channel.Recent(t.Began)
	nextStart := r.data == 0 && (t.Ended || r.nextDay())
	// Files come in any order, and a reset that was sent before the take may be its own.
	precedes := r.Packets[0].Timed() && r.Packets[0].Stamp < t.History.From
	isLater := !precedes && (!ownReset || nextStart)
	return (isLater || r.conflicts()) && r.sample(t) != merge.Same
}

// beginsBelow reports whether r begins a session of a dated feed, far below a take that
// was joined late. A new line of a new take may only be slow.
func (r *run) beginsBelow() bool {
	t := r.home
	if !r.channel.Feed.Dated() || r.channel.Offline {
		return false
	}
	farBelow := r.First == 1 && r.data > 0 && t.Lowest > r.Next+merge.MaxBack
	return farBelow && (r.known || !r.channel.Recent(t.Began))
}

// The conditions of judgePlace.

// marksBelowHead reports whether heartbeats or ends below the head arrive after a pause, or
// contradict their line. They may be from a restart or from a late copy, so they are never accepted.
func (r *run) marksBelowHead() bool {
	return r.onlyLaterMarks() && r.Next < r.home.Head && (!r.homeLive || r.home.Denies[r.sender.Sender] == r.home.Head)
}

// onlyFillsAfterPause reports whether r begins in a hole of a silent take, with nothing
// to compare. A restart looks the same, so it is judged like a run that goes back.
func (r *run) onlyFillsAfterPause() bool {
	return !r.homeLive && r.fills > 0 && r.same+r.different == 0
}

// awaitsReset reports whether a slower line may still deliver a reset that explains the jump to r.
func (r *run) awaitsReset(e evidence) bool {
	return r.sender.mayHideReset(r.First, r.home) && !e.final && r.channel.Now.Sub(r.began) < continuity.ReorderWindow
}

// needsNoProof reports whether a probe could show nothing new. That is so if r overlaps
// its home, if the home is empty, or if another line has rejoined it meanwhile.
func (r *run) needsNoProof() bool {
	overlaps := r.same > 0 || r.different > 0
	return overlaps || r.home.Lowest == 0 || r.home.ResumedAt >= r.began
}

// continuesWithoutPause reports whether r continues a stored take without a pause, so that the previous
// process would have stored it at once. During a probe, the packets of a restart would
// pile up, and then overflow the write buffer.
func (r *run) continuesWithoutPause() bool {
	t := r.home
	pause := time.Duration(r.Packets[0].Stamp - t.LastStamp)
	return t.Active == 0 && pause.Abs() < continuity.ReorderWindow && r.sender.Near(r.First, t.Known, continuity.NearPackets)
}

// mayHaveMissedRestart reports whether the sender may have restarted unseen before r.
// Such a run needs a probe.
func (r *run) mayHaveMissedRestart() bool {
	onlyLoaded := r.home.Active == 0
	skips := r.First > r.home.Known || r.skipsUnchecked()
	return onlyLoaded || r.nextDay() || r.newPort || skips && !r.leadsOtherLines()
}

// mayBeTestSender reports whether r has messages from a new address, and does not simply continue
// its home. Unless the old address has stopped, they must not displace the venue's messages.
func (r *run) mayBeTestSender() bool { return r.newAddress && r.data > 0 && !r.takesOver() }

// hasLivePredecessor reports whether another address on the line of r has continued its home since r began.
func (r *run) hasLivePredecessor() bool {
	return slices.ContainsFunc(r.home.SendersOn(r.sender.Line), func(o *merge.Sender) bool { return o.LastActive().Sub(r.began) > continuity.ReorderWindow })
}

// skipsUnchecked reports whether r would begin with a possible restart.
func (r *run) skipsUnchecked() bool {
	return r.home.SkipsUnchecked(r.sender.Sender, &r.Packets[0].Packet)
}

// leadsOtherLines reports whether r is on a line that has never delivered its home, and begins above the other lines.
func (r *run) leadsOtherLines() bool {
	return len(r.home.SendersOn(r.sender.Line)) == 0 && r.First > r.from && !r.channel.Offline
}

// onNewLine reports whether r is on a line on which no sender follows its home.
func (r *run) onNewLine() bool { return !r.known && !r.newAddress }

// afterCut reports whether r only follows a short loss of the same socket's packets.
func (r *run) afterCut() bool {
	return r.known && r.homeLive && r.port == r.sender.Port && r.First > r.from
}

// changesAddressInSilence reports whether r follows a silence, before which another address had sent.
// Of a stored take, only the addresses and the time of its highest message are known.
func (r *run) changesAddressInSilence(stored []netip.Addr) bool {
	snd, t := r.sender, r.home
	if time.Duration(r.Packets[0].Stamp-t.LastStamp) <= 3*r.channel.Interval() {
		return false
	}
	if t.Active == 0 {
		return r.isUnlisted(stored)
	}
	return slices.ContainsFunc(t.SendersOn(snd.Line), func(o *merge.Sender) bool { return o.LastActive() > snd.LastActive() })
}

// isUnlisted reports whether the stored take lists its senders, and the address of r has never sent messages.
func (r *run) isUnlisted(stored []netip.Addr) bool { return len(stored) > 0 && !r.sender.HasSent }

// followsDenial reports whether r is from a new address, after a heartbeat below the head.
// A standby has another address on each line, and only one line may have delivered that heartbeat.
func (r *run) followsDenial(stored []netip.Addr) bool {
	isNew := r.newAddress || r.isUnlisted(stored)
	return isNew && r.home.Denied == r.home.Head
}

// The conditions of judgeBack.

// isSlowLine reports whether r is a new line that lags behind the others. A line cannot
// be so slow that it delivers what was sent long before the take began.
func (r *run) isSlowLine() bool {
	plausible := r.same+r.fills > 0 || r.channel.Recent(r.home.Began)
	return r.onNewLine() && r.homeLive && r.data > 0 && plausible
}

// fromAnotherDay reports whether the times of a file show that r is not part of its home.
func (r *run) fromAnotherDay() bool {
	return r.sharesNoMessage() && r.Packets[0].Timed() && r.nextDay()
}

// sharesNoMessage reports whether r has messages, and none is known to equal a stored one.
func (r *run) sharesNoMessage() bool { return r.data > 0 && r.same == 0 }

// hasCaughtUp reports whether r has reached the place from which it went back, without
// a conflict. It was then only a repetition.
func (r *run) hasCaughtUp() bool { return r.Next >= r.from }

// connects reports whether r fills a hole of its home, or leads up to its lowest message.
// On the network, only a short run can be that late.
func (r *run) connects() bool {
	lowest := r.home.Lowest
	leadsUp := r.First < lowest && r.Next >= lowest && r.Len() <= r.channel.Limits.Late
	return r.fills > 0 || leadsUp
}

// restartsAfterEnd reports whether unrelated messages follow an End of Session. Rivals do not
// count against them, because the old sender may repeat its end while the new one starts.
func (r *run) restartsAfterEnd() bool {
	return r.home.End != 0 && r.sharesNoMessage() && !r.connects() && !r.channel.Offline
}

// looksLikeNewStream reports whether r has packets in sequence that repeat nothing and
// are not only ends. Anything less cannot begin a take.
func (r *run) looksLikeNewStream() bool { return r.same == 0 && r.consecutive && !r.onlyEnds() }

// isEarlierPart reports whether r may have been sent before the stored messages. The
// parts of a session are imported in any order.
func (r *run) isEarlierPart() bool {
	first := r.Packets[0]
	older := r.home.Active == 0 && first.Stamp <= r.home.LastStamp
	otherLineHasResumed := r.home.ResumedAt >= r.began && first.Stamp <= r.home.History.To
	return older || r.channel.Offline && (!first.Timed() || otherLineHasResumed || r.sample(r.home) == merge.Same)
}
