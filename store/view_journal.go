package store

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/internal/traffic"
)

// A journalFile is an open journal with what has been read of it. One journal holds parts (runs) of many recordings, so their Views
// share it. A journal is the file to which one process appends all that it records.
type journalFile struct {
	*journal.Journal
	own bool // this process writes the journal, and enters its records without a scan

	scanMu  sync.Mutex // held during a scan; guards scanner and runs
	scanner *journal.Scanner
	runs    []*run // in the order in which the journal's header lists them

	// These are the results of the last scan.
	scanErr   atomic.Pointer[error]
	isDamaged atomic.Bool
}

// faults lists the damage that was found in a journal.
func (j *journalFile) faults() (faults []Fault) {
	j.scanMu.Lock()
	defer j.scanMu.Unlock()
	for _, r := range j.runs {
		for _, h := range r.file().Holes {
			if h.Reason == moldcast.Damaged {
				faults = append(faults, NewFault(r.view.ref, j.Name(), h.Seqs(), "they are damaged in recording "+r.view.name))
			}
		}
	}
	for _, s := range j.scanner.Damage {
		faults = append(faults, Fault{File: j.Name(), Problem: fmt.Sprintf("bytes %d..%d are damaged", s.At, s.End-1)})
	}
	return faults
}

// A run is everything that one journal holds of one recording. A process writes all its recordings into one journal, so their
// records are interleaved, and the run indexes those of its own recording:
//
//	journal 7:  | itch 1..40 | cboe 1..9 | itch 60..80 | cboe 10..30 | itch 41..59 |
//	run of itch:  1..40                    60..80                      41..59
//
// A run is filled through Enter: by the writer after each write if the journal is our own, and otherwise by a scan. The seal
// turns it into the segment with the number of the journal, which then replaces it in the View.
//
// The View is what readers see of the recording. Its state, st, has the runs and the segments, and st.ledger sums up all of
// them: which messages are stored, durable or lost. Notes are the records that are no packets, such as holes and doubts.
//
// A damaged record does not say what it held. But the slot (the header of the journal) counts the synced messages of each
// run, so reconcile can tell what is lost.
type run struct {
	view    *View
	journal *journalFile
	counts  *traffic.Growing // the traffic of each second and line; it has its own lock

	// The mutex of the View guards the rest.
	index  record.Index // finds the records that have a message
	totals record.Totals
	notes  ledger.Notes // all that it stores besides packets, merged
	held   moldcast.Set // the messages that can be read from it
	size   int64        // of its records
	sealed bool         // a segment has replaced it, or its journal was deleted

	// factsAt is the offset of the last intact record with facts, which describe the whole recording: its bounds, its feed and
	// more.
	factsAt int64
	// durable is the first message that another process has not made durable yet, according to the slot. It is ledger.MaxSeq
	// unless such a process still writes the run.
	durable moldcast.Seq
	// damagedControls counts the unsequenced packets, whose messages have no numbers, that are in totals but cannot be read.
	damagedControls uint64
}

// attach creates the empty run of a recording in a journal, and adds it to the View.
func attach(v *View, j *journalFile) *run {
	r := &run{view: v, journal: j, counts: traffic.NewGrowing(), index: record.NewIndex(), durable: ledger.MaxSeq}
	v.locked(func(st *viewState) {
		st.runs = append(slices.Clip(st.runs), r)
		v.lastJournal.Store(max(v.lastJournal.Load(), j.Number))
	})
	return r
}

// attachScanned is attach for the journal of another process. That process may have sealed the run already, and not yet
// removed the journal. The run is then detached at once, so that its messages do not count twice. It stays if the file of
// the segment is missing, as in a backup that has kept the journal instead of a damaged segment.
func attachScanned(v *View, j *journalFile) *run {
	r := attach(v, j)
	_ = v.readManifest() // The next load reports an error.
	if s := v.segment(r.id()); s != nil && s.replaces(r) && !s.file().isMissing() {
		v.locked(func(st *viewState) { st.detach(r) })
	}
	return r
}

// id returns the ID of the run, which is also that of the segment that will replace it.
func (r *run) id() fileID { return fileID{number: r.journal.Number} }

// abandon ends the use of a run whose journal was removed. If no segment has
// replaced the run, its messages become holes.
func (r *run) abandon() {
	var lost []moldcast.Range
	r.view.locked(func(*viewState) {
		if !r.sealed {
			lost = slices.Clone(r.held.Ranges())
		}
	})
	r.markDamaged(lost)
	r.view.locked(func(st *viewState) { st.detach(r) })
}

