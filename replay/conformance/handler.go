package conformance

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

const (
	// The pause between two observations of the handler grows from firstPoll to lastPoll.
	firstPoll = 100 * time.Microsecond
	lastPoll  = 20 * time.Millisecond

	// longestTick is the most that one poll adds to a wait. If the whole host stalls, the handler could not work either, so
	// that time must not count against it.
	longestTick = 50 * time.Millisecond

	joinTime   = 100 * time.Millisecond // between the handler's join and the first packet
	settleTime = 250 * time.Millisecond // to wait for a further request, a surplus message, or a crash
	loopTime   = time.Second            // for a few rounds of CME's snapshot and definition loops
	briefTime  = time.Second            // for what a handler does either at once or never

	// maxTimeouts bounds, as a multiple of the timeout, a wait in which progress cannot be seen or cannot be trusted.
	maxTimeouts = 12
)

// never makes await wait for its whole limit.
func never() bool { return false }

// A handler observes the program under test during one run of a scenario. That program is a black box, so everything is
// seen from outside, by polling: its processes, the queues of its sockets, its output file and its requests.
//
// A slow program must not fail, so no wait has a fixed length. Each lasts until there has been no progress in any of these
// for some time.
//
// The embedded history collects the outcome of the run. Its failNow ends the run as failed, abandon ends it without a verdict,
// and isOver reports either. The suite has the settings, and what earlier scenarios have shown about the program.
type handler struct {
	*history
	suite    *suite
	process  *process
	launched time.Time
	log      logTail
	sockets  sockets
	output   output
	requests *requestLog
	tap      *Tap  // sees the servers' traffic with the handler
	answers  int64 // tap.answers, the count of what the servers have sent, at the last observation

	// The sender, which sends the feed to the handler, sets these.
	position       moldcast.Seq // the next message to be sent; the highest possible number once a second session has begun
	excusedPackets int          // impaired packets for which it may send extra requests; see allowedRequests
	isDraining     bool         // The sender is waiting until the handler's sockets are empty.
	hasTimedOut    bool         // The last wait for its output ended without progress.

	// Here, "it" is the program under test.
	isJoined      bool         // It has joined the group of line A.
	exit          *exitStatus  // nil unless it has exited by itself
	reached       moldcast.Seq // the position when it was last seen running
	hasEnded      bool         // It has ended by itself.
	isStopping    bool         // We have begun to stop it.
	wasStuck      bool         // It was not reading its socket when it got SIGTERM.
	wasWrong      bool         // Its output was wrong when it got SIGTERM.
	wasRestarted  bool         // Its script has started the receiver again; see stopReceiver.
	unreadAnswers []string     // sentences about the answers that it had not read at the end
}

// isListening reports whether it is still worth sending packets.
func (h *handler) isListening() bool { return !h.hasEnded && !h.isDecided() }

// isDecided reports whether further packets could not change the result.
func (h *handler) isDecided() bool { return h.isOver() || h.output.isWrong }

