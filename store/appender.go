package store

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// maxRecords bounds the index of a journal to about 200 MB, even if every
// record holds one small packet out of order.
const maxRecords = 2_000_000

// An appender writes one journal. The goroutine of the writer owns it.
type appender struct {
	*journal
	began   time.Time
	size    int64 // of the file
	records int

	slot     slot
	slotAt   int64 // offset of the slot that may be overwritten
	slotData []byte
	ids      map[*View]uint16
	written  []writtenRun // as in slot.runs

	slotUnsynced bool // the newest slot describes more than the synced one
}

// writtenRun is a run with what its next sync will make durable.
type writtenRun struct {
	*run
	stored, lost []moldcast.Range
}

// createJournal begins a journal with a new number that is higher than above.
// The file gets its name when it is locked and has valid slots.
func (a *Archive) createJournal(above uint64) (*appender, error) {
	existing, err := a.dir.numbers(journalDir, "")
	if err != nil {
		return nil, err
	}
	// The file archive.json may have been restored from an older backup.
	above = slices.Max(append(existing, above))
	id, err := a.updateIdentity(func(id *identity) { id.LastJournal = max(id.LastJournal, above) + 1 })
	if err != nil {
		return nil, err
	}
	j := &journal{recordFile: recordFile{magic: newMagic()}, archive: a, number: id.LastJournal, own: true}
	p := &appender{journal: j, began: time.Now(), size: firstRecord, ids: map[*View]uint16{}}
	p.slot = slot{magic: j.magic, length: firstRecord}
	err = a.dir.locked(journalDir, &a.identityMu, func() (err error) {
		const temp = journalDir + "/next" + tempSuffix
		if j.f, err = a.dir.create(temp); err != nil {
			return err
		}
		if err := cmp.Or(tryLock(j.f), p.writeSlot(), p.sync(), p.writeSlot(), p.sync()); err != nil {
			return err
		}
		a.addJournal(j)
		return a.dir.publish(temp, j.name())
	})
	if err != nil {
		a.closeJournal(j)
		return nil, err
	}
	return p, nil
}

// full reports whether the journal has reached a limit with pending more bytes.
func (p *appender) full(pending int) bool {
	// The disk must have room for its segments while the next journal grows.
	limit := min(p.archive.opts.SegmentSize, max(p.archive.free.Load()/4, writeSize))
	return p.size-firstRecord+int64(pending) >= limit || p.records >= maxRecords
}

// accepts reports whether the journal can hold a run of a recording. A segment
// gets the number of its journal, so the recording must not have that segment yet.
func (p *appender) accepts(v *View) bool {
	_, ok := p.ids[v]
	return ok || len(p.written) < maxRuns && p.number > v.lastSegment.Load() && !p.slot.holds(v.ref)
}

// addRun begins a run. The caller then writes the slot.
func (p *appender) addRun(v *View) {
	p.ids[v] = uint16(len(p.written))
	p.written = append(p.written, writtenRun{run: v.attach(p.journal)})
	v.mu.Lock()
	defer v.mu.Unlock()
	p.slot.runs = append(p.slot.runs, slotRun{ref: v.ref, durable: v.ledger.reach(&v.ledger.settled)})
}

func (p *appender) writeSlot() error {
	p.slot.serial++
	p.slotData = p.slot.encode(p.slotData)
	_, err := p.f.WriteAt(p.slotData, p.slotAt)
	return err
}

// write appends encoded records to the file and makes them readable. It can be
// repeated after an error.
func (p *appender) write(data []byte, records []record) error {
	if _, err := p.f.WriteAt(data, p.size); err != nil {
		return err
	}
	for _, rec := range records {
		w := &p.written[rec.run]
		w.enter(p.size, rec)
		p.size += rec.size()
		switch rec.kind {
		case kindPackets:
			w.stored = append(w.stored, rec.seqs())
		case kindNotes:
			w.lost = append(w.lost, rec.seqs())
		}
	}
	p.records += len(records)
	return nil
}

// unsynced reports whether records were written since the last sync.
func (p *appender) unsynced() bool { return p.size > p.slot.length }

// sync makes the file durable and prepares the other slot with what it covers.
// The caller then writes the slot and calls confirm.
func (p *appender) sync() error {
	if err := p.f.SyncData(); err != nil {
		return fmt.Errorf("sync %s: %w", p.archive.dir.path(p.name()), err)
	}
	p.slotUnsynced = p.unsynced()
	p.slot.length = p.size
	p.slotAt = slotSize - p.slotAt
	p.describeRuns()
	return nil
}

// confirm moves the durable watermarks over what the last sync covered.
func (p *appender) confirm() {
	for i := range p.written {
		w := &p.written[i]
		w.view.mu.Lock()
		for _, r := range w.stored {
			w.view.ledger.addSynced(r)
		}
		for _, r := range w.lost {
			w.view.ledger.settled.Add(r)
		}
		w.view.mu.Unlock()
		w.stored, w.lost = w.stored[:0], w.lost[:0]
	}
	p.describeRuns()
}

func (p *appender) describeRuns() {
	for i, w := range p.written {
		s, l := &p.slot.runs[i], &w.view.ledger
		w.view.mu.Lock()
		s.stored, s.messages, s.unsequenced = w.Bounds.seqs(), w.Messages, w.Marks.Unsequenced+w.notes.LostMarks
		s.first, s.durable, s.known, s.end = l.origin(), l.reach(&l.settled), l.Known, l.End
		w.view.mu.Unlock()
	}
}

// finish passes the synced journal to the sealer.
func (p *appender) finish() {
	p.scanMu.Lock()
	defer p.scanMu.Unlock()
	for _, w := range p.written {
		p.runs = append(p.runs, w.run)
	}
	p.claimed.Store(true)
}