// Enter adds a record that lies at an offset of the journal to the index, and thereby makes it readable. It ignores an
// invalid record.
func (r *run) Enter(at int64, rec record.Record) {
	notes, ok := journal.Check(rec)
	if !ok {
		return
	}
	controls := rec.ControlTotals()
	// isNew says whether the traffic statistics count the record. They skip messages that a segment has too, even as a damaged
	// copy, because its seal has counted them.
	isNew := false
	r.view.locked(func(st *viewState) {
		if r.sealed {
			return
		}
		switch rec.Kind {
		case record.KindPackets:
			r.addPackets(st, rec)
		case record.KindControls, record.KindStrays:
			r.totals.Controls.Include(controls)
		case record.KindNotes:
			r.addNotes(st, at, notes)
		}
		// The writer counts the unsequenced packets that no record has yet, to report them as lost if the disk is full.
		if w := st.writing; w != nil && r.journal.own {
			w.unenteredControls -= min(w.unenteredControls, controls.Unsequenced+notes.LostControls)
		}
		r.size += rec.Size()
		r.index.Add(rec.Kind, rec.TimedRange, record.Span{At: at, End: at + rec.Size()})
		isNew = rec.Kind != record.KindPackets || len(st.places.Near(rec.Seqs())) == 0
	})
	if isNew {
		r.counts.AddRecord(rec)
		r.counts.AddLineSeconds(notes.LineSeconds)
	}
}

func (r *run) addPackets(st *viewState, rec record.Record) {
	const isHeld = true
	for again := range r.held.Parts(rec.Seqs(), isHeld) {
		r.index.Remove(again) // A writer stores a message twice only if it has found the first copy damaged.
	}
	r.held.Add(rec.Seqs())
	r.totals.Count(rec.TimedRange, uint64(rec.Raw))
	st.ledger.AddHeld(rec.TimedRange)
	if !r.journal.own { // Our own writer marks its messages itself, after each sync.
		st.ledger.AddSynced(rec.Seqs())
	}
}

func (r *run) addNotes(st *viewState, at int64, n ledger.Notes) {
	if n.Facts != nil {
		r.factsAt = at
	}
	r.notes.Merge(n)
	if !r.journal.own { // Our own notes were in the ledger before they were written.
		st.ledger.AddNotes(n)
	}
}

// extentAt returns the extent that contains the message q, or else the next one. An extent is a group of records with
// consecutive messages, which is read at once.
func (r *run) extentAt(q moldcast.Seq) (e record.Extent, ok bool) {
	r.view.locked(func(*viewState) {
		if found := r.index.Seek(q); found != nil {
			e, ok = found.Clone(), true
		}
	})
	return e, ok
}

// read fetches the extent that contains q, and marks what is damaged in it.
func (r *run) read(reader *segment.Reader, q moldcast.Seq) ([]moldcast.Piece, error) {
	e, ok := r.extentAt(q)
	if !ok {
		return nil, ErrStale
	}
	memory := reader.Journal
	reader.Journal = nil
	if memory == nil {
		memory = new(record.Scratch)
	}
	memory.Reset()
	pieces, err := r.readExtent(e, memory)
	if err != nil {
		return pieces, err
	}
	// A long read (View.Scan, which sets Reuse) must not displace the cached blocks that answer requests. It needs the cache
	// only for an extent with gaps, which it reads again after each gap.
	isReadOnce := reader.Reuse && record.Consecutive(pieces) == len(pieces)
	if isReadOnce {
		reader.Journal = memory
	} else {
		r.view.env.blocks.Add(Block{r.view, r.id(), e.Seqs()}, pieces)
	}
	return pieces, nil
}

// readExtent adds the intact packets of an extent to s, and returns them. It turns the damaged messages into holes.
func (r *run) readExtent(e record.Extent, s *record.Scratch) ([]moldcast.Piece, error) {
	pieces, err := r.journal.AddPieces(e, s)
	if err == nil {
		r.markDamaged(record.Unreadable(e.Seqs(), pieces))
	}
	return pieces, err
}

func (r *run) extentCount() (n int) {
	r.view.locked(func(*viewState) { n = r.index.Len() })
	return n
}

