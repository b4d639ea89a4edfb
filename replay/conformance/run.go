package conformance

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
)

// A run is one start of the handler. One goroutine at a time uses it: that of Run, or the
// player for which Run waits. The server shares only requests and tap.
type run struct {
	plan
	sender
	suite   *suite
	place   places
	dir     string
	closers []func() error

	process  *process
	log      logTail
	sockets  sockets
	output   output
	requests *requestLog
	tap      *Tap

	// The scenario sets these.
	story           []event
	advice          string   // for a failure
	foreign         [][]byte // the messages of another session
	excusesLosses   bool     // see allowedRequests
	impairedPackets int

	isJoined     bool
	exit         *ending      // nil unless the handler has exited by itself
	reached      moldcast.Seq // the next message of the tape when the handler was last seen
	wasStuck     bool         // It was not reading its socket when it got SIGTERM.
	hasEnded     bool
	hasTimedOut  bool
	isStopping   bool
	wasRestarted bool // see stopReceiver
	hasKeptFiles bool

	early  string // a failure that has ended the run
	err    error  // a fault of ours that has ended the run
	result Result
}

// An event is a part of the story that explains a failure at or after its message.
type event struct {
	at   moldcast.Seq
	text string
}

func (r *run) tell(at moldcast.Seq, format string, args ...any) {
	r.story = append(r.story, event{at, fmt.Sprintf(format, args...)})
}

func (r *run) notef(format string, args ...any) {
	r.result.Notes = append(r.result.Notes, fmt.Sprintf(format, args...))
}

func (r *run) abandon(err error)     { r.err = cmp.Or(r.err, err) }
func (r *run) failNow(reason string) { r.early = cmp.Or(r.early, reason) }
func (r *run) failed() bool          { return r.result.Verdict == Fail }
func (r *run) isOver() bool          { return r.early != "" || r.err != nil || r.suite.ctx.Err() != nil }

func (r *run) isListening() bool { return !r.hasEnded && !r.isOver() }

// watchProcess notes when the handler ends by itself. A daemon continues after an exit with 0.
func (r *run) watchProcess() {
	if r.hasEnded || r.isStopping {
		return
	}
	r.exit = r.process.Exit()
	r.hasEnded = r.exit != nil && (!r.exit.Success() || r.process.Ended())
	r.reached = r.next
	if r.current != r.tape {
		r.reached = math.MaxUint64
	}
}

// run starts the handler, plays a scenario and judges it. The result is never nil.
func (s *suite) run(p plan) (*run, error) {
	r := &run{plan: p, suite: s, place: placesIn(p.tape, s.Seed), dir: filepath.Join(s.dir, "run"), sockets: newSockets(&s.groups)}
	r.result.Name = p.scenario.Name
	r.err = r.start()
	if r.err == nil {
		r.awaitStart()
		if r.isListening() {
			p.scenario.play(r)
			r.awaitOutput()
		}
		r.abandon(r.stop())
	}
	for _, closePart := range slices.Backward(r.closers) {
		r.abandon(closePart())
	}
	r.abandon(s.ctx.Err())
	if r.err == nil && r.wasRestarted { // The new process may have replaced the output.
		s.restartsReceiver = true
		return s.run(p)
	}
	if r.err == nil {
		r.judge()
	}
	return r, r.err
}

func (r *run) start() (err error) {
	s := r.suite
	if err := os.RemoveAll(r.dir); err != nil {
		return err
	}
	if err := os.Mkdir(r.dir, 0o755); err != nil {
		return err
	}
	r.tap, err = newTap(filepath.Join(r.dir, pcapFile))
	if err != nil {
		return err
	}
	r.closers = append(r.closers, r.tap.close)
	r.output = newOutput(filepath.Join(r.dir, outputFile), s, r.tape)
	r.requests = newRequestLog(r.tape, r.successor)
	r.begin(r.tape)
	if err := r.addLine(s.groups.a); err != nil {
		return err
	}
	if r.usesLineB {
		if err := r.addLine(s.groups.b); err != nil {
			return err
		}
	}
	server, err := r.serve()
	if err != nil {
		return err
	}
	first := r.tape.First
	if s.framing.Properties().RollsOver {
		first = feed.OnWire(first)
	}
	args, variables := s.command.expand(map[parameter]string{
		groupName: s.groups.a.String(), groupBName: s.groups.b.String(), answersName: s.groups.answers.String(),
		requestsName: server, sessionName: r.tape.session().String(), firstName: fmt.Sprint(first), outputName: r.output.path,
	})
	r.process, err = startProcess(args, variables, &r.log)
	return err
}

// awaitStart waits until the handler has joined its groups. One that reads packets in
// another way joins none, so that is no failure by itself.
func (r *run) awaitStart() {
	s := r.suite
	r.isJoined = r.awaitJoin(s.groups.a, s.Wait)
	if !r.isJoined {
		return
	}
	s.hasJoined = true
	if r.usesRequests && s.hasAnswerGroup() {
		r.awaitJoin(s.groups.answers, briefTime) // It may join at the first gap.
	}
	switch {
	case !r.usesLineB:
	case s.command.names(groupBName):
		r.awaitJoin(s.groups.b, s.patience)
	case !r.awaitJoin(s.groups.b, briefTime) && r.isListening():
		r.abandon(skipped("the handler has not joined $" + groupBName.variable()))
	}
	r.await(never, startTime)
}
