package conformance

import "time"

// This file lets the sender wait for a handler that is loading. A handler loads at its start, and may load again after each
// snapshot, each loss at the host, and each new session. Meanwhile it may leave its sockets unread, or buffer or discard what
// it reads. So only its output shows that it has loaded. If that shows nothing, the handler gets Config.StartTime.
//
//	first messages ── pauseBeforeFault ── the fault ── awaitStart ── the rest ── awaitLoad ── End of Session
//
// A run that has its fault during the start does not wait before the fault, but it does at the other two places.

// pauseBeforeFault waits until the handler has started. A handler that buffers and sorts packets during its start would
// pass a fault that it cannot handle later. Its start may be triggered by the first packets, so the pause comes as late as
// possible.
func (s *sender) pauseBeforeFault() {
	s.flush()
	if s.suite.startsWithSnapshot {
		s.awaitFirstSnapshot()
	}
	if s.awaitsStart {
		s.drain()
		s.startsSlowly = !s.await(s.handler.output.hasMessage, settleTime)
		s.awaitLoad()
	}
}

// awaitFirstSnapshot waits until the handler has requested its first snapshot, or CME's loop has offered one. A later
// snapshot would include the messages of the fault, and so hide it.
func (s *sender) awaitFirstSnapshot() {
	h := s.handler
	if s.suite.hasLoop() {
		s.await(func() bool { return h.requests.seen.looped >= s.next }, s.suite.runTimeout)
		return
	}
	if !s.await(func() bool { return h.requests.seen.snapshots > 0 }, s.suite.runTimeout) && h.isListening() {
		s.suite.startsWithSnapshot = false
		s.notef("The handler took no snapshot within %v, so no later fault waits for one. If it starts with a snapshot, raise --timeout.", s.suite.runTimeout)
	}
}

// awaitRestart lets a handler leave the group and join it again, as one does that is restarted for each session.
func (s *sender) awaitRestart() {
	h := s.handler
	if h.isJoined {
		s.await(never, 2*briefTime)
		h.awaitJoin(s.suite.groups.a, s.suite.Wait)
		h.await(never, joinTime)
	}
}

// loads returns how often the handler may have begun to load in this run.
func (s *sender) loads() int {
	h := s.handler
	n := 1 + h.requests.seen.snapshots + int(h.sockets.dropped())
	if s.isLaterSession {
		n++
	}
	return n
}

// awaitLoad waits for a handler that may have begun to load since the last call.
func (s *sender) awaitLoad() {
	o := &s.handler.output
	if s.loads() == s.awaitedLoads {
		return
	}
	isFirst := s.awaitedLoads == 0
	wantedBytes := o.sizeBelow(s.current, s.next)
	s.await(func() bool { return o.isComplete() || o.matched >= wantedBytes || isFirst && o.hasMessage() }, s.suite.StartTime)
	s.awaitedLoads = s.loads()
}

// awaitStart is awaitLoad, but a handler that has written nothing gets all of Config.Wait, as one does that loads before it
// joins. If that is in vain, the handler writes only at its end, and later runs save the time.
func (s *sender) awaitStart() {
	h := s.handler
	s.awaitLoad()
	if !s.suite.writesEarly {
		return
	}
	s.await(func() bool { return h.output.showsStart() || time.Since(h.launched) >= s.suite.Wait }, s.suite.Wait)
	s.suite.writesEarly = h.output.showsStart() || !h.isListening()
}
