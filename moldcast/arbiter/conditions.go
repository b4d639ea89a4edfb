package arbiter

import (
	"slices"
	"time"
)

// This file names the conditions of judge, judgePlace and judgeBack. Each one states
// its rule. All need a run that has a home, and none changes anything.

// onlyEnds reports whether every packet of r is an End of Session.
func (r *run) onlyEnds() bool { return r.ends == r.compared }

// onlyLaterMarks reports whether r has no messages, and does not begin a session.
// Without bytes to compare, it cannot prove a restart.
func (r *run) onlyLaterMarks() bool { return r.data == 0 && r.First > 1 }

// nextDay reports whether a long silence lies between r and its home.
func (a *Arbiter) nextDay(r *run) bool {
	if a.cfg.Offline {
		return r.home.apart(&r.packets[0].Packet) >= NewDay
	}
	if t := r.home; t.active == 0 {
		return t.lastStamp != 0 && time.Duration(r.packets[0].Stamp-t.lastStamp).Abs() >= NewDay
	}
	return r.began.Sub(r.home.active) >= NewDay
}

// The conditions of judge.

// isOutvoted reports whether r has no messages, and the established stream has continued beside it.
func (r *run) isOutvoted() bool { return r.data == 0 && r.rivals > 0 }

// conflicts reports whether r contradicts stored messages. One different packet that
// equal ones follow is only damaged.
func (r *run) conflicts() bool { return r.different > 1 || r.different == 1 && r.agreeing == 0 }

// mayBeStandby reports whether a standby may have sent r, which does not go back. A standby
// repeats only the newest numbers of a running session, so its conflicts are no restart.
func (a *Arbiter) mayBeStandby(r *run) bool {
	newest := distance(r.First, r.from) <= maxRepeat && (r.homeLive || r.First >= r.from/2)
	running := !r.home.ended && r.home.active != 0 && !a.nextDay(r)
	return newest && running
}

// takesOver reports whether r simply continues its home, as after a failover. A sender that
// has nothing to do with the take would hardly hit these numbers.
func (a *Arbiter) takesOver(r *run) bool {
	t := r.home
	if r.data == 0 {
		return r.First == t.head
	}
	reaches := r.First <= t.known || r.sender.near(r.First, t.known, nearPackets)
	unopposed := r.different == 0 && r.rivalAt == 0
	return reaches && unopposed && !a.goesBack(r.First, t.head)
}

// continuesReset reports whether the sender has announced a reset and continued from
// there, and its old stream has stopped. A wrong decision only causes a needless take.
func (a *Arbiter) continuesReset(r *run) bool {
	stopped := r.rivals == 0 && a.now.Sub(max(r.began, r.rivalAt)) >= takeoverWait
	return r.reset && r.streak >= 2 && r.data > 0 && stopped
}

// The conditions of judgePlace.

// marksBelowHead reports whether heartbeats or ends below the head arrive after a pause, or
// contradict their line. They may be from a restart or from a late copy, so they are never accepted.
func (r *run) marksBelowHead() bool {
	return r.onlyLaterMarks() && r.Next < r.home.head && (!r.homeLive || r.sender.denies == r.home.head)
}

// onlyFillsAfterPause reports whether r begins in a hole of a silent take, with nothing
// to compare. A restart looks the same, so it is judged like a run that goes back.
func (r *run) onlyFillsAfterPause() bool {
	return !r.homeLive && r.fills > 0 && r.same+r.different == 0
}

// awaitsReset reports whether a slower line may still deliver a reset that explains the jump to r.
func (a *Arbiter) awaitsReset(r *run, e evidence) bool {
	return a.mayHideReset(r.sender, r.First, r.home) && !e.final && a.now.Sub(r.began) < maxDelay
}

// needsNoProof reports whether a probe could show nothing new. That is so if r overlaps
// its home, if the home is empty, or if another line has rejoined it meanwhile.
func (r *run) needsNoProof() bool {
	overlaps := r.same > 0 || r.different > 0
	return overlaps || r.home.lowest == 0 || r.home.joined >= r.began
}

// seamless reports whether r continues a stored take without a pause, so that the previous
// process would have stored it at once. During a probe, the packets of a restart would
// pile up, and then overflow the write buffer.
func (a *Arbiter) seamless(r *run) bool {
	t := r.home
	pause := time.Duration(r.packets[0].Stamp - t.lastStamp)
	return t.active == 0 && pause.Abs() < maxDelay && r.sender.near(r.First, t.known, nearPackets)
}

