package store

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Limits of a Timeline.
const (
	DefaultSteps = 600
	MaxSteps     = 2000
	MaxEvents    = 200
)

// Window selects a part of a Timeline. It is widened to whole seconds.
type Window struct {
	From, To time.Time // a zero time selects that end of the recording
	Steps    int       // at most this many, up to MaxSteps; 0 selects DefaultSteps
}

// Timeline shows a recording over time. Its four series have one element for each step.
type Timeline struct {
	Recording   string     `json:"recording"`
	FirstTime   *time.Time `json:"first_time"` // of the whole recording with its pruned parts, or nil
	LastTime    *time.Time `json:"last_time"`
	From        time.Time  `json:"from"` // the beginning of the first step
	StepSeconds int64      `json:"step_seconds"`

	Messages []uint64 `json:"messages"`
	Peak     []uint64 `json:"peak"`     // messages in the busiest second
	Repaired []uint64 `json:"repaired"` // the part of Messages that a retransmission or a repair delivered
	Missing  []uint64 `json:"missing"`  // a hole counts in the first step that it overlaps

	Events        []Event `json:"events"` // that overlap the window, in order of time
	OmittedEvents int     `json:"omitted_events"`
	Fault         string  `json:"fault,omitempty"` // why a part is not shown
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
}

// Timeline describes a window of the recording. It reads no messages, and a seal
// only if that is not cached. So it can be called every second beside a capture.
func (v *View) Timeline(w Window) Timeline {
	var info Info
	v.mu.Lock()
	v.sumFiles(&info)
	files := v.timelineFiles()
	v.mu.Unlock()
	pruned := v.prunedSpans()

	t := &Timeline{Recording: v.ref.String(), Events: []Event{}, Fault: info.Fault}
	t.FirstTime, t.LastTime = info.FirstTime, info.LastTime
	for _, p := range pruned {
		if t.FirstTime == nil || p.From.Time().Before(*t.FirstTime) {
			t.FirstTime = new(p.From.Time())
		}
		if t.LastTime == nil || p.To.Time().After(*t.LastTime) {
			t.LastTime = new(p.To.Time())
		}
	}
	t.divide(w)
	t.addTraffic(files)
	t.addRestarts(files)
	t.addHoles(v)
	for _, f := range files {
		for _, fill := range f.fills {
			t.addFill(v, fill)
		}
	}
	for _, p := range pruned {
		t.addEvent(Event{EventPruned, p.From.Time(), p.To.Time(), p.First, lastOf(p.seqs()), "removed by retention"})
	}
	t.trimEvents()
	slices.SortFunc(t.Events, func(a, b Event) int {
		return cmp.Or(a.From.Compare(b.From), cmp.Compare(a.FirstSeq, b.FirstSeq))
	})
	return *t
}

// A timelineFile is what a Timeline needs of a segment or run.
type timelineFile struct {
	timedRange
	fills    []Fill
	captures []CaptureInfo
	traffic  func() (traffic, error)
}

// ofRepair reports whether a repair has written the file. It then holds nothing else.
func (f timelineFile) ofRepair() bool { return len(f.fills) > 0 }

// timelineFiles lists the segments and runs. The caller holds the mutex.
func (v *View) timelineFiles() []timelineFile {
	files := make([]timelineFile, 0, len(v.segments)+len(v.runs))
	for _, s := range v.segments {
		if !s.spare {
			files = append(files, timelineFile{s.Bounds, s.Fills, s.Captures, s.traffic})
		}
	}
	for _, r := range v.runs {
		files = append(files, timelineFile{r.Bounds, r.notes.Fills, r.notes.Captures, r.traffic})
	}
	return files
}

// prunedSpans returns the bounds of each series of removed segments.
func (v *View) prunedSpans() (spans []timedRange) {
	v.manifest.mu.Lock()
	defer v.manifest.mu.Unlock()
	continues := false
	for _, number := range slices.Sorted(maps.Keys(v.manifest.segments)) {
		switch s := v.manifest.segments[number]; {
		case s.Messages == 0:
		case !s.removed.Load():
			continues = false
		case continues:
			spans[len(spans)-1].include(s.Bounds)
		default:
			spans, continues = append(spans, s.Bounds), true
		}
	}
	return spans
}

