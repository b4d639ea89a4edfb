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
	// The newest messages of a recording (its tail) stay in memory. These are the limits in bytes, for one tail and for all.
	tailOfOne = 8 << 20
	tailOfAll = 64 << 20

	keptControls = 1 << 20 // bytes; a larger buffer of control packets is freed after it was written

	sharedFlushes = 1024 // so many calls of Flush can share one sync
)

// A writer stores what the Recordings of one process append. An Archive from OpenWriter has one.
//
// The goroutine that receives datagrams must never wait for the disk. So Recording.Append only copies a packet into memory,
// and puts its recording into the writer's queue. Other goroutines do the rest:
//
//   - The writeLoop empties the queue into one journal, and syncs it (writer_loop.go).
//   - The sealer turns finished journals into segments (writer_sealer.go).
//   - Helpers update the audit log, make repairs give way, delete caches when space is short, and watch for deleted files.
//
// The gate bounds the memory in between. If the disk is too slow or full, Append refuses messages, and their loss is
// recorded. The mutex of the writer is taken after that of a View, never before.
type writer struct {
	*settings
	dir    *directory
	sealer *sealer

	// placeHolds extends existing holds to the new recordings of a channel, or of all channels for "".
	placeHolds func(channel string)

	gate *journal.Gate // counts the waiting bytes, and decides whether Append may add more

	dropped      atomic.Uint64         // control packets and notes that were refused
	sessionEnded atomic.Bool           // set by noteEnd, and cleared by the loop
	clock        atomic.Pointer[Clock] // the latest reading of Options.HostClock
	progress     writeProgress
	givingWay    sync.Map // the recordings that close when a capture wants them, each with its func() to notify

	mayGiveWay chan struct{} // a recording has joined givingWay
	queued     chan struct{} // wakes an idle loop when a recording has joined the queue
	urgent     chan struct{} // ends the loop's pause when many bytes wait
	syncWanted chan struct{} // see Archive.SyncSoon
	requests   chan flushRequest
	stopping   chan struct{}  // makes the loop write the rest, and end
	stopped    chan struct{}  // closed when the loop has ended
	helpers    sync.WaitGroup // the goroutines besides the loop and the sealer

	mu        sync.Mutex
	queue     []*Recording // those with something to write, each one once
	open      map[*Recording]bool
	abandoned []*Recording // their Close has failed, so the loop releases them after its next write
}

func newWriter(d *directory, placeHolds func(channel string)) *writer {
	w := &writer{
		settings:   d.settings,
		dir:        d,
		placeHolds: placeHolds,
		gate:       journal.NewGate(d.opts.QueueBytes, d.opts.Batch, d.opts.Clock),
		mayGiveWay: make(chan struct{}, 1),
		queued:     make(chan struct{}, 1),
		urgent:     make(chan struct{}, 1),
		syncWanted: make(chan struct{}, 1),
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
	w.prepareSpare() // It reserves room for one journal, in case the disk becomes full.
	w.checkSpace()
	go newWriteLoop(w).run()
	w.helpers.Go(w.logJournals)
	w.helpers.Go(w.giveWayWhileNeeded)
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

// setOpen adds a recording to the open ones, or removes it.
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

// abandon leaves it to the loop to release a recording whose Close has failed.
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

// addWaiting counts appended bytes, and wakes the loop if they should be written at once.
func (w *writer) addWaiting(size int64) {
	waiting := w.gate.Add(size)
	if waiting >= min(writeSize, w.tuned.Load().QueueBytes/2) { // A small queue is written before it overflows.
		background.Signal(w.urgent)
	}
}

// noteEnd reports that a session has ended or a recording was closed, so that the journal is sealed soon. A batch job, such
// as an import, does not need that, because it seals when it is done.
func (w *writer) noteEnd() {
	if !w.opts.Batch {
		w.sessionEnded.Store(true)
	}
}

// These are the last argument of flush.
const (
	onlySync      = false
	syncAndFinish = true
)

// flush returns when everything that was appended before is durable. With finish, it also passes the journal to the sealer.
func (w *writer) flush(ctx context.Context, finish bool) error {
	request := flushRequest{finish, make(chan error, 1)}
	// After the request is sent, the nil channel disables that case, so the next round only waits for the result.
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
