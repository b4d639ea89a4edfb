package store

import (
	"fmt"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// Health describes the writing side of an archive.
type Health struct {
	// Err says why messages are refused. It wraps ErrDiskFull, which passes
	// when there is room again, or it is the final error of Archive.Err.
	Err error
	// SealErr says why a journal could not be sealed. The journal is kept,
	// storing continues, and the seal is retried.
	SealErr  error
	Since    time.Time // when Err began, or else SealErr
	Waiting  int64     // bytes in memory that are not written yet
	Unsealed int       // finished journals that wait to be sealed
	Dropped  uint64    // control packets and notes that were refused
	Clock    Clock     // the latest reading of Options.HostClock

	// StalledSince is zero unless the durable watermarks stand still, because the writer waits.
	StalledSince time.Time
	Writes       uint64 // to the journal so far
}

// Health reports whether messages are stored and sealed. It does no I/O.
// Like Room, it needs an Archive from OpenWriter.
func (a *Archive) Health() Health {
	h := Health{Waiting: a.writer.gate.Waiting(), Dropped: a.writer.dropped.Load(), Unsealed: a.local.journals.unsealed()}
	h.Clock = *a.writer.clock.Load()
	a.writer.progress.describe(&h)
	if f := a.sealer.lastFailure.Load(); f != nil {
		h.SealErr, h.Since = f.Err, f.Since
	}
	if f := a.writer.gate.Refusal(); f != nil && f.Err != ErrClosed {
		h.Err, h.Since = f.Err, f.Since
	}
	return h
}

// StallLimit is how long messages may wait for the disk before that is reported.
const StallLimit = 1500 * time.Millisecond

// writeProgress shows other goroutines whether the write loop advances. Between two steps the
// loop waits only for its timer. So whatever delays a sync also makes a step long.
type writeProgress struct {
	mu        sync.Mutex
	busySince time.Time // the beginning of the step, or the end of its last sync; zero between steps
	writes    uint64    // and syncs; they distinguish a slow disk from one that hangs
}

func (p *writeProgress) setBusy(since time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.busySince = since
}

func (p *writeProgress) countWrite() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writes++
}

func (p *writeProgress) describe(h *Health) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h.Writes = p.writes
	if time.Since(p.busySince) >= StallLimit {
		h.StalledSince = p.busySince
	}
}

// Room reports whether it is worthwhile to request refused messages again: the
// disk has room, and a quarter of the write buffer is free.
func (a *Archive) Room() bool {
	w := a.writer
	return w.gate.Refusal() == nil && w.gate.Waiting() <= w.archive.tuned.Load().QueueBytes/4*3
}

// Err is set when a write or sync of the journal has failed, or when the archive was
// removed. Nothing is stored after that, so the process should exit.
func (a *Archive) Err() error {
	if a.writer == nil {
		return nil
	}
	return a.writer.gate.Err()
}

func (a *Archive) now() moldcast.Stamp { return moldcast.StampOf(a.opts.Clock()) }

// Space measures the disk. It returns nil if that fails, or if the archive has none.
func (a *Archive) Space() *Space {
	if a.local == nil {
		return nil
	}
	return a.local.disk.Space(uint64(a.tuned.Load().MinFree))
}

// CheckRoom returns an error that wraps ErrDiskFull unless the disk has room for files
// that can wait. It leaves the last free space to the capture.
func (a *Archive) CheckRoom() error { return a.checkFree(true) }

// checkFree returns an error that wraps ErrDiskFull if the free space is below
// Options.MinFree. With margin it requires a quarter more. It deletes cache files before it fails.
func (a *Archive) checkFree(margin bool) error {
	if err := a.measureFree(margin); err == nil {
		return nil
	}
	a.local.makeRoom()
	return a.measureFree(margin)
}

func (a *Archive) measureFree(margin bool) error {
	space := a.Space()
	if space == nil {
		return nil // If the free space is unknown, the write decides.
	}
	a.local.free.Store(int64(space.FreeBytes))
	a.local.evictor.observe(space)
	if lack := space.Lack(margin); lack != "" {
		return fmt.Errorf("%w: %s %s", ErrDiskFull, a.Dir(), lack)
	}
	return nil
}

// checkSpace refuses messages while the disk is full. It reports whether that
// has just begun.
func (w *writer) checkSpace() (becameFull bool) {
	// The margin keeps the state from changing with every write.
	wasFull := w.gate.Refusal() != nil
	if err := w.archive.checkFree(wasFull); err != nil {
		w.gate.Refuse(err)
		return !wasFull
	}
	if wasFull {
		w.prepareSpare()
		w.gate.Refuse(nil)
		w.archive.sealer.Wake()
	}
	return false
}

const watchEvery = 500 * time.Millisecond

// watch notices what other processes do to the files of the writer. Writes to a
// deleted file succeed, so only this check reveals that they are lost.
func (w *writer) watch(root *disk.Anchor) {
	w.repeat(watchEvery, func() {
		if err := w.checkPresent(root); err != nil {
			w.gate.Fail(err)
			return
		}
		for _, r := range w.recordings() {
			_ = r.view.readManifest() // It may have a new floor. An error is in Info.Fault.
		}
	})
}

// checkPresent fails if a file or a directory of the writer is missing.
func (w *writer) checkPresent(root *disk.Anchor) error {
	dir := w.archive.local.disk
	if err := root.Check(); err != nil {
		return err
	}
	for _, r := range w.recordings() {
		if dir.Missing(r.Ref().Dir()) && r.view.Activity().Local {
			return dir.RemovedError(r.Ref().Dir())
		}
		for _, run := range r.view.contents().runs {
			// The sealer removes only journals that it has claimed before.
			if j := run.journal; j.own && dir.Missing(j.Name()) && !j.Claimed() {
				return dir.RemovedError(j.Name())
			}
		}
	}
	return nil
}
