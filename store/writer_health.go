package store

import (
	"sync"
	"time"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// This file notices when a writer cannot do its work: the disk is full, a write hangs, or somebody has deleted its files. The
// goroutine that appends never touches the disk, so it would see none of that by itself. A capture polls Archive.Health for
// its status and its alerts.

// Health says whether a writer stores and seals its messages. [Archive.Health] returns it.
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

// checkSpace refuses messages while the disk is full. It reports whether that
// has just begun.
func (w *writer) checkSpace() (becameFull bool) {
	// The margin keeps the state from changing with every write.
	wasFull := w.gate.Refusal() != nil
	if err := w.dir.checkFree(wasFull); err != nil {
		w.gate.Refuse(err)
		return !wasFull
	}
	if wasFull {
		w.prepareSpare()
		w.gate.Refuse(nil)
		w.sealer.Wake()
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
			_ = r.view.readManifest() // Another process may have pruned segments. An error is in Info.Fault.
		}
	})
}

// checkPresent fails if a file or a directory of the writer is missing.
func (w *writer) checkPresent(root *disk.Anchor) error {
	dir := w.dir.disk
	if err := root.Check(); err != nil {
		return err
	}
	for _, r := range w.recordings() {
		if dir.Missing(r.Ref().Dir()) && r.view.Activity().Local {
			return dir.RemovedError(r.Ref().Dir())
		}
		for _, run := range r.view.fileSet().runs {
			// The sealer removes only journals that it has claimed before.
			if j := run.journal; j.own && dir.Missing(j.Name()) && !j.Claimed() {
				return dir.RemovedError(j.Name())
			}
		}
	}
	return nil
}
