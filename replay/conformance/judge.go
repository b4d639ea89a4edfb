package conformance

import (
	"fmt"
	"strings"
)

// A judge gives the verdict on one run of a scenario, after the handler and the servers have ended. It judges the handler's
// output if there is one, and otherwise whether the handler has requested all lost messages. A crash fails the run in
// either case. After a failure, it also writes the explanation that the user reads.
//
// The tape is the messages of the scenario's first session, and h.reached is how far the sender had come while the handler
// was running. The scenario clean has no fault. An output in anyFormat is of the handler's own format instead of
// BinaryFILE, so it can only be compared as a whole.
//
// j.handler has what was observed of the program under test: h.exit is nil unless it has exited by itself, and h.isJoined
// says that it has joined the multicast group. The history has the scenario's events, and an earlyFailure if a flaw of the
// handler has ended the run early. A finding is the first flaw, or zero for none. Its index counts the messages of the output
// from 1, and isShort means that messages are only missing at the end. The judge writes j.result, and notes in the suite what
// later scenarios must know, such as whether the handler writes an output (mayWrite).
type judge struct {
	*history
	plan
	suite   *suite
	handler *handler
	sender  *sender
	result  *Result
}

// decide sets the result.
func (j *judge) decide() {
	h := j.handler
	s, result := j.suite, j.result
	h.output.conclude()
	h.observe()
	s.hasWritten = s.hasWritten || h.output.exists
	s.mayWrite = s.hasWritten || s.anyFormat() || s.command.mentions(outputName) // From now on, it is known whether to expect an output.
	result.Requests = h.requests.seen.count
	result.HostDropped = h.sockets.dropped()
	if result.HostDropped > 0 {
		j.notef("The host dropped %d of the packets, because the handler's socket was full.", result.HostDropped)
	}
	f := j.judgeRequests()
	if s.mayWrite {
		f = j.judgeOutput()
	}
	if j.earlyFailure != "" && !h.output.isWrong {
		f = finding{} // We have stopped the handler early, so it is no flaw that messages are missing.
	}
	result.Reason = j.reason(f)
	switch {
	case result.Reason != "":
		result.Verdict = Fail
		result.WrongOutput = f.index
		result.WantedSeq = f.seq
		j.explain(f)
	case s.mayWrite:
		result.Verdict = Pass
		j.noteExit()
		j.noteReference()
	case s.canRequest():
		result.Verdict = RequestsOK
		j.noteExit()
	default:
		s.reasonToSkipRest = "the command has no {output} and no {requests}, so nothing can be judged"
		j.abandon(skipped(s.reasonToSkipRest))
	}
}

// judgeOutput returns the first flaw of the output. A format of the handler's own need not show a lost message, so there
// the requests must be right too.
func (j *judge) judgeOutput() finding {
	h := j.handler
	f := h.output.diagnose(j.foreignMessages)
	hasFirstSession := f.index > int(j.tape.Len()) // Only messages of the second session are wrong or missing.
	if f.isShort && hasFirstSession && h.exit != nil {
		return finding{} // A handler may exit instead of delivering a second session.
	}
	if f.text == "" && h.output.anyFormat {
		return j.judgeRequests()
	}
	return f
}

// noteExit reports an exit code that is no failure, but may be a crash.
func (j *judge) noteExit() {
	if exit := j.handler.process.Exit(); exit.Status.Exited() && !exit.Success() && !exit.Terminated() {
		j.notef("At the end, the handler %v. It printed: %q", exit, j.handler.log.errorLine())
	}
}

// noteReference warns if the output of the clean scenario, with which all others are compared, was ended only by a timeout.
func (j *judge) noteReference() {
	h := j.handler
	if j.scenario == clean && j.suite.AgainstClean && !h.hasEnded {
		j.notef("This output of %s is the reference. It may be incomplete if the handler pauses for %v; see --timeout.",
			counted(h.output.size, "byte"), j.suite.runTimeout)
	}
}

// judgeRequests checks that the handler has recovered every lost message, and has kept running until the last one.
func (j *judge) judgeRequests() finding {
	h := j.handler
	f := finding{upTo: anyEvent}
	switch unrequested, unanswered := j.sender.window.Owed(); { // the first lost messages that are still outstanding
	case !unrequested.Empty():
		f.seq = unrequested.First
		f.text = fmt.Sprintf("the handler never requested %v", unrequested)
	case !unanswered.Empty():
		f.seq = unanswered.First
		f.text = fmt.Sprintf("the handler got no answer for %v, and did not request it again", unanswered)
	case h.hasEnded && h.reached < j.tape.Next:
		f.text = "the handler exited before all messages were sent"
	case h.wasStuck && !j.suite.mayWrite && !j.sender.isLaterSession: // It need not read a second session.
		f.text = "the handler stopped reading its socket"
	}
	return f
}

