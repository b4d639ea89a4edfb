package takes

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

// This file has the conditions of the rules in judge.go, in the order of their use. Each one asks a question about a
// probation pr: a series of packets that did not simply continue a take, and waits for a decision. None changes anything.
// They use these words:
//
//   - A take is the recording of one run of a sender's numbers. The target is the take that pr is compared with, and is
//     never nil here.
//   - The head of a take is one past its highest stored message. Its high-water mark is one past the highest known one.
//   - A take is dormant if it was loaded from the archive, and no packet has continued it yet.
//   - A rival is a packet that continues the target on the line of pr, and so shows that the old stream is alive.
//   - A probe requests messages from the sources of repairs, to see whether pr and the target are of one take.
//   - A probation goes back if it begins so far below pr.expected, the number that its sender would have sent next, that it
//     looks like a restart.
//
// The counters pr.data, pr.same, pr.different and pr.fills count its packets: those with messages, those that equal stored
// messages, those that contradict them, and those that fit a hole. pr.targetLive says that the target was receiving packets
// when pr began. The channel is Offline in an import of files, where a packet is Timed if its file has times.

// onlyEnds reports whether every packet of pr is an End of Session.
func (pr *probation) onlyEnds() bool { return pr.ends == pr.compared }

// onlyLaterControls reports whether pr has no messages, and does not begin a session.
// Without bytes to compare, it cannot prove a restart.
func (pr *probation) onlyLaterControls() bool { return pr.data == 0 && pr.First > 1 }

// silence returns how long before pr its target was last received. A file may also precede its target.
func (pr *probation) silence() time.Duration {
	t, first := pr.target, &pr.Packets[0].Packet
	if pr.channel.Offline {
		return t.TimeApart(first)
	}
	last := max(t.LastStamp, t.IdleUntil) // Heartbeats count, also stored ones.
	byStamps := time.Duration(first.Stamp - cmp.Or(last, first.Stamp)).Abs()
	// A paused process reads several days at once. Without a stored message to compare, only their stamps can divide them.
	if t.IsDormant() || !t.HasMessages() {
		return byStamps
	}
	// Otherwise both clocks must show it. The wall clock may step, and a packet may have waited in the kernel's buffer.
	return min(byStamps, pr.began.Sub(t.ActiveAt()))
}

// mayBeOfOtherDay reports whether the silence before pr is so long that neither the next number nor an equal beginning
// shows its take.
func (pr *probation) mayBeOfOtherDay() bool { return pr.silence() >= continuity.NewDay }

// isOfOtherPeriod reports whether the calendar expects another session than the target, and a night lies between the two.
func (pr *probation) isOfOtherPeriod() bool {
	t, first := pr.target, &pr.Packets[0].Packet
	if pr.silence() < moldcast.ShortestNight {
		return false
	}
	nearest := cmp.Or(t.HeadStamp, t.LastStamp) // Heartbeats may go on into the next period, so the last message counts.
	if isEarlierFile := pr.channel.Offline && first.Stamp < t.History.From; isEarlierFile {
		if pr.First > t.HighWaterMark { // Higher numbers cannot precede their take, whatever the calendar says.
			return true
		}
		nearest = t.History.From
	}
	return !pr.channel.PeriodAt(first.Stamp).Has(nearest)
}

// hasNextNumber reports whether pr begins with exactly the number that its target expects, soon enough for that to count. A
// heartbeat adds nothing to the take, so its number always does.
func (pr *probation) hasNextNumber() bool {
	return pr.First == pr.target.HighWaterMark && (pr.data == 0 || !pr.mayBeOfOtherDay())
}

// The conditions of judge.

// isOutvoted reports whether pr has no messages, and a rival has arrived since it began.
func (pr *probation) isOutvoted() bool { return pr.data == 0 && pr.rivalAt != 0 }

// goesBack reports whether the numbers of pr look like a restart.
func (pr *probation) goesBack() bool { return pr.channel.GoesBack(pr.First, pr.expected) }

// conflicts reports whether pr contradicts stored messages. A single different packet is only damaged if equal packets
// follow it, which pr.agreeing counts. But damage does not produce a reset.
func (pr *probation) conflicts() bool {
	mayBeDamaged := pr.agreeing > 0 && !pr.Packets[0].Reset
	return pr.different > 1 || pr.different == 1 && !mayBeDamaged
}

// mayBeStandby reports whether a standby may have sent pr, which does not go back. A standby
// repeats only the newest numbers of a running session, so its conflicts are no restart. After a pause, it has another address.
func (pr *probation) mayBeStandby() bool {
	newest := continuity.Distance(pr.First, pr.expected) <= merge.MaxRepeat
	running := !pr.target.Ended && !pr.target.IsDormant() && !pr.mayBeOfOtherDay()
	return newest && running && (pr.targetLive || pr.newAddress)
}

