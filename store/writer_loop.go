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

// The write loop appends the records of all recordings of a process to one journal. It
// decides when to write, when to sync, and when to begin the next journal.
//
// While the disk is full, no record can be written. The loop then keeps the slots of the
// journal up to date, which needs no new space. So a reader learns which messages are lost,
// even if the process is killed.

const (
	writeSize = 512 << 10 // from this number of waiting bytes, a write begins at once

	// Each write has a record for each recording. So with more of them, the pause between two writes is longer.
	minWritePause     = 10 * time.Millisecond
	maxWritePause     = 50 * time.Millisecond
	pausePerRecording = time.Millisecond

	idleEvery = 100 * time.Millisecond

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

// writeLoop is the part of a writer that only its goroutine uses.
type writeLoop struct {
	*writer
	journal  *appender      // nil until there is something to write
	flushes  []flushRequest // wait for the end of this step
	synced   time.Time      // when the last sync began
	endDue   time.Time      // when the end of a session finishes the journal, or zero
	lastEnd  time.Time
	readings readings

	taken   []*Recording    // the queue of this step
	records []record.Record // of one recording
	pending []record.Record // encoded in data, and not written yet
	data    []byte

	timestamps moldcast.Timestamps // of records
}

func newWriteLoop(w *writer) *writeLoop {
	s := &writeLoop{writer: w, synced: time.Now(), readings: readings{at: time.Now()}}
	s.readClock()
	return s
}

// run writes until the writer stops, or until the gate fails. It reports an error to the gate.
func (s *writeLoop) run() {
	defer close(s.stopped)
	if err := s.repeatSteps(); err != nil {
		s.gate.Fail(fmt.Errorf("the journal cannot be written: %w; correct that, and start again", err))
	}
}

func (s *writeLoop) repeatSteps() error {
	timer := time.NewTimer(idleEvery)
	defer timer.Stop()
	for wake := s.queued; ; {
		select {
		case <-wake:
		case <-timer.C:
		case request := <-s.requests:
			s.flushes = append(s.flushes, request)
		case <-s.gate.Failed():
			return nil
		case <-s.stopping:
			s.flushes = append(s.flushes, flushRequest{true, make(chan error, 1)})
			return s.step()
		}
		if err := s.step(); err != nil {
			return err
		}
		// Until the next sync is due, packets are collected into larger records.
		if untilSync := s.tuned.Load().Sync - time.Since(s.synced); s.journal != nil && (s.journal.file.Unsynced() || len(s.taken) > 0) {
			pause := max(minWritePause, time.Duration(len(s.taken))*pausePerRecording)
			wake = s.urgent
			timer.Reset(min(pause, maxWritePause, untilSync))
		} else {
			wake = s.queued
			timer.Reset(idleEvery)
		}
	}
}

// step writes what waits, and syncs or finishes the journal if that is due.
func (s *writeLoop) step() error {
	s.progress.setBusy(time.Now())
	defer s.progress.setBusy(time.Time{})
	// Sealing frees most of the space of a journal.
	finish := s.checkSpace()
	s.collectFlushes()
	if time.Since(s.readings.at) >= clockEvery {
		s.readClock()
	}
	err := s.writeQueue()
	finish = s.endIsDue() || finish || slices.ContainsFunc(s.flushes, func(r flushRequest) bool { return r.finish })
	switch j, elapsed := s.journal, time.Since(s.synced); {
	case err != nil || j == nil:
	case finish || s.journalIsFull() || time.Since(j.began) >= s.tuned.Load().SegmentTime:
		err = s.finishJournal()
	case j.file.Unsynced() && (elapsed >= s.tuned.Load().Sync || len(s.flushes) > 0):
		err = s.sync()
	case j.file.SlotUnsynced() && elapsed >= max(s.tuned.Load().Sync, idleEvery):
		err = s.sync()
	}
	if err != nil {
		return err
	}
	s.answerFlushes(nil)
	return nil
}

// collectFlushes accepts the waiting requests, so that they share one sync.
func (s *writeLoop) collectFlushes() {
	for range len(s.requests) {
		s.flushes = append(s.flushes, <-s.requests)
	}
}

func (s *writeLoop) answerFlushes(err error) {
	for _, request := range s.flushes {
		request.result <- err
	}
	s.flushes = s.flushes[:0]
}

// endIsDue reports whether the end of a session finishes the journal now.
func (s *writeLoop) endIsDue() bool {
	now := time.Now()
	if s.sessionEnded.Swap(false) && s.endDue.IsZero() {
		s.endDue = now.Add(max(endDelay, endEvery-now.Sub(s.lastEnd)))
	}
	if s.endDue.IsZero() || now.Before(s.endDue) {
		return false
	}
	s.endDue = time.Time{}
	s.lastEnd = now
	return true
}

// journalIsFull reports whether the journal reaches a limit with the pending records.
func (s *writeLoop) journalIsFull() bool {
	size := s.journal.file.Size() - journal.FirstRecord + int64(len(s.data))
	return size >= s.journalSize() || s.journal.records >= maxRecords || s.journal.notes >= maxNoteBytes
}

// journalSize leaves room for the segments of a journal while the next one grows.
func (s *writeLoop) journalSize() int64 {
	return min(s.tuned.Load().SegmentSize, max(s.dir.free.Load()/4, writeSize))
}

// writeQueue writes what the recordings have appended.
func (s *writeLoop) writeQueue() error {
	s.readings.beginQueue()
	s.mu.Lock()
	s.taken, s.queue = s.queue, s.taken[:0]
	abandoned := s.abandoned
	s.abandoned = nil
	tailSize := min(tailOfOne, tailOfAll/max(1, len(s.open)))
	s.mu.Unlock()

	var size int64
	for _, r := range s.taken {
		size += s.take(r)
		for _, rec := range s.records {
			if err := s.add(r.view, rec); err != nil {
				return err
			}
		}
		clear(s.records)
	}
	if err := s.writePending(); err != nil {
		return err
	}
	for _, r := range s.taken {
		r.view.locked(func(h *viewState) { h.tail.Release(tailSize) })
	}
	s.gate.Written(size)
	for _, r := range abandoned {
		r.release()
	}
	return nil
}

// take moves what a recording has appended to s.records, and returns its size. The facts come
// first, because they say how to read the rest.
func (s *writeLoop) take(r *Recording) int64 {
	var taken unwritten
	r.view.locked(func(h *viewState) {
		s.records = h.tail.Take(s.records[:0])
		taken = r.takeUnwritten()
		s.timestamps = r.timestamps
	})
	s.records = record.AppendControlRecords(s.records, taken.controls)
	if taken.factsChanged {
		s.records = slices.Insert(s.records, 0, r.view.factsRecord())
	}
	for _, n := range taken.notes {
		s.records = append(s.records, record.OfNotes(n))
	}
	return taken.size
}

func (v *View) factsRecord() record.Record {
	var current ledger.Facts
	v.locked(func(h *viewState) { current = h.ledger.Facts })
	return record.OfNotes(ledger.Notes{Facts: &current})
}

// add encodes a record. It begins a journal and a run where necessary.
func (s *writeLoop) add(v *View, rec record.Record) error {
	if err := s.prepareJournal(v); err != nil {
		return err
	}
	j := s.journal
	if !j.hasRun(v) {
		j.addRun(v)
		if err := s.whenRoom(j.file.WriteSlot); err != nil {
			return err
		}
	}
	id := j.ids[v]
	if !j.runs[id].hasFacts {
		j.runs[id].hasFacts = true
		s.encode(id, v.factsRecord())
	}
	s.coverRecord(id, rec)
	s.encode(id, rec)
	if len(s.data) >= writeSize {
		return s.writePending()
	}
	return nil
}

// prepareJournal makes sure that there is a journal that takes a record of v.
func (s *writeLoop) prepareJournal(v *View) error {
	if s.journal != nil {
		if !s.journalIsFull() && s.journal.accepts(v) {
			return nil
		}
		if err := s.finishJournal(); err != nil {
			return err
		}
	}
	return s.whenRoom(func() (err error) {
		s.journal, err = s.beginJournal(max(v.lastSegment.Load(), v.lastJournal.Load()))
		return err
	})
}

func (s *writeLoop) encode(run uint16, rec record.Record) {
	rec.Run = run
	s.data = rec.AppendTo(s.data, s.journal.file.Slot.Magic)
	s.pending = append(s.pending, rec)
}

func (s *writeLoop) writePending() error {
	if len(s.pending) == 0 {
		return nil
	}
	err := s.journal.write(s.data, s.pending)
	if disk.IsFull(err) {
		// The earlier records become durable before the wait for room.
		if err = s.sync(); err == nil {
			err = s.whenRoom(s.writeOrNoteLoss)
		}
	}
	s.progress.countWrite()
	clear(s.pending)
	s.data, s.pending = s.data[:0], s.pending[:0]
	return err
}

// writeOrNoteLoss writes the pending records. If the disk is full, it notes in the slot
// what the recordings have received.
func (s *writeLoop) writeOrNoteLoss() error {
	writeErr := s.journal.write(s.data, s.pending)
	if !disk.IsFull(writeErr) {
		return writeErr
	}
	if err := s.journal.noteUnwritten(s.recordings()); err != nil {
		return fmt.Errorf("%v", err) // A failed sync is never retried, so it must not pass for a full disk.
	}
	return writeErr
}

// sync is never retried, because the kernel may have dropped the unwritten pages.
func (s *writeLoop) sync() error {
	s.synced = time.Now()
	if err := s.journal.sync(); err != nil {
		return err
	}
	// The slot covers the messages before anybody learns that they are durable.
	// Then it is written again, with the new watermarks for other processes.
	if err := s.whenRoom(s.journal.file.WriteSlot); err != nil {
		return err
	}
	s.journal.confirm()
	s.progress.setBusy(time.Now())
	s.progress.countWrite()
	return s.whenRoom(s.journal.file.WriteSlot)
}

// finishJournal makes the journal durable and passes it on.
func (s *writeLoop) finishJournal() error {
	s.readClock()
	err := s.writePending()
	for err == nil && (s.journal.file.Unsynced() || s.journal.file.SlotUnsynced()) {
		err = s.sync()
	}
	if err != nil {
		return err
	}
	s.journal.file.Finish()
	s.sealer.Wake()
	s.journal = nil
	return nil
}

// whenRoom repeats a write while the disk is full. Another program can fill the
// disk faster than checkSpace notices it.
func (s *writeLoop) whenRoom(write func() error) error {
	err := s.dir.beforeCaches(write)
	for lastTry := false; disk.IsFull(err); err = write() {
		err = fmt.Errorf("%w: %w", ErrDiskFull, err)
		if lastTry {
			return err
		}
		s.gate.Refuse(err)
		s.collectFlushes()
		s.answerFlushes(err)
		select {
		case <-s.stopping:
			lastTry = true
		case <-time.After(idleEvery):
		}
	}
	return err
}