// poll calls done until it is true. It returns false after limit without progress.
func (h *handler) poll(done func() bool, limit time.Duration) bool {
	var idle time.Duration
	for pause := firstPoll; ; pause = min(pause+pause/2, lastPoll) {
		began := time.Now()
		if h.observe() {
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
	}
}

// await is like poll, but also gives up when the handler has ended or the result is decided.
func (h *handler) await(done func() bool, limit time.Duration) (isDone bool) {
	h.poll(func() bool {
		isDone = done()
		return isDone || !h.isListening()
	}, limit)
	return isDone
}

// observe updates what is known about the handler, and reports whether it has made progress. It fails the run at once if
// the handler writes or requests without bounds.
func (h *handler) observe() bool {
	h.watchProcess()
	hasRead := h.isDraining && h.sockets.refresh() // At other times it reads only heartbeats, which is no progress.
	hasWritten := h.output.refresh()
	count, hasFetched := h.requests.refresh()
	isGettingSnapshot := h.refreshSnapshot()
	if h.output.isTooLarge() {
		h.failNow(fmt.Sprintf("the handler wrote more than %d MiB, and was stopped", h.output.limit>>20))
	}
	if allowed := h.allowedRequests(); count > allowed {
		h.failNow(fmt.Sprintf("the handler sent more than %s; see --max-requests", counted(allowed, "request")))
	}
	if h.requests.seen.invalid >= maxInvalid {
		h.failNow(fmt.Sprintf("the server could not use %d requests in a row while a gap was open", maxInvalid))
	}
	return isGettingSnapshot || hasRead || hasWritten || hasFetched
}

// refreshSnapshot reports whether more of a snapshot was sent since the last call. That counts as progress, because a large
// snapshot takes longer than the timeout.
func (h *handler) refreshSnapshot() bool {
	before := h.answers
	h.answers = h.tap.answers.Load()
	hasRequestedSnapshot := h.requests.seen.snapshots > 0
	// The deadline keeps a handler that requests snapshots for ever from prolonging the run.
	return h.answers > before && hasRequestedSnapshot && time.Now().Before(h.output.trustUntil)
}

// watchProcess notes when the handler ends by itself. An exit with 0 is no end while other processes remain, because a
// daemon starts that way.
func (h *handler) watchProcess() {
	if h.hasEnded || h.isStopping {
		return
	}
	h.exit = h.process.Exit()
	h.hasEnded = h.exit != nil && (!h.exit.Success() || h.process.Ended())
	h.reached = h.position
}

// allowedRequests returns how many requests the handler may have sent by now. Config.MaxRequests is meant for the fixed
// faults of the scenarios, so losses from --impair or from a full socket raise the limit. Snapshots do not count, because a
// handler may request each symbol alone.
func (h *handler) allowedRequests() int {
	const perPacket = 4 // further requests for each packet that may be lost
	allowed := h.suite.MaxRequests + perPacket*h.excusedPackets + h.requests.seen.snapshots
	if h.sockets.dropped() > 0 {
		allowed += perPacket * h.sockets.totalSent() // A handler may discard all that follows a gap.
	}
	return allowed
}

// awaitJoins waits until the handler has joined the groups that the scenario uses. A handler that captures packets in
// another way joins none, so a missing join is no failure by itself.
func (h *handler) awaitJoins(p plan) {
	s := h.suite
	h.isJoined = h.awaitJoin(s.groups.a, s.Wait)
	if !h.isJoined {
		return
	}
	s.hasJoined = true
	if p.usesRequests && s.hasAnswerGroup() { // The answers go to a multicast group.
		h.awaitJoin(s.groups.answers, briefTime) // The wait is brief, because it may join only at the first gap.
	}
	for _, loop := range s.loopsInCommand() { // CME repeats its snapshots on a group, in a loop.
		h.awaitJoin(loop, briefTime)
		h.await(never, loopTime)
	}
	switch {
	case !p.usesLineB: // There is nothing more to wait for.
	case s.command.mentions(groupBName): // It is known to use line B, so it gets all the time for a start.
		h.awaitJoin(s.groups.b, max(s.runTimeout, s.Wait))
	case !h.awaitJoin(s.groups.b, briefTime) && h.isListening():
		h.abandon(skipped("the handler has not joined $" + groupBName.variable()))
	}
	h.await(never, joinTime)
}

// awaitJoin waits until a group is joined. For a line it then also waits for a bound socket, because a handler may bind
// after it joins.
func (h *handler) awaitJoin(group netip.AddrPort, limit time.Duration) bool {
	isJoined := h.await(func() bool { return mcast.JoinedHere("lo", group.Addr()) }, limit)
	if _, isLine := h.sockets.sent[group.Port()]; isJoined && isLine {
		h.await(func() bool { return h.sockets.isBound(group.Port()) }, briefTime)
	}
	return isJoined
}

// stop ends all processes of the handler, first with SIGTERM and then with SIGKILL. It waits longer if the output is not
// complete, because a handler may write all of it only when it is stopped.
func (h *handler) stop() error {
	h.observe()
	h.isStopping = true
	h.wasStuck = h.sockets.isStuck()
	h.wasWrong = h.output.isWrong
	limit := briefTime
	if h.isOutputPending() {
		limit = h.suite.runTimeout
		h.stopReceiver()
	}
	h.process.Terminate()
	if !h.awaitExit(limit) {
		h.notef("A process of the handler ignored SIGTERM, and was killed.")
	} else {
		deadline := time.Now().Add(settleTime)
		h.poll(func() bool { return h.mayKill() || time.Now().After(deadline) }, settleTime)
	}
	return h.process.Kill()
}

// stopReceiver sends SIGTERM only to the process that has the sockets. In a pipeline such as `receiver | convert`, the
// other processes must live on to pass on what the receiver writes now. If a new socket appears, a script has started the
// receiver again, and wasRestarted is set.
func (h *handler) stopReceiver() {
	if h.isOver() || h.suite.restartsReceiver { // An earlier run may have shown that this only causes a restart.
		return
	}
	sockets := h.sockets.inodes()
	if h.process.TerminateOwners(sockets) {
		h.awaitExit(h.suite.runTimeout)
		h.wasRestarted = len(h.sockets.inodes()) > len(sockets)
	}
}

// isOutputPending reports whether the handler still has something to write. That is also so for a wrong output, because the
// handler may still correct it.
func (h *handler) isOutputPending() bool { return h.suite.mayWrite && !h.output.isComplete() }

// mayKill reports whether there is no reason to wait any longer before SIGKILL.
func (h *handler) mayKill() bool { return h.process.Ended() || h.output.isTooLarge() }

// awaitExit waits for all processes after a SIGTERM, and reports false after limit without progress. It also returns when
// the run is over.
func (h *handler) awaitExit(limit time.Duration) bool {
	h.output.trustUntil = time.Now().Add(h.suite.runTimeout) // For so long, a growing output counts as progress.
	return h.poll(func() bool { return h.mayKill() || h.isOver() }, limit)
}
