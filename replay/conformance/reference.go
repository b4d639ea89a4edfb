package conformance

import (
	"fmt"
	"os"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file implements `conformance --against-clean`. The output of a run without faults is the reference, with which the
// output of each scenario is compared. A run is one start of the handler under test, and a tape is the messages that it gets.
//
// Equal outputs prove nothing if the handler would write the same without the content of the messages that the faults take
// away. So a reference counts only if two control runs give other outputs. Neither has a fault.
//
//   - The first session has no messages. It exposes a constant text, or a book that is empty again at the end.
//   - The second has the same numbers, packets, beginning and end as the tape, but other messages in between. It exposes an
//     output that shows only numbers or counts, or only the start or the end, such as a list of instruments.

// A control describes a control run.
type control struct {
	withheld moldcast.Range // the messages whose content the handler cannot get
	altered  *tape          // is sent and resent instead of the plan's tape; with nil, nothing is sent
}

func (c control) sendsNothing() bool { return !c.withheld.Empty() && c.altered == nil }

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
	altered, err := s.alter(t, middle)
	if err != nil {
		return whole, err
	}
	for _, c := range []control{{withheld: t.Range}, {withheld: middle, altered: altered}} {
		r, err := s.run(plan{scenario: clean, tape: t, control: c})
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

// alter returns a copy of t in which each message of a range is replaced by the shortest of them. That message is valid in
// the feed, whatever its format is, and it makes no packet longer.
func (s *suite) alter(t *tape, r moldcast.Range) (*tape, error) {
	filler := t.shortestIn(r)
	pieces := slices.Clone(t.pieces)
	var saved uint64 // bytes
	for i, p := range t.pieces {
		var framed []byte
		for q, rest := p.First, p.Msgs; rest.Len() > 0; q++ {
			message := rest.Next()
			if r.Contains(q) {
				message = s.withNumberOf(message, filler)
			}
			framed = moldcast.AppendMessage(framed, message)
		}
		pieces[i].Msgs = moldcast.MessagesOf(framed, p.Msgs.Len())
		pieces[i].Header.Offset -= min(p.Header.Offset, saved) // IEX counts the bytes of a session.
		saved += uint64(len(p.Msgs.Framed()) - len(framed))
	}
	return s.record(t.view.Feed(), t.session(), pieces)
}

// withNumberOf returns filler as a replacement for original. If the feed numbers its packets, a message is a whole datagram
// and includes its number. Only the framing knows where that is, so each place is tried.
func (s *suite) withNumberOf(original, filler []byte) []byte {
	const numberSize = 4 // The numbers of a tape differ in no more bytes.
	var want, got feed.Packet
	if s.framing.Properties().Counts != feed.CountsPackets || s.framing.Parse(original, &want) != nil {
		return filler
	}
	for at := range filler {
		renumbered := slices.Clone(filler)
		copy(renumbered[at:], original[at:min(at+numberSize, len(original))])
		if s.framing.Parse(renumbered, &got) == nil && got.First == want.First {
			return renumbered
		}
	}
	return original
}

// rejectReference fails a control run whose output equals the reference.
func (r *run) rejectReference() {
	reference := r.handler.output.want
	change := "without the messages"
	if r.control.altered != nil {
		change = "with other contents in the messages"
	}
	r.notes = nil
	r.result = Result{
		Verdict: Fail,
		Reason:  fmt.Sprintf("the output does not depend on the feed, because it is the same %s %v", change, r.control.withheld),
		Details: []string{
			fmt.Sprintf("Both runs wrote %s: %s. No fault could show in that.", counted(len(reference), "byte"), excerpt(reference)),
			"The handler must write to {output} what it builds from the messages, and not only their numbers or a count.",
			"Check that it accepts their session and instruments.",
			"If its books are rightly empty at the end, select other messages of a recording with --from-time and --to-time.",
		},
	}
}
