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

// maxNoteBytes bounds the notes of a journal, which are what it stores besides packets, such as the reasons of holes. The seal
// repeats them in one line of a manifest. The other half of that line is room for the ranges of maxRecords records.
const maxNoteBytes = history.MaxLine / 2

// An appender is the journal that the writeLoop is writing. Only that goroutine uses it.
//
// A message must not count as durable before a crash would really leave it behind. So it passes these steps in order:
//
//	write      appends the records to the file; they can be read from there, but a power failure may lose them
//	sync       makes the file durable, and describes what it holds in the next slot
//	WriteSlot  writes that slot, which is one of the two headers of the journal
//	confirm    moves the durable watermarks, and so lets a capture acknowledge the messages
//
// The slot has an entry for each run, which is the journal's part of one recording. That entry tells a later reader what is
// lost if records are damaged, or if a full disk has refused them.
//
// A journal is the file to which a process appends the new records of all its recordings. It is later sealed, which turns
// each run into a segment, the final form of those messages. A View is the state of one recording in memory, which readers use.
type appender struct {
	journal *openJournal
	file    *journal.Writer
	began   time.Time
	records int              // how many were written
	notes   int64            // the bytes of the records with notes
	ids     map[*View]uint16 // the position of each recording in runs, by which its records name it
	runs    []writtenRun     // in the order of the slot
	changed map[uint16]bool  // the runs that the next sync must describe
}

// writtenRun is a run with what its next sync will make durable.
type writtenRun struct {
	run          *run
	hasFacts     bool             // the run has a copy of the recording's facts, which is its first record
	stored, lost []moldcast.Range // messages, and notes of lost ones, that were written since the last confirm

	clock         ledger.Clock // the worst state of the clock that the run has noted; see writer_clock.go
	awaitsReading bool         // it has got messages since the latest reading of the clock
	timing        Timing       // the source of times that the run has noted last, without the count
}

// prepareSpare keeps room for a journal that can say what a full disk has cost. A batch
// job needs none, because its user sees the error.
func (w *writer) prepareSpare() {
	if !w.opts.Batch {
		journal.PrepareSpare(w.dir.disk)
	}
}

// beginJournal creates a journal whose number is higher than above. The archive's identity file has the last number that was
// used, and is locked meanwhile.
func (w *writer) beginJournal(above uint64) (a *appender, err error) {
	w.sealer.throttle() // A batch job, such as an import, waits here if too many journals are unsealed.
	d := w.dir
	err = d.identity.With(func(id identity.Identity) error {
		number, err := d.nextJournal(id, above)
		if err != nil {
			return err
		}
		a, err = newAppender(d, number)
		if err != nil {
			return err
		}
		// The number counts only now, so that each counted journal has existed.
		if err := identity.WriteCount(d.disk, id, number); !disk.IsFull(err) {
			return err
		}
		return nil // The disk is full. The seal stores the number later.
	})
	w.prepareSpare() // The new journal may have used up the spare room.
	if err != nil {
		return nil, err
	}
	return a, nil
}

