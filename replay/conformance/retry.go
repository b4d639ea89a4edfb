package conformance

import (
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// This file decides how often a scenario is run. A run is one start of the feed handler under test, and the scenario clean
// is the one without a fault. One run is not always enough for a fair verdict, so each of these functions wraps the next,
// and may repeat it:
//
//	runScenario        once with the fault after the handler's start, and once during it
//	runFairly          again if the host, or our guess of CME's schema, may have caused a failure
//	runWithReference   first a run without faults, if the output is compared with that; see reference.go
//
// The suite is the state that all scenarios share. What these functions learn about the handler stays there for the later runs:
// unreadLimit, schema, isSchemaSettled and cleanOutput. A plan is a scenario with its tape, the messages to send. A finished run
// has its verdict in result, and its handler has what was observed: the requests, and how many bytes of the output have matched.

// runScenario sends the fault after the handler's start. If that passes, and the handler was slow to start, it sends the
// fault again during the start. It returns the run that decides the verdict.
func (s *suite) runScenario(sc *Scenario) (*run, error) {
	p, err := s.plan(sc)
	if err != nil {
		return nil, err
	}
	s.runTimeout = s.Timeout
	late, err := s.runFairly(p)
	if err != nil || late.failed() || !late.sender.startsSlowly || sc == clean {
		return late, err
	}
	p.isEarly = true
	s.runTimeout = max(s.Timeout, s.StartTime)
	early, err := s.runFairly(p)
	if early.failed() {
		early.notef("This fault came while the handler was starting. It had passed the same fault after its start.")
		return early, err
	}
	return late, err
}

// runFairly runs a scenario again if the host or our choice of a schema may have kept messages from the handler. A run that
// returns an error does not count as failed.
func (s *suite) runFairly(p plan) (*run, error) {
	r, err := s.runWithReference(p)
	if r.mayKnowOnlyCoreSchema() {
		r, err = s.runWithCoreSchema(p, r)
	}
	canSendSlower := s.unreadLimit > 1 // So many packets may wait in the handler's socket.
	if r.failed() && r.mayBlameHost() && canSendSlower {
		dropped := r.result.HostDropped
		s.unreadLimit = 1
		r, err = s.runWithReference(p)
		r.notef("The host dropped %d of the packets in a first try. From here on, the handler gets one packet at a time.", dropped)
	}
	if !r.failed() && r.resentMessages() > 0 {
		s.isSchemaSettled = true // The handler has recovered messages, so it understands the present schema.
	}
	return r, err
}

// resentMessages returns how many different messages the server has resent to the handler.
func (r *run) resentMessages() uint64 { return r.handler.requests.seen.answered }

// hasWrongOutput reports whether the output of a failed run has wrong bytes, and is not just short. With --book, that is so
// for any output that is not empty.
func (r *run) hasWrongOutput() bool { return r.handler.output.matched < r.handler.output.size }

// mayKnowOnlyCoreSchema reports whether a handler of CME has failed after it had connected, in a way that our choice of the
// schema may explain. CME has two schemas for the response to a Logon, and the handler's Logon does not show which it
// expects.
func (r *run) mayKnowOnlyCoreSchema() bool {
	isOwnLoss := r.hasWrongOutput() && r.resentMessages() > 0 // It got past the Logon, so the schema is not to blame.
	isSchemaInDoubt := r.suite.Feed == recovery.CME && !r.suite.isSchemaSettled
	return r.failed() && isSchemaInDoubt && r.handler.requests.seen.hasContact && !isOwnLoss
}

// runWithCoreSchema finds out whether a failed handler expects CME's older core schema. It first repeats the run unchanged,
// to rule out a chance failure, and then with the core schema. It keeps that schema for all further runs if the handler
// gets further with it.
func (s *suite) runWithCoreSchema(p plan, first *run) (*run, error) {
	first.keepFiles() // The next run replaces them.
	s.isSchemaSettled = true
	again, err := s.runWithReference(p)
	if !again.failed() {
		first.notef("A second try passed, so this failure does not occur in each run.")
		return first, err
	}
	s.schema = recovery.CMECore
	core, err := s.runWithReference(p)
	if core.failed() && core.resentMessages() <= first.resentMessages() {
		s.schema = recovery.CMERecovery
		first.notef("A try with CME's core schema for Logon and Logout failed too.")
		return first, err
	}
	s.deleteOldFiles(p.scenario)
	core.notef("Two tries failed with the Logon and Logout that CME sends since November 2024 (templates 408 and 409).")
	core.notef("From here on, the handler gets those of the core schema (templates 15 and 16).")
	return core, err
}

// mayBlameHost reports whether the kernel has dropped packets although the sender has waited for the handler. That is no
// excuse for a handler that could have requested them, and has continued without them.
func (r *run) mayBlameHost() bool {
	isOwnLoss := r.hasWrongOutput() && r.suite.canRepair()
	// The sender does not wait if the scenario forbids it, or once the handler has left a socket unread for a whole timeout.
	hasAlwaysWaited := !r.sender.wasUnthrottled && !r.handler.sockets.stalled
	return r.result.HostDropped > 0 && hasAlwaysWaited && !isOwnLoss
}

// reasonToSkipRest returns why the remaining scenarios would tell nothing after this failed run, or "".
func (r *run) reasonToSkipRest() string {
	h := r.handler
	hasNoMessage := r.result.WrongOutput == 1 || r.suite.mayWrite && !h.output.exists // Even the first message is wrong or missing.
	switch {
	case !r.suite.hasJoined && !h.output.hasMessage() && !r.suite.hasPassed:
		return "the handler does not start"
	case r.scenario != clean || r.tape != r.suite.sample:
		return "" // Only a failure without a fault, on the messages that most scenarios send, predicts the others.
	case hasNoMessage || r.suite.anyFormat() || h.wasStuck || h.output.isTooLarge():
		return "clean has failed"
	}
	return ""
}
