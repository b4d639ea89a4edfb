package report

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/traffic"
)

// Limits of a Timeline.
const (
	DefaultSteps = 600
	MaxSteps     = 2000
	MaxEvents    = 200
)

// Window selects a part of a Timeline. Its counts are widened to whole seconds; see [Timeline.Refine].
type Window struct {
	From, To time.Time // a zero time selects that end of the recording
	Steps    int       // at most this many, up to MaxSteps; 0 selects DefaultSteps
}

// A Timeline shows a recording over time, as the console draws it. It divides a window into equal steps, and each of its
// four series has one element for each step. For example, one hour in 600 steps has 6 s in each. Its events mark the
// interruptions: holes (ranges of missing messages), repairs, restarts of the capture, and pruned ranges.
//
// The series are sums of the counts that each file stores for each second. A bad day may have thousands of events, so only
// the MaxEvents most important ones are kept.
type Timeline struct {
	Recording   string     `json:"recording"`
	FirstTime   *time.Time `json:"first_time"` // of the whole recording with its pruned parts, or nil
	LastTime    *time.Time `json:"last_time"`
	From        time.Time  `json:"from"`         // the beginning of the first step
	StepSeconds float64    `json:"step_seconds"` // is whole, unless the timeline is refined

	Messages []uint64 `json:"messages"`
	Peak     []uint64 `json:"peak"`     // messages in the busiest second, or in a shorter step
	Repaired []uint64 `json:"repaired"` // the part of Messages that a retransmission or a repair delivered
	Missing  []uint64 `json:"missing"`  // a hole counts in the first step that it overlaps

	Events        []Event `json:"events"` // those that overlap the window, in order of time
	OmittedEvents int     `json:"omitted_events"`
	Fault         string  `json:"fault,omitempty"` // why a part is not shown

	window  Window  // as the caller has requested it
	seconds int64   // the length of a step, before Refine
	end     int64   // the Unix time after the window, which may end within the last step
	holes   []Event // all that overlap the window, including those that Events omits
}

// EventKind says what an Event is, and what its Detail means.
type EventKind string

// The kinds of events.
const (
	EventHole    EventKind = "hole"    // lasts from the message before it to the one after it; Detail is the reason
	EventRepair  EventKind = "repair"  // Detail names who delivered the messages
	EventRestart EventKind = "restart" // lasts from one capture process to the next; Detail is the new node
	EventPruned  EventKind = "pruned"
)

// Event is an interruption of a recording. The sequences are inclusive, and 0 for a restart.
type Event struct {
	Kind     EventKind    `json:"kind"`
	From     time.Time    `json:"from"`
	To       time.Time    `json:"to"`
	FirstSeq moldcast.Seq `json:"first_seq"`
	LastSeq  moldcast.Seq `json:"last_seq"`
	Detail   string       `json:"detail"`
	Awaited  bool         `json:"awaited,omitempty"` // A capture still requests the messages of this hole.
}

// TimelineOf describes a window of a recording. It reads no messages, only the stored counts that are not cached. So it can be
// called every second beside a capture.
func TimelineOf(v *store.View, w Window) Timeline {
	info := v.Info()
	// A spare file is a second node's copy of the same time, and would be counted twice.
	files := slices.DeleteFunc(slices.Collect(v.Files()), func(f store.File) bool { return f.Spare })
	pruned := prunedSpans(v)

	t := &Timeline{Recording: v.Ref().String(), FirstTime: info.FirstTime, LastTime: info.LastTime, Events: []Event{}, Fault: info.Fault}
	if len(pruned) > 0 {
		everStored := v.Activity()
		t.FirstTime = everStored.FirstTime.TimeOrNil()
		t.LastTime = everStored.LastTime.TimeOrNil()
	}
	t.window = w
	t.divide(w)
	t.addTraffic(files)
	t.addRestarts(v)
	t.addHoles(v)
	for _, f := range files {
		for _, fill := range f.Fills {
			t.addFill(v, fill)
		}
	}
	for _, p := range pruned {
		t.addEvent(Event{
			Kind: EventPruned, From: p.From.Time(), To: p.To.Time(), FirstSeq: p.First, LastSeq: ledger.LastOf(p.Seqs()),
			Detail: "removed by retention",
		})
	}
	t.trimEvents()
	slices.SortFunc(t.Events, func(a, b Event) int {
		return cmp.Or(a.From.Compare(b.From), cmp.Compare(a.FirstSeq, b.FirstSeq))
	})
	return *t
}