// divide makes the steps. There are none if neither the window nor the recording has times.
func (t *Timeline) divide(w Window) {
	if t.FirstTime != nil {
		w.From, w.To = cmp.Or(w.From, *t.FirstTime), cmp.Or(w.To, t.LastTime.Add(1))
	}
	var steps int64
	t.From, t.StepSeconds = w.From.UTC().Truncate(time.Second), 1
	if !w.From.IsZero() {
		seconds := max(w.To.Add(-1).Unix()-t.From.Unix()+1, 1)
		t.StepSeconds = (seconds-1)/int64(min(cmp.Or(max(w.Steps, 0), DefaultSteps), MaxSteps)) + 1
		steps = (seconds-1)/t.StepSeconds + 1
	}
	for _, series := range []*[]uint64{&t.Messages, &t.Peak, &t.Repaired, &t.Missing} {
		*series = make([]uint64, steps)
	}
}

// stepsOf returns the half-open range of steps that two Unix times and those between them overlap.
func (t *Timeline) stepsOf(from, to int64) (first, end int) {
	start, steps := t.From.Unix(), int64(len(t.Messages))
	if to < start || from >= start+steps*t.StepSeconds {
		return 0, 0
	}
	return int(max(from-start, 0) / t.StepSeconds), int(min((to-start)/t.StepSeconds+1, steps))
}

func secondOf(s moldcast.Stamp) int64 { return int64(s) / int64(time.Second) }

// addTraffic adds the seconds and gaps of the files. It sorts the files by time.
func (t *Timeline) addTraffic(files []timelineFile) {
	slices.SortFunc(files, func(a, b timelineFile) int { return cmp.Compare(a.From, b.From) })
	// A peak needs the sum of a second that several files share. Only such seconds are remembered.
	shared, earlierEnd := map[int64]uint64{}, int64(math.MinInt64)
	start := t.From.Unix()
	for i, f := range files {
		if first, end := t.stepsOf(secondOf(f.From), secondOf(f.To)); first >= end {
			continue
		}
		laterStart := int64(math.MaxInt64)
		if i+1 < len(files) {
			laterStart = secondOf(files[i+1].From)
		}
		counted, err := f.traffic()
		if err != nil && t.Fault == "" {
			t.Fault = err.Error()
		}
		for _, s := range counted.seconds {
			step, total := (s.unix-start)/t.StepSeconds, s.messages
			if s.unix < start || uint64(step) >= uint64(len(t.Messages)) {
				continue
			}
			if s.unix <= earlierEnd {
				total += shared[s.unix]
			}
			if s.unix >= laterStart && len(shared) < maxSeconds {
				shared[s.unix] = total
			}
			t.Messages[step] += s.messages
			if f.ofRepair() {
				s.repaired = s.messages
			}
			t.Repaired[step] += s.repaired
			t.Peak[step] = max(t.Peak[step], total)
		}
		earlierEnd = max(earlierEnd, secondOf(f.To))
		if !f.ofRepair() { // Its fills describe the same ranges, and name their source.
			t.addGaps(counted)
		}
	}
}

func (t *Timeline) addGaps(counted traffic) {
	t.OmittedEvents += counted.gapsOmitted
	for _, g := range counted.gaps {
		who := "a retransmission"
		if g.FilledBy != lineName(moldcast.AnswerLine) {
			who = "line " + g.FilledBy
		}
		t.addEvent(Event{EventRepair, g.Opened, g.Closed, g.FirstSeq, g.LastSeq, who})
	}
}

func (t *Timeline) addRestarts(files []timelineFile) {
	var captures []CaptureInfo
	var ends []moldcast.Stamp // of the files that a capture may have written
	for _, f := range files {
		if captures = append(captures, f.captures...); !f.ofRepair() {
			ends = append(ends, f.To)
		}
	}
	slices.Sort(ends)
	slices.SortFunc(captures, func(a, b CaptureInfo) int {
		return cmp.Or(a.Began.Compare(b.Began), a.Until.Compare(b.Until))
	})
	for i := 1; i < len(captures); i++ {
		ended, next := captures[i-1].Until, captures[i]
		if next.Began.Equal(captures[i-1].Began) {
			continue // Each segment of one process has a copy.
		}
		// A killed process has stored messages after its last counters.
		if n, _ := slices.BinarySearch(ends, moldcast.StampOf(next.Began)); n > 0 && ends[n-1].Time().After(ended) {
			ended = ends[n-1].Time()
		}
		t.addEvent(Event{Kind: EventRestart, From: ended, To: next.Began, Detail: next.Node})
	}
}

