package conformance

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A run is one start of the handler under test for one scenario. It opens the lines (the multicast groups A and B) and the
// recovery servers, starts the handler, plays the scenario, stops the handler, and has the result judged.
//
// One goroutine at a time uses a run and its parts: that of Run, or that of the replay.Player for which Run waits. The
// servers share only the requestLog and the Tap.
type run struct {
	*history          // the events so far; abandon(err) keeps the first error of the test itself in r.err, and ignores nil
	plan              // the scenario and its tape, which holds the messages to send
	suite    *suite   // what all runs share, including what they have learned about the handler
	handler  *handler // observes the program under test
	sender   *sender
	dir      string         // for the handler's output and the pcap
	closers  []func() error // called in reverse order at the end

	result       Result
	hasKeptFiles bool // The files of this run were saved, because it has failed.
}

func (r *run) failed() bool { return r.result.Verdict == Fail }

func (s *suite) newRun(p plan) *run {
	r := &run{history: &history{ctx: s.ctx}, plan: p, suite: s, dir: filepath.Join(s.dir, "run"), result: Result{Name: p.scenario.Name}}
	r.handler = &handler{
		history: r.history, suite: s, sockets: newSockets(&s.groups),
		output: newOutput(filepath.Join(r.dir, outputFile), s, p.tape), requests: newRequestLog(p.tape, p.successor),
	}
	r.sender = &sender{history: r.history, suite: s, handler: r.handler}
	r.sender.begin(p.tape)
	r.sender.miss(p.missed) // The range is empty unless the handler is to join late.
	return r
}

// run starts the handler, plays a scenario and judges it. It starts over if the way in which we stopped the handler may
// have spoiled the output. The result is never nil. An error means that the test has no verdict, and not that the handler has
// failed it.
func (s *suite) run(p plan) (*run, error) {
	r := s.newRun(p)
	r.err = r.start()
	if r.err == nil {
		r.play()
		r.handler.unreadAnswers = unreadAnswers(r.sender.tap)
		r.abandon(r.handler.stop())
	}
	for _, closePart := range slices.Backward(r.closers) {
		r.abandon(closePart())
	}
	r.abandon(s.ctx.Err())
	if r.err != nil {
		return r, r.err
	}
	// The handler is a script that has started its receiver again after our SIGTERM, and the new process may have replaced
	// the output. Later runs stop it in another way.
	if r.handler.wasRestarted {
		s.restartsReceiver = true
		return s.run(p)
	}
	j := judge{history: r.history, plan: p, suite: s, handler: r.handler, sender: r.sender, result: &r.result}
	j.decide()
	// A wrong output ends a run early, on the assumption that the handler only appends. If the handler has corrected the
	// output while it stopped, that assumption was false.
	if hasCorrected := r.handler.wasWrong && !r.handler.output.isWrong; hasCorrected {
		s.appends = false
		return s.run(p)
	}
	return r, r.err
}

// play waits until the handler has joined, runs the scenario's script, and then waits for the output.
func (r *run) play() {
	r.handler.awaitJoins(r.plan)
	if !r.handler.isListening() {
		return
	}
	// Only from now on may a wrong output end the run early. A handler that is still starting could not correct it.
	r.handler.output.isAppended = r.suite.appends
	place := placesIn(r.tape, r.suite.Seed) // the messages at which faults go; most begin at place.short.First
	// The sender waits for the end of the handler's start a little before the fault, because the handler may need a few
	// more packets to finish starting.
	r.sender.pauseAt = place.short.First - moldcast.Seq(min(gapDistance, place.long.Len()/2))
	r.sender.awaitsStart = !r.isEarly && r.suite.StartTime > 0 // An early run puts its fault into the start on purpose.
	play := r.scenario.play
	if r.isControl() {
		play = (*script).control
	}
	play(&script{sender: r.sender, plan: r.plan, place: place})
	settle := settleTime // how long the handler is still watched after its output is complete
	if r.scenario == clean {
		settle = 2 * briefTime // A crash at End of Session may take a while.
	}
	r.sender.awaitOutput(settle)
}

// start opens the lines and the servers, and starts the handler with their addresses.
func (r *run) start() (err error) {
	s := r.suite
	if err := os.RemoveAll(r.dir); err != nil {
		return err
	}
	if err := os.Mkdir(r.dir, 0o755); err != nil {
		return err
	}
	r.sender.tap, err = newTap(filepath.Join(r.dir, pcapFile))
	if err != nil {
		return err
	}
	r.handler.tap = r.sender.tap
	r.closers = append(r.closers, r.sender.tap.close)
	if err := r.addLine(s.groups.a); err != nil {
		return err
	}
	if r.usesLineB {
		if err := r.addLine(s.groups.b); err != nil {
			return err
		}
	}
	requests, snapshots, err := r.serve()
	if err != nil {
		return err
	}
	first := r.tape.First
	if s.framing.Properties().RollsOver {
		first = feed.OnWire(first) // The recording keeps counting where the feed's 32-bit numbers roll over.
	}
	args, variables := s.command.expand(map[parameter]string{
		groupName: s.groups.a.String(), groupBName: s.groups.b.String(), answersName: s.groups.answers.String(),
		requestsName: requests, snapshotName: snapshots,
		snapshotGroupName: s.groups.snapshots.String(), definitionGroupName: s.groups.definitions.String(),
		ordersGroupName: s.groups.orders.String(),
		sessionName:     r.tape.session().String(), firstName: fmt.Sprint(first), outputName: r.handler.output.path,
	})
	r.handler.launched = time.Now()
	r.handler.process, err = startProcess(args, variables, &r.handler.log)
	return err
}

func (r *run) addLine(group netip.AddrPort) error {
	socket, err := mcast.Dial(SendConfig(group))
	if err != nil {
		return err
	}
	r.closers = append(r.closers, socket.Close)
	r.sender.addLine(socket, group)
	return nil
}