// reason returns why the scenario has failed, or "". A handler that did not start or has crashed comes before the finding f
// in its output or requests.
func (j *judge) reason(f finding) string {
	h := j.handler
	showsLife := h.isJoined || h.requests.seen.hasContact || h.output.hasMessage()
	hasFailed := h.exit != nil && !h.exit.Success() && !h.exit.Terminated()          // A script may send SIGTERM to its own process group.
	refusesSession := hasFailed && h.reached > j.tape.Next && h.exit.Status.Exited() // It may exit with any code at a second session.
	switch exit := h.process.Exit(); {
	case exit.Error != "":
		return "the handler " + exit.String()
	case j.earlyFailure != "":
		return strings.TrimPrefix(f.text+"; "+j.earlyFailure, "; ")
	case !showsLife && h.exit != nil:
		return fmt.Sprintf("the handler %v, and had not joined the group", exit)
	case !showsLife:
		return fmt.Sprintf("the handler has not joined the group %v within %v", j.suite.groups.a, j.suite.Wait)
	case exit.Crashed(), hasFailed && !refusesSession:
		return strings.TrimSuffix(fmt.Sprintf("the handler %v; %s", exit, f.text), "; ")
	}
	return f.text
}

// explain adds what has happened before a failure, and what may help.
func (j *judge) explain(f finding) {
	h := j.handler
	add := func(format string, args ...any) {
		j.result.Details = append(j.result.Details, fmt.Sprintf(format, args...))
	}
	upTo := h.reached // Only the scenario's events up to this message are listed.
	if f.text != "" {
		upTo = min(upTo, f.upTo)
	}
	hasWrongBytes := h.output.matched < h.output.size
	if h.output.anyFormat && hasWrongBytes {
		upTo = min(upTo, j.tape.Next-1) // The difference may lie long before the end, so End of Session is not blamed.
	}
	if events := j.eventsUpTo(upTo); events != "" && h.isJoined {
		add("Before that, %s.", events)
	}
	if h.requests.seen.hasContact || !j.sender.hasRecovered() {
		add("%s", h.requests.summary())
	}
	j.result.Details = append(j.result.Details, h.unreadAnswers...)
	isUnfinished := h.isJoined && j.earlyFailure == "" && f.upTo == anyEvent // The flaw may be due to how the handler has ended.
	switch {
	case isUnfinished && h.exit != nil && h.exit.Success():
		add("The handler exited with code 0.")
	case isUnfinished && h.exit == nil && h.hasTimedOut:
		add("The handler got SIGTERM after %v without progress; see --timeout.", j.suite.runTimeout)
	}
	hasGivenUp := h.exit != nil && (!h.exit.Success() || !h.isJoined)
	if line := h.log.errorLine(); line != "" && hasGivenUp {
		add("It printed: %q", line)
	}
	if advice := j.adviceFor(f); advice != "" {
		add("%s", advice)
	}
	showsNoStart := j.suite.mayWrite && !h.output.hasMessage() && (h.hasEnded || h.output.size == 0)
	if isUnfinished && showsNoStart {
		add("Its output has not shown that it had started. If it was still loading, raise --start-time.")
	}
}

// adviceFor names the usual mistakes in setting up the test.
func (j *judge) adviceFor(f finding) string {
	h := j.handler
	s := j.suite
	cannotRequest := !j.sender.hasRecovered() && !h.requests.seen.hasContact && s.command.readsVariables()
	hasSent := !j.sender.lastSent.IsZero()
	failsAtFirstMessage := f.index == 1
	hasWrongBytes := h.output.matched < h.output.size
	switch {
	case !h.isJoined && hasSent:
		return "Sending began before the handler had joined on the interface lo (127.0.0.1). If it starts slowly, raise --wait."
	case j.advice != "" || !h.isJoined || j.earlyFailure != "" || h.sockets.stalled:
		return j.advice // The scenario's own advice, if any. The guesses below do not fit these failures.
	case cannotRequest:
		return "If the handler cannot request, add {group} to its command. Such scenarios are then skipped."
	case j.scenario != clean || f.text == "":
		return "" // The remaining mistakes show even without a fault.
	case h.output.anyFormat && h.output.want != nil:
		return "Both runs had no fault, so the output is not stable. Remove times and counters from it."
	case failsAtFirstMessage && f.isShort && j.tape.First != 1:
		return fmt.Sprintf("The first message has the number %d. The placeholder {first} passes it.", j.tape.First)
	case failsAtFirstMessage && hasWrongBytes:
		return "In BinaryFILE, each message follows its length in two big-endian bytes. Other formats need --against-clean, or --book for a final order book."
	case h.exit == nil && s.mayWrite && h.output.matched == h.output.size:
		return "The handler must flush its output, at the latest at SIGTERM."
	}
	return ""
}
