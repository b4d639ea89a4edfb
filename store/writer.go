package store

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

const (
	writeEvery = 10 * time.Millisecond
	writeSize  = 512 << 10 // a write begins at once when this many bytes wait
	idleEvery  = 100 * time.Millisecond

	// The end of a session finishes the journal after endDelay, because senders
	// repeat the End of Session. That happens at most once in endEvery.
	endDelay = 5 * time.Second
	endEvery = time.Minute

	// The newest messages stay in memory, up to these sizes in bytes.
	tailOfOne = 8 << 20
	tailOfAll = 64 << 20

	keptMarks = 1 << 20 // bytes; a larger buffer of marks is freed after it was written
)

// The writer moves what all recordings of a process have appended into one
// journal. Its mutex is taken after that of a View, never before.
type writer struct {
	archive *Archive
	opts    Options

	gate         *journal.Gate
	dropped      atomic.Uint64
	sessionEnded atomic.Bool

	queued   chan struct{} // the queue is no longer empty
	urgent   chan struct{} // writeSize bytes wait
	requests chan flushRequest
	stopping chan struct{}
	stopped  chan struct{}
	running  sync.WaitGroup

	mu        sync.Mutex
	queue     []*Recording
	open      map[*Recording]bool
	abandoned []*Recording // their Close failed
}

// flushRequest requests a sync. With finish it also finishes the journal.
type flushRequest struct {
	finish bool
	result chan error
}

func newWriter(a *Archive) *writer {
	return &writer{
		gate:     journal.NewGate(a.opts.QueueBytes, a.opts.Batch, a.opts.Clock),
		archive:  a,
		opts:     a.opts,
		queued:   make(chan struct{}, 1),
		urgent:   make(chan struct{}, 1),
		requests: make(chan flushRequest),
		stopping: make(chan struct{}),
		stopped:  make(chan struct{}),
		open:     map[*Recording]bool{},
	}
}

// start begins to write. The writer closes root, the archive directory.
func (w *writer) start(root vfs.File) {
	w.checkSpace()
	loop := &writeLoop{writer: w, synced: time.Now()}
	w.running.Go(func() {
		defer close(w.stopped)
		if err := loop.run(); err != nil {
			w.gate.Fail(fmt.Errorf("the journal cannot be written: %w; check the disk and start again", err))
		}
	})
	w.running.Go(func() {
		defer root.Close()
		w.watch(root)
	})
}

// stop writes and syncs what waits, and closes all recordings.
func (w *writer) stop() {
	for _, r := range w.recordings() {
		r.markClosed()
	}
	close(w.stopping)
	w.running.Wait()
	w.gate.Refuse(ErrClosed)
	for _, r := range w.recordings() {
		r.release()
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (w *writer) setOpen(r *Recording, open bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if open {
		w.open[r] = true
	} else {
		delete(w.open, r)
	}
}

func (w *writer) abandon(r *Recording) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.abandoned = append(w.abandoned, r)
}

func (w *writer) recordings() []*Recording {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Keys(w.open))
}

func (w *writer) enqueue(r *Recording) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.queue = append(w.queue, r)
	signal(w.queued)
}

func (w *writer) addWaiting(size int64) {
	if w.gate.Add(size) >= min(writeSize, w.opts.QueueBytes/2) {
		signal(w.urgent)
	}
}

// Flush returns when everything that was appended before is durable. Errors
// wrap ErrDiskFull or ErrClosed, or they are Err or the error of ctx.
func (a *Archive) Flush(ctx context.Context) error { return a.flush(ctx, false) }

