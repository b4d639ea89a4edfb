package store

import (
	"sync"
	"time"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// This file notices when a writer cannot do its work: the disk is full, a write hangs, or somebody has deleted its files. The
// goroutine that appends never touches the disk, so it would see none of that by itself. A capture polls Archive.Health for
// its status and its alerts.
//
// A writer appends the packets of this process's recordings to a journal, and its sealer turns finished journals into segments.
// The checks below leave their result in w.gate, which admits each appended message. Refuse stops the messages until there is
// room again, and Fail stops them for good. Health.Err shows both.

// Health says whether a writer stores and seals its messages. [Archive.Health] returns it.
type Health struct {
	// Err says why messages are refused. It wraps ErrDiskFull, which passes
	// when there is room again, or it is the final error of Archive.Err.
	Err error
	// SealErr says why a journal could not be sealed. The journal is kept,
	// and storing continues. The seal is retried, unless the error wraps ErrUnknown.
	SealErr  error
	Since    time.Time // when Err began, or else SealErr
	Waiting  int64     // bytes in memory that are not written yet
	Unsealed int       // finished journals that wait to be sealed
	Dropped  uint64    // control packets and notes that were refused
	Clock    Clock     // the latest reading of Options.HostClock

	// StalledSince is zero unless the writer has waited for the disk for StallLimit. No message becomes durable meanwhile.
	StalledSince time.Time
	Writes       uint64 // to the journal so far
}

// StallLimit is how long messages may wait for the disk before that is reported.
const StallLimit = 1500 * time.Millisecond

// writeProgress shows other goroutines whether the write loop advances. The loop works in steps, each of which writes what
// waits and syncs if that is due. Between two steps it waits only for its timer. So a stall always shows as a long step.
type writeProgress struct {
	mu        sync.Mutex
	busySince time.Time // the beginning of the step, or the end of its last sync; zero between steps
	writes    uint64    // counts writes and syncs, which distinguishes a slow disk from one that hangs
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
		h.StalledSince = p.busySince // Between steps, this is the zero time.
	}
}

// checkSpace makes the gate, which admits each appended message, refuse them while the disk is full. It reports whether that
// has just begun.
func (w *writer) checkSpace() (becameFull bool) {
	wasFull := w.gate.Refusal() != nil
	needsMargin := wasFull // A full disk needs some extra room to recover, so that the state does not change with every write.
	if err := w.dir.checkFree(needsMargin); err != nil {
		w.gate.Refuse(err)
		return !wasFull
	}
	// What waits in memory is written without a further measurement. An import would fill that buffer at once, even on a small disk.
	if spare := w.dir.spare.Load(); w.opts.Batch && spare > 0 {
		const leastQueue = 64 << 10
		w.gate.SetLimit(min(w.opts.QueueBytes, max(spare/4, leastQueue)))
	}
	if wasFull {
		w.prepareSpare()   // It reserves room for the next time that the disk is full.
		w.gate.Refuse(nil) // This ends the refusal.
		w.sealer.Wake()    // A seal may have failed for lack of room.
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
		// Local says that this process still writes the recording, which may have been closed since it was listed.
		if dir.Missing(r.Ref().Dir()) && r.view.Activity().Local {
			return dir.RemovedError(r.Ref().Dir())
		}
		for _, run := range r.view.fileSet().runs {
			// A run is the recording's part of a journal. Our own sealer may remove that journal, but only after it has
			// claimed it.
			if j := run.journal; j.own && dir.Missing(j.Name()) && !j.Claimed() {
				return dir.RemovedError(j.Name())
			}
		}
	}
	return nil
}
