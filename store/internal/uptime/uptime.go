// Package uptime finds the times in which no capture of a channel was running. It is pure.
//
// A node runs one capture process at a time, and the numbers of its files give the order of these
// processes. That order holds whatever the clock has shown. So if two processes overlap,
// the clock was set back, and the outage between them has an unknown length:
//
//	true time    [ process 1 ]   down   [ process 2 ]
//	the clock    [ process 1 ]
//	                      [ process 2 ]
package uptime

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// Brief is a time that is too short to hide a session. Two processes may overlap by this much without a wrong clock, because a
// reload of the configuration that changes a channel causes a small overlap.
const Brief = moldcast.Stamp(time.Second)

// A Process is one run of a capture. Its Times reach from its start to the latest thing that it has stored.
// In a list, the processes of one node follow each other in the order in which they ran.
type Process struct {
	ledger.Times
	Node      string // its folder in a bucket, or "" in a directory
	Host      string // the name that reports show
	FirstFile uint64 // the number of its first journal; 0 if it only stands for the packets that precede all known processes
	LastFile  uint64 // the number of the last journal with its counters

	HasStart       bool // is false for version 1.0, which has stored only when it opened each recording
	IsOrderly      bool // it was stopped on request, and not by a kill or a power failure
	IsSynchronized bool // a time daemon kept the clock right while it stored its last messages
}

// Restarts yields each restart, together with its node. The number of its first journal tells the packets before a restart from
// those after it. That fails if a reload has replaced a channel within one journal, so such a reload is left out, unless the
// clock was set back.
func Restarts(processes []Process) iter.Seq2[string, ledger.Restart] {
	return func(yield func(string, ledger.Restart) bool) {
		for previous, next := range successions(processes) {
			isReload := previous.LastFile == next.FirstFile
			if isReload && !wasSetBack(previous, next) {
				continue
			}
			r := ledger.Restart{Stopped: previous.To, Started: next.From, FirstFile: next.FirstFile, WasSynchronized: previous.IsSynchronized}
			if !yield(next.Node, r) {
				return
			}
		}
	}
}

// successions yields each process that has replaced another one on its node, together with that previous one.
func successions(processes []Process) iter.Seq2[*Process, *Process] {
	return func(yield func(previous, next *Process) bool) {
		for i := 1; i < len(processes); i++ {
			previous, next := &processes[i-1], &processes[i]
			isRealProcess := previous.FirstFile > 0 // see Process.FirstFile
			isRestart := previous.Node == next.Node && isRealProcess && next.HasStart
			if isRestart && !yield(previous, next) {
				return
			}
		}
	}
}

// An Outage is a time in which no process was running.
type Outage struct {
	ledger.Times
	Host      string // of the next process
	IsOrderly bool   // see Process
	IsUntimed bool   // the clock was set back, so Times is only a placeholder of the length Brief
}

// Outages returns the times in which all nodes were down, in order. The first one begins at 0, and the last one ends at Forever.
func Outages(processes []Process) (all []Outage) {
	processes = slices.Clone(processes)
	var placeholders []ledger.Times
	for previous, next := range successions(processes) {
		if wasSetBack(previous, next) {
			placeholders = append(placeholders, separate(previous, next))
		}
	}
	slices.SortStableFunc(processes, func(a, b Process) int { return cmp.Compare(a.From, b.From) })
	var last Process // the one that has ended latest so far
	for _, p := range processes {
		if between := (ledger.Times{From: last.To, To: p.From}); between.From < between.To {
			isUntimed := slices.Contains(placeholders, between)
			all = append(all, Outage{Times: between, Host: p.Host, IsOrderly: last.IsOrderly && !isUntimed, IsUntimed: isUntimed})
		}
		if p.To >= last.To {
			last = p
		}
	}
	return append(all, Outage{From: last.To, To: ledger.Forever})
}

func wasSetBack(previous, next *Process) bool { return previous.To > next.From+Brief }

// separate shortens one of two overlapping processes, and returns the time that is then between them.
// Otherwise a single wrong time, such as one in 2040, would hide the outages of many other days.
func separate(previous, next *Process) ledger.Times {
	wasBehindAtStart := previous.IsSynchronized || next.From <= previous.From
	switch {
	case wasBehindAtStart && previous.To+Brief < next.To: // The next process began with a slow clock, so its start is moved.
		next.From = previous.To + Brief
	case previous.From < next.From: // Otherwise the end of the previous process counts as the wrong time.
		previous.To = next.From - Brief
		previous.From = min(previous.From, previous.To)
	}
	return ledger.Times{From: previous.To, To: next.From}
}

// Running returns the times in which any of the processes was running.
func Running(processes []Process) (running ledger.TimeSet) {
	running.Add(ledger.Times{To: ledger.Forever})
	for _, o := range Outages(processes) {
		running.Remove(o.Times)
	}
	return running
}

// Reported returns the running times that are sent to another site. That site adds them to all earlier answers, so it may
// already have the time up to the end of the previous process, which separate may have moved since. An outage of unknown
// length would vanish there. So the result is Running, with a further gap right after that original end.
func Reported(processes []Process) ledger.TimeSet {
	running := Running(processes)
	for previous, next := range successions(processes) {
		if wasSetBack(previous, next) {
			running.Remove(ledger.Times{From: previous.To, To: previous.To + Brief})
		}
	}
	return running
}
