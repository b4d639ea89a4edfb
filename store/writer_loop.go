package store

import (
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

const (
	writeSize = 512 << 10 // from this number of waiting bytes, a write begins at once

	// Each write costs a wake-up, and a record for each recording. So a busy loop writes only when a sync is due, or after this.
	maxWritePause = 50 * time.Millisecond

	idleEvery = 100 * time.Millisecond // how often an idle loop wakes, and a write to a full disk is retried

	// The end of a session finishes the journal after endDelay, because senders
	// repeat the End of Session. That happens at most once in endEvery.
	endDelay = 5 * time.Second
	endEvery = time.Minute
)

// flushRequest requests a sync. With finish it also finishes the journal.
type flushRequest struct {
	finish bool
	result chan error
}

// A writeLoop is the goroutine that appends the records of all recordings of a process to one journal. It decides when to
// write, when to sync, and when to begin the next journal. Only that goroutine uses the fields that it adds to the writer.
//
// A write or a sync for each packet would be far too slow, so the loop works in steps. With the default options:
//
//	0 ms    a packet wakes the idle loop, which writes it at once, and syncs if the last sync is 50 ms ago
//	50 ms   it writes what has arrived meanwhile, syncs again (Options.Sync), and the durable watermarks move
//
// A flush, Archive.SyncSoon or 512 KiB of waiting bytes end a pause early. The journal is finished and passed to the sealer when
// it is large or old enough, when a session has ended, or when the disk has just become full.
//
// While the disk is full, no record can be written. The loop then keeps the slots (the headers of the journal) up to date,
// which needs no new space. So a reader learns which messages are lost, even if the process is killed. Any other error of a
// write or a sync ends the loop for good.
//
// The embedded writer is shared with the goroutines that append. They put their recordings into loop.queue, and loop.gate
// refuses their messages if too many bytes wait. loop.tuned has the current Options. The sealer is the goroutine that compresses
// finished journals into segments. The durable watermark of a recording says how far it is synced.
type writeLoop struct {
	*writer
	journal  *appender      // nil until there is something to write
	flushes  []flushRequest // the requests that are answered at the end of this step
	synced   time.Time      // when the last sync began
	endDue   time.Time      // when the end of a session finishes the journal, or zero
	lastEnd  time.Time      // when the end of a session has last finished a journal
	readings clockReadings

	syncsEarly time.Duration // by so much, if Archive.SyncSoon has caused this step

	batch   []*Recording    // the recordings that this step has taken from the queue
	records []record.Record // what collect has returned for one of them
	pending []record.Record // encoded in data, and not written yet
	data    []byte

	timestamps moldcast.Timestamps // the source of the times in records
}

func newWriteLoop(w *writer) *writeLoop {
	loop := &writeLoop{writer: w, synced: time.Now(), readings: clockReadings{at: time.Now()}}
	loop.readClock()
	return loop
}

// run writes until the writer stops or fails. It reports an error to the gate, which admits each appended message, and which
// then refuses all of them.
func (loop *writeLoop) run() {
	defer close(loop.stopped)
	if err := loop.repeatSteps(); err != nil {
		loop.gate.Fail(fmt.Errorf("the journal cannot be written: %w; correct that, and start again", err))
	}
}

func (loop *writeLoop) repeatSteps() error {
	timer := time.NewTimer(idleEvery)
	defer timer.Stop()
	// An idle loop wakes for any packet (queued). A busy one wakes early only if many bytes wait (urgent).
	for wake := loop.queued; ; {
		select {
		case <-wake:
		case <-loop.syncWanted:
			loop.syncsEarly = DefaultSync
		case <-timer.C:
		case request := <-loop.requests:
			loop.flushes = append(loop.flushes, request)
		case <-loop.gate.Failed():
			return nil
		case <-loop.stopping:
			loop.flushes = append(loop.flushes, flushRequest{syncAndFinish, make(chan error, 1)})
			return loop.step()
		}
		if err := loop.step(); err != nil {
			return err
		}
		// Until the next sync is due, packets are collected into larger records.
		isBusy := loop.journal != nil && (loop.journal.file.Unsynced() || len(loop.batch) > 0)
		if isBusy {
			untilSync := loop.tuned.Load().Sync - time.Since(loop.synced)
			wake = loop.urgent
			timer.Reset(min(maxWritePause, untilSync))
		} else {
			wake = loop.queued
			timer.Reset(idleEvery)
		}
	}
}

// step writes what waits, and syncs or finishes the journal if that is due.
func (loop *writeLoop) step() error {
	loop.progress.setBusy(time.Now())
	defer loop.progress.setBusy(time.Time{})
	// If the disk has just become full, the journal is finished, because sealing frees most of its space.
	becameFull := loop.checkSpace()
	loop.collectFlushes()
	if time.Since(loop.readings.at) >= clockEvery {
		loop.readClock()
	}
	err := loop.writeQueue()
	finishIsRequested := slices.ContainsFunc(loop.flushes, func(r flushRequest) bool { return r.finish })
	finish := loop.endIsDue() || becameFull || finishIsRequested
	switch j, elapsed := loop.journal, time.Since(loop.synced); {
	case err != nil || j == nil:
		// There is nothing to sync.
	case finish || loop.journalIsFull() || time.Since(j.began) >= loop.tuned.Load().SegmentTime:
		err = loop.finishJournal()
	case j.file.Unsynced() && (elapsed+loop.syncsEarly >= loop.tuned.Load().Sync || len(loop.flushes) > 0):
		err = loop.sync()
	case j.file.SlotUnsynced() && elapsed >= max(loop.tuned.Load().Sync, idleEvery):
		// Only the slot that was written after the last sync is left. That is less urgent than messages.
		err = loop.sync()
	}
	if err != nil {
		return err
	}
	loop.syncsEarly = 0
	loop.answerFlushes(nil)
	return nil
}

// collectFlushes accepts the waiting requests, so that they share one sync.
func (loop *writeLoop) collectFlushes() {
	for range len(loop.requests) {
		loop.flushes = append(loop.flushes, <-loop.requests)
	}
}

func (loop *writeLoop) answerFlushes(err error) {
	for _, request := range loop.flushes {
		request.result <- err
	}
	loop.flushes = loop.flushes[:0]
}

// endIsDue reports whether the end of a session finishes the journal now.
func (loop *writeLoop) endIsDue() bool {
	now := time.Now()
	if loop.sessionEnded.Swap(false) && loop.endDue.IsZero() {
		loop.endDue = now.Add(max(endDelay, endEvery-now.Sub(loop.lastEnd)))
	}
	if loop.endDue.IsZero() || now.Before(loop.endDue) {
		return false
	}
	loop.endDue = time.Time{}
	loop.lastEnd = now
	return true
}

// journalIsFull reports whether the journal reaches a limit with the pending records.
func (loop *writeLoop) journalIsFull() bool {
	size := loop.journal.file.Size() - journal.FirstRecord + int64(len(loop.data))
	return size >= loop.journalSize() || loop.journal.records >= maxRecords || loop.journal.notes >= maxNoteBytes
}

// journalSize returns the size at which a journal is finished. It is at most a quarter of the free space, which leaves room
// for the segments of the journal while the next one grows.
func (loop *writeLoop) journalSize() int64 {
	return min(loop.tuned.Load().SegmentSize, max(loop.dir.free.Load()/4, writeSize))
}

// writeQueue writes what the recordings have appended.
func (loop *writeLoop) writeQueue() error {
	loop.readings.beginQueue()
	loop.mu.Lock()
	loop.batch, loop.queue = loop.queue, loop.batch[:0]
	abandoned := loop.abandoned
	loop.abandoned = nil
	tailSize := min(tailOfOne, tailOfAll/max(1, len(loop.open))) // the bytes of written packets that a recording keeps in memory
	loop.mu.Unlock()

	var size int64
	for _, r := range loop.batch {
		size += loop.collect(r)
		for _, rec := range loop.records {
			if err := loop.add(r.view, rec); err != nil {
				return err
			}
		}
		clear(loop.records)
	}
	if err := loop.writePending(); err != nil {
		return err
	}
	for _, r := range loop.batch {
		r.view.locked(func(st *viewState) { st.tail.Release(tailSize) })
	}
	loop.gate.Written(size)
	for _, r := range abandoned { // Their Close has failed, and now their rest is written.
		r.release()
	}
	return nil
}

// collect moves what a recording has appended to loop.records, and returns its size. The facts of the recording come first,
// because they say how to read the rest.
func (loop *writeLoop) collect(r *Recording) int64 {
	var taken unwritten
	r.view.locked(func(st *viewState) {
		loop.records = st.tail.Take(loop.records[:0])
		taken = r.takeUnwritten()
		loop.timestamps = r.timestamps
	})
	loop.records = record.AppendControlRecords(loop.records, taken.controls)
	if taken.factsChanged {
		loop.records = slices.Insert(loop.records, 0, r.view.factsRecord())
	}
	for _, n := range taken.notes {
		loop.records = append(loop.records, record.OfNotes(n))
	}
	return taken.size
}

// factsRecord returns a record with the present facts of the recording, such as its feed, its end and its doubts.
func (v *View) factsRecord() record.Record {
	var current ledger.Facts
	v.locked(func(st *viewState) { current = st.ledger.Facts })
	return record.OfNotes(ledger.Notes{Facts: &current})
}

// add encodes a record for the next write. Where necessary, it begins a journal, and a run, which is that journal's part of
// one recording. Each run begins with the facts of its recording.
func (loop *writeLoop) add(v *View, rec record.Record) error {
	if err := loop.prepareJournal(v); err != nil {
		return err
	}
	j := loop.journal
	if !j.hasRun(v) {
		j.addRun(v)
		if err := loop.retryWhileFull(j.file.WriteSlot); err != nil {
			return err
		}
	}
	id := j.ids[v]
	if !j.runs[id].hasFacts {
		j.runs[id].hasFacts = true
		loop.encode(id, v.factsRecord())
	}
	loop.coverRecord(id, rec) // It adds notes about the clock that has stamped the packets.
	loop.encode(id, rec)
	if len(loop.data) >= writeSize {
		return loop.writePending()
	}
	return nil
}

// prepareJournal makes sure that there is a journal that takes a record of v.
func (loop *writeLoop) prepareJournal(v *View) error {
	if loop.journal != nil {
		if !loop.journalIsFull() && loop.journal.accepts(v) {
			return nil
		}
		if err := loop.finishJournal(); err != nil {
			return err
		}
	}
	return loop.retryWhileFull(func() (err error) {
		// The new journal gets a number above those of all files that the recording has.
		loop.journal, err = loop.beginJournal(max(v.lastSegment.Load(), v.lastJournal.Load()))
		return err
	})
}

func (loop *writeLoop) encode(run uint16, rec record.Record) {
	rec.Run = run
	loop.data = rec.AppendTo(loop.data, loop.journal.file.Slot.Magic)
	loop.pending = append(loop.pending, rec)
}

func (loop *writeLoop) writePending() error {
	if len(loop.pending) == 0 {
		return nil
	}
	err := loop.journal.write(loop.data, loop.pending)
	if disk.IsFull(err) {
		// The earlier records become durable before the wait for room.
		if err = loop.sync(); err == nil {
			err = loop.retryWhileFull(loop.writeOrNoteLoss)
		}
	}
	loop.progress.countWrite()
	clear(loop.pending)
	loop.data, loop.pending = loop.data[:0], loop.pending[:0]
	return err
}

// writeOrNoteLoss writes the pending records. If the disk is full, it notes in the slot
// what the recordings have received.
func (loop *writeLoop) writeOrNoteLoss() error {
	writeErr := loop.journal.write(loop.data, loop.pending)
	if !disk.IsFull(writeErr) {
		return writeErr
	}
	if err := loop.journal.noteUnwritten(loop.recordings()); err != nil {
		return fmt.Errorf("%v", err) // Not %w: this may be a failed sync, which retryWhileFull must not repeat.
	}
	return writeErr
}

// sync makes the written records durable, and moves the watermarks. A failed sync is never retried, because the kernel may
// have dropped the unwritten pages, and a second one would then report success.
func (loop *writeLoop) sync() error {
	loop.synced = time.Now()
	if err := loop.journal.sync(); err != nil {
		return err
	}
	// The slot covers the messages before anybody learns that they are durable.
	// Then it is written again, with the new watermarks for other processes.
	if err := loop.retryWhileFull(loop.journal.file.WriteSlot); err != nil {
		return err
	}
	loop.journal.confirm()
	loop.progress.setBusy(time.Now())
	loop.progress.countWrite()
	return loop.retryWhileFull(loop.journal.file.WriteSlot)
}

// finishJournal makes the journal durable, and passes it to the sealer. The next record begins a new journal.
func (loop *writeLoop) finishJournal() error {
	loop.readClock() // The last messages need a reading after them, in the same journal.
	err := loop.writePending()
	// A sync writes the slot again, so a further one may be needed.
	for err == nil && (loop.journal.file.Unsynced() || loop.journal.file.SlotUnsynced()) {
		err = loop.sync()
	}
	if err != nil {
		return err
	}
	loop.journal.file.Finish()
	loop.sealer.Wake()
	loop.journal = nil
	return nil
}

// retryWhileFull repeats a write while the disk is full. Another program can fill the
// disk faster than checkSpace notices it.
// Meanwhile new messages are refused, and flushes fail. When the writer stops, the write is tried one last time.
func (loop *writeLoop) retryWhileFull(write func() error) error {
	err := loop.dir.writeEvictingCaches(write)
	for lastTry := false; disk.IsFull(err); err = write() {
		err = fmt.Errorf("%w: %w", ErrDiskFull, err)
		if lastTry {
			return err
		}
		loop.gate.Refuse(err)
		loop.collectFlushes()
		loop.answerFlushes(err)
		select {
		case <-loop.stopping:
			lastTry = true
		case <-time.After(idleEvery):
		}
	}
	return err
}
