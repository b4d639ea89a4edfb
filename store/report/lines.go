package report

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/traffic"
)

// This file answers how good each line was, for `moldtape show` and the console. A venue sends the same packets on two or
// more lines (multicast groups), and the archive stores each message only once. So the messages cannot show that line B was
// slow or lossy. Instead, a capture or an import measures each line for each second, and stores these measurements beside
// the messages. LinesOf sums them into steps, and finds the periods in which a line was late.

const (
	// A line is late in a second if its median lag reaches lateMedian, or its maximum lag reaches lateMax.
	lateMedian = time.Millisecond
	lateMax    = 50 * time.Millisecond

	maxLate = 200 // the most spans in Lines.Late

	// The measurements of a second are written at most this long after it, perhaps into a later file.
	measuredWithin = moldcast.Stamp(time.Minute)

	faultMeasuredApart = "in some seconds not all lines were measured; an import compares two lines only if one command reads both"
)

// Lines shows the quality of the lines over time. It divides a window into the same equal steps as a Timeline does.
type Lines struct {
	From        time.Time    `json:"from"` // the beginning of the first step
	StepSeconds int64        `json:"step_seconds"`
	Lines       []LineSeries `json:"lines"` // is empty if the window has no measurements
	Late        []LateSpan   `json:"late"`  // in order of time

	OmittedLate int    `json:"omitted_late"`    // counts the shorter spans that Late leaves out
	Fault       string `json:"fault,omitempty"` // why the figures are incomplete
}

// LineSeries describes one line.
type LineSeries struct {
	Line  string     `json:"line"`  // "A", "B", …
	Group string     `json:"group"` // its address and port, if they are known
	State string     `json:"state"` // the first that applies of "silent", "missed messages", "late" and "on time"
	Total LineStep   `json:"total"`
	Steps []LineStep `json:"steps"`
}

// LineStep describes one line during some seconds. A packet counts for the second in which its
// messages first arrived on any line. Heartbeats and repeated packets do not count.
type LineStep struct {
	Packets uint64  `json:"packets"`
	First   uint64  `json:"first"`             // packets that arrived earlier than on any other line; 0 without Lag
	Lost    uint64  `json:"lost"`              // messages that this line has not delivered
	Lag     *Spread `json:"lag,omitempty"`     // behind the fastest line; nil without a second line
	Latency *Spread `json:"latency,omitempty"` // arrival minus send time; nil if the feed has no send time
	Late    bool    `json:"late,omitempty"`    // in any of the seconds; see LateSpan
}

// StateLineLoss is the State of a line that has not delivered some messages. Scripts read this value from JSON, so it
// must not change.
const StateLineLoss = "missed messages"

func (s LineStep) state() string {
	switch {
	case s.Packets == 0:
		return "silent"
	case s.Lost > 0:
		return StateLineLoss
	case s.Late:
		return "late"
	}
	return "on time"
}

// Spread describes durations, in seconds. The median of several seconds is the
// median of their medians, weighted by their packets.
type Spread struct {
	Median float64 `json:"median_seconds"`
	Max    float64 `json:"max_seconds"`
}

// LateSpan is a run of seconds in which the median lag of a line was at least 1 ms, or its maximum 50 ms.
// Seconds without messages do not end it.
type LateSpan struct {
	Line string    `json:"line"`
	From time.Time `json:"from"`
	To   time.Time `json:"to"` // is excluded
	Lag  Spread    `json:"lag"`
}

// LinesOf describes the lines in a window of a recording. It reads no messages, only the statistics of segments that are not
// cached. A capture stores the measurements of a second about 2 s later. If a line is silent, it first waits some 10 s for that
// line's copies of the packets. So the newest seconds of a running capture are absent.
func LinesOf(v *store.View, w Window) Lines {
	whole := v.Activity()
	t := &Timeline{FirstTime: whole.FirstTime.TimeOrNil(), LastTime: whole.LastTime.TimeOrNil()}
	t.divide(w) // t only supplies the steps; len(t.Messages) is their number.
	l := Lines{From: t.From, StepSeconds: t.seconds, Lines: []LineSeries{}, Late: []LateSpan{}}
	byLine := map[uint8][]lineSecond{}
	seconds := withoutRepeats(l.read(v, t))
	for _, s := range seconds {
		for i, line := range s.Lines {
			byLine[line.Line] = append(byLine[line.Line], lineSecond{&s.Lines[i], traffic.SecondOf(s.From), len(s.Lines) > 1})
		}
	}
	for _, line := range slices.Sorted(maps.Keys(byLine)) {
		series := LineSeries{Line: moldcast.LineName(int(line)), Steps: make([]LineStep, len(t.Messages))}
		if groups := v.Groups(); int(line) < len(groups) {
			series.Group = groups[line]
		}
		l.addSeries(series, byLine[line])
	}
	lacksLine := func(s measure.Second) bool { return len(s.Lines) < len(byLine) }
	if slices.ContainsFunc(seconds, lacksLine) && l.Fault == "" {
		l.Fault = faultMeasuredApart
	}
	l.KeepLongest(maxLate)
	return l
}

// A lineSecond is the measurement of one line in one second.
type lineSecond struct {
	*measure.LineSecond
	unix         int64
	hasOtherLine bool // another line was measured in that second, so First and Lag have a meaning
}

