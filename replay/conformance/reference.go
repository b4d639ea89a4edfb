package conformance

import (
	"fmt"
	"os"

	"github.com/moldtape/moldtape/moldcast"
)

// This file implements `conformance --against-clean`. The output of a run without faults is the reference, with which the
// output of each scenario is compared. A run is one start of the handler under test, and a tape is the messages that it gets.
//
// Equal outputs prove nothing if the handler would write the same without the messages. So a reference counts only if two
// control runs give other outputs. Each is a run without faults whose session ends early:
//
//	before the first message   exposes a constant text, or a book that is empty again at the end
//	where the faults begin     exposes an output that shows only the start, such as a list of instruments

// runWithReference runs a plan. With Config.AgainstClean, it first makes the reference, unless the tape has one already.
func (s *suite) runWithReference(p plan) (*run, error) {
	if p.scenario == clean {
		clear(s.cleanOutput) // So clean runs twice, which shows whether the output is stable.
	}
	if s.AgainstClean && s.cleanOutput[p.tape] == nil {
		r, err := s.makeReference(p.tape)
		if err != nil || r.failed() {
			delete(s.cleanOutput, p.tape)
			r.result.Name = p.scenario.Name // The failure is reported for the scenario that needed the reference.
			return r, err
		}
	}
	return s.run(p)
}

// makeReference sets the tape's entry in s.cleanOutput. It returns a failed run if that is no use as a reference.
func (s *suite) makeReference(t *tape) (*run, error) {
	whole, err := s.run(plan{scenario: clean, tape: t})
	if err != nil || whole.failed() {
		return whole, err
	}
	s.cleanOutput[t], err = os.ReadFile(whole.handler.output.path)
	if err != nil {
		return whole, err
	}
	for _, end := range []moldcast.Seq{t.First, placesIn(t, s.Seed).short.First} {
		control, err := s.run(plan{scenario: clean, tape: t, earlyEnd: end})
		if err != nil {
			return control, err
		}
		if control.handler.output.isRight() { // Nothing else of a control run is judged, because its session is unusual.
			control.rejectReference()
			return control, nil
		}
	}
	return whole, nil
}

// rejectReference fails a control run whose output equals the reference.
func (r *run) rejectReference() {
	reference := r.handler.output.want
	unsent := moldcast.Range{First: r.earlyEnd, Next: r.tape.Next}
	r.notes = nil
	r.result = Result{
		Verdict: Fail,
		Reason:  fmt.Sprintf("the output does not depend on the feed, because it is the same without the messages %v", unsent),
		Details: []string{
			fmt.Sprintf("Both runs wrote %s: %s. No fault could show in that.", counted(len(reference), "byte"), excerpt(reference)),
			"The handler must write to {output} what it builds from the messages. Check that it accepts their session and instruments.",
			"If its books are rightly empty at the end, select other messages of a recording with --from-time and --to-time.",
		},
	}
}