func (a *Archive) flush(ctx context.Context, finish bool) error {
	if a.writer == nil {
		return errNotWriter
	}
	request := flushRequest{finish, make(chan error, 1)}
	for requests := a.writer.requests; ; requests = nil {
		select {
		case requests <- request:
		case err := <-request.result:
			return err
		case <-a.writer.stopped:
			return cmp.Or(a.Err(), ErrClosed)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// writeLoop is the state that the goroutine of the writer owns.
type writeLoop struct {
	*writer
	journal *appender      // nil until there is something to write
	flushes []flushRequest // wait for the end of this step
	synced  time.Time      // when the last sync began
	endDue  time.Time      // when the end of a session finishes the journal, or zero
	lastEnd time.Time

	batch   []*Recording
	taken   []record.Record // of one recording
	pending []record.Record // encoded in data, and not written yet
	data    []byte
}

func (w *writeLoop) run() error {
	timer := time.NewTimer(idleEvery)
	defer timer.Stop()
	for wake := w.queued; ; {
		select {
		case <-wake:
		case <-timer.C:
		case request := <-w.requests:
			w.flushes = append(w.flushes, request)
		case <-w.gate.Failed():
			return nil
		case <-w.stopping:
			w.flushes = append(w.flushes, flushRequest{true, make(chan error, 1)})
			return w.step()
		}
		if err := w.step(); err != nil {
			return err
		}
		// Until the next sync is due, packets are collected into larger records.
		if untilSync := w.opts.Sync - time.Since(w.synced); w.journal != nil && w.journal.file.Unsynced() {
			wake = w.urgent
			timer.Reset(min(writeEvery, untilSync))
		} else {
			wake = w.queued
			timer.Reset(idleEvery)
		}
	}
}

// step writes what waits, and syncs or finishes the journal if that is due.
func (w *writeLoop) step() error {
	// Sealing frees most of the space of a journal.
	finish := w.checkSpace()
	w.collectFlushes()
	w.mu.Lock()
	abandoned := w.abandoned
	w.abandoned = nil
	w.mu.Unlock()
	err := w.writeQueue()
	finish = w.endIsDue() || finish || slices.ContainsFunc(w.flushes, func(r flushRequest) bool { return r.finish })
	switch j, elapsed := w.journal, time.Since(w.synced); {
	case err != nil || j == nil:
	case finish || j.full(0) || time.Since(j.began) >= w.opts.SegmentTime:
		err = w.finishJournal()
	case j.file.Unsynced() && (elapsed >= w.opts.Sync || len(w.flushes) > 0):
		err = w.sync()
	case j.file.SlotUnsynced() && elapsed >= max(w.opts.Sync, idleEvery):
		err = w.sync()
	}
	if err != nil {
		return err
	}
	for _, r := range abandoned {
		r.release()
	}
	w.answerFlushes(nil)
	return nil
}

// collectFlushes accepts all waiting requests, so that they share one sync.
func (w *writeLoop) collectFlushes() {
	for {
		select {
		case request := <-w.requests:
			w.flushes = append(w.flushes, request)
		default:
			return
		}
	}
}

func (w *writeLoop) answerFlushes(err error) {
	for _, request := range w.flushes {
		request.result <- err
	}
	w.flushes = w.flushes[:0]
}

// endIsDue reports whether the end of a session finishes the journal now.
func (w *writeLoop) endIsDue() bool {
	now := time.Now()
	if w.sessionEnded.Swap(false) && w.endDue.IsZero() && !w.opts.Batch {
		w.endDue = now.Add(endDelay)
	}
	if w.endDue.IsZero() || now.Before(w.endDue) || now.Sub(w.lastEnd) < endEvery {
		return false
	}
	w.endDue = time.Time{}
	w.lastEnd = now
	return true
}

// writeQueue writes what the queued recordings have appended.
func (w *writeLoop) writeQueue() error {
	w.mu.Lock()
	w.batch, w.queue = w.queue, w.batch[:0]
	tailSize := min(tailOfOne, tailOfAll/max(1, len(w.open)))
	w.mu.Unlock()

	var size int64
	for _, r := range w.batch {
		size += w.take(r)
		for _, rec := range w.taken {
			if err := w.add(r.view, rec); err != nil {
				return err
			}
		}
		clear(w.taken)
	}
	if err := w.writePending(); err != nil {
		return err
	}
	for _, r := range w.batch {
		r.view.locked(func(h *holdings) { h.tail.Release(tailSize) })
	}
	w.gate.Written(size)
	return nil
}

// take moves what a recording has appended to w.taken, and returns its size.
// The facts come first, because they say how to read the rest.
func (w *writeLoop) take(r *Recording) (size int64) {
	var taken unwritten
	r.view.locked(func(h *holdings) {
		w.taken = h.tail.Take(w.taken[:0])
		taken = r.takeUnwritten()
	})
	w.taken = record.AppendMarkRecords(w.taken, taken.marks)
	if taken.factsChanged {
		w.taken = slices.Insert(w.taken, 0, factsRecord(r.view))
	}
	for _, n := range taken.notes {
		w.taken = append(w.taken, record.OfNotes(n))
	}
	return taken.size
}

// add encodes a record. It begins a journal and a run where necessary.
func (w *writeLoop) add(v *View, rec record.Record) error {
	if w.journal != nil && (w.journal.full(len(w.data)) || !w.journal.accepts(v)) {
		if err := w.finishJournal(); err != nil {
			return err
		}
	}
	if w.journal == nil {
		w.archive.sealer.throttle()
		err := w.whenRoom(func() (err error) {
			w.journal, err = w.archive.local.createJournal(max(v.lastSegment.Load(), v.lastJournal.Load()))
			return err
		})
		if err != nil {
			return err
		}
	}
	if _, ok := w.journal.ids[v]; !ok {
		w.journal.addRun(v)
		if err := w.whenRoom(w.journal.file.WriteSlot); err != nil {
			return err
		}
		w.encode(v, factsRecord(v))
	}
	w.encode(v, rec)
	if len(w.data) >= writeSize {
		return w.writePending()
	}
	return nil
}

func (w *writeLoop) encode(v *View, rec record.Record) {
	rec.Run = w.journal.ids[v]
	w.data = rec.AppendTo(w.data, w.journal.file.Slot.Magic)
	w.pending = append(w.pending, rec)
}

func (w *writeLoop) writePending() error {
	if len(w.pending) == 0 {
		return nil
	}
	write := func() error { return w.journal.write(w.data, w.pending) }
	err := write()
	if disk.IsFull(err) {
		// The earlier records become durable before the wait for room.
		if err = w.sync(); err == nil {
			err = w.whenRoom(write)
		}
	}
	clear(w.pending)
	w.data, w.pending = w.data[:0], w.pending[:0]
	return err
}

// sync is never retried, because the kernel may have dropped the unwritten pages.
func (w *writeLoop) sync() error {
	w.synced = time.Now()
	if err := w.journal.sync(); err != nil {
		return err
	}
	// The slot covers the messages before anybody learns that they are durable.
	// Then it is written again, with the new watermarks for other processes.
	if err := w.whenRoom(w.journal.file.WriteSlot); err != nil {
		return err
	}
	w.journal.confirm()
	return w.whenRoom(w.journal.file.WriteSlot)
}

// finishJournal makes the journal durable and passes it to the sealer.
func (w *writeLoop) finishJournal() error {
	err := w.writePending()
	for err == nil && (w.journal.file.Unsynced() || w.journal.file.SlotUnsynced()) {
		err = w.sync()
	}
	if err != nil {
		return err
	}
	w.journal.finish()
	w.journal = nil
	signal(w.archive.sealer.wake)
	return nil
}

// whenRoom repeats a write while the disk is full. Another program can fill the
// disk faster than checkSpace notices it.
func (w *writeLoop) whenRoom(write func() error) error {
	for lastTry := false; ; {
		err := write()
		if !disk.IsFull(err) {
			return err
		}
		err = fmt.Errorf("%w: %w", ErrDiskFull, err)
		if lastTry {
			return err
		}
		w.gate.Refuse(err)
		w.collectFlushes()
		w.answerFlushes(err)
		select {
		case <-w.stopping:
			lastTry = true
		case <-time.After(idleEvery):
		}
	}
}

func factsRecord(v *View) record.Record {
	var current ledger.Facts
	v.locked(func(h *holdings) { current = h.ledger.Facts })
	return record.OfNotes(ledger.Notes{Facts: &current})
}
