package conformance

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

const (
	firstPoll = 100 * time.Microsecond
	lastPoll  = 20 * time.Millisecond

	// longestTick is the most that one poll adds to a wait. If the host stalls, the
	// handler has not had that time either.
	longestTick = 50 * time.Millisecond

	joinTime   = 100 * time.Millisecond // between the join and the first packet
	settleTime = 250 * time.Millisecond // for a further request, a surplus message, or a crash
	loopTime   = 500 * time.Millisecond // for a few rounds of CME's loops
	briefTime  = time.Second            // for what a handler does at once, or never

	// maxTimeouts bounds a wait in which progress cannot be seen, or cannot be trusted.
	maxTimeouts = 12
)

func never() bool { return false }

// A handler follows the program under test during one run: its processes, its sockets,
// its output and its requests.
type handler struct {
	*history
	suite    *suite
	process  *process
	log      logTail
	sockets  sockets
	output   output
	requests *requestLog
	tap      *Tap
	answers  int64 // of the tap, when it was last seen

	// The sender sets these.
	position       moldcast.Seq // the next message of the tape, or the highest number in a later session
	excusedPackets int          // see allowedRequests
	isDraining     bool         // The line waits until the sockets are empty.
	hasTimedOut    bool

	isJoined     bool
	exit         *ending      // nil unless it has exited by itself
	reached      moldcast.Seq // the position when it was last seen
	hasEnded     bool
	isStopping   bool
	wasStuck     bool     // It was not reading its socket when it got SIGTERM.
	wasWrong     bool     // Its output was wrong then.
	wasRestarted bool     // see stopReceiver
	unread       []string // sentences about the answers that it had not read then
}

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

// await is poll, but it also ends with the handler or the run.
func (h *handler) await(done func() bool, limit time.Duration) (isDone bool) {
	h.poll(func() bool {
		isDone = done()
		return isDone || !h.isListening()
	}, limit)
	return isDone
}

// observe looks at the handler, and reports whether it has made progress.
func (h *handler) observe() bool {
	h.watchProcess()
	hasRead := h.isDraining && h.sockets.refresh() // To read a heartbeat is no progress.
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

// refreshSnapshot reports whether more of a snapshot was sent since the last call. A large one takes longer than the timeout.
func (h *handler) refreshSnapshot() bool {
	before := h.answers
	h.answers = h.tap.answers.Load()
	return h.answers > before && h.requests.seen.snapshots > 0 && time.Now().Before(h.output.trustUntil)
}

// watchProcess notes when the handler ends by itself. A daemon continues after an exit with 0.
func (h *handler) watchProcess() {
	if h.hasEnded || h.isStopping {
		return
	}
	h.exit = h.process.Exit()
	h.hasEnded = h.exit != nil && (!h.exit.Success() || h.process.Ended())
	h.reached = h.position
}

// allowedRequests excuses the requests for losses whose number no scenario has chosen.
// Snapshots have no limit, because a handler may request each symbol alone.
func (h *handler) allowedRequests() int {
	const perPacket = 4
	allowed := h.suite.MaxRequests + perPacket*h.excusedPackets + h.requests.seen.snapshots
	if h.sockets.dropped() > 0 {
		allowed += perPacket * h.sockets.totalSent() // A handler may discard all that follows a gap.
	}
	return allowed
}

// awaitStart waits until the handler has joined its groups. One that reads packets in
// another way joins none, so that is no failure by itself.
func (h *handler) awaitStart(p plan) {
	s := h.suite
	h.isJoined = h.awaitJoin(s.groups.a, s.Wait)
	if !h.isJoined {
		return
	}
	s.hasJoined = true
	if p.usesRequests && s.hasAnswerGroup() {
		h.awaitJoin(s.groups.answers, briefTime) // It may join at the first gap.
	}
	if s.hasLoop() && s.command.names(snapshotGroupName) {
		h.awaitJoin(s.groups.snapshots, briefTime)
		h.await(never, loopTime)
	}
	switch {
	case !p.usesLineB:
	case s.command.names(groupBName):
		h.awaitJoin(s.groups.b, s.patience)
	case !h.awaitJoin(s.groups.b, briefTime) && h.isListening():
		h.abandon(skipped("the handler has not joined $" + groupBName.variable()))
	}
	h.await(never, joinTime)
}

// awaitJoin waits until a group is joined. A handler may bind its socket after that.
func (h *handler) awaitJoin(group netip.AddrPort, limit time.Duration) bool {
	isJoined := h.await(func() bool { return mcast.JoinedHere("lo", group.Addr()) }, limit)
	if _, isLine := h.sockets.sent[group.Port()]; isJoined && isLine {
		h.await(func() bool { return h.sockets.isBound(group.Port()) }, briefTime)
	}
	return isJoined
}

// stop ends all processes. A handler may write its whole output only now.
func (h *handler) stop() error {
	h.observe()
	h.isStopping = true
	h.wasStuck = h.sockets.isStuck()
	h.wasWrong = h.output.isWrong
	limit := briefTime
	if h.isOutputPending() {
		limit = h.suite.patience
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

// stopReceiver spares the other processes of a script, which may have to pass on what the
// receiver writes now. It notices a script that starts the receiver again instead.
func (h *handler) stopReceiver() {
	if h.isOver() || h.suite.restartsReceiver {
		return
	}
	sockets := h.sockets.inodes()
	if h.process.TerminateOwners(sockets) {
		h.awaitExit(h.suite.patience)
		h.wasRestarted = len(h.sockets.inodes()) > len(sockets)
	}
}

// isOutputPending is also true for a wrong output, because the handler may still correct that.
func (h *handler) isOutputPending() bool { return h.suite.mayWrite && !h.output.isComplete() }

func (h *handler) mayKill() bool { return h.process.Ended() || h.output.isTooLarge() }

// awaitExit waits for all processes after a SIGTERM. It also ends with the run.
func (h *handler) awaitExit(limit time.Duration) bool {
	h.output.trustUntil = time.Now().Add(h.suite.patience)
	return h.poll(func() bool { return h.mayKill() || h.isOver() }, limit)
}