// isFromRepair reports whether a repair has written the file. It then holds nothing else.
func isFromRepair(f store.File) bool { return len(f.Fills) > 0 }

// prunedSpans returns the bounds of each series of pruned segments.
func prunedSpans(v *store.View) (spans []ledger.TimedRange) {
	continues := false
	for _, f := range v.Segments() {
		switch {
		case f.Messages == 0: // An empty segment neither begins nor ends a series.
		case f.State != store.Pruned:
			continues = false
		case continues:
			spans[len(spans)-1].Include(f.Bounds)
		default:
			spans = append(spans, f.Bounds)
			continues = true
		}
	}
	return spans
}

// divide chooses the shortest step of whole seconds with which the window fits into w.Steps, and makes the empty series.
// There are no steps if neither the window nor the recording has times.
func (t *Timeline) divide(w Window) {
	if t.FirstTime != nil {
		end := t.LastTime.Add(1) // The end of a window is excluded, so it lies 1 ns after the last message.
		w.From = cmp.Or(w.From, *t.FirstTime)
		w.To = cmp.Or(w.To, end)
	}
	var steps int64
	t.From = w.From.UTC().Truncate(time.Second)
	t.seconds = 1
	if !w.From.IsZero() {
		seconds := max(w.To.Add(-1).Unix()-t.From.Unix()+1, 1) // w.To is excluded.
		mostSteps := int64(min(cmp.Or(max(w.Steps, 0), DefaultSteps), MaxSteps))
		t.seconds = (seconds-1)/mostSteps + 1 // Both divisions round up.
		steps = (seconds-1)/t.seconds + 1
		t.end = t.From.Unix() + seconds
	}
	t.setSteps(steps, float64(t.seconds))
}

// setSteps makes empty series of n steps.
func (t *Timeline) setSteps(n int64, seconds float64) {
	t.StepSeconds = seconds
	t.Messages = make([]uint64, n)
	t.Peak = make([]uint64, n)
	t.Repaired = make([]uint64, n)
	t.Missing = make([]uint64, n)
}

// touches reports whether the window has one of the seconds between two Unix times, which are included.
func (t *Timeline) touches(from, to int64) bool {
	return len(t.Messages) > 0 && to >= t.From.Unix() && from < t.end
}

// stepAt returns the step that is nearest to a time. There must be one.
func (t *Timeline) stepAt(at time.Time) int {
	micros := int64(math.Round(t.StepSeconds * 1e6)) // A Duration is too short for the longest windows.
	step := (at.UnixMicro() - t.From.UnixMicro()) / micros
	return int(min(max(step, 0), int64(len(t.Messages)-1)))
}

// addTraffic adds the seconds and gaps of the files.
func (t *Timeline) addTraffic(files []store.File) {
	totals := map[int64]uint64{} // A peak needs the sum of a second that several files share.
	start := t.From.Unix()
	for _, f := range files {
		if !t.touches(traffic.SecondOf(f.Bounds.From), traffic.SecondOf(f.Bounds.To)) {
			continue
		}
		counted, err := f.Traffic()
		if err != nil && t.Fault == "" {
			t.Fault = err.Error()
		}
		for _, s := range counted.Seconds {
			step, total := (s.Unix-start)/t.seconds, totals[s.Unix]+s.Messages
			if !t.touches(s.Unix, s.Unix) {
				continue
			}
			if len(totals) < traffic.MaxSeconds { // Wrong timestamps must not exhaust the memory.
				totals[s.Unix] = total
			}
			t.Messages[step] += s.Messages
			if isFromRepair(f) {
				s.Repaired = s.Messages
			}
			t.Repaired[step] += s.Repaired
			t.Peak[step] = max(t.Peak[step], total)
		}
		if !isFromRepair(f) { // The gaps of a repair are shown by addFill, which also names their source.
			t.addGaps(counted)
		}
	}
}