// takesOver reports whether pr simply continues its target, as after a failover. A sender that
// has nothing to do with the take would hardly hit these numbers.
func (pr *probation) takesOver() bool {
	t := pr.target
	if pr.data == 0 {
		return pr.First == t.Head
	}
	reaches := pr.First <= t.HighWaterMark || pr.sender.Near(pr.First, t.HighWaterMark, continuity.NearPackets)
	unopposed := pr.different == 0 && pr.rivalAt == 0
	return reaches && unopposed && !pr.channel.GoesBack(pr.First, t.Head)
}

// continuesReset reports whether the sender has announced a reset and continued from
// there, and its old stream has stopped. A wrong decision only causes a needless take.
func (pr *probation) continuesReset() bool {
	stopped := pr.rivals == 0 && pr.channel.Now.Sub(max(pr.began, pr.rivalAt)) >= takeoverWait
	// The streak counts the packets of pr in a row, without a rival or an equal packet between them.
	return pr.reset && pr.streak >= 2 && pr.data > 0 && stopped
}

// endsTarget reports whether pr begins with an announced sequence reset that ends its target. It does not if the target
// itself began with that reset, or already holds the packets of pr.
func (pr *probation) endsTarget() bool {
	t := pr.target
	if !pr.reset || !t.HasStarted() || pr.First == t.HighWaterMark || pr.same > 0 {
		return false
	}
	// The line that began the take may have lost the reset.
	ownReset := pr.First == t.First || pr.First < t.First && t.First-pr.First <= merge.MaxRepeat && pr.channel.Recent(t.Began)
	// But a reset without messages that follows the end of the take, or comes on a later day, starts the next session.
	nextStart := pr.data == 0 && (t.Ended || pr.mayBeOfOtherDay())
	// Files come in any order, and a reset that was sent before the take may be its own.
	precedes := pr.Packets[0].Timed() && pr.Packets[0].Stamp < t.History.From
	isLater := !precedes && (!ownReset || nextStart)
	return (isLater || pr.conflicts()) && pr.compareEnds(t) != merge.Same
}

// mayHideNewDay reports whether the target is from an earlier day, and no comparison could show a restart. Either the
// target has no message, or one of the two has only the first messages of a session, which may be equal every day. If pr
// continued the target, today's messages would fill yesterday's hole or count as its duplicates, and today's packets would
// seem to cover yesterday's trading hours.
func (pr *probation) mayHideNewDay() bool {
	t := pr.target
	skips := pr.First > t.HighWaterMark
	if !t.HasMessages() {
		goesBack := pr.First < t.HighWaterMark && !pr.onlyLaterControls()
		mayBeAnyDay := t.HighWaterMark == 1 // Each session begins with that number.
		return (skips || goesBack || mayBeAnyDay) && !pr.channel.Offline && pr.mayBeOfOtherDay()
	}
	addsMessages := pr.data > 0 || skips
	// LongestAlike is how many messages may be equal at the start of each day.
	hasOnlyBeginning := min(t.Head, pr.Next)-1 <= moldcast.LongestAlike
	hasRealTimes := !pr.channel.Offline || pr.Packets[0].Timed()
	// An earlier file that ends below the take has no message that could seem equal, so its period decides.
	isEarlierFile := pr.channel.Offline && pr.Packets[0].Stamp < t.History.From && pr.Next <= t.Lowest
	return hasOnlyBeginning && addsMessages && hasRealTimes && !isEarlierFile && pr.mayBeOfOtherDay()
}

// mayOnlyBeginLike reports whether t is of another day, and pr has only messages with which each day may begin.
func (pr *probation) mayOnlyBeginLike(t *merge.Take) bool {
	first := &pr.Packets[0].Packet
	isOfOtherDay := !moldcast.SameDay(first.Stamp, t.HeadStamp)
	if pr.channel.Offline { // A file may have any part of a take that lasts for days.
		isOfOtherDay = first.Timed() && t.TimeApart(first) >= continuity.NewDay
	}
	return isOfOtherDay && t.HasMessages() && pr.Next-1 <= moldcast.LongestAlike
}

// mayHaveBegunWith reports whether t is being received on other lines only, and may have begun with the same restart as pr.
// restarted says that pr is known to leave its target. Otherwise t must have begun while pr waited, and have the nearer number.
func (pr *probation) mayHaveBegunWith(t *merge.Take, restarted bool) bool {
	isLive := !t.IsDormant() && pr.began.Sub(t.ActiveAt()) <= pr.channel.Silence()
	isNearer := continuity.Distance(pr.First, t.HighWaterMark) < continuity.Distance(pr.First, pr.expected)
	mayShareRestart := restarted || t.Began >= pr.began && isNearer
	return mayShareRestart && isLive && !t.FollowedOn(pr.sender.Line)
}

