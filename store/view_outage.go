package store

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/uptime"
)

// An Outage is a time in which no capture was running. It lasts from the last thing that one
// process has stored until the start of the next one. With a Cause, it is any time that a verdict cannot prove.
type Outage struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
	Node string    `json:"node"` // of the next process

	// IsOpen says that no next process is known. One that has received nothing leaves no trace.
	IsOpen bool `json:"-"`

	// IsUntimed says that the clock was set back, so the length of the outage is unknown. From and To are then a second apart.
	IsUntimed bool `json:"untimed,omitempty"`

	Cause judge.Cause `json:"cause,omitempty"`
}

// Down is the Cause of a time in which no capture is known to have run. Package judge lists the others.
const Down = judge.Down

// IsBrief reports whether the outage is too short to hide a session.
func (o Outage) IsBrief() bool { return o.To.Sub(o.From) < time.Duration(uptime.Brief) }

const outageLayout = time.DateTime + " MST"

// Describe returns a sentence with the times in a zone.
func (o Outage) Describe(zone *time.Location) string {
	switch {
	case o.Cause == judge.Silent && o.IsOpen:
		return "the lines were silent since " + o.From.In(zone).Format(outageLayout)
	case o.Cause == judge.Silent:
		return "the lines were silent " + o.When(zone)
	case o.Cause == judge.DiskFull:
		return "the disk was full " + o.When(zone)
	case o.Cause == judge.NoFile:
		return "no imported file has a packet " + o.When(zone)
	case o.Cause == judge.ClockOffset:
		return "only a clock that differs from ours shows packets " + o.When(zone)
	case o.Cause == judge.ClockSetBack:
		return fmt.Sprintf("the clock was set back from %s to %s across a restart", o.To.In(zone).Format(outageLayout), o.From.In(zone).Format(outageLayout))
	case o.IsOpen:
		return "the capture was down or received nothing " + o.When(zone)
	}
	return "the capture was down " + o.When(zone)
}

// When returns the end of that sentence.
func (o Outage) When(zone *time.Location) string {
	if o.IsUntimed {
		return "for an unknown time at " + o.To.In(zone).Format(outageLayout)
	}
	if o.IsBrief() {
		return "for less than a second at " + o.From.In(zone).Format(outageLayout)
	}
	return fmt.Sprintf("from %s to %s", o.From.In(zone).Format(outageLayout), o.To.In(zone).Format(outageLayout))
}

// Outages are in the order of time.
type Outages []Outage

// OutagesOf returns the outages between the captures that some recordings of one channel show. It does no I/O.
func OutagesOf(views ...*View) Outages {
	all := DowntimeOf(views...)
	return all[1:max(1, len(all)-1)]
}

// DowntimeOf is OutagesOf with the time from 1970 to the first capture, and that from the last sign of a capture to Forever.
// In a bucket of several nodes, it is the time in which all of them were down.
func DowntimeOf(views ...*View) (outages Outages) {
	for _, o := range uptime.Outages(ProcessesOf(views...)) {
		outages = append(outages, Outage{From: o.From.Time(), To: o.To.Time(), Node: o.Host, IsOpen: o.To == Forever, IsUntimed: o.IsUntimed})
	}
	return outages
}

// ProcessesOf returns the capture processes that some recordings of one channel show, by node and in order. It does no I/O.
func ProcessesOf(views ...*View) (all []uptime.Process) {
	byNode := FilesByNode(views...)
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		for _, p := range processesOf(byNode[node]) {
			p.Node = node
			// Before version 1.3, all counters look final, so only a later packet shows a kill.
			p.IsOrderly = time.Duration(p.To-p.closed) < 100*time.Millisecond
			all = append(all, p.Process)
		}
	}
	return all
}

type process struct {
	uptime.Process
	closed moldcast.Stamp // when it has last stored the final counters of a recording
}