// extents yields the extents in sequence order.
func (r *run) extents(yield func(record.Extent) bool) {
	limit := r.file().Bounds.Next // A growing run must not keep the caller forever.
	e, ok := r.extentAt(0)
	for ok && e.First < limit && yield(e) {
		e, ok = r.extentAt(e.Next)
	}
}

// each reads the run in sequence order and calls visit for each extent. Damaged
// messages become holes. The packets are valid only during the call.
func (r *run) each(ctx context.Context, visit func([]moldcast.Piece) error) error {
	var s record.Scratch
	for e := range r.extents {
		s.Reset()
		pieces, err := r.readExtent(e, &s)
		if err != nil {
			return err
		}
		if err := visit(pieces); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

// markDamaged turns ranges of the run into holes.
func (r *run) markDamaged(ranges []moldcast.Range) {
	v := r.view
	for _, damaged := range ranges {
		v.logDamage(r.journal.Name(), damaged)
		note := ledger.HoleNote{First: damaged.First, Next: damaged.Next, Reason: moldcast.Damaged, Time: v.env.now()}
		v.locked(func(st *viewState) {
			r.index.Remove(damaged)
			r.held.Remove(damaged)
			r.notes.Holes = append(r.notes.Holes, note)
			st.loseCopy(damaged)
		})
	}
}

// count returns what the run has now. The caller holds the mutex.
func (r *run) count() journal.Count {
	return journal.Count{Messages: r.totals.Messages, Unsequenced: r.totals.Controls.Unsequenced + r.notes.LostControls}
}

// setDurable notes how far another process has made the recording durable.
func (r *run) setDurable(synced journal.SlotRun, growing bool) {
	r.view.locked(func(*viewState) {
		r.durable = ledger.MaxSeq
		if growing {
			r.durable = synced.Durable
		}
	})
}

// reconcile finds out what a run has lost, if its journal has damaged records or a full disk has refused some. It compares
// the records that were found with synced, the run's entry in the slot. Facts are restored from that entry, and missing
// messages become holes. beyondSync counts the records that were found after the synced length, which the entry does not
// include.
func (r *run) reconcile(header journal.Header, synced journal.SlotRun, beyondSync journal.Count) {
	var damaged []moldcast.Range
	r.view.locked(func(st *viewState) {
		if r.sealed {
			return
		}
		if r.isNewest(st) {
			slotIsNewer := r.factsAt < header.Length // The last intact facts were written before the sync that the slot describes.
			synced.Restore(&st.ledger, slotIsNewer)
			r.notes.Facts = new(st.ledger.Facts)
		}
		if len(r.journal.scanner.Damage) > 0 { // A damaged record may have noted a worse clock.
			r.notes.Clock.Include(Clock{State: ClockUnknown})
		}
		found := r.count()
		mayYetBeWritten := header.Growing && synced.Refused != 0 // The disk is full, but the writer still runs.
		// The unsequenced packets that the slot counts beyond those found are damaged.
		if unsequenced := found.Unsequenced - beyondSync.Unsequenced; unsequenced < synced.Unsequenced && !mayYetBeWritten {
			r.totals.Controls.Unsequenced += synced.Unsequenced - unsequenced
			r.damagedControls += synced.Unsequenced - unsequenced
		}
		// If fewer messages were found than were synced, each one within the bounds of the run that is neither stored nor
		// recorded as lost counts as damaged. Otherwise those are ordinary gaps.
		if found.Messages-beyondSync.Messages < synced.Messages {
			damaged = st.ledger.Settled.Missing(synced.Stored)
		}
	})
	r.markDamaged(damaged)
}

// isNewest reports whether no later writer or file knows the recording better than
// the slot of this run.
func (r *run) isNewest(st *viewState) bool {
	hasLaterFacts := func(o *run) bool { return o.journal.Number > r.journal.Number && o.notes.Facts != nil }
	return st.writing == nil && r.journal.Number > r.view.lastSegment.Load() && !slices.ContainsFunc(st.runs, hasLaterFacts)
}

// file describes the run as it is now.
func (r *run) file() File {
	f := File{View: r.view, Name: r.journal.Name(), State: InJournal, Info: new(segment.Info), run: r}
	f.Label = f.Name
	f.Number = r.journal.Number
	f.Journal = r.journal.Magic
	r.view.locked(func(*viewState) {
		f.Totals = r.totals
		f.Notes = r.notes
		f.Size = r.size
	})
	return f
}
