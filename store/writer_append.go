package store

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// maxRecords bounds the index of a journal to about 200 MB, even if every
// record holds one small packet out of order.
const maxRecords = 2_000_000

// maxNoteBytes bounds the notes of a journal, because one line of a manifest repeats them. The
// other half of the line is room for the ranges of maxRecords records.
const maxNoteBytes = history.MaxLine / 2

// An appender is the journal that is being written.
type appender struct {
	journal *openJournal
	file    *journal.Writer
	began   time.Time
	records int
	notes   int64 // their bytes
	ids     map[*View]uint16
	runs    []writtenRun    // as in the slot
	changed map[uint16]bool // the runs that the next sync must describe
}

// writtenRun is a run with what its next sync will make durable.
type writtenRun struct {
	run          *run
	hasFacts     bool
	stored, lost []moldcast.Range

	clock         ledger.Clock // the worst that was noted
	awaitsReading bool         // it has got messages since the latest reading of the clock
	timing        Timing       // as noted last, without the count
}

// prepareSpare keeps room for a journal that can say what a full disk has cost. A batch
// job needs none, because its user sees the error.
func (w *writer) prepareSpare() {
	if !w.opts.Batch {
		journal.PrepareSpare(w.dir.disk)
	}
}

// beginJournal creates a journal whose number is higher than above.
func (w *writer) beginJournal(above uint64) (p *appender, err error) {
	w.sealer.throttle()
	d := w.dir
	err = d.identity.With(func(id identity.Identity) error {
		number, err := d.nextJournal(id, above)
		if err != nil {
			return err
		}
		p, err = newAppender(d, number)
		if err != nil {
			return err
		}
		// The number counts only now, so that each counted journal has existed.
		id.LastJournal = number
		if err := identity.Write(d.disk, id); !disk.IsFull(err) {
			return err
		}
		return nil // The seal counts it.
	})
	w.prepareSpare()
	if err != nil {
		return nil, err
	}
	return p, nil
}

// nextJournal returns a number that is higher than above, and than all that were used.
func (d *directory) nextJournal(id identity.Identity, above uint64) (uint64, error) {
	existing, err := d.disk.Numbers(disk.JournalDir, "")
	last := slices.Max(append(existing, id.LastJournal))
	if err != nil || above <= last {
		return last + 1, err
	}
	const reason = "a recording has a higher number than archive.json; one of them was copied or restored"
	return above + 1, d.log(AuditEntry{Event: history.AuditSkipped, File: disk.JournalName(above), Reason: reason})
}

func newAppender(d *directory, number uint64) (*appender, error) {
	file, err := journal.Create(d.disk, number)
	if err != nil {
		return nil, err
	}
	j := newOpenJournal(d, file.Journal)
	j.own = true
	d.journals.add(j) // Otherwise a listing would take it for another process's.
	if err := file.Publish(); err != nil {
		d.journals.close(j)
		return nil, err
	}
	j.isPublished.Store(true)
	return &appender{journal: j, file: file, began: time.Now(), ids: map[*View]uint16{}, changed: map[uint16]bool{}}, nil
}

func (p *appender) hasRun(v *View) bool {
	_, ok := p.ids[v]
	return ok
}

// accepts reports whether the journal can take records of a recording. The newest facts of
// a recording must lie in its highest file, also if another process has written in between.
// And a segment gets the number of its journal, so that number must still be free.
func (p *appender) accepts(v *View) bool {
	number := p.journal.Number
	if number <= v.lastSegment.Load() || number < v.lastJournal.Load() {
		return false
	}
	return p.hasRun(v) || !p.file.Slot.Holds(v.ref) && len(p.runs) < journal.MaxRuns
}

// addRun begins a run. The caller then writes the slot.
func (p *appender) addRun(v *View) {
	r := attach(v, &p.journal.journalFile)
	p.journal.scanMu.Lock()
	p.journal.runs = append(p.journal.runs, r)
	p.journal.scanMu.Unlock()
	p.ids[v] = uint16(len(p.runs))
	p.changed[p.ids[v]] = true
	p.runs = append(p.runs, writtenRun{run: r, timing: impliedTiming})
	p.file.Slot.Runs = append(p.file.Slot.Runs, journal.SlotRun{Ref: v.ref, Durable: r.describe(false).Durable})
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
		p.changed[rec.Run] = true
		w.run.Enter(at, rec)
		at += rec.Size()
		switch rec.Kind {
		case record.KindPackets:
			w.stored = append(w.stored, rec.Seqs())
		case record.KindNotes:
			w.lost = append(w.lost, rec.Seqs())
			p.notes += rec.Size()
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
	for i := range p.changed {
		w := &p.runs[i]
		w.run.confirm(w.stored, w.lost)
		w.stored, w.lost = w.stored[:0], w.lost[:0]
	}
	p.describeRuns(false)
	clear(p.changed)
}

func (p *appender) describeRuns(unwritten bool) {
	for i := range p.changed {
		p.file.Slot.Runs[i] = p.runs[i].run.describe(unwritten)
	}
}

// noteUnwritten makes a slot durable that says what the recordings have received. All
// written records must be synced.
func (p *appender) noteUnwritten(open []*Recording) error {
	before := slices.Clone(p.file.Slot.Runs)
	for _, r := range open {
		if !p.hasRun(r.view) && p.accepts(r.view) {
			p.addRun(r.view)
		}
	}
	for _, id := range p.ids {
		p.changed[id] = true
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

// confirm notes that messages, and notes of lost ones, are durable.
func (r *run) confirm(stored, lost []moldcast.Range) {
	r.view.locked(func(h *viewState) {
		for _, part := range stored {
			h.ledger.AddSynced(part)
		}
		for _, part := range lost {
			h.ledger.Settled.Add(part)
		}
		if h.writing != nil {
			background.Signal(h.writing.onSync)
		}
	})
}

// describe returns the entry for the slot. With unwritten, that also covers what the
// recording has received and could not write.
func (r *run) describe(unwritten bool) (entry journal.SlotRun) {
	r.view.locked(func(h *viewState) {
		l := &h.ledger
		count := r.count()
		entry = journal.SlotRun{
			Ref: r.view.ref, Stored: r.totals.Bounds.Seqs(), Messages: count.Messages, Unsequenced: count.Unsequenced,
			Origin: l.Origin(), Durable: l.FirstUnsettled(), AnnouncedNext: l.AnnouncedNext, End: l.End, Doubts: l.Doubts.Unproved(),
		}
		if rec := h.writing; unwritten && rec != nil {
			entry.Origin = moldcast.MinNonZero(entry.Origin, rec.refused.First)
			entry.Refused = max(l.HighWaterMark(), rec.refused.Next, 1)
			entry.Unsequenced += rec.unenteredControls
		}
	})
	return entry
}