// nextJournal returns a number that is higher than above, and than all that were used.
func (d *directory) nextJournal(id identity.Identity, above uint64) (uint64, error) {
	existing, err := d.disk.Numbers(disk.JournalDir, "")
	if err != nil {
		return 0, err
	}
	uncounted, err := d.lastUncounted() // It comes second, because a seal is logged before its journal is removed.
	last := slices.Max(append(existing, id.LastJournal, uncounted))
	if err != nil || above <= last {
		return last + 1, err
	}
	// The audit log gets the reason for the skipped numbers, so that they do not look like deleted journals.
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

func (a *appender) hasRun(v *View) bool {
	_, ok := a.ids[v]
	return ok
}

// accepts reports whether the journal can take records of a recording. Otherwise the caller begins another journal.
func (a *appender) accepts(v *View) bool {
	number := a.journal.Number
	// A segment gets the number of its journal, so that number must still be free. And the newest facts of a recording must
	// lie in its highest file, also if another process has written to it in between.
	if number <= v.lastSegment.Load() || number < v.lastJournal.Load() {
		return false
	}
	// A slot has room for MaxRuns entries, and names each recording only once, even if it has got another View meanwhile.
	return a.hasRun(v) || !a.file.Slot.Holds(v.ref) && len(a.runs) < journal.MaxRuns
}

// addRun begins a run. The caller then writes the slot.
func (a *appender) addRun(v *View) {
	r := attach(v, &a.journal.journalFile)
	a.journal.scanMu.Lock()
	a.journal.runs = append(a.journal.runs, r)
	a.journal.scanMu.Unlock()
	a.ids[v] = uint16(len(a.runs))
	a.changed[a.ids[v]] = true
	a.runs = append(a.runs, writtenRun{run: r, timing: impliedTiming})
	a.file.Slot.Runs = append(a.file.Slot.Runs, journal.SlotRun{Ref: v.ref, Durable: r.describe(onlyWritten).Durable})
}

// write appends encoded records to the file and makes them readable. It can be
// repeated after an error.
func (a *appender) write(data []byte, records []record.Record) error {
	at := a.file.Size()
	if err := a.file.Write(data); err != nil {
		return err
	}
	for _, rec := range records {
		w := &a.runs[rec.Run]
		a.changed[rec.Run] = true
		w.run.Enter(at, rec)
		at += rec.Size()
		switch rec.Kind {
		case record.KindPackets:
			w.stored = append(w.stored, rec.Seqs())
		case record.KindNotes:
			w.lost = append(w.lost, rec.Seqs())
			a.notes += rec.Size()
		}
	}
	a.records += len(records)
	return nil
}

// sync makes the file durable and prepares the other slot with what it covers.
// The caller then writes the slot and calls confirm.
func (a *appender) sync() error {
	if err := a.file.Sync(); err != nil {
		return err
	}
	a.describeRuns(onlyWritten)
	return nil
}

// confirm moves the durable watermarks over what the last sync covered.
func (a *appender) confirm() {
	for i := range a.changed {
		w := &a.runs[i]
		w.run.confirm(w.stored, w.lost)
		w.stored, w.lost = w.stored[:0], w.lost[:0]
	}
	a.describeRuns(onlyWritten)
	clear(a.changed)
}

// These are the argument of describeRuns and describe.
const (
	onlyWritten   = false
	withUnwritten = true // also what was received, and refused by a full disk
)

// describeRuns updates the entries of the changed runs in the next slot.
func (a *appender) describeRuns(unwritten bool) {
	for i := range a.changed {
		a.file.Slot.Runs[i] = a.runs[i].run.describe(unwritten)
	}
}

// noteUnwritten is for a full disk. It stores in the slot what the open recordings have received and could not write, so that
// a reader sees the loss even if this process is killed. A slot is overwritten in place, and needs no new space. All written
// records must be synced.
func (a *appender) noteUnwritten(open []*Recording) error {
	before := slices.Clone(a.file.Slot.Runs)
	for _, r := range open {
		if !a.hasRun(r.view) && a.accepts(r.view) {
			a.addRun(r.view)
		}
	}
	for _, id := range a.ids {
		a.changed[id] = true
	}
	a.describeRuns(withUnwritten)
	if slices.Equal(before, a.file.Slot.Runs) {
		return nil
	}
	err := a.file.WriteSlot()
	if disk.IsFull(err) {
		return nil // A file system that copies on write has no room even for that.
	}
	if err != nil {
		return err
	}
	return a.file.Sync()
}

// confirm tells the ledger of the recording, which tracks the state of its messages, that the ranges stored are durable, and so
// are the notes about the ranges lost. It then wakes whoever waits for a sync.
func (r *run) confirm(stored, lost []moldcast.Range) {
	r.view.locked(func(st *viewState) {
		for _, part := range stored {
			st.ledger.AddSynced(part)
		}
		for _, part := range lost {
			st.ledger.Settled.Add(part)
		}
		if st.writing != nil {
			background.Signal(st.writing.onSync)
		}
	})
}

// describe returns the entry for the slot. With unwritten, that also covers what the
// recording has received and could not write.
func (r *run) describe(unwritten bool) (entry journal.SlotRun) {
	r.view.locked(func(st *viewState) {
		l := &st.ledger
		count := r.count()
		entry = journal.SlotRun{
			Ref: r.view.ref, Stored: r.totals.Bounds.Seqs(), Messages: count.Messages, Unsequenced: count.Unsequenced,
			Origin: l.Origin(), Durable: l.FirstUnsettled(), AnnouncedNext: l.AnnouncedNext, End: l.End, Doubts: l.Doubts.Unproved(),
		}
		if open := st.writing; unwritten && open != nil {
			entry.Origin = moldcast.MinNonZero(entry.Origin, open.refused.First)
			// Refused is one past the highest known message. It is at least 1, because 0 says that the disk is not full.
			entry.Refused = max(l.HighWaterMark(), open.refused.Next, 1)
			entry.Unsequenced += open.unenteredControls // packets without numbers that no record counts yet
		}
	})
	return entry
}