// processesOf takes the files of one node, and sorts them. Their numbers give the order of its processes, whatever its clock has shown.
func processesOf(files []File) []*process {
	slices.SortStableFunc(files, func(a, b File) int { return cmp.Compare(a.Number, b.Number) })
	current := new(process) // It gets the packets that precede all counters.
	all := []*process{current}
	byStart := map[moldcast.Stamp]*process{}
	var previous *View
	for _, f := range files {
		var skew moldcast.Stamp // The dates of a capture are the host's.
		if f.Facts != nil {
			skew = f.Facts.Skew
		}
		for _, c := range f.Captures {
			started, until := moldcast.StampOf(cmp.Or(c.Started, c.Began)), moldcast.StampOf(c.Until)+skew
			isOnlyNewRecording := c.Started.IsZero() && previous != nil && f.View != previous
			if byStart[started] == nil && !isOnlyNewRecording {
				times := Times{From: started + skew, To: started + skew}
				byStart[started] = &process{Process: uptime.Process{Times: times, Host: c.Node, FirstFile: f.Number, HasStart: !c.Started.IsZero()}}
				all = append(all, byStart[started])
			}
			current = cmp.Or(byStart[started], current)
			current.To = max(current.To, until)
			current.LastFile = f.Number
			if !c.IsRunning {
				current.closed = max(current.closed, until)
			}
			previous = f.View
		}
		// A killed process has stored packets after its last counters. Fetched ones may be from the outage itself.
		if f.IsOfLines() {
			current.To = max(current.To, f.Bounds.To, f.Controls.To, f.Controls.Last)
			first := moldcast.MinNonZero(f.Bounds.From, f.Controls.Announced.Since)
			current.From = cmp.Or(current.From, first, current.To)
			if f.Clock.State != "" {
				current.IsSynchronized = f.Clock.State == Synchronized
			}
		}
	}
	return all
}

// TimeSetOf returns the union of some periods.
func TimeSetOf(periods []Times) *TimeSet { return ledger.TimeSetOf(periods) }

// Watched returns when a capture of a channel was running: ours, that of a source of repairs, or the one that
// has written an imported file. It does no I/O.
func Watched(views ...*View) *TimeSet {
	watched := uptime.Running(ProcessesOf(views...))
	watched.Add(ImportedTimes(FilesOf(views))...)
	for _, w := range Witnesses(views...) {
		watched.Add(w.Watched...)
	}
	return &watched
}

// An importedFile identifies a capture file in the notes of several recordings. Its name is not enough, because a script may reuse that.
type importedFile struct {
	name string
	time moldcast.Stamp
}

func importedFileOf(name string, began, imported time.Time) importedFile {
	if began.IsZero() { // For version 1.2, the day of the import is the best guess.
		began = imported.Truncate(24 * time.Hour)
	}
	return importedFile{name, moldcast.StampOf(began)}
}

// ImportedTimes returns the times within the capture files that were imported into some of ours. They may overlap. It does no I/O.
func ImportedTimes(files []File) []Times {
	imported := map[importedFile]Times{}
	add := func(key importedFile, stamps ...moldcast.Stamp) {
		times := imported[key]
		times.Add(stamps...)
		imported[key] = times
	}
	for _, f := range files {
		for _, fill := range f.Imports {
			if !fill.Untimed {
				add(importedFileOf(fill.Source, fill.FileBegan, fill.Time), f.Bounds.From, f.Bounds.To, f.Controls.Announced.Since, f.Controls.Last)
			}
		}
		for _, c := range f.ControlImports {
			if c.Packets.From != 0 {
				add(importedFileOf(c.Source, c.FileBegan, c.Time), c.Packets.From, c.Packets.To)
			}
		}
	}
	return slices.Collect(maps.Values(imported))
}

// FilesOf lists the files of some recordings; see View.Files.
func FilesOf(views []*View) (files []File) {
	for _, v := range views {
		files = slices.AppendSeq(files, v.Files())
	}
	return files
}

// FilesByNode groups the files of some recordings by File.Uploader.
func FilesByNode(views ...*View) map[string][]File {
	byNode := map[string][]File{}
	for _, f := range FilesOf(views) {
		byNode[f.Uploader()] = append(byNode[f.Uploader()], f)
	}
	return byNode
}

// ThisSite is the Witness.Site of our own times.
const ThisSite = ledger.ThisSite

// Witnesses yields those of some recordings, each with the File.Uploader that has stored it. It does no I/O.
func Witnesses(views ...*View) iter.Seq2[string, Witness] {
	return func(yield func(string, Witness) bool) {
		for _, f := range FilesOf(views) {
			for _, w := range f.Witnesses {
				if !yield(f.Uploader(), w) {
					return
				}
			}
		}
	}
}

