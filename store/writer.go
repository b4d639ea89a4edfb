package store

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/writeloop"
)

const (
	// The newest messages stay in memory, up to these sizes in bytes.
	tailOfOne = 8 << 20
	tailOfAll = 64 << 20

	keptMarks = 1 << 20 // bytes; a larger buffer of marks is freed after it was written
)

// The writer passes what all recordings of a process have appended to the write loop,
// whose Owner it is. Its mutex is taken after that of a View, never before.
type writer struct {
	archive *Archive
	opts    Options
	gate    *journal.Gate
	loop    *writeloop.Loop
	dropped atomic.Uint64

	stopping chan struct{} // the loop has stopped
	watching sync.WaitGroup

	drained drained // belongs to the goroutine of the loop

	mu        sync.Mutex
	queue     []*Recording
	open      map[*Recording]bool
	abandoned []*Recording // their Close failed
}

// drained is what the last call of Drain has taken.
type drained struct {
	queue, abandoned []*Recording
	size             int64
	tailSize         int
	records          []record.Record // of one recording
}

func newWriter(a *Archive) *writer {
	w := &writer{
		gate:     journal.NewGate(a.opts.QueueBytes, a.opts.Batch, a.opts.Clock),
		archive:  a,
		opts:     a.opts,
		stopping: make(chan struct{}),
		open:     map[*Recording]bool{},
	}
	w.loop = writeloop.New(writeloop.Config{Owner: w, Gate: w.gate, Sync: a.opts.Sync, JournalTime: a.opts.SegmentTime, HostClock: a.opts.HostClock})
	return w
}

// start begins to write. The writer closes root, the archive directory.
func (w *writer) start(root *disk.Anchor) {
	w.prepareSpare()
	w.CheckSpace()
	go w.loop.Run()
	w.watching.Go(w.logJournals)
	w.watching.Go(func() {
		defer root.Close()
		w.watch(root)
	})
}

// stop writes and syncs what waits, and closes all recordings.
func (w *writer) stop() {
	for _, r := range w.recordings() {
		r.markClosed()
	}
	w.loop.Stop()
	close(w.stopping)
	w.watching.Wait()
	w.gate.Refuse(ErrClosed)
	for _, r := range w.recordings() {
		r.release()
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
	w.loop.Wake()
}

func (w *writer) addWaiting(size int64) {
	if w.gate.Add(size) >= min(writeloop.WriteSize, w.opts.QueueBytes/2) {
		w.loop.Hurry()
	}
}

// noteEnd lets the journal be sealed soon. A batch job seals when it is done.
func (w *writer) noteEnd() {
	if !w.opts.Batch {
		w.loop.NoteEnd()
	}
}

// Flush returns when everything that was appended before is durable. Errors
// wrap ErrDiskFull or ErrClosed, or they are Err or the error of ctx.
func (a *Archive) Flush(ctx context.Context) error { return a.flush(ctx, false) }

func (a *Archive) flush(ctx context.Context, finish bool) error {
	if a.writer == nil {
		return errNotWriter
	}
	return a.writer.loop.Flush(ctx, finish)
}

func (w *writer) Recordings() (open []writeloop.Recording) {
	for _, r := range w.recordings() {
		open = append(open, written{r.view})
	}
	return open
}

func (w *writer) Drain(add func(writeloop.Recording, record.Record) error) error {
	d := &w.drained
	w.mu.Lock()
	d.queue, w.queue = w.queue, d.queue[:0]
	d.abandoned = w.abandoned
	w.abandoned = nil
	d.tailSize = min(tailOfOne, tailOfAll/max(1, len(w.open)))
	w.mu.Unlock()

	d.size = 0
	for _, r := range d.queue {
		d.take(r)
		for _, rec := range d.records {
			if err := add(written{r.view}, rec); err != nil {
				return err
			}
		}
		clear(d.records)
	}
	return nil
}

// take moves what a recording has appended to d.records. The facts come first, because
// they say how to read the rest.
func (d *drained) take(r *Recording) {
	var taken unwritten
	r.view.locked(func(h *holdings) {
		d.records = h.tail.Take(d.records[:0])
		taken = r.takeUnwritten()
	})
	d.records = record.AppendMarkRecords(d.records, taken.marks)
	if taken.factsChanged {
		d.records = slices.Insert(d.records, 0, written{r.view}.Facts())
	}
	for _, n := range taken.notes {
		d.records = append(d.records, record.OfNotes(n))
	}
	d.size += taken.size
}

func (w *writer) Drained() {
	d := &w.drained
	for _, r := range d.queue {
		r.view.locked(func(h *holdings) { h.tail.Release(d.tailSize) })
	}
	w.gate.Written(d.size)
	for _, r := range d.abandoned {
		r.release()
	}
}
