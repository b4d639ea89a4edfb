package report

import (
	"time"

	"github.com/moldtape/moldtape/store"
)

// Lines shows the quality of the lines over time. It has the steps of a Timeline for the same window.
type Lines struct {
	From        time.Time    `json:"from"` // the beginning of the first step
	StepSeconds int64        `json:"step_seconds"`
	Lines       []LineSeries `json:"lines"` // is empty if the window has no measurements
	Late        []LateSpan   `json:"late"`  // in order of time
}

// LineSeries describes one line.
type LineSeries struct {
	Line  string     `json:"line"` // "A", "B", …
	Total LineStep   `json:"total"`
	Steps []LineStep `json:"steps"`
}

// LineStep describes one line during some seconds.
type LineStep struct {
	Packets uint64  `json:"packets"`
	First   uint64  `json:"first"`             // packets that no other line had delivered before
	Lost    uint64  `json:"lost"`              // messages that this line has not delivered
	Lag     *Spread `json:"lag,omitempty"`     // behind the fastest line; nil without a second line
	Latency *Spread `json:"latency,omitempty"` // arrival minus send time; nil if the feed has no send time
}

// Spread describes durations, in seconds.
type Spread struct {
	Median float64 `json:"median_seconds"`
	Max    float64 `json:"max_seconds"`
}

// LateSpan is a run of seconds in which a line was late.
type LateSpan struct {
	Line string    `json:"line"`
	From time.Time `json:"from"`
	To   time.Time `json:"to"` // is excluded
	Lag  Spread    `json:"lag"`
}

// LinesOf describes the lines in a window of a recording.
func LinesOf(v *store.View, w Window) Lines {
	return Lines{Lines: []LineSeries{}, Late: []LateSpan{}}
}
