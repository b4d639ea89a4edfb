package conformance

import (
	"context"
	"fmt"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
)

// A history collects what happens in one run of a scenario, which is one start of the feed handler under test with one
// kind of fault. The judge uses it for the verdict, and to explain a failure.
// The handler's observer, the sender and the scenario's script share one history, and any of them can end the run through
// it.
type history struct {
	ctx          context.Context
	earlyFailure string   // a fault of the handler that has ended the run early
	err          error    // an error of the test itself, which has ended the run without a verdict
	notes        []string // for Result.Notes

	// The scenario sets these.
	events          []event
	advice          string   // is shown if the run fails
	foreignMessages [][]byte // the messages of another session, which the handler must ignore
}

// An event is something that the scenario has done, such as "401..404 was not sent". It is shown if the output goes wrong
// at or after the message at.
type event struct {
	at   moldcast.Seq
	text string
}

func (h *history) addEvent(at moldcast.Seq, format string, args ...any) {
	h.events = append(h.events, event{at, fmt.Sprintf(format, args...)})
}

// eventsUpTo joins the events that can explain a failure at the message q.
func (h *history) eventsUpTo(q moldcast.Seq) string {
	var parts []string
	for _, e := range h.events {
		if e.at <= q {
			parts = append(parts, e.text)
		}
	}
	return strings.Join(parts, ", and ")
}

func (h *history) notef(format string, args ...any) {
	h.notes = append(h.notes, fmt.Sprintf(format, args...))
}

// abandon ends the run without a verdict, unless err is nil. The first error wins.
func (h *history) abandon(err error) {
	if h.err == nil {
		h.err = err
	}
}

// failNow ends the run as failed. The first reason wins.
func (h *history) failNow(reason string) {
	if h.earlyFailure == "" {
		h.earlyFailure = reason
	}
}

// isOver reports whether the run has failed, was abandoned, or was interrupted.
func (h *history) isOver() bool { return h.earlyFailure != "" || h.err != nil || h.ctx.Err() != nil }