func (s lineSecond) isLate() bool { return s.Lag.Median >= lateMedian || s.Lag.Max >= lateMax }

// read returns the measurements in the window of t.
func (l *Lines) read(v *store.View, t *Timeline) (seconds []measure.Second) {
	isOutside := func(from, to moldcast.Stamp) bool {
		return !t.touches(traffic.SecondOf(from), traffic.SecondOf(to))
	}
	var before moldcast.Stamp // the time of the latest message in the previous file that has any
	for f := range v.Files() {
		from, to := cmp.Or(f.Bounds.From, before), cmp.Or(f.Bounds.To, before) // A file without messages has no times.
		// A file may also have measurements of the time before its first message.
		earliest, latest := moldcast.MinNonZero(from, before)-measuredWithin, max(to, before)
		before = to
		if f.Spare || isOutside(earliest, latest) { // A spare file is a second node's copy of the same time.
			continue
		}
		counted, err := f.Traffic()
		if err != nil {
			l.Fault = err.Error()
		}
		inWindow := slices.DeleteFunc(counted.LineSeconds.Unpack(), func(s measure.Second) bool { return isOutside(s.From, s.From) })
		seconds = append(seconds, inWindow...)
	}
	return seconds
}

// withoutRepeats sorts measurements by time. If two imports or nodes have measured
// the same time, it keeps the fuller measurement.
func withoutRepeats(seconds []measure.Second) []measure.Second {
	slices.SortStableFunc(seconds, func(a, b measure.Second) int { return cmp.Compare(a.From, b.From) })
	kept := seconds[:0]
	for _, s := range seconds {
		if last := len(kept) - 1; last < 0 || s.From > kept[last].To {
			kept = append(kept, s)
		} else if isFuller(s, kept[last]) {
			kept[last] = s
		}
	}
	return kept
}

// isFuller reports whether a has more lines than b, or as many for a longer time.
func isFuller(a, b measure.Second) bool {
	return cmp.Or(cmp.Compare(len(a.Lines), len(b.Lines)), cmp.Compare(a.To-a.From, b.To-b.From)) > 0
}

// addSeries adds a line with its late spans. Its seconds are in order of time.
func (l *Lines) addSeries(series LineSeries, seconds []lineSecond) {
	series.Total = sum(seconds)
	series.State = series.Total.state()
	stepOf := func(s lineSecond) int64 { return (s.unix - l.From.Unix()) / l.StepSeconds }
	for _, run := range ordered.Runs(seconds, stepOf) {
		series.Steps[stepOf(run[0])] = sum(run)
	}
	l.Lines = append(l.Lines, series)
	for _, run := range ordered.Runs(seconds, lineSecond.isLate) {
		if run[0].isLate() {
			from, to := time.Unix(run[0].unix, 0), time.Unix(run[len(run)-1].unix+1, 0)
			var lag Spread
			if measured := sum(run).Lag; measured != nil {
				lag = *measured
			}
			l.Late = append(l.Late, LateSpan{series.Line, from.UTC(), to.UTC(), lag})
		}
	}
}

func sum(seconds []lineSecond) (step LineStep) {
	lags, latencies := make([]measure.Spread, 0, len(seconds)), make([]measure.Spread, 0, len(seconds))
	for _, s := range seconds {
		step.Packets += s.Packets
		step.Lost += s.Lost
		latencies = append(latencies, s.Latency)
		if s.hasOtherLine {
			step.First += s.First
			lags = append(lags, s.Lag)
		}
	}
	step.Late = slices.ContainsFunc(seconds, lineSecond.isLate)
	step.Lag = mergeSpreads(lags)
	step.Latency = mergeSpreads(latencies)
	return step
}

// mergeSpreads returns the weighted median and the maximum of several seconds, or nil if they have no packet. It changes
// spreads.
func mergeSpreads(spreads []measure.Spread) *Spread {
	spreads = slices.DeleteFunc(spreads, func(s measure.Spread) bool { return s.Packets == 0 })
	slices.SortFunc(spreads, func(a, b measure.Spread) int { return cmp.Compare(a.Median, b.Median) })
	var all, below uint64
	for _, s := range spreads {
		all += s.Packets
	}
	for _, s := range spreads {
		below += s.Packets
		if 2*below >= all {
			worst := slices.MaxFunc(spreads, func(a, b measure.Spread) int { return cmp.Compare(a.Max, b.Max) })
			return &Spread{s.Median.Seconds(), worst.Max.Seconds()}
		}
	}
	return nil
}

// KeepLongest keeps at most n late spans: the longest, and of equally long ones the worst. It makes a new list, so that
// copies of l keep theirs.
func (l *Lines) KeepLongest(n int) {
	late := slices.Clone(l.Late)
	slices.SortStableFunc(late, func(a, b LateSpan) int {
		return cmp.Or(cmp.Compare(b.To.Sub(b.From), a.To.Sub(a.From)), cmp.Compare(b.Lag.Median, a.Lag.Median))
	})
	l.Late = late[:min(len(late), n)]
	l.OmittedLate += len(late) - len(l.Late)
	slices.SortStableFunc(l.Late, func(a, b LateSpan) int { return a.From.Compare(b.From) })
}
