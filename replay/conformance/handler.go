package conformance

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast/mcast"
)

const (
	firstPoll = 100 * time.Microsecond
	lastPoll  = 20 * time.Millisecond

	// longestTick is the most that one poll adds to a wait. If the host stalls, the
	// handler has not had that time either.
	longestTick = 50 * time.Millisecond

	startTime  = 100 * time.Millisecond // between the join and the first packet
	settleTime = 250 * time.Millisecond // for a further request, a surplus message, or a crash
	briefTime  = time.Second            // for what a handler does at once, or never

	// maxTimeouts bounds a wait in which progress cannot be seen, or cannot be trusted.
	maxTimeouts = 12
)

func never() bool { return false }

// poll calls done until it is true. It returns false after limit without progress.
func (r *run) poll(done func() bool, limit time.Duration) bool {
	var idle time.Duration
	isTimeout := limit >= r.suite.patience/2 // Shorter waits are pauses of the scenario.
	for pause := firstPoll; ; pause = min(pause+pause/2, lastPoll) {
		began := time.Now()
		if r.observe() {
			idle = 0
		}
		if done() {
			return true
		}
		if idle >= limit {
			return false
		}
		time.Sleep(pause)
		idle += min(time.Since(began), longestTick)
		if isTimeout {
			r.suite.longestWait = max(r.suite.longestWait, idle)
		}
	}
}

// await is poll with heartbeats. It also ends with the handler or the run.
func (r *run) await(done func() bool, limit time.Duration) (isDone bool) {
	r.poll(func() bool {
		isDone = done()
		mayBeat := !isDone && !r.silent && !r.lastSent.IsZero()
		if mayBeat && time.Since(r.lastSent) >= r.suite.Heartbeat {
			r.heartbeat()
		}
		return isDone || !r.isListening()
	}, limit)
	return isDone
}

// observe looks at the handler, and reports whether it has made progress.
func (r *run) observe() bool {
	r.watchProcess()
	hasRead := r.sockets.refresh() && r.silent // To read a heartbeat is no progress.
	hasWritten := r.output.refresh()
	count, hasFetched := r.requests.refresh()
	if r.output.isTooLarge() {
		r.failNow(fmt.Sprintf("the handler wrote more than %d MiB, and was stopped", r.output.limit>>20))
	}
	if allowed := r.allowedRequests(); count > allowed {
		r.failNow(fmt.Sprintf("the handler sent more than %s; see --max-requests", counted(allowed, "request")))
	}
	return hasRead || hasWritten || hasFetched
}

// allowedRequests excuses the requests for losses whose number no scenario has chosen.
func (r *run) allowedRequests() int {
	const perPacket = 4
	allowed := r.suite.MaxRequests
	if r.sockets.dropped() > 0 {
		allowed += perPacket * r.sockets.totalSent() // A handler may discard all that follows a gap.
	}
	if r.excusesLosses {
		allowed += perPacket * r.impairedPackets
	}
	return allowed
}

// awaitJoin waits until a group is joined. A handler may bind its socket after that.
func (r *run) awaitJoin(group netip.AddrPort, limit time.Duration) bool {
	isJoined := r.await(func() bool { return mcast.JoinedHere("lo", group.Addr()) }, limit)
	if isJoined && group != r.suite.groups.answers {
		r.await(func() bool { return r.sockets.isBound(group.Port()) }, briefTime)
	}
	return isJoined
}

// drain waits until the handler has read all packets. The kernel may not show its progress
// before it has read a quarter of its buffer, so a longer backlog gets more time.
func (r *run) drain() {
	windows := min(max(1, r.unread.packets/windowPackets), maxTimeouts)
	limit := time.Duration(windows) * r.suite.patience
	if r.unread.packets == r.sockets.totalSent() {
		limit = max(limit, r.suite.Wait) // It may have joined early in its start.
	}
	r.silent = true
	if !r.await(r.sockets.areEmpty, limit) && r.isListening() {
		r.sockets.ignoreUnread()
		r.notef("The handler did not read a socket for %v before message %d, so the line no longer waited for it; see --timeout.", limit, r.next)
	}
	r.silent = false
	r.unread.packets = 0
	r.unread.bytes = 0
}

func (r *run) staySilent(d time.Duration) {
	r.drain()
	r.silent = true
	r.await(func() bool { return time.Since(r.lastSent) >= d }, d)
	r.silent = false
}

// awaitRecovery sends heartbeats until the handler has got all that was withheld.
func (r *run) awaitRecovery(limit time.Duration) bool {
	r.drain()
	r.flush()
	r.heartbeat()
	r.drain()
	r.await(func() bool { return r.hasRecovered() || r.output.isWrong }, limit)
	if !r.hasRecovered() {
		return false
	}
	// A handler may have discarded later packets, and still requests them.
	sent := r.output.sizeBelow(r.current, r.next)
	hasCaughtUp := func() bool { return r.output.isWrong || r.output.matched >= sent }
	if r.sockets.dropped() > 0 {
		r.await(hasCaughtUp, min(limit, recoveryPause))
	} else if r.requests.seen.count > 0 || r.next < r.current.Next {
		r.await(hasCaughtUp, settleTime+time.Duration(r.tap.delay.Load()))
	}
	return true
}

func (r *run) hasRecovered() bool {
	_, unanswered := r.space.Owed()
	return unanswered.Empty()
}

// awaitOutput waits after the last packet until the result cannot change any more.
func (r *run) awaitOutput() {
	isFinal := func() bool {
		if r.suite.mayWrite || r.output.exists {
			return r.output.isWrong || r.output.isComplete()
		}
		return r.hasRecovered() && !r.sockets.isStuck()
	}
	r.hasTimedOut = !r.ended || !r.await(isFinal, r.suite.patience)
	limit := settleTime
	if r.scenario == clean {
		limit = 2 * briefTime // A crash at End of Session may take a while.
	}
	r.await(never, limit)
}

// stop ends all processes. A handler may write its whole output only now.
func (r *run) stop() error {
	r.observe()
	r.isStopping = true
	r.wasStuck = r.sockets.isStuck()
	limit := briefTime
	if r.isOutputPending() {
		limit = r.suite.patience
		r.stopReceiver()
	}
	r.process.Terminate()
	if !r.awaitExit(limit) {
		r.notef("A process of the handler ignored SIGTERM, and was killed.")
	} else {
		deadline := time.Now().Add(settleTime)
		r.poll(func() bool { return r.mayKill() || time.Now().After(deadline) }, settleTime)
	}
	return r.process.Kill()
}

// stopReceiver spares the other processes of a script, which may have to pass on what the
// receiver writes now. It notices a script that starts the receiver again instead.
func (r *run) stopReceiver() {
	if r.isOver() || r.suite.restartsReceiver {
		return
	}
	sockets := r.sockets.inodes()
	if r.process.TerminateOwners(sockets) {
		r.awaitExit(r.suite.patience)
		r.wasRestarted = len(r.sockets.inodes()) > len(sockets)
	}
}

func (r *run) isOutputPending() bool {
	return r.suite.mayWrite && !r.output.isComplete() && !r.output.isWrong
}

func (r *run) mayKill() bool { return r.process.Ended() || r.output.isTooLarge() }

// awaitExit waits for all processes after a SIGTERM. It also ends with the run.
func (r *run) awaitExit(limit time.Duration) bool {
	r.output.trustUntil = time.Now().Add(r.suite.patience)
	return r.poll(func() bool { return r.mayKill() || r.isOver() }, limit)
}