// Witnessed returns all that other sites have seen of a recording. Its times may be those of several clocks.
func (v *View) Witnessed() (all Witness) {
	for _, w := range Witnesses(v) {
		all.Include(w)
	}
	return all
}

// PacketTimes returns the times of the first and the last packet of a recording, at any site. It does no I/O.
func (v *View) PacketTimes() (t Times) {
	activity := v.Activity()
	t.Add(activity.FirstTime, activity.LastTime)
	for f := range v.Files() {
		t.Add(f.Controls.Announced.Since, f.Controls.Last)
	}
	for _, s := range v.Witnessed().Packets {
		t.Add(s.Time)
	}
	return t
}

// CaptureBegan returns when a capture has first written to a recording, or 0. It dates a recording
// that has no packet, because a full disk has refused them or retention has deleted them.
func (v *View) CaptureBegan() (began moldcast.Stamp) {
	v.locked(func(h *viewState) { began = h.captureBegan() })
	return began
}

// Quiet returns the longest time between two packets of a recording's idle feed. 0 is unknown.
func (v *View) Quiet() time.Duration {
	var stored time.Duration
	v.locked(func(h *viewState) { stored = h.ledger.Quiet })
	return cmp.Or(stored, v.Info().Properties().Quiet)
}

// ReadObservations passes on the numbered heartbeats and ends of the lines.
// It returns the times in which the lines have delivered those that announce the number end; see Witness.
func (v *View) ReadObservations(ctx context.Context, end moldcast.Seq, use func(Observation)) (repeated TimeSet, _ error) {
	const intervals = 5 // The first repetitions wait for the confirmation of the end, and are not stored.
	pause := moldcast.Stamp(intervals * max(v.Quiet(), time.Second))
	for c := v.Controls(0); ctx.Err() == nil; {
		m, err := c.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return repeated, err
		}
		if m.Unnumbered || m.Kind == moldcast.Unsequenced || m.Line == moldcast.AnswerLine { // The time of a fetched end may be an estimate.
			continue
		}
		use(Observation{First: m.Next, Next: m.Next, Time: m.Stamp, IsEnd: m.Kind == moldcast.End, File: c.files[0].Number})
		if m.Next == end {
			repeated.Add(Times{From: m.Stamp - pause, To: m.Stamp})
		}
	}
	return repeated, ctx.Err()
}

// IsCaptured reports whether a capture has written the file.
func (f File) IsCaptured() bool { return len(f.Captures) > 0 || f.Clock != ledger.Clock{} }

// IsOfLines reports whether a capture has stored the file while it received its lines, and not only for a repair.
func (f File) IsOfLines() bool { return len(f.Captures) > 0 || f.IsCaptured() && len(f.Fills) == 0 }

// Between returns the outages that have a part between two times. A time of 0 is no limit.
func (all Outages) Between(from, to moldcast.Stamp) Outages {
	return slices.DeleteFunc(slices.Clone(all), func(o Outage) bool { return !o.overlaps(from, to) })
}

func (o Outage) overlaps(from, to moldcast.Stamp) bool {
	beginsInTime := to == 0 || moldcast.StampOf(o.From) < to
	return beginsInTime && moldcast.StampOf(o.To) > from
}

// Explain gives some holes the times of their neighbours. It returns the outages across which
// one of these holes or doubts lies.
func (v *View) Explain(holes []moldcast.Hole, doubts []moldcast.Doubt) Outages {
	ledger.SetNeighbourTimes(&moldcast.Held{Holes: holes}, v.Coverage(), v.timeOf)
	return slices.DeleteFunc(OutagesOf(v), func(o Outage) bool {
		hasHole := slices.ContainsFunc(holes, func(h moldcast.Hole) bool {
			return h.Reason != moldcast.Damaged && o.overlaps(h.Before, h.After)
		})
		hasDiscontinuity := slices.ContainsFunc(doubts, func(d moldcast.Doubt) bool {
			return d.Reason == moldcast.Skipped && o.overlaps(v.timeOf(d.Range.First), v.timeOf(d.Range.Next-1))
		})
		return !hasHole && !hasDiscontinuity
	})
}