// addGaps adds an event for each gap that the capture itself has closed, from another line or by a request.
func (t *Timeline) addGaps(counted traffic.Compact) {
	t.OmittedEvents += counted.GapsOmitted
	for _, g := range counted.Gaps {
		who := "a retransmission"
		if g.FilledBy != traffic.LineName(moldcast.AnswerLine) {
			who = "line " + g.FilledBy
		}
		t.addEvent(Event{Kind: EventRepair, From: g.Opened, To: g.Closed, FirstSeq: g.FirstSeq, LastSeq: g.LastSeq, Detail: who})
	}
}

func (t *Timeline) addRestarts(v *store.View) {
	for _, o := range store.OutagesOf(v) {
		t.addEvent(Event{Kind: EventRestart, From: o.From, To: o.To, Detail: o.Node})
	}
}

// addHoles adds an event for each hole. A missing message has no time, so the event lasts from the message before the hole
// to the one after it.
func (t *Timeline) addHoles(v *store.View) {
	// A hole without neighbours gets the times of the whole recording, which may be known even if no message is left.
	whole := v.Activity()
	held := moldcast.Held{Holes: v.Holes()}
	ledger.SetNeighbourTimes(&held, v.Coverage(), v.EstimateTime)
	for _, h := range held.Holes {
		if h.After == 0 && h.Reason != moldcast.Damaged {
			h.After = max(h.Before, h.Time) // No message follows this hole, so it lasts until it was noticed.
		}
		from, to := cmp.Or(h.Before, h.After, whole.FirstTime), cmp.Or(h.After, whole.LastTime)
		e := Event{EventHole, min(from, to).Time(), max(from, to).Time(), h.Range.First, ledger.LastOf(h.Range), string(h.Reason), h.Awaited}
		if t.addEvent(e) {
			t.holes = append(t.holes, e)
		}
	}
	t.countMissing()
}

func (t *Timeline) countMissing() {
	for _, h := range t.holes {
		t.Missing[t.stepAt(h.From)] += uint64(h.LastSeq-h.FirstSeq) + 1
	}
}

// addFill shows a fill, which is a range that a repair has copied from another source, at the time of its messages.
func (t *Timeline) addFill(v *store.View, f store.Fill) {
	from, to := v.EstimateTime(f.FirstSeq), v.EstimateTime(f.LastSeq)
	if from == 0 || to == 0 {
		return // The messages were pruned or damaged later.
	}
	who := "repair from " + f.Source
	if f.Node != "" {
		who += " on " + f.Node
	}
	t.addEvent(Event{Kind: EventRepair, From: from.Time(), To: to.Time(), FirstSeq: f.FirstSeq, LastSeq: f.LastSeq, Detail: who})
}

// addEvent adds an event if it overlaps the window, and reports that.
func (t *Timeline) addEvent(e Event) (overlaps bool) {
	if e.To.Before(e.From) { // The clock was set back.
		e.From, e.To = e.To, e.From
	}
	end := time.Unix(t.end, 0)
	until := cmp.Or(t.window.To, end)
	overlaps = t.touches(e.From.Unix(), e.To.Unix()) && !e.To.Before(t.window.From) && e.From.Before(until)
	if overlaps {
		t.Events = append(t.Events, e)
	}
	if len(t.Events) > 2*MaxEvents { // This bounds the memory, without a sort for each event.
		t.trimEvents()
	}
	return overlaps
}

// trimEvents keeps the most important events, in order of importance.
func (t *Timeline) trimEvents() {
	slices.SortFunc(t.Events, compareImportance)
	kept := min(len(t.Events), MaxEvents)
	t.OmittedEvents += len(t.Events) - kept
	t.Events = t.Events[:kept]
}

// MostImportant returns at most n of the events. Holes come first.
func MostImportant(events []Event, n int) []Event {
	return slices.SortedFunc(slices.Values(events), compareImportance)[:min(len(events), n)]
}

// compareImportance puts holes and restarts first, then pruned ranges, then repairs.
// Within a class, long events come first.
func compareImportance(a, b Event) int {
	// Index returns -1 for holes and restarts.
	class := func(kind EventKind) int { return slices.Index([]EventKind{EventPruned, EventRepair}, kind) }
	length := func(e *Event) moldcast.Stamp { return moldcast.StampOf(e.To) - moldcast.StampOf(e.From) }
	return cmp.Or(class(a.Kind)-class(b.Kind), cmp.Compare(length(&b), length(&a)), cmp.Compare(a.FirstSeq, b.FirstSeq))
}
