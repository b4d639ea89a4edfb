package conformance

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
)

// judge sets the result when the handler and the server have ended.
func (r *run) judge() {
	s, result := r.suite, &r.result
	r.output.conclude()
	r.observe()
	s.hasWritten = s.hasWritten || r.output.exists
	s.mayWrite = s.hasWritten || s.AgainstClean || s.command.names(outputName)
	result.Requests = r.requests.seen.count
	result.HostDropped = r.sockets.dropped()
	if result.HostDropped > 0 {
		r.notef("The host dropped %d of the packets, because the handler's socket was full.", result.HostDropped)
	}
	f := r.judgeRequests()
	if s.mayWrite {
		f = r.judgeOutput()
	}
	if r.early != "" && !r.output.isWrong {
		f = finding{} // We have stopped the handler, so what is missing tells nothing.
	}
	result.Reason = r.reason(f)
	switch {
	case result.Reason != "":
		result.Verdict = Fail
		result.WrongOutput = f.index
		result.WantedSeq = f.seq
		r.explain(f)
	case s.mayWrite:
		result.Verdict = Pass
		r.noteExit()
		r.noteReference()
	case requests(s, &r.plan) == nil:
		result.Verdict = RequestsOK
		r.noteExit()
	default:
		s.hopeless = "the command has no {output} and no {requests}, so nothing can be judged"
		r.abandon(skipped(s.hopeless))
	}
}

func (r *run) judgeOutput() finding {
	f := r.output.diagnose(r.foreign)
	hasFirstSession := f.index > int(r.tape.Len())
	if f.isShort && hasFirstSession && r.exit != nil {
		return finding{} // It has chosen to exit.
	}
	if f.text == "" && r.output.anyFormat {
		return r.judgeRequests()
	}
	return f
}

// noteExit reports an exit code that is no failure, but may be a crash.
func (r *run) noteExit() {
	if exit := r.process.Exit(); exit.Status.Exited() && !exit.Success() && !exit.Terminated() {
		r.notef("At the end, the handler %v. It printed: %q", exit, r.log.tellingLine())
	}
}

// noteReference says that only a timeout has ended the output with which all others are compared.
func (r *run) noteReference() {
	if r.scenario == clean && r.output.anyFormat && !r.hasEnded {
		r.notef("This output of %s is the reference. It may be incomplete if the handler pauses for %v; see --timeout.",
			counted(r.output.size, "byte"), r.suite.patience)
	}
}

// judgeRequests is for an output that need not show a lost message, or for none.
func (r *run) judgeRequests() finding {
	f := finding{upTo: math.MaxUint64}
	switch unrequested, unanswered := r.space.Owed(); {
	case !unrequested.Empty():
		f.seq = unrequested.First
		f.text = fmt.Sprintf("the handler never requested %v", unrequested)
	case !unanswered.Empty():
		f.seq = unanswered.First
		f.text = fmt.Sprintf("the handler got no answer for %v, and did not request it again", unanswered)
	case r.hasEnded && r.reached < r.tape.Next:
		f.text = "the handler exited before all messages were sent"
	case r.wasStuck && !r.suite.mayWrite && r.current == r.tape:
		f.text = "the handler stopped reading its socket"
	}
	return f
}

// reason returns why the scenario has failed, if it has.
func (r *run) reason(f finding) string {
	showsLife := r.isJoined || r.requests.seen.count > 0 || r.hasDelivered()
	hasFailed := r.exit != nil && !r.exit.Success() && !r.exit.Terminated() // A script may end its own group.
	refusesSession := hasFailed && r.reached > r.tape.Next && r.exit.Status.Exited()
	switch exit := r.process.Exit(); {
	case exit.Error != "":
		return "the handler " + exit.String()
	case r.output.isTooLarge():
		return r.early
	case r.early != "":
		return strings.TrimPrefix(f.text+"; "+r.early, "; ")
	case !showsLife && r.exit != nil:
		return fmt.Sprintf("the handler %v, and had not joined the group", exit)
	case !showsLife:
		return fmt.Sprintf("the handler has not joined the group %v within %v", r.suite.groups.a, r.suite.Wait)
	case exit.Crashed(), hasFailed && !refusesSession:
		return strings.TrimSuffix(fmt.Sprintf("the handler %v; %s", exit, f.text), "; ")
	}
	return f.text
}

