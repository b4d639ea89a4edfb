package store

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
)

const (
	// The newest messages stay in memory, up to these sizes in bytes.
	tailOfOne = 8 << 20
	tailOfAll = 64 << 20

	keptControls = 1 << 20 // bytes; a larger buffer of control packets is freed after it was written

	sharedFlushes = 1024 // so many calls of Flush can share one sync
)

// The writer collects what all recordings of a process have appended, for its writeLoop.
// Its mutex is taken after that of a View, never before.
type writer struct {
	*settings
	dir    *directory
	sealer *sealer

	// placeHolds extends existing holds to the new recordings of a channel, or of all channels for "".
	placeHolds func(channel string)

	gate *journal.Gate

	dropped      atomic.Uint64
	sessionEnded atomic.Bool
	clock        atomic.Pointer[Clock] // the latest reading
	progress     writeProgress
	givingWay    sync.Map // from *Recording to its argument of GiveWay

	queued   chan struct{} // something waits
	urgent   chan struct{} // much waits
	requests chan flushRequest
	stopping chan struct{} // makes the loop write the rest, and end
	stopped  chan struct{} // closed when the loop has ended
	helpers  sync.WaitGroup

	mu        sync.Mutex
	queue     []*Recording
	open      map[*Recording]bool
	abandoned []*Recording // their Close failed
}

func newWriter(d *directory, placeHolds func(channel string)) *writer {
	w := &writer{
		settings:   d.settings,
		dir:        d,
		placeHolds: placeHolds,
		gate:       journal.NewGate(d.opts.QueueBytes, d.opts.Batch, d.opts.Clock),
		queued:     make(chan struct{}, 1),
		urgent:     make(chan struct{}, 1),
		requests:   make(chan flushRequest, sharedFlushes),
		stopping:   make(chan struct{}),
		stopped:    make(chan struct{}),
		open:       map[*Recording]bool{},
	}
	w.clock.Store(&Clock{})
	w.sealer = newSealer(w)
	return w
}

// start begins to write. The writer closes root, the archive directory.
func (w *writer) start(root *disk.Anchor) {
	w.prepareSpare()
	w.checkSpace()
	go newWriteLoop(w).run()
	w.helpers.Go(w.logJournals)
	w.helpers.Go(func() { w.repeat(giveWayEvery, w.giveWay) })
	w.helpers.Go(func() { w.repeat(watchEvery, w.dir.makeRoom) })
	w.helpers.Go(func() {
		defer root.Close()
		w.watch(root)
	})
	go w.sealer.Run(background.Schedule{Every: sealEvery, Longest: maxSealDelay}, w.sealer.pass)
}

// repeat calls job at an interval, and once more when the loop has ended.
func (w *writer) repeat(interval time.Duration, job func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			job()
		case <-w.stopped:
			job()
			return
		}
	}
}

// stop writes and syncs what waits, and closes all recordings.
func (w *writer) stop() {
	w.sealer.Stop() // The sealer stops first, because its unfinished file may fill the disk.
	for _, r := range w.recordings() {
		r.markClosed()
	}
	close(w.stopping)
	<-w.stopped
	w.helpers.Wait()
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
		w.givingWay.Delete(r)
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
	background.Signal(w.queued)
}

func (w *writer) addWaiting(size int64) {
	if w.gate.Add(size) >= min(writeSize, w.tuned.Load().QueueBytes/2) {
		background.Signal(w.urgent)
	}
}

// noteEnd lets the journal be sealed soon. A batch job seals when it is done.
func (w *writer) noteEnd() {
	if !w.opts.Batch {
		w.sessionEnded.Store(true)
	}
}

// flush returns when everything that was appended before is durable. With finish, it also finishes the journal.
func (w *writer) flush(ctx context.Context, finish bool) error {
	request := flushRequest{finish, make(chan error, 1)}
	for requests := w.requests; ; requests = nil {
		select {
		case requests <- request:
		case err := <-request.result:
			return err
		case <-w.stopped:
			return cmp.Or(w.gate.Err(), ErrClosed)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
