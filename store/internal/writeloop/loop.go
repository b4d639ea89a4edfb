// Package writeloop appends the records of all recordings of a process to one journal. It
// decides when to write, when to sync, and when to begin the next journal.
//
// While the disk is full, no record can be written. The loop then keeps the slots of the
// journal up to date, which needs no new space. So a reader learns which messages are lost,
// even if the process is killed.
package writeloop

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// WriteSize is the number of waiting bytes from which a write should begin at once.
const WriteSize = 512 << 10

const (
	writeEvery = 10 * time.Millisecond
	idleEvery  = 100 * time.Millisecond

	// The end of a session finishes the journal after endDelay, because senders
	// repeat the End of Session. That happens at most once in endEvery.
	endDelay = 5 * time.Second
	endEvery = time.Minute
)

// Config configures a Loop. All fields but HostClock are required.
type Config struct {
	Owner       Owner
	Gate        *journal.Gate       // learns of a full disk and of a failure
	Sync        time.Duration       // between two syncs
	JournalTime time.Duration       // the age at which a journal is finished
	HostClock   func() ledger.Clock // reads the state of the clock that stamps the messages
}

// An Owner has the recordings and the directory. Only the goroutine of Run calls it.
type Owner interface {
	// CheckSpace makes the gate refuse messages while the disk is full. It reports
	// whether that has just begun.
	CheckSpace() (becameFull bool)

	// Drain passes the waiting records to add. They must stay valid until Drained.
	Drain(add func(Recording, record.Record) error) error

	// Drained says that these records are written.
	Drained()

	// Recordings lists those that are open.
	Recordings() []Recording

	// Create begins a journal whose number is higher than above.
	Create(above uint64) (Journal, error)

	// JournalSize returns the bytes of records at which a journal is finished.
	JournalSize() int64
}

// A Loop writes the journals. Any goroutine may call its methods.
type Loop struct {
	Config
	progress     progress
	sessionEnded atomic.Bool
	clock        atomic.Pointer[ledger.Clock] // the latest reading

	queued   chan struct{} // something waits
	urgent   chan struct{} // much waits
	requests chan flushRequest
	stopping chan struct{}
	stopped  chan struct{}
}

// flushRequest requests a sync. With finish it also finishes the journal.
type flushRequest struct {
	finish bool
	result chan error
}

// New returns a Loop. The caller then calls Run.
func New(c Config) *Loop {
	l := &Loop{
		Config:   c,
		queued:   make(chan struct{}, 1),
		urgent:   make(chan struct{}, 1),
		requests: make(chan flushRequest),
		stopping: make(chan struct{}),
		stopped:  make(chan struct{}),
	}
	var first ledger.Clock
	if c.HostClock != nil {
		first = c.HostClock().OrUnknown()
	}
	l.clock.Store(&first)
	return l
}

// Run writes until Stop, or until the gate fails. It reports an error to the gate.
func (l *Loop) Run() {
	defer close(l.stopped)
	s := &state{Loop: l, synced: time.Now()}
	s.readings = readings{at: time.Now(), latest: l.Clock(), waiting: l.Clock()}
	s.addFunc = s.add
	if err := s.run(); err != nil {
		l.Gate.Fail(fmt.Errorf("the journal cannot be written: %w; correct that, and start again", err))
	}
}

// Stop writes and syncs what waits, and waits for the end of Run. It may be called once.
func (l *Loop) Stop() {
	close(l.stopping)
	<-l.stopped
}

// Wake says that records wait.
func (l *Loop) Wake() { background.Signal(l.queued) }

// Hurry says that the records should be written at once.
func (l *Loop) Hurry() { background.Signal(l.urgent) }

// NoteEnd says that a session has ended, so that the journal is finished soon.
func (l *Loop) NoteEnd() { l.sessionEnded.Store(true) }

