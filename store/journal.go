package store

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
)

// journal is an open journal file, of this process or of another one.
type journal struct {
	recordFile
	archive *Archive
	number  uint64
	own     bool // this process writes it and enters its records without a scan

	// claimed: the journal is finished, and this process holds its lock.
	claimed atomic.Bool

	slotMu sync.Mutex
	latest journalTable // empty for an own journal

	scanMu  sync.Mutex
	runs    []*run // as in slot.runs; an own journal gets them when it is finished
	scanned int64  // offset after the last record or damage
	damage  []span // synced bytes that are no valid records
	sectors sectorReader
	scanErr atomic.Pointer[error]
}

func (j *journal) name() string { return journalName(j.number) }

// A run is everything that one journal holds of one recording. The mutex of the
// View guards it.
type run struct {
	view    *View
	journal *journal
	index
	totals
	notes  notes
	held   moldcast.Set
	size   int64 // of its records
	sealed bool  // a segment has replaced it
	stats  runStatistics

	// durable is the watermark in the slot while another process writes the run.
	durable moldcast.Seq
	// beyondSync counts the messages that the last scan found after the synced
	// length, and marksBeyondSync the unsequenced packets. The scan owns them.
	beyondSync, marksBeyondSync uint64
	// damagedMarks is the part of Marks.Unsequenced that cannot be read.
	damagedMarks uint64
}

// totals count the messages and marks of a run or segment.
type totals struct {
	Bounds   timedRange `json:"bounds"`
	Messages uint64     `json:"messages"`
	Raw      uint64     `json:"bytes_raw"`
	Marks    markTotals `json:"marks,omitzero"`
}

func (t *totals) count(r timedRange, raw uint64) {
	t.Bounds.include(r)
	t.Messages += r.seqs().Len()
	t.Raw += raw
}

// enter makes a record at an offset of the journal readable.
func (r *run) enter(at int64, rec record) {
	n, ok := rec.checkForJournal()
	if !ok {
		return // Only a faulty program writes such a record with a valid checksum.
	}
	if r.insert(at, rec, n) {
		r.stats.addRecord(rec)
	}
}

// insert adds a record to the index and the ledger. It reports whether the record
// is new. It is not if a seal has counted it, or the damaged messages that it replaces.
func (r *run) insert(at int64, rec record, n notes) (isNew bool) {
	marks, v := rec.markTotals(), r.view
	v.mu.Lock()
	defer v.mu.Unlock()
	if r.sealed {
		return false
	}
	r.size += rec.size()
	switch rec.kind {
	case kindPackets:
		for again := range parts(&r.held, rec.seqs(), true) {
			r.remove(again) // The writer found the first copy damaged.
		}
		r.held.Add(rec.seqs())
		r.count(rec.timedRange, uint64(rec.raw))
		v.ledger.addHeld(rec.timedRange)
		if !r.journal.own {
			v.ledger.addSynced(rec.seqs())
		}
	case kindMarks:
		r.Marks.include(marks)
	case kindNotes:
		r.notes.merge(n)
		if !r.journal.own {
			v.ledger.addNotes(n)
		}
	}
	r.add(rec.kind, rec.timedRange, span{at, at + rec.size()})
	return rec.kind != kindPackets || len(v.places.near(rec.seqs())) == 0
}

// checkForJournal reports whether a journal may contain r, and decodes its notes.
func (r record) checkForJournal() (_ notes, ok bool) {
	if r.kind != kindNotes {
		return notes{}, r.kind == kindMarks || r.kind == kindPackets && 0 < r.First && r.First < r.Next
	}
	var n notes
	err := json.Unmarshal(r.body, &n)
	return n, err == nil
}

// extentAt is index.seek for a caller without the mutex.
func (r *run) extentAt(q moldcast.Seq) (e extent, ok bool) {
	r.view.mu.Lock()
	defer r.view.mu.Unlock()
	if found := r.seek(q); found != nil {
		return found.clone(), true
	}
	return e, false
}

