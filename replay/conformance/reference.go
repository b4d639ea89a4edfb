package conformance

import (
	"fmt"
	"os"

	"github.com/moldtape/moldtape/moldcast"
)

// This file implements `conformance --against-clean`. The output of a run without faults is the reference, with which the
// output of each scenario is compared. A run is one start of the handler under test, and a tape is the messages that it gets.
//
// Equal outputs prove nothing if a loss would not change them. So a reference counts only if three control runs give other outputs.
// Each withholds messages, which no request or snapshot supplies either:
//
//   - All messages. That exposes a book that is empty again at the end.
//   - All from the place of the faults on, so that the session is shorter, but has no gap. That exposes a constant text, even if
//     the handler writes it only after a session that has messages and is complete.
//   - All from the place of the faults up to the last few. That exposes an output that shows only the start or the end, such as a
//     list of instruments or the last sequence number.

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
	// Only a few messages stay at the end, because a few hundred can rewrite every level of a small book.
	place := placesIn(t, s.Seed)
	middle := moldcast.Range{First: place.short.First, Next: place.tail.First}
	rest := moldcast.Range{First: place.short.First, Next: t.Next}
	for _, withheld := range []moldcast.Range{t.Range, rest, middle} {
		r, err := s.run(plan{scenario: clean, tape: t, withheld: withheld})
		if err != nil {
			return r, err
		}
		if r.handler.output.isRight() { // Nothing else of a control run is judged, because its session is unusual.
			r.rejectReference()
			return r, nil
		}
	}
	return whole, nil
}

// rejectReference fails a control run whose output equals the reference.
func (r *run) rejectReference() {
	reference := r.handler.output.want
	r.notes = nil
	r.result = Result{
		Verdict: Fail,
		Reason:  fmt.Sprintf("the output does not depend on the feed, because it is the same without the messages %v", r.withheld),
		Details: []string{
			fmt.Sprintf("Both runs wrote %s: %s. No fault could show in that.", counted(len(reference), "byte"), excerpt(reference)),
			"The handler must write to {output} what it builds from the messages. Check that it accepts their session and instruments.",
			"If its books are rightly empty at the end, select other messages of a recording with --from-time and --to-time.",
		},
	}
}

func (p plan) isControl() bool { return !p.withheld.Empty() }
