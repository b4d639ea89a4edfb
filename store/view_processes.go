package store

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/uptime"
)

// This file finds out when anybody was recording a channel. The verdict of a date needs that, because the absence of messages
// proves nothing about a time in which nobody was listening.
//
// The times are reconstructed from the files of the recordings. Each capture process stores its counters there, with its
// start and the time of storing (CaptureInfo). Each import stores the name of its capture file (Fill).

// ProcessesOf returns the capture processes that some recordings of one channel show, by node and in order. It does no I/O.
func ProcessesOf(views ...*View) (all []uptime.Process) {
	byNode := FilesByNode(views...)
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		for _, p := range processesOf(byNode[node]) {
			p.Node = node
			// A process has stopped in order if its final counters are about the last thing that it has stored. Before
			// version 1.3, all counters look final, so only a later packet shows a kill.
			const tolerance = 100 * time.Millisecond
			p.IsOrderly = time.Duration(p.To-p.closed) < tolerance
			all = append(all, p.Process)
		}
	}
	return all
}

// A captureProcess is one process of a capture, while its times are collected from the files.
type captureProcess struct {
	uptime.Process
	closed moldcast.Stamp // when the process has last stored the final counters of a recording
}

// processesOf reconstructs the capture processes from the files of one node. It sorts the files by number, because the
// numbers give the order of the processes, whatever the clock has shown. The first element of the result stands for an
// unknown process, which has stored the packets that precede all counters.
func processesOf(files []File) []*captureProcess {
	slices.SortStableFunc(files, func(a, b File) int { return cmp.Compare(a.Number, b.Number) })
	current := new(captureProcess) // This is the unknown process.
	all := []*captureProcess{current}
	byStart := map[moldcast.Stamp]*captureProcess{}
	var previous *View // the recording of the previous counters
	for _, f := range files {
		var skew moldcast.Stamp // The counters have the host's times. The skew converts them to the clock of the packets.
		if f.Facts != nil {
			skew = f.Facts.Skew
		}
		for _, c := range f.Captures {
			started, until := moldcast.StampOf(cmp.Or(c.Started, c.Began)), moldcast.StampOf(c.Until)+skew
			// Older counters lack the start of the process. A new recording is then no sign of a new process.
			isOnlyNewRecording := c.Started.IsZero() && previous != nil && f.View != previous
			if byStart[started] == nil && !isOnlyNewRecording {
				times := Times{From: started + skew, To: started + skew}
				byStart[started] = &captureProcess{Times: times, Host: c.Node, FirstFile: f.Number, HasStart: !c.Started.IsZero()}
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
		// A killed process has stored packets after its last counters. Those of a repair do not count, because
		// their times may lie in the outage itself.
		if f.IsOfLines() {
			current.To = max(current.To, f.Bounds.To, f.Controls.To, f.Controls.Last) // Controls has the times of heartbeats and the like.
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
		watched.Add(w.Watched...) // A witness is what a repair has copied of the observations of another site.
	}
	return &watched
}

// An importedFile identifies a capture file in the notes of several recordings. Its name is not enough, because a script may
// reuse that name.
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

// ImportedTimes returns, for each capture file that was imported into the given files of an archive, the period from its first
// packet to its last. The periods may overlap. It does no I/O.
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
		for _, c := range f.ControlImports { // These are imports of packets without sequence numbers, such as heartbeats.
			if c.Packets.From != 0 {
				add(importedFileOf(c.Source, c.FileBegan, c.Time), c.Packets.From, c.Packets.To)
			}
		}
	}
	return slices.Collect(maps.Values(imported))
}