// explain adds what has happened before a failure, and what may help.
func (r *run) explain(f finding) {
	add := func(format string, args ...any) {
		r.result.Details = append(r.result.Details, fmt.Sprintf(format, args...))
	}
	upTo := r.reached
	if f.text != "" {
		upTo = min(upTo, f.upTo)
	}
	if r.output.anyFormat && r.output.matched < r.output.size {
		upTo = min(upTo, r.tape.Next-1) // The difference may lie long before the end.
	}
	if story := r.storyUpTo(upTo); story != "" && r.isJoined {
		add("Before that, %s.", story)
	}
	if r.requests.seen.count > 0 || !r.hasRecovered() {
		add("%s", r.requests.summary())
	}
	isUnfinished := r.isJoined && r.early == "" && f.upTo == math.MaxUint64
	switch {
	case isUnfinished && r.exit != nil && r.exit.Success():
		add("The handler exited with code 0.")
	case isUnfinished && r.exit == nil && r.hasTimedOut:
		add("The handler got SIGTERM after %v without progress; see --timeout.", r.suite.patience)
	}
	if line := r.log.tellingLine(); line != "" && r.exit != nil && (!r.exit.Success() || !r.isJoined) {
		add("It printed: %q", line)
	}
	if advice := r.adviceFor(f); advice != "" {
		add("%s", advice)
	}
}

func (r *run) storyUpTo(q moldcast.Seq) string {
	var parts []string
	for _, e := range r.story {
		if e.at <= q {
			parts = append(parts, e.text)
		}
	}
	return strings.Join(parts, ", and ")
}

// adviceFor names the usual mistakes in setting up the test.
func (r *run) adviceFor(f finding) string {
	s := r.suite
	cannotRequest := !r.hasRecovered() && r.requests.seen.count == 0 && !s.command.names(requestsName)
	switch {
	case !r.isJoined && !r.lastSent.IsZero():
		return "Sending began before the handler had joined on the interface lo (127.0.0.1). If it starts slowly, raise --wait."
	case r.advice != "" || !r.isJoined || r.early != "" || r.sockets.stalled:
		return r.advice
	case cannotRequest:
		return "If the handler cannot request, add {group} to its command. Such scenarios are then skipped."
	case r.scenario != clean || f.text == "":
		return ""
	case r.output.anyFormat && r.output.want != nil:
		return "Both runs had no fault, so the output is not stable. Remove times and counters from it."
	case f.index == 1 && f.isShort && r.tape.First != 1:
		return fmt.Sprintf("The first message has the number %d. The placeholder {first} passes it.", r.tape.First)
	case f.index == 1 && r.output.matched < r.output.size:
		return "In BinaryFILE, each message follows its length in two big-endian bytes. Other formats need --against-clean."
	case r.exit == nil && s.mayWrite && r.output.matched == r.output.size:
		return "The handler must flush its output, at the latest at SIGTERM."
	}
	return ""
}

// hasOverflowed reports whether the host has dropped packets although the line has waited.
func (r *run) hasOverflowed() bool {
	return r.result.HostDropped > 0 && !r.wasUnchecked && !r.sockets.stalled
}

func (r *run) hasDelivered() bool {
	return !r.output.anyFormat && r.output.matched > moldcast.LengthSize
}

// mayHaveBeenWorking reports whether we may have given up on a handler that only needed time.
// It can have read all packets into a queue, and have flushed nothing yet.
func (r *run) mayHaveBeenWorking() bool {
	if r.sockets.stalled {
		return !r.wasStuck
	}
	wasStopped := r.isJoined && r.hasTimedOut && r.exit == nil && r.early == ""
	_, owed := r.space.Owed()
	switch {
	case !wasStopped:
		return false
	case r.suite.mayWrite && !r.output.anyFormat:
		return r.output.matched == r.output.size && !r.outputEndsAtFault(owed)
	}
	return owed.Empty() || r.requests.seen.count == 0 && owed.First > r.tape.First+longFault
}

func (r *run) outputEndsAtFault(owed moldcast.Range) bool {
	missing := r.tape.First + moldcast.Seq(max(r.result.WrongOutput, 1)-1)
	return missing == owed.First || slices.ContainsFunc(r.story, func(e event) bool { return e.at == missing })
}

// whyHopeless returns a reason to skip the other scenarios after a failure, if there is one.
func (r *run) whyHopeless() string {
	hasNoMessage := r.result.WrongOutput == 1 || r.suite.mayWrite && !r.output.exists
	switch {
	case !r.suite.hasJoined && !r.hasDelivered() && !r.suite.hasPassed:
		return "the handler does not start"
	case r.scenario != clean || r.tape != r.suite.sample:
		return ""
	case hasNoMessage || r.suite.AgainstClean || r.wasStuck || r.output.isTooLarge():
		return "clean has failed"
	}
	return ""
}