// mayHaveMissedRestart reports whether the sender may have restarted unseen before r.
// Such a run needs a probe.
func (a *Arbiter) mayHaveMissedRestart(r *run) bool {
	onlyLoaded := r.home.active == 0
	skips := r.First > r.home.known || r.skipsUnchecked()
	return onlyLoaded || a.nextDay(r) || r.newPort || skips && !a.leadsOtherLines(r)
}

// mayBeTestSender reports whether r has messages from a new address, and does not simply continue
// its home. Unless the old address has stopped, they must not displace the venue's messages.
func (a *Arbiter) mayBeTestSender(r *run) bool { return r.stranger && r.data > 0 && !a.takesOver(r) }

// hasLivePredecessor reports whether another address on the line of r has continued its home since r began.
func (r *run) hasLivePredecessor() bool {
	return slices.ContainsFunc(r.home.sendersOn(r.sender.line), func(o *sender) bool { return o.lastActive().Sub(r.began) > maxDelay })
}

// skipsUnchecked reports whether r would begin with an unchecked join.
func (r *run) skipsUnchecked() bool { return r.home.skipsUnchecked(r.sender, &r.packets[0].Packet) }

// leadsOtherLines reports whether r is on a line that has never delivered its home, and begins above the other lines.
func (a *Arbiter) leadsOtherLines(r *run) bool {
	return len(r.home.sendersOn(r.sender.line)) == 0 && r.First > r.from && !a.cfg.Offline
}

// onNewLine reports whether r is on a line on which no sender follows its home.
func (r *run) onNewLine() bool { return !r.known && !r.stranger }

// changesAddressInSilence reports whether r follows a silence, before which another address had sent.
// Of a stored take, only the addresses and the time of its highest message are known.
func (a *Arbiter) changesAddressInSilence(r *run) bool {
	snd, t := r.sender, r.home
	if time.Duration(r.packets[0].Stamp-t.lastStamp) <= 3*a.interval() {
		return false
	}
	if known := snd.session.storedSenders; t.active == 0 {
		return len(known) > 0 && !slices.Contains(known, snd.addr)
	}
	return slices.ContainsFunc(t.sendersOn(snd.line), func(o *sender) bool { return o.lastActive() > snd.lastActive() })
}

// The conditions of judgeBack.

// isSlowLine reports whether r is a new line that lags behind the others. A line cannot
// be so slow that it delivers what was sent long before the take began.
func (a *Arbiter) isSlowLine(r *run) bool {
	plausible := r.same+r.fills > 0 || a.recent(r.home.began)
	return r.onNewLine() && r.homeLive && r.data > 0 && plausible
}

// fromAnotherDay reports whether the times of a file show that r is not part of its home.
func (a *Arbiter) fromAnotherDay(r *run) bool {
	return r.sharesNoMessage() && r.packets[0].timed() && a.nextDay(r)
}

// sharesNoMessage reports whether r has messages, and none is known to equal a stored one.
func (r *run) sharesNoMessage() bool { return r.data > 0 && r.same == 0 }

// hasCaughtUp reports whether r has reached the place from which it went back, without
// a conflict. It was then only a repetition.
func (r *run) hasCaughtUp() bool { return r.Next >= r.from }

// connects reports whether r fills a hole of its home, or leads up to its lowest message.
// On the network, only a short run can be that late.
func (a *Arbiter) connects(r *run) bool {
	lowest := r.home.lowest
	leadsUp := r.First < lowest && r.Next >= lowest && r.Len() <= a.limits.late
	return r.fills > 0 || leadsUp
}

// restartsAfterEnd reports whether unrelated messages follow an End of Session. Rivals do not
// count against them, because the old sender may repeat its end while the new one starts.
func (a *Arbiter) restartsAfterEnd(r *run) bool {
	return r.home.end != 0 && r.sharesNoMessage() && !a.connects(r) && !a.cfg.Offline
}

// looksLikeNewStream reports whether r has packets in sequence that repeat nothing and
// are not only ends. Anything less cannot begin a take.
func (r *run) looksLikeNewStream() bool { return r.same == 0 && r.consecutive && !r.onlyEnds() }

// isEarlierPart reports whether r may have been sent before the stored messages. The
// parts of a session are imported in any order.
func (a *Arbiter) isEarlierPart(r *run) bool {
	first := r.packets[0]
	older := r.home.active == 0 && first.Stamp <= r.home.lastStamp
	otherLineHasJoined := r.home.joined >= r.began && first.Stamp <= r.home.history.To
	return older || a.cfg.Offline && (!first.timed() || otherLineHasJoined || r.sample(r.home) == Same)
}
