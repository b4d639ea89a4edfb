package store

import (
	"encoding/json"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/traffic"
)

// This file has the methods with which a writer adds notes to a recording (ledger.Notes). A note says why messages are
// missing, where they came from, or how the capture has fared. Verdicts and reports read them later.
//
// A note waits in memory until the write loop appends it to the journal, and the seal copies it into the segment. No method
// waits for that, and a call after Close is ignored. Recording.update takes the mutex for them. Its function returns true
// only if it has also changed the facts of the recording, which must then be stored again.

// addNote queues a note for the write loop; size is about that of its variable part. Holes are recorded exactly when the write
// buffer (QueueBytes) is full, so notes may exceed it by DefaultQueueBytes. Beyond that they are dropped. The caller holds the
// mutex of the View. The writer's gate counts the bytes that wait for the disk, and noteCost is the fixed share of each note.
func (r *Recording) addNote(n ledger.Notes, size int) {
	if r.writer.gate.Waiting() > r.writer.tuned.Load().QueueBytes+DefaultQueueBytes {
		r.writer.dropped.Add(1)
		return
	}
	r.unwritten.notes = append(r.unwritten.notes, n)
	r.enqueue(noteCost + int64(size))
}

// AddHole records that a range is lost, and why. Its messages can still be
// appended later. A time of 0 means now.
func (r *Recording) AddHole(h moldcast.Hole) {
	note := ledger.HoleNote{First: h.Range.First, Next: h.Range.Next, Reason: h.Reason, Time: h.Time}
	if note.Time == 0 {
		note.Time = r.writer.now()
	}
	r.update(func(l *ledger.Ledger) bool {
		hasBegun := l.Origin() != 0 // Without a first sequence, a recording has no holes.
		if h.Range.Empty() || !hasBegun {
			return false
		}
		l.AddReason(note)
		r.addNote(ledger.Notes{Holes: []ledger.HoleNote{note}}, 0)
		// A hole above all known messages also shows that the session reaches that far.
		return note.Next > max(l.Head(), l.AnnouncedNext) && set(&l.AnnouncedNext, note.Next)
	})
}

// AddLostUnsequenced counts lost packets that had no sequence numbers (Info.UnsequencedLost). With it, a recording that
// replaces another one takes over the loss of that one.
func (r *Recording) AddLostUnsequenced(packets uint64) {
	r.update(func(*ledger.Ledger) bool {
		r.addNote(ledger.Notes{LostControls: packets}, 0)
		return false
	})
}

// AddFill records from where a repair or an import has obtained messages. It sets f.Node, and also f.Time if that is zero. A
// later note of an import with the same source and time replaces this one.
func (r *Recording) AddFill(f Fill) {
	f.Node = r.writer.opts.Node
	if f.Time.IsZero() {
		f.Time = r.writer.now().Time()
	}
	note := ledger.Notes{Fills: []Fill{f}}
	if isImport := f.Imported > 0; isImport {
		note = ledger.Notes{Imports: []Fill{f}}
	}
	r.update(func(*ledger.Ledger) bool {
		r.addNote(note, len(f.Source))
		return false
	})
}

// AddControlImport records that the file of an import has supplied control packets, such as heartbeats, within some times.
func (r *Recording) AddControlImport(of Fill, packets Times) {
	note := ledger.ControlImport{Source: of.Source, Time: of.Time, FileBegan: of.FileBegan, Packets: packets}
	r.update(func(*ledger.Ledger) bool {
		r.addNote(ledger.Notes{ControlImports: []ledger.ControlImport{note}}, len(of.Source))
		return false
	})
}

// AddWitness records when another site has received packets of this recording, as evidence for the verdict of a date.
func (r *Recording) AddWitness(w Witness) {
	r.update(func(*ledger.Ledger) bool {
		r.addNote(ledger.Notes{Witnesses: []Witness{w}}, noteCost*(len(w.Packets)+len(w.Restarts)))
		return false
	})
}

// AddCaptureStats records the final counters of a capture, as a JSON document of at most 64 KiB. They cover the time from
// began to until, and started is the start of the process, or 0. A later call with the same began replaces them.
func (r *Recording) AddCaptureStats(started, began, until moldcast.Stamp, stats []byte) {
	r.AddCapture(CaptureInfo{Started: moldcast.TimeOrZero(started.TimeOrNil()), Began: began.Time(), Until: until.Time(), Stats: stats})
}

// AddCapture is like AddCaptureStats, but can also record the counters of a process that continues (c.IsRunning). It sets
// c.Node. Counters that are too large or no JSON are dropped, and count in Health.Dropped.
func (r *Recording) AddCapture(c CaptureInfo) {
	if len(c.Stats) > maxStats || !json.Valid(c.Stats) {
		r.writer.dropped.Add(1)
		return
	}
	c.Node = r.writer.opts.Node
	c.Stats = slices.Clone(c.Stats)
	r.update(func(*ledger.Ledger) bool {
		r.addNote(ledger.Notes{Captures: []CaptureInfo{c}}, len(c.Stats))
		return false
	})
}

// AddLineStats records the quality of the lines in one second. It records nothing while Append would fail.
func (r *Recording) AddLineStats(s measure.Second) {
	if err := r.writer.gate.Admit(); err != nil {
		return
	}
	packed := traffic.PackSecond(s)
	r.update(func(*ledger.Ledger) bool {
		r.addNote(ledger.Notes{LineSeconds: packed}, len(packed))
		return false
	})
}
