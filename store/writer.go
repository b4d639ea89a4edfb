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
)

// The writer moves what all recordings of a process have appended into one
// journal. Its mutex is taken after that of a View, never before.
type writer struct {
	archive *Archive
	opts    Options

	waiting      atomic.Int64 // bytes that are appended and not written
	dropped      atomic.Uint64
	refusal      atomic.Pointer[trouble] // why nothing is accepted, or nil
	sessionEnded atomic.Bool

	queued   chan struct{} // the queue is no longer empty
	urgent   chan struct{} // writeSize bytes wait
	requests chan flushRequest
	stopping chan struct{}
	failed   chan struct{}
	stopped  chan struct{}
	running  sync.WaitGroup

	mu        sync.Mutex
	room      sync.Cond // waiting has fallen, or refusal has changed
	queue     []*Recording
	open      map[*Recording]bool
	abandoned []*Recording // their Close failed
	err       error        // final
}

// flushRequest requests a sync. With finish it also finishes the journal.
type flushRequest struct {
	finish bool
	result chan error
}

func newWriter(a *Archive) *writer {
	w := &writer{
		archive:  a,
		opts:     a.opts,
		queued:   make(chan struct{}, 1),
		urgent:   make(chan struct{}, 1),
		requests: make(chan flushRequest),
		stopping: make(chan struct{}),
		failed:   make(chan struct{}),
		stopped:  make(chan struct{}),
		open:     map[*Recording]bool{},
	}
	w.room.L = &w.mu
	return w
}

// start begins to write. The writer closes root, the archive directory.
func (w *writer) start(root vfs.File) {
	w.checkSpace()
	loop := &writeLoop{writer: w, synced: time.Now()}
	w.running.Go(func() {
		defer close(w.stopped)
		if err := loop.run(); err != nil {
			w.fail(fmt.Errorf("the journal cannot be written: %w; check the disk and start again", err))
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
		r.view.mu.Lock()
		r.recordRefused()
		r.closed = true
		r.view.mu.Unlock()
	}
	close(w.stopping)
	w.running.Wait()
	w.refuse(ErrClosed)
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
	if w.open[r] = open; !open {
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
	if w.waiting.Add(size) >= min(writeSize, w.opts.QueueBytes/2) {
		signal(w.urgent)
	}
}

// admit returns nil if more may be appended. With Options.Batch it waits for
// room in the write buffer.
func (w *writer) admit() error {
	if w.waiting.Load() >= w.opts.QueueBytes && w.refusal.Load() == nil {
		if !w.opts.Batch {
			return ErrBusy
		}
		w.mu.Lock()
		for w.waiting.Load() >= w.opts.QueueBytes && w.refusal.Load() == nil {
			w.room.Wait()
		}
		w.mu.Unlock()
	}
	if t := w.refusal.Load(); t != nil {
		return t.err
	}
	return nil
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
	taken   []record // of one recording
	pending []record // encoded in data, and not written yet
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
		case <-w.failed:
			return nil
		case <-w.stopping:
			w.flushes = append(w.flushes, flushRequest{true, make(chan error, 1)})
			return w.step()
		}
		if err := w.step(); err != nil {
			return err
		}
		// Until the next sync is due, packets are collected into larger records.
		if untilSync := w.opts.Sync - time.Since(w.synced); w.journal != nil && w.journal.unsynced() {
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
	case j.unsynced() && (elapsed >= w.opts.Sync || len(w.flushes) > 0):
		err = w.sync()
	case j.slotUnsynced && elapsed >= max(w.opts.Sync, idleEvery):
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
	w.endDue, w.lastEnd = time.Time{}, now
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
		r.view.mu.Lock()
		r.view.tail.release(tailSize)
		r.view.mu.Unlock()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting.Add(-size)
	w.room.Broadcast()
	return nil
}

// take moves what a recording has appended to w.taken, and returns its size.
// The facts come first, because they say how to read the rest.
func (w *writeLoop) take(r *Recording) (size int64) {
	v := r.view
	v.mu.Lock()
	w.taken = v.tail.take(w.taken[:0])
	size, marks, added, factsChanged := r.waiting, r.marks, r.notes, r.factsChanged
	r.waiting, r.notes, r.factsChanged, r.queued = 0, nil, false, false
	if r.marks, r.takenMarks = r.takenMarks[:0], marks; cap(marks) > keptMarks {
		r.takenMarks = nil
	}
	v.mu.Unlock()

	w.taken = appendMarkRecords(w.taken, marks)
	if factsChanged {
		w.taken = slices.Insert(w.taken, 0, v.factsRecord())
	}
	for _, n := range added {
		w.taken = append(w.taken, notesRecord(n))
	}
	return size
}

// add encodes a record. It begins a journal and a run where necessary.
func (w *writeLoop) add(v *View, rec record) error {
	if w.journal != nil && (w.journal.full(len(w.data)) || !w.journal.accepts(v)) {
		if err := w.finishJournal(); err != nil {
			return err
		}
	}
	if w.journal == nil {
		w.archive.sealer.throttle()
		err := w.whenRoom(func() (err error) {
			w.journal, err = w.archive.createJournal(v.lastSegment.Load())
			return err
		})
		if err != nil {
			return err
		}
	}
	if _, ok := w.journal.ids[v]; !ok {
		w.journal.addRun(v)
		if err := w.whenRoom(w.journal.writeSlot); err != nil {
			return err
		}
		w.encode(v, v.factsRecord())
	}
	if w.encode(v, rec); len(w.data) >= writeSize {
		return w.writePending()
	}
	return nil
}

func (w *writeLoop) encode(v *View, rec record) {
	rec.run = w.journal.ids[v]
	w.data = rec.appendTo(w.data, w.journal.magic)
	w.pending = append(w.pending, rec)
}

func (w *writeLoop) writePending() error {
	if len(w.pending) == 0 {
		return nil
	}
	write := func() error { return w.journal.write(w.data, w.pending) }
	err := write()
	if diskFull(err) {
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
	if err := w.whenRoom(w.journal.writeSlot); err != nil {
		return err
	}
	w.journal.confirm()
	return w.whenRoom(w.journal.writeSlot)
}

// finishJournal makes the journal durable and passes it to the sealer.
func (w *writeLoop) finishJournal() error {
	err := w.writePending()
	for err == nil && (w.journal.unsynced() || w.journal.slotUnsynced) {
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
		if !diskFull(err) {
			return err
		}
		err = fmt.Errorf("%w: %w", ErrDiskFull, err)
		if lastTry {
			return err
		}
		w.refuse(err)
		w.collectFlushes()
		w.answerFlushes(err)
		select {
		case <-w.stopping:
			lastTry = true
		case <-time.After(idleEvery):
		}
	}
}