func (t *Timeline) addHoles(v *View) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for h := range v.eachHole {
		held := v.ledger.held.Ranges()
		var before, after moldcast.Stamp
		i := sort.Search(len(held), func(i int) bool { return held[i].First > h.Range.First })
		if i > 0 {
			before = v.estimateTime(held[i-1].Next - 1)
		}
		if i < len(held) {
			after = v.estimateTime(held[i].First)
		} else if h.Reason != moldcast.Damaged {
			after = max(before, h.Time) // The last hole was noticed after the last message.
		}
		// If no message is left, the manifest may still have their times.
		from, to := cmp.Or(before, after, v.ledger.bounds.From), cmp.Or(after, v.ledger.bounds.To)
		e := Event{EventHole, from.Time(), to.Time(), h.Range.First, lastOf(h.Range), string(h.Reason)}
		if first, end := t.addEvent(e); first < end {
			t.Missing[first] += h.Range.Len()
		}
	}
}

// addFill shows a repair at the time of its messages.
func (t *Timeline) addFill(v *View, f Fill) {
	v.mu.Lock()
	from, to := v.estimateTime(f.FirstSeq), v.estimateTime(f.LastSeq)
	v.mu.Unlock()
	if from == 0 || to == 0 {
		return // The messages were pruned or damaged later.
	}
	who := "repair from " + f.Source
	if f.Node != "" {
		who += " on " + f.Node
	}
	t.addEvent(Event{EventRepair, from.Time(), to.Time(), f.FirstSeq, f.LastSeq, who})
}

// estimateTime is timeOf without I/O. It interpolates within a range of the index,
// and returns 0 if the message is not held. The caller holds the mutex.
func (v *View) estimateTime(q moldcast.Seq) moldcast.Stamp {
	at, ok := v.locate(q)
	switch {
	case !ok && v.ledger.held.Contains(q):
		return v.ledger.bounds.To // It is not written yet, so it is among the newest.
	case !ok:
		return 0
	case q == at.within.First:
		return at.within.From
	case q == at.within.Next-1:
		return at.within.To
	}
	r := at.within
	if t, open := v.archive.tables.Peek(at.segment); open {
		if e := t.seek(q); e != nil && e.First <= q {
			r = e.timedRange // A block is much shorter than a range of the manifest.
		}
	}
	return r.From + moldcast.Stamp(float64(r.To-r.From)*float64(q-r.First)/float64(max(r.seqs().Len()-1, 1)))
}

// addEvent adds an event if it overlaps the window, and returns its steps as stepsOf does.
func (t *Timeline) addEvent(e Event) (first, end int) {
	if e.To.Before(e.From) { // The clock was set back.
		e.From, e.To = e.To, e.From
	}
	switch first, end = t.stepsOf(e.From.Unix(), e.To.Unix()); {
	case first >= end:
	case len(t.Events) >= MaxEvents && compareImportance(e, t.Events[MaxEvents-1]) > 0:
		t.OmittedEvents++
	default:
		if t.Events = append(t.Events, e); len(t.Events)%MaxEvents == 0 {
			t.trimEvents()
		}
	}
	return first, end
}

// trimEvents keeps the most important events, in order of importance.
func (t *Timeline) trimEvents() {
	slices.SortFunc(t.Events, compareImportance)
	kept := min(len(t.Events), MaxEvents)
	t.Events, t.OmittedEvents = t.Events[:kept], t.OmittedEvents+len(t.Events)-kept
}

// compareImportance puts holes and restarts first, then pruned ranges, then repairs.
// Within a class, long events come first.
func compareImportance(a, b Event) int {
	class := func(kind EventKind) int { return slices.Index([]EventKind{EventPruned, EventRepair}, kind) }
	length := func(e *Event) moldcast.Stamp { return moldcast.StampOf(e.To) - moldcast.StampOf(e.From) }
	return cmp.Or(class(a.Kind)-class(b.Kind), cmp.Compare(length(&b), length(&a)), cmp.Compare(a.FirstSeq, b.FirstSeq))
}