// each reads the run in sequence order and calls visit for each extent. Damaged
// messages become holes. The packets are valid only during the call.
func (r *run) each(ctx context.Context, visit func([]moldcast.Piece) error) error {
	r.view.mu.Lock()
	limit := r.Bounds.Next // A growing run must not keep the caller forever.
	r.view.mu.Unlock()
	var s scratch
	for e, ok := r.extentAt(0); ok && e.First < limit; e, ok = r.extentAt(e.Next) {
		pieces, err := r.journal.pieces(e, &s)
		if err != nil {
			return err
		}
		r.markDamaged(unreadable(e.seqs(), pieces))
		if err := cmp.Or(visit(pieces), ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// markDamaged turns ranges of the run into holes.
func (r *run) markDamaged(ranges []moldcast.Range) {
	v := r.view
	for _, damaged := range ranges {
		v.logDamage(r.journal.name(), damaged)
		v.mu.Lock()
		r.remove(damaged)
		r.held.Remove(damaged)
		r.notes.Holes = append(r.notes.Holes, holeNote{damaged.First, damaged.Next, moldcast.Damaged, v.archive.now()})
		v.loseCopy(damaged)
		v.mu.Unlock()
	}
}

// openJournals returns the open journals by number.
func (a *Archive) openJournals() []*journal {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return slices.SortedFunc(maps.Values(a.journals), func(x, y *journal) int { return cmp.Compare(x.number, y.number) })
}

func (a *Archive) addJournal(j *journal) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.journals[j.number] = j
}

func (a *Archive) closeJournal(j *journal) {
	a.mu.Lock()
	delete(a.journals, j.number)
	a.mu.Unlock()
	j.close()
}

// listJournals opens new journals, closes removed ones, and reads the slots of
// those that other processes write. A reader lists the journals before it reads
// a manifest, so that it finds a message that is being sealed in one of them.
func (a *Archive) listJournals() ([]*journal, error) {
	if a.catalog != nil { // A bucket has no journals. Its new messages appear in its listing.
		return nil, a.catalog.refresh(false)
	}
	a.listMu.Lock()
	defer a.listMu.Unlock()
	if a.closed.Load() {
		return nil, ErrClosed
	}
	numbers, err := a.dir.numbers(journalDir, "")
	if err := cmp.Or(err, a.dir.checkPresent()); err != nil {
		return nil, err
	}
	for _, j := range a.openJournals() {
		i, listed := slices.BinarySearch(numbers, j.number)
		if listed {
			numbers = slices.Delete(numbers, i, i+1)
		}
		switch {
		case j.own || j.claimed.Load():
		case listed:
			j.readTable()
		default:
			j.retire()
		}
	}
	for _, number := range numbers {
		f, err := a.dir.open(journalName(number))
		if notExist(err) {
			continue // It was sealed meanwhile.
		}
		if err != nil {
			return nil, err
		}
		j := &journal{recordFile: recordFile{f: f}, archive: a, number: number, scanned: firstRecord}
		j.readTable()
		a.addJournal(j)
	}
	return a.openJournals(), nil
}

// retire closes a journal that another process has sealed and removed.
func (j *journal) retire() {
	j.scanMu.Lock()
	defer j.scanMu.Unlock()
	for _, r := range j.runs {
		if r.view.readManifest() != nil {
			return // The open file still serves its messages.
		}
		r.view.abandon(r)
	}
	j.archive.closeJournal(j)
}

// readTable reads the slots of another process's journal.
func (j *journal) readTable() {
	j.slotMu.Lock()
	defer j.slotMu.Unlock()
	t := &j.latest
	err := j.use(func(f vfs.File) error {
		t.growing = !j.claimed.Load() && lockedElsewhere(f)
		for range 3 { // A slot that is being written looks damaged.
			s, intact, err := readSlots(f)
			if err != nil {
				return err
			}
			if t.intactSlots = intact; s.serial > t.serial {
				t.slot = s
			}
			if intact == 2 {
				break
			}
		}
		if t.serial == 0 {
			return errors.New("both headers of the journal are damaged, so its messages cannot be read; move the file out of the archive and repair the recordings of that time")
		}
		if j.magic == 0 {
			j.magic = t.magic
		}
		return nil
	})
	if err != nil && err != errStale && t.err == nil {
		j.archive.opts.Log.Error("a journal cannot be read", "file", j.archive.dir.path(j.name()), "err", err)
	}
	t.err = err
}

// journalTable is the result of the last readTable.
type journalTable struct {
	slot
	intactSlots int
	growing     bool  // another process holds the lock of the journal
	err         error // why the slots cannot be read
}

func (j *journal) table() journalTable {
	j.slotMu.Lock()
	defer j.slotMu.Unlock()
	return j.latest
}

// scan enters the records that another process has written since the last scan.
func (j *journal) scan() error {
	if j.own {
		return nil
	}
	j.scanMu.Lock()
	defer j.scanMu.Unlock()
	t := j.table()
	err := t.err
	if err == nil {
		err = j.scanLocked(t)
	}
	if err == nil || err == errStale { // A closed journal has become segments.
		j.scanErr.Store(nil)
		return nil
	}
	err = fmt.Errorf("%s: %w", j.name(), err)
	j.scanErr.Store(&err)
	return err
}

func (j *journal) scanLocked(t journalTable) error {
	var info vfs.FileInfo
	err := j.use(func(f vfs.File) (err error) {
		info, err = f.Stat()
		return err
	})
	if err != nil {
		return err
	}
	for _, r := range t.runs[min(len(j.runs), len(t.runs)):] {
		j.runs = append(j.runs, j.archive.view(r.ref).attachScanned(j))
	}
	for _, r := range j.runs {
		r.beyondSync, r.marksBeyondSync = 0, 0
	}
	j.sectors.file = j
	err = scanRecords(&j.sectors, j.magic, span{j.scanned, info.Size()}, func(at int64, rec record) bool {
		known := int(rec.run) < len(j.runs)
		if t.growing && at >= t.length && (at > max(j.scanned, t.length) || !known) {
			return false // The next slot explains it.
		}
		if known {
			j.skipTo(min(at, t.length))
			j.runs[rec.run].enter(at, rec)
			j.scanned = at + rec.size()
			if at >= t.length && rec.kind == kindPackets {
				j.runs[rec.run].beyondSync += rec.seqs().Len()
			} else if at >= t.length {
				n, _ := rec.checkForJournal()
				j.runs[rec.run].marksBeyondSync += rec.markTotals().Unsequenced + n.LostMarks
			}
		}
		return !j.archive.closed.Load()
	})
	if j.archive.closed.Load() {
		return ErrClosed
	}
	if err != nil {
		return err
	}
	// Invalid bytes after the synced length are an unfinished write, not damage.
	j.skipTo(t.length)
	for i, synced := range t.runs {
		j.runs[i].markDamaged(j.runs[i].reconcile(synced, t.growing))
	}
	return nil
}

// skipTo notes the bytes between the last record and end as damaged.
func (j *journal) skipTo(end int64) {
	if j.scanned < end {
		j.damage = append(j.damage, span{j.scanned, end})
		j.scanned = end
	}
}

// reconcile compares a scanned run with its entry in the slot. It returns the
// ranges that may have been in damaged records.
func (r *run) reconcile(synced slotRun, growing bool) (damaged []moldcast.Range) {
	l := &r.view.ledger
	r.view.mu.Lock()
	defer r.view.mu.Unlock()
	if r.durable = maxSeq; growing {
		r.durable = synced.durable
	}
	if len(r.journal.damage) == 0 || r.sealed {
		return nil
	}
	if r.view.recording == nil && r.journal.number > r.view.lastSegment.Load() {
		// The damaged records may have held the bounds of the session.
		l.Start = min(cmp.Or(l.Start, synced.first), cmp.Or(synced.first, l.Start))
		l.Known, l.End = max(l.Known, synced.known), max(l.End, synced.end)
		r.notes.Facts = new(l.facts)
	}
	if found := r.Marks.Unsequenced + r.notes.LostMarks - r.marksBeyondSync; found < synced.unsequenced {
		r.Marks.Unsequenced += synced.unsequenced - found
		r.damagedMarks += synced.unsequenced - found
	}
	// If no synced message is missing, the open gaps are not damage.
	if r.Messages-r.beyondSync >= synced.messages {
		return nil
	}
	return l.settled.Missing(synced.stored)
}