// beginsBelow reports whether pr begins at 1, far below a take that was joined late. In a dated feed, which has no session
// names, that is the next session. But a line that has not delivered a young take yet may only be slow.
func (pr *probation) beginsBelow() bool {
	t := pr.target
	if !pr.channel.Feed.Dated() || pr.channel.Offline {
		return false
	}
	farBelow := pr.First == 1 && pr.data > 0 && t.Lowest > pr.Next+merge.MaxBack
	return farBelow && (pr.followsTarget || !pr.channel.Recent(t.Began))
}

// The conditions of judgePlace.

// controlsBelowHead reports whether pr has only heartbeats or ends below the head, which follow a pause or contradict
// their own line. They may be from a restart or be late copies. Nothing can tell which, so they are never accepted.
func (pr *probation) controlsBelowHead() bool {
	return pr.onlyLaterControls() && pr.Next < pr.target.Head && (!pr.targetLive || pr.sender.HasRegressed(pr.target))
}

// onlyFillsAfterPause reports whether pr begins in a hole of a silent take, with nothing
// to compare. A restart looks the same, so it is judged like a probation that goes back.
func (pr *probation) onlyFillsAfterPause() bool {
	return !pr.targetLive && pr.fills > 0 && pr.same+pr.different == 0
}

// repeatsPruned reports whether pr begins among the pruned messages of its target, and has no message in common with it.
func (pr *probation) repeatsPruned() bool {
	return pr.First < pr.target.Floor() && pr.First < pr.expected && pr.sharesNoMessage()
}

// awaitsReset reports whether a slower line may still deliver a reset that explains the jump to pr.
func (pr *probation) awaitsReset(e evidence) bool {
	return pr.sender.mayHideReset(pr.First, pr.target) && !e.final && pr.channel.Now.Sub(pr.began) < continuity.ReorderWindow
}

// needsNoProof reports whether a probe could show nothing new. That is so if pr overlaps
// its target, if the target is empty, or if another line has rejoined it meanwhile.
func (pr *probation) needsNoProof() bool {
	overlaps := pr.same > 0 || pr.different > 0
	return overlaps || !pr.target.HasMessages() || pr.target.HasResumedSince(pr.began)
}

// continuesWithoutPause reports whether pr continues a stored take without a pause, so that the previous
// process would have stored it at once. During a probe, the packets of a restart would
// pile up, and then overflow the write buffer.
func (pr *probation) continuesWithoutPause() bool {
	t := pr.target
	pause := time.Duration(pr.Packets[0].Stamp - t.LastStamp)
	return t.IsDormant() && pause.Abs() < continuity.ReorderWindow && pr.sender.Near(pr.First, t.HighWaterMark, continuity.NearPackets)
}

// mayHaveMissedRestart reports whether the sender may have restarted unseen before pr.
// Such a probation needs a probe.
func (pr *probation) mayHaveMissedRestart() bool {
	skips := pr.First > pr.target.HighWaterMark || pr.skipsUnchecked()
	return pr.target.IsDormant() || pr.mayBeOfOtherDay() || pr.newPort || skips && !pr.leadsOtherLines()
}

// mayBeTestSender reports whether pr has messages from a new address, and does not simply continue
// its target. Unless the old address has stopped, they must not displace the venue's messages.
func (pr *probation) mayBeTestSender() bool { return pr.newAddress && pr.data > 0 && !pr.takesOver() }

// hasLivePredecessor reports whether another address on the line of pr has continued its target since pr began.
func (pr *probation) hasLivePredecessor() bool {
	hasContinued := func(o *merge.Sender) bool { return o.LastActive().Sub(pr.began) > continuity.ReorderWindow }
	return slices.ContainsFunc(pr.target.SendersOn(pr.sender.Line), hasContinued)
}

// skipsUnchecked reports whether the first packet of pr skips numbers after a pause that leaves time for a restart.
func (pr *probation) skipsUnchecked() bool {
	return pr.target.SkipsUnchecked(pr.sender.Sender, &pr.Packets[0].Packet)
}

// leadsOtherLines reports whether pr is on a line that has never delivered its target, and begins above the other lines.
func (pr *probation) leadsOtherLines() bool {
	return len(pr.target.SendersOn(pr.sender.Line)) == 0 && pr.First > pr.expected && !pr.channel.Offline
}

// onNewLine reports whether pr is on a line on which no sender follows its target.
func (pr *probation) onNewLine() bool { return !pr.followsTarget && !pr.newAddress }

// afterCut reports whether pr only follows a short loss: the same address and port skip ahead while the target is live.
func (pr *probation) afterCut() bool {
	return pr.followsTarget && pr.targetLive && pr.port == pr.sender.Port() && pr.First > pr.expected
}

