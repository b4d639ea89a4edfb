package conformance

import (
	"os"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// runFairly runs a scenario again if the host or our own haste may have caused its failure.
// A run with an error has not failed.
func (s *suite) runFairly(sc *Scenario) (*run, error) {
	p, err := s.plan(sc)
	if err != nil {
		return nil, err
	}
	r, err := s.runWithReference(p)
	if r.mayKnowOnlyCoreSchema() {
		r, err = s.runWithCoreSchema(p, r)
	}
	if r.failed() && r.hasOverflowed() && s.window > 1 {
		dropped := r.result.HostDropped
		s.window = 1
		r, err = s.runWithReference(p)
		r.notef("The host dropped %d of the packets in a first try. From here on, the handler gets one packet at a time.", dropped)
	}
	if r.failed() && r.mayHaveBeenWorking() && !s.hasTriedPatience {
		return s.runPatiently(p, r)
	}
	return r, err
}

// mayKnowOnlyCoreSchema reports whether a handler of CME has failed after it had connected.
// Its Logon does not show which schema it expects in the response.
func (r *run) mayKnowOnlyCoreSchema() bool {
	return r.failed() && r.suite.Feed == recovery.CME && !r.suite.isSchemaSettled && r.result.Requests > 0
}

// runWithCoreSchema repeats a failed run with CME's older schema, and keeps that if the handler gets further.
func (s *suite) runWithCoreSchema(p plan, first *run) (*run, error) {
	first.keepFiles() // The next run replaces them.
	s.isSchemaSettled = true
	s.schema = recovery.CMECore
	second, err := s.runWithReference(p)
	if second.failed() && second.handler.requests.seen.answered <= first.handler.requests.seen.answered {
		s.schema = recovery.CMERecovery
		first.notef("A second try with CME's core schema for Logon and Logout failed too.")
		return first, err
	}
	s.forgetFiles(p.scenario)
	second.notef("A first try failed with the Logon and Logout that CME sends since November 2024 (templates 408 and 409).")
	second.notef("From here on, the handler gets those of the core schema (templates 15 and 16).")
	return second, err
}

// runPatiently repeats a failed run with a longer timeout, and keeps that if it helps.
func (s *suite) runPatiently(p plan, first *run) (*run, error) {
	first.keepFiles() // The next run replaces them.
	s.patience = slowFactor * s.Timeout
	s.longestWait = 0
	second, err := s.runWithReference(p)
	wasSlow := s.longestWait >= s.Timeout/2
	if err == nil && !second.failed() && !wasSlow {
		s.patience = s.Timeout
		first.notef("A second try passed and needed no more time, so this failure does not occur in each run.")
		return first, nil
	}
	s.forgetFiles(p.scenario)
	s.hasTriedPatience = true
	if second.failed() {
		s.patience = s.Timeout
		second.notef("This was the second try. The first had failed with a timeout of %v.", s.Timeout)
	} else {
		second.notef("A first try failed after %v without progress: %s.", s.Timeout, first.result.Reason)
		second.notef("From here on, the timeout is %v.", s.patience)
	}
	return second, err
}

// runWithReference first gets the output of a clean run, if it needs one.
func (s *suite) runWithReference(p plan) (*run, error) {
	if p.scenario == clean {
		clear(s.cleanOutput)
	}
	if s.AgainstClean && s.cleanOutput[p.tape] == nil {
		r, err := s.run(plan{scenario: clean, tape: p.tape})
		if err != nil || r.failed() {
			r.result.Name = p.scenario.Name
			return r, err
		}
		s.cleanOutput[p.tape], err = os.ReadFile(r.handler.output.path)
		if err != nil {
			return r, err
		}
	}
	return s.run(p)
}

// hasOverflowed reports whether the host has dropped packets although the line has waited.
func (r *run) hasOverflowed() bool {
	return r.result.HostDropped > 0 && !r.sender.wasUnchecked && !r.handler.sockets.stalled
}

// mayHaveBeenWorking reports whether we may have given up on a handler that only needed time.
// It can have read all packets into a queue, and have flushed nothing yet.
func (r *run) mayHaveBeenWorking() bool {
	h := r.handler
	if h.sockets.stalled {
		return !h.wasStuck
	}
	wasStopped := h.isJoined && h.hasTimedOut && h.exit == nil && r.early == ""
	_, owed := r.sender.window.Owed()
	switch {
	case !wasStopped:
		return false
	case r.suite.Book:
		return false // An unfinished book looks like a wrong one, so a second try would excuse any sporadic fault.
	case r.suite.mayWrite && !h.output.anyFormat:
		return h.output.matched == h.output.size && !r.outputEndsAtFault(owed)
	}
	return owed.Empty() || h.requests.seen.count == 0 && owed.First > r.tape.First+longFault
}

func (r *run) outputEndsAtFault(owed moldcast.Range) bool {
	missing := r.tape.First + moldcast.Seq(max(r.result.WrongOutput, 1)-1)
	return missing == owed.First || slices.ContainsFunc(r.story, func(e event) bool { return e.at == missing })
}

// whyHopeless returns a reason to skip the other scenarios after a failure, if there is one.
func (r *run) whyHopeless() string {
	h := r.handler
	hasNoMessage := r.result.WrongOutput == 1 || r.suite.mayWrite && !h.output.exists
	switch {
	case !r.suite.hasJoined && !h.output.hasMessage() && !r.suite.hasPassed:
		return "the handler does not start"
	case r.scenario != clean || r.tape != r.suite.sample:
		return ""
	case hasNoMessage || r.suite.anyFormat() || h.wasStuck || h.output.isTooLarge():
		return "clean has failed"
	}
	return ""
}
