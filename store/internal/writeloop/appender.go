package writeloop

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// maxRecords bounds the index of a journal to about 200 MB, even if every
// record holds one small packet out of order.
const maxRecords = 2_000_000

// A Recording is one whose records are written. It is comparable, and it stays equal
// when the recording is closed and opened again.
type Recording interface {
	Ref() disk.Ref

	// Facts returns the record with which each run begins.
	Facts() record.Record

	// LastFiles returns the highest numbers of its segments and of its journals.
	LastFiles() (segment, journal uint64)
}

// A Journal is one that the Owner has created.
type Journal interface {
	// Writer returns its file.
	Writer() *journal.Writer

	// Attach begins the run of a recording.
	Attach(Recording) Run

	// Finish says that the journal is durable, and gets no more records.
	Finish()
}

// A Run is the part of a journal that belongs to one recording.
type Run interface {
	// Enter makes a written record readable.
	Enter(at int64, rec record.Record)

	// Confirm says that messages, and notes of lost ones, are durable.
	Confirm(stored, lost []moldcast.Range)

	// Describe returns the entry for the slot. With unwritten, that also covers what the
	// recording has received and could not write.
	Describe(unwritten bool) journal.SlotRun
}

// An appender is the journal that is being written.
type appender struct {
	Journal
	file    *journal.Writer
	began   time.Time
	records int
	ids     map[Recording]uint16
	runs    []writtenRun // as in the slot
}

// writtenRun is a run with what its next sync will make durable.
type writtenRun struct {
	run          Run
	hasFacts     bool
	stored, lost []moldcast.Range

	clock         ledger.Clock // the worst that was noted
	awaitsReading bool         // it has got messages since the latest reading of the clock
}

func newAppender(j Journal) *appender {
	return &appender{Journal: j, file: j.Writer(), began: time.Now(), ids: map[Recording]uint16{}}
}

func (p *appender) hasRun(r Recording) bool {
	_, ok := p.ids[r]
	return ok
}

// accepts reports whether the journal can take records of a recording. The newest facts of
// a recording must lie in its highest file, also if another process has written in between.
// And a segment gets the number of its journal, so that number must still be free.
func (p *appender) accepts(r Recording) bool {
	number := p.file.Journal.Number
	lastSegment, lastJournal := r.LastFiles()
	if number <= lastSegment || number < lastJournal {
		return false
	}
	return p.hasRun(r) || !p.file.Slot.Holds(r.Ref()) && len(p.runs) < journal.MaxRuns
}

// addRun begins a run. The caller then writes the slot.
func (p *appender) addRun(r Recording) {
	run := p.Attach(r)
	p.ids[r] = uint16(len(p.runs))
	p.runs = append(p.runs, writtenRun{run: run})
	p.file.Slot.Runs = append(p.file.Slot.Runs, journal.SlotRun{Ref: r.Ref(), Durable: run.Describe(false).Durable})
}

// write appends encoded records to the file and makes them readable. It can be
// repeated after an error.
func (p *appender) write(data []byte, records []record.Record) error {
	at := p.file.Size()
	if err := p.file.Write(data); err != nil {
		return err
	}
	for _, rec := range records {
		w := &p.runs[rec.Run]
		w.run.Enter(at, rec)
		at += rec.Size()
		switch rec.Kind {
		case record.KindPackets:
			w.stored = append(w.stored, rec.Seqs())
		case record.KindNotes:
			w.lost = append(w.lost, rec.Seqs())
		}
	}
	p.records += len(records)
	return nil
}

// sync makes the file durable and prepares the other slot with what it covers.
// The caller then writes the slot and calls confirm.
func (p *appender) sync() error {
	if err := p.file.Sync(); err != nil {
		return err
	}
	p.describeRuns(false)
	return nil
}

// confirm moves the durable watermarks over what the last sync covered.
func (p *appender) confirm() {
	for i := range p.runs {
		w := &p.runs[i]
		w.run.Confirm(w.stored, w.lost)
		w.stored, w.lost = w.stored[:0], w.lost[:0]
	}
	p.describeRuns(false)
}

func (p *appender) describeRuns(unwritten bool) {
	for i, w := range p.runs {
		p.file.Slot.Runs[i] = w.run.Describe(unwritten)
	}
}

// noteUnwritten makes a slot durable that says what the recordings have received. All
// written records must be synced.
func (p *appender) noteUnwritten(open []Recording) error {
	before := slices.Clone(p.file.Slot.Runs)
	for _, r := range open {
		if !p.hasRun(r) && p.accepts(r) {
			p.addRun(r)
		}
	}
	p.describeRuns(true)
	if slices.Equal(before, p.file.Slot.Runs) {
		return nil
	}
	err := p.file.WriteSlot()
	if disk.IsFull(err) {
		return nil // A file system that copies on write has no room even for that.
	}
	if err != nil {
		return err
	}
	return p.file.Sync()
}
