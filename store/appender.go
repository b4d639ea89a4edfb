package store

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/writeloop"
)

// This file connects the journal that the write loop fills with the Views.

// written is a View as a writeloop.Recording.
type written struct{ *View }

func (w written) LastFiles() (segment, journal uint64) {
	return w.lastSegment.Load(), w.lastJournal.Load()
}

func (w written) Facts() record.Record {
	var current ledger.Facts
	w.locked(func(h *holdings) { current = h.ledger.Facts })
	return record.OfNotes(ledger.Notes{Facts: &current})
}

// JournalSize leaves room for the segments of a journal while the next one grows.
func (w *writer) JournalSize() int64 {
	return min(w.opts.SegmentSize, max(w.archive.local.free.Load()/4, writeloop.WriteSize))
}

// prepareSpare keeps room for a journal that can say what a full disk has cost. A batch
// job needs none, because its user sees the error.
func (w *writer) prepareSpare() {
	if !w.opts.Batch {
		journal.PrepareSpare(w.archive.local.disk)
	}
}

func (w *writer) Create(above uint64) (_ writeloop.Journal, err error) {
	w.archive.sealer.throttle()
	d := w.archive.local
	var j *ownJournal
	err = d.identity.With(func(id identity.Identity) error {
		number, err := d.nextJournal(id, above)
		if err != nil {
			return err
		}
		j, err = d.createJournal(number)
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
	return j, err
}

// nextJournal returns a number that is higher than above, and than all that were used.
func (d *directory) nextJournal(id identity.Identity, above uint64) (uint64, error) {
	existing, err := d.disk.Numbers(disk.JournalDir, "")
	last := slices.Max(append(existing, id.LastJournal))
	if err != nil || above <= last {
		return last + 1, err
	}
	const reason = "a recording has a higher number than archive.json; one of them was copied or restored"
	return above + 1, d.archive.Audit(AuditEntry{Event: history.AuditSkipped, File: disk.JournalName(above), Reason: reason})
}

// ownJournal is a writeloop.Journal.
type ownJournal struct {
	*openJournal
	writer *journal.Writer
}

func (d *directory) createJournal(number uint64) (*ownJournal, error) {
	file, err := journal.Create(d.disk, number)
	if err != nil {
		return nil, err
	}
	j := &ownJournal{newOpenJournal(d, file.Journal), file}
	j.own = true
	d.journals.add(j.openJournal) // Otherwise a listing would take it for another process's.
	if err := file.Publish(); err != nil {
		d.journals.close(j.openJournal)
		return nil, err
	}
	j.isPublished.Store(true)
	return j, nil
}

func (j *ownJournal) Writer() *journal.Writer { return j.writer }

func (j *ownJournal) Attach(w writeloop.Recording) writeloop.Run {
	r := attach(w.(written).View, j.openJournal)
	j.scanMu.Lock()
	defer j.scanMu.Unlock()
	j.runs = append(j.runs, r)
	return r
}

func (j *ownJournal) Finish() {
	j.writer.Finish()
	j.dir.archive.sealer.Wake()
}

func (r *run) Confirm(stored, lost []moldcast.Range) {
	r.view.locked(func(h *holdings) {
		for _, part := range stored {
			h.ledger.AddSynced(part)
		}
		for _, part := range lost {
			h.ledger.Settled.Add(part)
		}
	})
}

func (r *run) Describe(unwritten bool) (entry journal.SlotRun) {
	r.view.locked(func(h *holdings) {
		l := &h.ledger
		count := r.count()
		entry = journal.SlotRun{
			Ref: r.view.ref, Stored: r.totals.Bounds.Seqs(), Messages: count.Messages, Unsequenced: count.Unsequenced,
			First: l.Origin(), Durable: l.Reach(&l.Settled), Known: l.Known, End: l.End, Doubts: l.Doubts.Unproved(),
		}
		if rec := h.recording; unwritten && rec != nil {
			entry.First = ledger.Lowest(entry.First, rec.refused.First)
			entry.Refused = max(l.Limit(), rec.refused.Next, 1)
			entry.Unsequenced += rec.unenteredMarks
		}
	})
	return entry
}