// changesAddressInSilence reports whether pr follows a silence, before which another address had sent the target. stored
// lists the addresses of a dormant target, of which nothing more exact is known.
func (pr *probation) changesAddressInSilence(stored []netip.Addr) bool {
	snd, t := pr.sender, pr.target
	if time.Duration(pr.Packets[0].Stamp-t.LastStamp) <= 3*pr.channel.Interval() {
		return false
	}
	if t.IsDormant() {
		return pr.isUnlisted(stored)
	}
	return slices.ContainsFunc(t.SendersOn(snd.Line), func(o *merge.Sender) bool { return o.LastActive() > snd.LastActive() })
}

// isUnlisted reports whether the stored take lists its senders, and the address of pr is neither among them nor has sent
// messages since.
func (pr *probation) isUnlisted(stored []netip.Addr) bool {
	return len(stored) > 0 && !pr.sender.HasSent()
}

// followsSeqRegression reports whether pr is from a new address, after a heartbeat below the head.
// A standby has another address on each line, and only one line may have delivered that heartbeat.
func (pr *probation) followsSeqRegression(stored []netip.Addr) bool {
	isNew := pr.newAddress || pr.isUnlisted(stored)
	return isNew && pr.target.HasRegressedAt(pr.target.Head)
}

// The conditions of judgeBack.

// isSlowLine reports whether pr is a new line that lags behind the others. A line cannot
// be so slow that it delivers what was sent long before the take began.
func (pr *probation) isSlowLine() bool {
	plausible := pr.same+pr.fills > 0 || pr.channel.Recent(pr.target.Began)
	return pr.onNewLine() && pr.targetLive && pr.data > 0 && plausible
}

// isSlowLineStillIdle reports whether pr has only heartbeats that a slow line may have carried since before the messages
// which another line has just delivered. After a restart, they would lie below the earlier packets of their own line.
func (pr *probation) isSlowLineStillIdle() bool {
	t := pr.target
	hasNewMessages := pr.targetLive && pr.channel.Now.Sub(t.StoredAt) <= lineWait
	return pr.data == 0 && hasNewMessages && !pr.newAddress && !t.ContradictsLine(pr.sender.Sender, &pr.Packets[0].Packet)
}

// isFileOfOtherPeriod reports whether the times of a file place pr outside the session of its target.
func (pr *probation) isFileOfOtherPeriod() bool {
	return pr.sharesNoMessage() && pr.Packets[0].Timed() && pr.isOfOtherPeriod()
}

// sharesNoMessage reports whether pr has messages, and none is known to equal a stored one.
func (pr *probation) sharesNoMessage() bool { return pr.data > 0 && pr.same == 0 }

// hasCaughtUp reports whether pr has reached the place from which it went back, without
// a conflict. It was then only a repetition.
func (pr *probation) hasCaughtUp() bool { return pr.Next >= pr.expected }

// connects reports whether pr fills a hole of its target, or leads up to its lowest message. Limits.Late bounds the second
// case, because the network delays only a few packets for so long.
func (pr *probation) connects() bool {
	lowest := pr.target.Lowest
	leadsUp := pr.First < lowest && pr.Next >= lowest && pr.Len() <= pr.channel.Limits.Late
	return pr.fills > 0 || leadsUp
}

// restartsAfterEnd reports whether unrelated messages follow an End of Session. Rivals do not
// count against them, because the old sender may repeat its end while the new one starts.
func (pr *probation) restartsAfterEnd() bool {
	return pr.target.End != 0 && pr.sharesNoMessage() && !pr.connects() && !pr.channel.Offline
}

// beginsNextDay reports whether pr has only heartbeats with the number 1, and follows a silence of 12 hours.
func (pr *probation) beginsNextDay() bool {
	return pr.First == 1 && pr.data == 0 && pr.ends == 0 && pr.mayBeOfOtherDay()
}

// looksLikeNewStream reports whether pr has packets in sequence that repeat nothing and
// are not only ends. Anything less cannot begin a take.
func (pr *probation) looksLikeNewStream() bool {
	return pr.same == 0 && pr.consecutive && !pr.onlyEnds()
}

// isEarlierPart reports whether pr may have been sent before the stored messages. The
// parts of a session are imported in any order.
func (pr *probation) isEarlierPart() bool {
	first := pr.Packets[0]
	older := pr.target.IsDormant() && first.Stamp <= pr.target.LastStamp
	otherLineHasResumed := pr.target.HasResumedSince(pr.began) && first.Stamp <= pr.target.History.To
	return older || pr.channel.Offline && (!first.Timed() || otherLineHasResumed || pr.compareEnds(pr.target) == merge.Same)
}
