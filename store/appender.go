package store

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/record"
)

// maxRecords bounds the index of a journal to about 200 MB, even if every
// record holds one small packet out of order.
const maxRecords = 2_000_000

// An appender connects the journal that is being written with the Views of its
// recordings. The goroutine of the writer owns it.
type appender struct {
	file    *journal.Writer
	journal *openJournal
	began   time.Time
	records int
	ids     map[*View]uint16
	written []writtenRun // as in the slot
}

// writtenRun is a run with what its next sync will make durable.
type writtenRun struct {
	run          *run
	stored, lost []moldcast.Range
}

// createJournal begins a journal with a new number that is higher than above.
func (d *directory) createJournal(above uint64) (*appender, error) {
	existing, err := d.disk.Numbers(disk.JournalDir, "")
	if err != nil {
		return nil, err
	}
	// The file archive.json may have been restored from an older backup.
	above = slices.Max(append(existing, above))
	id, err := d.updateIdentity(func(id *identity.Identity) { id.LastJournal = max(id.LastJournal, above) + 1 })
	if err != nil {
		return nil, err
	}
	p := &appender{began: time.Now(), ids: map[*View]uint16{}}
	if err := d.disk.Locked(disk.JournalDir, &d.identityMu, func() error { return p.create(d, id.LastJournal) }); err != nil {
		return nil, err
	}
	return p, nil
}

func (p *appender) create(d *directory, number uint64) (err error) {
	p.file, err = journal.Create(d.disk, number)
	if err != nil {
		return err
	}
	p.journal = newOpenJournal(d, p.file.Journal)
	p.journal.own = true
	d.journals.add(p.journal) // Otherwise a listing would take it for another process's.
	if err := p.file.Publish(); err != nil {
		d.journals.close(p.journal)
		return err
	}
	return nil
}

// full reports whether the journal has reached a limit with pending more bytes.
func (p *appender) full(pending int) bool {
	// The disk must have room for its segments while the next journal grows.
	d := p.journal.dir
	limit := min(d.archive.opts.SegmentSize, max(d.free.Load()/4, writeSize))
	return p.file.Size()-journal.FirstRecord+int64(pending) >= limit || p.records >= maxRecords
}

// accepts reports whether the journal can take records of a recording. The newest facts of
// a recording must lie in its highest file, also if another process has written in between.
// And a segment gets the number of its journal, so that number must still be free.
func (p *appender) accepts(v *View) bool {
	number := p.journal.Number
	if number <= v.lastSegment.Load() || number < v.lastJournal.Load() {
		return false
	}
	_, hasRun := p.ids[v]
	return hasRun || !p.file.Slot.Holds(v.ref) && len(p.written) < journal.MaxRuns
}

// addRun begins a run. The caller then writes the slot.
func (p *appender) addRun(v *View) {
	p.ids[v] = uint16(len(p.written))
	p.written = append(p.written, writtenRun{run: attach(v, p.journal)})
	entry := journal.SlotRun{Ref: v.ref}
	v.locked(func(h *holdings) { entry.Durable = h.ledger.Reach(&h.ledger.Settled) })
	p.file.Slot.Runs = append(p.file.Slot.Runs, entry)
}

// write appends encoded records to the file and makes them readable. It can be
// repeated after an error.
func (p *appender) write(data []byte, records []record.Record) error {
	at := p.file.Size()
	if err := p.file.Write(data); err != nil {
		return err
	}
	for _, rec := range records {
		w := &p.written[rec.Run]
		w.run.enter(at, rec)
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
	p.describeRuns()
	return nil
}

// confirm moves the durable watermarks over what the last sync covered.
func (p *appender) confirm() {
	for i := range p.written {
		w := &p.written[i]
		w.run.view.locked(func(h *holdings) {
			for _, r := range w.stored {
				h.ledger.AddSynced(r)
			}
			for _, r := range w.lost {
				h.ledger.Settled.Add(r)
			}
		})
		w.stored, w.lost = w.stored[:0], w.lost[:0]
	}
	p.describeRuns()
}

func (p *appender) describeRuns() {
	for i, w := range p.written {
		r := w.run
		r.view.locked(func(h *holdings) {
			l := &h.ledger
			count := r.count()
			p.file.Slot.Runs[i] = journal.SlotRun{
				Ref: r.view.ref, Stored: r.totals.Bounds.Seqs(), Messages: count.Messages, Unsequenced: count.Unsequenced,
				First: l.Origin(), Durable: l.Reach(&l.Settled), Known: l.Known, End: l.End,
			}
		})
	}
}

// finish passes the synced journal to the sealer.
func (p *appender) finish() {
	j := p.journal
	j.scanMu.Lock()
	defer j.scanMu.Unlock()
	for _, w := range p.written {
		j.runs = append(j.runs, w.run)
	}
	p.file.Finish()
}