// Flush returns when all earlier records are durable. With finish it also finishes the journal.
// Errors wrap journal.ErrDiskFull or journal.ErrClosed, or are those of the gate or of ctx.
func (l *Loop) Flush(ctx context.Context, finish bool) error {
	request := flushRequest{finish, make(chan error, 1)}
	for requests := l.requests; ; requests = nil {
		select {
		case requests <- request:
		case err := <-request.result:
			return err
		case <-l.stopped:
			return cmp.Or(l.Gate.Err(), journal.ErrClosed)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// state is what the goroutine of Run owns.
type state struct {
	*Loop
	journal  *appender      // nil until there is something to write
	flushes  []flushRequest // wait for the end of this step
	synced   time.Time      // when the last sync began
	endDue   time.Time      // when the end of a session finishes the journal, or zero
	lastEnd  time.Time
	readings readings

	addFunc func(Recording, record.Record) error // a new method value in each step would allocate
	pending []record.Record                      // encoded in data, and not written yet
	data    []byte
}

func (s *state) run() error {
	timer := time.NewTimer(idleEvery)
	defer timer.Stop()
	for wake := s.queued; ; {
		select {
		case <-wake:
		case <-timer.C:
		case request := <-s.requests:
			s.flushes = append(s.flushes, request)
		case <-s.Gate.Failed():
			return nil
		case <-s.stopping:
			s.flushes = append(s.flushes, flushRequest{true, make(chan error, 1)})
			return s.step()
		}
		if err := s.step(); err != nil {
			return err
		}
		// Until the next sync is due, packets are collected into larger records.
		if untilSync := s.Sync - time.Since(s.synced); s.journal != nil && s.journal.file.Unsynced() {
			wake = s.urgent
			timer.Reset(min(writeEvery, untilSync))
		} else {
			wake = s.queued
			timer.Reset(idleEvery)
		}
	}
}

// step writes what waits, and syncs or finishes the journal if that is due.
func (s *state) step() error {
	s.progress.setBusy(time.Now())
	defer s.progress.setBusy(time.Time{})
	// Sealing frees most of the space of a journal.
	finish := s.Owner.CheckSpace()
	s.collectFlushes()
	if time.Since(s.readings.at) >= clockEvery {
		s.readClock()
	}
	err := s.writeQueue()
	finish = s.endIsDue() || finish || slices.ContainsFunc(s.flushes, func(r flushRequest) bool { return r.finish })
	switch j, elapsed := s.journal, time.Since(s.synced); {
	case err != nil || j == nil:
	case finish || s.journalIsFull() || time.Since(j.began) >= s.JournalTime:
		err = s.finishJournal()
	case j.file.Unsynced() && (elapsed >= s.Sync || len(s.flushes) > 0):
		err = s.sync()
	case j.file.SlotUnsynced() && elapsed >= max(s.Sync, idleEvery):
		err = s.sync()
	}
	if err != nil {
		return err
	}
	s.answerFlushes(nil)
	return nil
}

// collectFlushes accepts all waiting requests, so that they share one sync.
func (s *state) collectFlushes() {
	for {
		select {
		case request := <-s.requests:
			s.flushes = append(s.flushes, request)
		default:
			return
		}
	}
}

func (s *state) answerFlushes(err error) {
	for _, request := range s.flushes {
		request.result <- err
	}
	s.flushes = s.flushes[:0]
}

// endIsDue reports whether the end of a session finishes the journal now.
func (s *state) endIsDue() bool {
	now := time.Now()
	if s.sessionEnded.Swap(false) && s.endDue.IsZero() {
		s.endDue = now.Add(endDelay)
	}
	if s.endDue.IsZero() || now.Before(s.endDue) || now.Sub(s.lastEnd) < endEvery {
		return false
	}
	s.endDue = time.Time{}
	s.lastEnd = now
	return true
}

// journalIsFull reports whether the journal reaches a limit with the pending records.
func (s *state) journalIsFull() bool {
	size := s.journal.file.Size() - journal.FirstRecord + int64(len(s.data))
	return size >= s.Owner.JournalSize() || s.journal.records >= maxRecords
}

// writeQueue writes what the recordings have appended.
func (s *state) writeQueue() error {
	s.readings.beginDrain()
	if err := s.Owner.Drain(s.addFunc); err != nil {
		return err
	}
	if err := s.writePending(); err != nil {
		return err
	}
	s.Owner.Drained()
	return nil
}

// add encodes a record. It begins a journal and a run where necessary.
func (s *state) add(r Recording, rec record.Record) error {
	if err := s.prepareJournal(r); err != nil {
		return err
	}
	j := s.journal
	if !j.hasRun(r) {
		j.addRun(r)
		if err := s.whenRoom(j.file.WriteSlot); err != nil {
			return err
		}
	}
	id := j.ids[r]
	if !j.runs[id].hasFacts {
		j.runs[id].hasFacts = true
		s.encode(id, r.Facts())
	}
	s.coverRecord(id, rec)
	s.encode(id, rec)
	if len(s.data) >= WriteSize {
		return s.writePending()
	}
	return nil
}

// prepareJournal makes sure that there is a journal that takes a record of r.
func (s *state) prepareJournal(r Recording) error {
	if s.journal != nil {
		if !s.journalIsFull() && s.journal.accepts(r) {
			return nil
		}
		if err := s.finishJournal(); err != nil {
			return err
		}
	}
	return s.whenRoom(func() error {
		j, err := s.Owner.Create(max(r.LastFiles()))
		if err == nil {
			s.journal = newAppender(j)
		}
		return err
	})
}

func (s *state) encode(run uint16, rec record.Record) {
	rec.Run = run
	s.data = rec.AppendTo(s.data, s.journal.file.Slot.Magic)
	s.pending = append(s.pending, rec)
}

func (s *state) writePending() error {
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
func (s *state) writeOrNoteLoss() error {
	writeErr := s.journal.write(s.data, s.pending)
	if !disk.IsFull(writeErr) {
		return writeErr
	}
	if err := s.journal.noteUnwritten(s.Owner.Recordings()); err != nil {
		return fmt.Errorf("%v", err) // A failed sync is never retried, so it must not pass for a full disk.
	}
	return writeErr
}

// sync is never retried, because the kernel may have dropped the unwritten pages.
func (s *state) sync() error {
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
func (s *state) finishJournal() error {
	s.readClock()
	err := s.writePending()
	for err == nil && (s.journal.file.Unsynced() || s.journal.file.SlotUnsynced()) {
		err = s.sync()
	}
	if err != nil {
		return err
	}
	s.journal.Finish()
	s.journal = nil
	return nil
}

// whenRoom repeats a write while the disk is full. Another program can fill the
// disk faster than CheckSpace notices it.
func (s *state) whenRoom(write func() error) error {
	for lastTry := false; ; {
		err := write()
		if !disk.IsFull(err) {
			return err
		}
		err = fmt.Errorf("%w: %w", journal.ErrDiskFull, err)
		if lastTry {
			return err
		}
		s.Gate.Refuse(err)
		s.collectFlushes()
		s.answerFlushes(err)
		select {
		case <-s.stopping:
			lastTry = true
		case <-time.After(idleEvery):
		}
	}
}
