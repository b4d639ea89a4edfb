package conformance

import (
	"context"
	"fmt"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
)

// A history collects what happens in one run, for its verdict and the explanation of that.
// The handler, the sender and the scenario all add to it.
type history struct {
	ctx   context.Context
	early string // a failure that has ended the run
	err   error  // a fault of ours that has ended the run
	notes []string

	// The scenario sets these.
	story   []event
	advice  string   // for a failure
	foreign [][]byte // the messages of another session
}

// An event is a part of the story that explains a failure at or after its message.
type event struct {
	at   moldcast.Seq
	text string
}

func (h *history) tell(at moldcast.Seq, format string, args ...any) {
	h.story = append(h.story, event{at, fmt.Sprintf(format, args...)})
}

func (h *history) storyUpTo(q moldcast.Seq) string {
	var parts []string
	for _, e := range h.story {
		if e.at <= q {
			parts = append(parts, e.text)
		}
	}
	return strings.Join(parts, ", and ")
}

func (h *history) notef(format string, args ...any) {
	h.notes = append(h.notes, fmt.Sprintf(format, args...))
}

func (h *history) abandon(err error) {
	if h.err == nil {
		h.err = err
	}
}

func (h *history) failNow(reason string) {
	if h.early == "" {
		h.early = reason
	}
}

func (h *history) isOver() bool { return h.early != "" || h.err != nil || h.ctx.Err() != nil }
